// Edits the text of a configuration file. Pure.
#ifndef NODELINK_COMMON_CONTEXTS_CONF_H
#define NODELINK_COMMON_CONTEXTS_CONF_H

// Merges two configuration texts: removes from `text` the lines whose key is set in `more`, and
// appends `more`. The caller frees the result. Returns NULL if out of memory.
char *nl_conf_with(const char *text, const char *more);
// Returns a copy of `text` without the line that sets `key`; owned. NULL if out of memory.
char *nl_conf_without(const char *text, const char *key);
// The numeric value of `key`; 0 if there is none.
unsigned long long nl_conf_number(const char *text, const char *key);
// The value of `key` without quotes or a comment; owned. NULL: there is none.
char *nl_conf_text(const char *text, const char *key);

#endif
