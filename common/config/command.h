// The command line of a subcommand that has flags of its own and also accepts a program's settings.
#ifndef NODELINK_COMMON_CONFIG_COMMAND_H
#define NODELINK_COMMON_CONFIG_COMMAND_H

#include "common/config/config.h"

// A subcommand's own flags. They have no defaults and are read only from argv. Close `target` with
// nl_config_close.
struct nl_config_command {
    const struct nl_config_key *keys;
    void *target;
    const char **operand;  // receives one operand, which may stand between flags; NULL: takes none
};
// As nl_config_load, with the subcommand's flags in any order among the settings' flags.
int nl_config_load_command(const struct nl_config_command *command,
                           const struct nl_config_key *keys, void *target, const char *file,
                           int argc, char **argv, int *ret_argi,
                           struct nl_config_origins *ret_origins, struct nl_config_error *error);
bool nl_config_any_asks_for_help(int argc, char **argv);  // argv[0] is skipped

#endif
