// Parses the command line of OpenSSH's ssh, as rsync, git, scp, sftp and Ansible write it. This
// module does no I/O.
#ifndef NODELINK_TOOLS_SSH_SSH_ARGS_H
#define NODELINK_TOOLS_SSH_SSH_ARGS_H

#include <stddef.h>

enum { NL_SSH_NAME_SIZE = 257, NL_SSH_SEND_ENV_MAX = 32, NL_SSH_ERROR_SIZE = 256 };

// Pointers borrow from argv.
struct nl_ssh_args {
    char host[NL_SSH_NAME_SIZE], user[NL_SSH_NAME_SIZE];  // an empty user means the agent's user
    char **command;
    size_t n_command;
    const char *send_env[NL_SSH_SEND_ENV_MAX];  // each a list of patterns, separated by blanks
    size_t n_send_env;
    bool terminal, no_terminal, no_input, subsystem;  // -t, -T, -n, -s
    bool print_config, print_version;                 // -G, -V
    bool quiet;                                       // -q
    bool allow_paused;                                // --allow-paused, or -o AllowPaused=yes
    const char *login;                                // the value of the first -o Login; or NULL
    const char *escape;                               // -e; or NULL
    char ignored[NL_SSH_ERROR_SIZE];  // the ignored options to warn about, without their values
};

// Parses the arguments. Ignores options that affect only SSH's transport and authentication, and
// rejects unsupported features such as -L. On failure, returns false and sets `error`.
bool nl_ssh_parse(int argc, char **argv, struct nl_ssh_args *ret, char error[NL_SSH_ERROR_SIZE]);

#endif
