// What a Docker operation must be like: the one table of rules for clients, nodes and agents. The
// engine has the last word; here is refused what could never work, what is not bounded, and what
// would be a path trick in the engine's API. Pure; any thread.
#ifndef NODELINK_COMMON_DOCKER_VALIDATE_H
#define NODELINK_COMMON_DOCKER_VALIDATE_H

#include <nodelink/v1/task.pb-c.h>

// NULL: it can be tried. Else what is wrong, for a person; static text.
const char *nl_docker_problem(const Nodelink__V1__DockerOperation *operation);

// "run", "stop", ...; "" when none is chosen.
const char *nl_docker_verb(const Nodelink__V1__DockerOperation *operation);
// The container or image that it is about; "" for a list and the like. Borrowed.
const char *nl_docker_subject(const Nodelink__V1__DockerOperation *operation);

// Labels of a container that begin so are the agent's own.
#define NL_DOCKER_LABEL_PREFIX "nodelink."
// But this one of a request: fields of DockerRun that the agent has to know.
#define NL_DOCKER_LABEL_NEEDS "nodelink.needs"

#endif
