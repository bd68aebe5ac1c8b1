// The command line of OpenSSH's ssh, as rsync, git, scp, sftp and Ansible write it. Pure.
#ifndef NODELINK_TOOLS_SSH_SSH_ARGS_H
#define NODELINK_TOOLS_SSH_SSH_ARGS_H

#include <stdbool.h>
#include <stddef.h>

enum { NL_SSH_NAME_SIZE = 257, NL_SSH_SEND_ENV_MAX = 32, NL_SSH_ERROR_SIZE = 256 };

// Pointers borrow from argv.
struct nl_ssh_args {
    char host[NL_SSH_NAME_SIZE], user[NL_SSH_NAME_SIZE];  // user "": the agent's own
    char **command;
    size_t n_command;
    const char *send_env[NL_SSH_SEND_ENV_MAX];  // each a list of patterns, separated by blanks
    size_t n_send_env;
    bool terminal, no_terminal, no_input, subsystem;  // -t, -T, -n, -s
    bool print_config, print_version;                 // -G, -V
    bool quiet;                                       // -q
    bool allow_paused;                                // --allow-paused, or -o AllowPaused=yes
    const char *escape;                               // -e; or NULL
    char ignored[NL_SSH_ERROR_SIZE];  // the options that deserve a warning, without their values
};

// Ignores what concerns only SSH's own transport and authentication. Refuses flags whose effect
// would be missing, such as -L. false: `error` says why.
bool nl_ssh_parse(int argc, char **argv, struct nl_ssh_args *ret, char error[NL_SSH_ERROR_SIZE]);

#endif
