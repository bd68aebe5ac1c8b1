// The fields of a task spec, and the features that an agent must declare for some of them. For
// nodelink's own older agents, see outdated.h. Any thread.
#ifndef NODELINK_COMMON_PROTO_TASK_FEATURES_H
#define NODELINK_COMMON_PROTO_TASK_FEATURES_H

#include <nodelink/v1/command.pb-c.h>
#include <nodelink/v1/task.pb-c.h>

struct nl_task_field {
    const char *name;      // in TaskSpec; NULL ends the table
    const char *api_name;  // in HTTP requests; NULL: not accepted there
    bool is_option;        // the agent gets it unchanged, as the ShellOptions field of this name
};
extern const struct nl_task_field NL_TASK_FIELDS[];

// What an agent's Hello declares. A stock agent sends no Hello, and so has none of these.
struct nl_agent_features {
    bool input, hosts, shells, secrets;
    bool chooses_shell;  // it uses bash by default, and honors the #! line of a command line
    // It does not choose the shell, but uses bash for bash syntax if ShellOptions.health_check is
    // set.
    bool bash_for_checks;
    bool busybox;  // its /bin/sh
};
struct nl_agent_features nl_task_agent_features(const Nodelink__V1__Hello *hello);
// The same for an agent's record, from which only the fields about the choice of the shell can be
// derived. Both arguments may be NULL.
struct nl_agent_features nl_task_shell_features(const char *version,
                                                Nodelink__V1__HostFacts *facts);
// Sets the flag of every feature in an agent's Hello.
void nl_task_declare_features(Nodelink__V1__Hello *hello);
// Names the part of the command that the agent would skip silently, or returns NULL.
const char *nl_task_misread_part(const Nodelink__V1__TaskSpec *spec,
                                 struct nl_agent_features declared);
// Names a feature that the task uses and that the agent has not declared, or returns NULL.
const char *nl_task_undeclared_feature(const Nodelink__V1__TaskSpec *spec,
                                       struct nl_agent_features declared);

// Copies the fields marked is_option. `options` borrows from `spec`.
void nl_task_copy_options(Nodelink__V1__ShellOptions *options, const Nodelink__V1__TaskSpec *spec);

#endif
