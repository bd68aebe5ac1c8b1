// Finds the command that the words of a command line name, or suggests one after a typo.
#ifndef NODELINK_TOOLS_CORE_LOOKUP_H
#define NODELINK_TOOLS_CORE_LOOKUP_H

#include <stddef.h>

#include "tools/core/cli.h"

enum { NL_SPELLING_MAX = 96 };

// Writes spelling number `index` of the command. Index 0 is its name, followed by its aliases and
// the synonyms of its verb (such as add, create and set). Returns false after the last one.
bool nl_command_spelling(const struct nl_command *command, size_t index, char out[NL_SPELLING_MAX]);
// Returns true if the command is a subcommand of `group`, such as "agent" or "agent token".
bool nl_command_in_group(const struct nl_command *command, const char *group);

// Returns the command that matches the most words of argv, or NULL. Sets *ret_words to the number
// of words.
const struct nl_command *nl_lookup_command(int argc, char **argv, int *ret_words);
// Finds the longest command group that argv starts with. Returns its number of words, or 0.
int nl_lookup_group(int argc, char **argv, char out[NL_SPELLING_MAX]);
// Returns the name of the command or group that the user probably meant, or NULL. It never suggests
// a destructive command, because people run suggestions without checking them.
const char *nl_lookup_suggestion(int argc, char **argv);

const char *nl_topic_summary(const struct nl_topic *topic);

#endif
