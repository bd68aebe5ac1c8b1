// `nodelink docker ...`: each subcommand submits a task with a DockerOperation, and follows it as
// `nodelink run` does.
#ifndef NODELINK_TOOLS_DOCKER_DOCKER_H
#define NODELINK_TOOLS_DOCKER_DOCKER_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/run/run.h"

// The first member of every docker command's options.
struct nl_docker_options {
    struct nl_run_options run;
};

#define NL_DOCKER_ARG(f) offsetof(struct nl_docker_options, run.f)
#define NL_DOCKER_ARGS                                                                            \
    {"detach",                                                                                    \
     'd',                                                                                         \
     NL_ARG_BOOL,                                                                                 \
     NL_DOCKER_ARG(detach),                                                                       \
     NULL,                                                                                        \
     NULL,                                                                                        \
     "Print the id of each task and do not wait for its end"},                                    \
        {"task-id",                                                                               \
         0,                                                                                       \
         NL_ARG_STRING,                                                                           \
         NL_DOCKER_ARG(task_id),                                                                  \
         "ID",                                                                                    \
         NULL,                                                                                    \
         "Use this id for the task. If you repeat the same request with the same id while the "   \
         "cluster still has the task's record, the command does not run again. Works with only "  \
         "one agent"},                                                                            \
        {"timeout",                                                                               \
         0,                                                                                       \
         NL_ARG_DURATION,                                                                         \
         NL_DOCKER_ARG(spec.timeout_ms),                                                          \
         "DURATION",                                                                              \
         NULL,                                                                                    \
         "Stop the task after this long. On one agent, the exit code is then 124"},               \
        {"wait-for-agent",                                                                        \
         0,                                                                                       \
         NL_ARG_STRING,                                                                           \
         NL_DOCKER_ARG(wait_for_agent),                                                           \
         "DURATION",                                                                              \
         NULL,                                                                                    \
         "How long to wait for a disconnected agent; 0s fails immediately"},                      \
        {"parallel",                                                                              \
         0,                                                                                       \
         NL_ARG_U64,                                                                              \
         NL_DOCKER_ARG(parallel),                                                                 \
         "N",                                                                                     \
         NULL,                                                                                    \
         "Maximum number of agents to work on at the same time (default: start on all agents at " \
         "once, and read the output of 50 at a time)"},                                           \
        {"dry-run",                                                                               \
         0,                                                                                       \
         NL_ARG_BOOL,                                                                             \
         NL_DOCKER_ARG(dry_run),                                                                  \
         NULL,                                                                                    \
         NULL,                                                                                    \
         "Print the selected agents without doing anything"},                                     \
    {                                                                                             \
        "patience", 0, NL_ARG_DURATION, NL_DOCKER_ARG(patience_ms), "DURATION", "30s",            \
            "Give up following the task if no node responds for this long"                        \
    }

// Unsupported Docker flags, each rejected with a suggested alternative. The first table is for
// `docker run`, and the second is for the other commands.
extern const struct nl_arg NL_DOCKER_RUN_LEFT_OUT[], NL_DOCKER_LEFT_OUT[];

#define NL_DOCKER_CASE(name) NODELINK__V1__DOCKER_OPERATION__OPERATION_##name

// Validates the operation `which`, whose message is `message`, submits it to the agents in
// operands->items[0] and follows it. Returns the exit code. `render`, if not NULL, formats the
// complete standard output as text.
int nl_docker_task(struct nl_cli *cli, const struct nl_operands *operands,
                   const struct nl_docker_options *options,
                   Nodelink__V1__DockerOperation__OperationCase which, void *message,
                   void (*render)(const char *text, size_t len));

#endif
