// `run AGENT -- -`: the script on standard input, as the kernel would start it.
#ifndef NODELINK_TOOLS_RUN_SCRIPT_H
#define NODELINK_TOOLS_RUN_SCRIPT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/core/cli.h"
#include "tools/upload/upload.h"

struct nl_run_script {
    char *text;         // owned
    char *interpreter;  // owned; NULL: /bin/sh -c takes the text
    char *argv[10];     // of what is executed then; points into the rest; ended by NULL
    size_t n_argv;
    bool large;  // the text comes by standard input, and `what` is for display
    char what[72];
    char size[24], sha256[65];  // of a large one; its host verifies them
    size_t len, fed;            // of the text
    struct nl_uploaded *given;  // owned
};

// NL_EXIT_OK; NL_EXIT_USAGE, said on stderr. To be closed in every case.
int nl_run_read_script(const struct nl_cli *cli, struct nl_run_script *ret);
// The same of a text that is there: takes it. Its mark at the beginning and the '\r' of Windows'
// line ends go; *ret_mended says that there were some.
void nl_run_take_script(char *take_text, struct nl_run_script *ret, bool *ret_mended);
// Of a large one: the cluster gets the text, for TaskSpec.upload. NL_EXIT_OK, or it was said on
// stderr.
int nl_run_give_script(struct nl_cli *cli, struct nl_run_script *script, uint64_t patience_ms);
void nl_run_script_close(struct nl_run_script *script);

// What a command can't be given yet: said on stderr if standard input is a pipe that holds more.
void nl_run_say_unread(const struct nl_cli *cli);

#endif
