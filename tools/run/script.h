// `run AGENT -- - [ARGS]`: runs the script on standard input with the interpreter of its #! line.
#ifndef NODELINK_TOOLS_RUN_SCRIPT_H
#define NODELINK_TOOLS_RUN_SCRIPT_H

#include <stddef.h>
#include <stdint.h>

#include "tools/core/cli.h"
#include "tools/upload/upload.h"

struct nl_run_script {
    char *text;         // owned
    char *interpreter;  // owned; or NULL
    char **argv;        // owned array with the command to execute; NULL: `text` is a command line
    size_t n_argv;
    bool large;  // the text is sent as standard input, and `what` is displayed
    char what[72];
    char size[24], sha256[65];  // for a large script; the host verifies both
    size_t len;                 // length of `text`
    struct nl_uploaded *given;  // owned
};

// Reads the script from standard input, and removes a byte order mark and Windows line endings.
// `arguments` must outlive *ret. Returns NL_EXIT_OK, or NL_EXIT_USAGE after printing an error.
// Close *ret in every case.
int nl_run_read_script(const struct nl_cli *cli, char *const *arguments, size_t n_arguments,
                       struct nl_run_script *ret);
// Uploads a large script for TaskSpec.upload. Prints errors and returns an exit code.
int nl_run_give_script(struct nl_cli *cli, struct nl_run_script *script, uint64_t patience_ms);
void nl_run_script_close(struct nl_run_script *script);

bool nl_script_is_for_sh(const struct nl_run_script *script);

#endif
