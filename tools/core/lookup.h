// Finds the command that the words of a command line name, or suggests one after a typo.
#ifndef NODELINK_TOOLS_CORE_LOOKUP_H
#define NODELINK_TOOLS_CORE_LOOKUP_H

#include <stdbool.h>
#include <stddef.h>

#include "tools/core/cli.h"

enum { NL_SPELLING_MAX = 96 };

// The ways to write a command: index 0 is its name, then come its aliases and the synonyms of its
// verb (add, create and set, for example). Returns false after the last one.
bool nl_command_spelling(const struct nl_command *command, size_t index, char out[NL_SPELLING_MAX]);
// Whether it is a subcommand of `group` ("agent", "agent token").
bool nl_command_in_group(const struct nl_command *command, const char *group);

// The command that the most words of argv name, and how many words that is; NULL: none.
const struct nl_command *nl_lookup_command(int argc, char **argv, int *ret_words);
// The longest group that argv starts with. Returns its number of words; 0: none.
int nl_lookup_group(int argc, char **argv, char out[NL_SPELLING_MAX]);
// The name of the command or group that the user probably meant; NULL if none is close. It never
// returns a destructive command, because people run suggestions without a second look.
const char *nl_lookup_suggestion(int argc, char **argv);

const char *nl_topic_summary(const struct nl_topic *topic);

#endif
