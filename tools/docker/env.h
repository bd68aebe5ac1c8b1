// Builds the environment for `docker run` and `exec` as Docker does: --env-file, then --env.
#ifndef NODELINK_TOOLS_DOCKER_ENV_H
#define NODELINK_TOOLS_DOCKER_ENV_H

#include "tools/core/cli.h"

struct nl_docker_env {
    char **items;  // KEY=VALUE, or KEY to unset the image's variable; all owned
    size_t count;
};

// Prints errors and returns an exit code. Close *ret in every case.
int nl_docker_env_make(const struct nl_cli *cli, const struct nl_arg_list *files,
                       const struct nl_arg_list *given, struct nl_docker_env *ret);
void nl_docker_env_close(struct nl_docker_env *env);

#endif
