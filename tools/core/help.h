// Help texts, printed from the command table and wrapped to 80 columns.
#ifndef NODELINK_TOOLS_CORE_HELP_H
#define NODELINK_TOOLS_CORE_HELP_H

#include <stddef.h>
#include <stdio.h>

#include "tools/core/cli.h"

enum { NL_HELP_WIDTH = 80, NL_HELP_TEXT_MAX = 1024 };

// Prints the text of `nodelink --help`.
void nl_help_print_overview(FILE *out);
// Prints the help for a name that only has subcommands, as in `nodelink schedule --help`.
void nl_help_print_group(FILE *out, const char *group);
void nl_help_print_command(FILE *out, const struct nl_command *command);

// The following functions format the parts of a help text. The manual uses them too.

// Formats a usage line, such as "nodelink task show ID [flags]".
void nl_help_usage(char out[NL_HELP_TEXT_MAX], const struct nl_command *command);
// Formats a flag's names and value, such as "-e, --env KEY=VALUE".
void nl_help_flag_name(char out[NL_HELP_TEXT_MAX], const struct nl_arg *arg);
// Formats a flag's description on one line. `command` may be NULL for a global flag.
void nl_help_flag_description(char out[NL_HELP_TEXT_MAX], const struct nl_command *command,
                              const struct nl_arg *arg);
// Like nl_help_flag_description, and adds the default value.
void nl_help_flag_text(char out[NL_HELP_TEXT_MAX], const struct nl_command *command,
                       const struct nl_arg *arg);
// Other names of the command, separated by ", "; empty if it has none.
void nl_help_aliases(char out[NL_HELP_TEXT_MAX], const struct nl_command *command);
// Like nl_help_aliases, but omits the names that only replace the verb with a synonym.
void nl_help_own_aliases(char out[NL_HELP_TEXT_MAX], const struct nl_command *command);

// A paragraph of a command's details, or one indented line ("  TERM  text").
struct nl_help_block {
    const char *text;  // not terminated; a paragraph may contain line breaks
    size_t len;
    size_t term_len;  // for an indented line, the bytes before its second column; otherwise 0
    bool indented;
    bool spaced;  // an empty line precedes it
};
// Reads the block at *at and advances *at. Returns false at the end of the text.
bool nl_help_next_block(const char **at, struct nl_help_block *ret);

#endif
