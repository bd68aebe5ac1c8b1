// Builds the request of `docker run` from its flags.
#ifndef NODELINK_TOOLS_DOCKER_REQUEST_H
#define NODELINK_TOOLS_DOCKER_REQUEST_H

#include "tools/docker/docker.h"
#include "tools/docker/env.h"

struct nl_docker_run_request {
    Nodelink__V1__DockerRun run;  // points into this struct, argv and the options
    struct nl_labels labels;
    struct nl_docker_env env;
    char *entrypoint[1];
};

// `options` are those of NL_CMD_DOCKER_RUN. Prints errors and returns an exit code. Close *ret in
// every case.
int nl_docker_run_request(struct nl_cli *cli, const struct nl_operands *operands,
                          const void *options, struct nl_docker_run_request *ret);
void nl_docker_run_request_close(struct nl_docker_run_request *request);

#endif
