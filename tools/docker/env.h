// The environment that `docker run` and `exec` give: --env-file, then --env, as docker reads them.
#ifndef NODELINK_TOOLS_DOCKER_ENV_H
#define NODELINK_TOOLS_DOCKER_ENV_H

#include "tools/core/cli.h"

struct nl_docker_env {
    char **items;  // KEY=VALUE, or KEY to remove the image's; all owned
    size_t count;
};

// NL_EXIT_OK, or what was said on stderr. To be closed in every case.
int nl_docker_env_make(const struct nl_cli *cli, const struct nl_arg_list *files,
                       const struct nl_arg_list *given, struct nl_docker_env *ret);
void nl_docker_env_close(struct nl_docker_env *env);

#endif
