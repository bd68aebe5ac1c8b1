// Edits the agent's configuration file, and keeps the lines that an administrator added.
//
// A key that starts with "# " is a note of `join` in the form of a comment, which the agent
// ignores.
#ifndef NODELINK_AGENT_JOIN_CONF_H
#define NODELINK_AGENT_JOIN_CONF_H

#include <stddef.h>

#include "agent/join/files.h"

#define NL_CONF_CLUSTER "# cluster"
#define NL_CONF_JOIN_TOKEN "# join-token"  // the ID of the token that the CA was taken from
#define NL_CONF_ORIGIN "# joined-on"       // see origin.h

struct nl_join_conf {
    char *text;  // owned; NULL after running out of memory, which nl_join_conf_save reports
    bool changed;
};

// A missing file yields the text of a new one. Prints any error and returns an exit code.
int nl_join_conf_read(const struct nl_join_files *files, struct nl_join_conf *ret);
// Copies the value of the first line with this key to `out`, or "" if there is none.
void nl_join_conf_get(const struct nl_join_conf *conf, const char *key, char *out, size_t size);
// Replaces all lines with this key by one line, or deletes them if `value` is NULL.
void nl_join_conf_set(struct nl_join_conf *conf, const char *key, const char *value);
// The same for the list of `a` followed by `b`. An empty list deletes the lines.
void nl_join_conf_set_list(struct nl_join_conf *conf, const char *key, char *const *a, size_t n_a,
                           char *const *b, size_t n_b);
// Writes the file if the text has changed. Prints any error and returns an exit code.
int nl_join_conf_save(struct nl_join_conf *conf, const struct nl_join_files *files);
void nl_join_conf_close(struct nl_join_conf *conf);

#endif
