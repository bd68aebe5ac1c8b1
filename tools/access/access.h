// Helpers shared by the commands for users, roles and tokens.
#ifndef NODELINK_TOOLS_ACCESS_ACCESS_H
#define NODELINK_TOOLS_ACCESS_ACCESS_H

#include <nodelink/v1/control.pb-c.h>

#include "common/json/definition.h"
#include "tools/core/cli.h"
#include "tools/core/format.h"

// Adds the objects of one kind to both forms of the output.
typedef void (*nl_access_lister)(const Nodelink__V1__ListAccessReply *reply, struct nl_table *table,
                                 json_t *list);
// Reads all users, roles and tokens, and prints those that `add_all` adds. Returns the exit code.
int nl_access_print_list(const struct nl_cli *cli, const char *const *titles,
                         nl_access_lister add_all);
// Creates or replaces a role, user or mapping, and returns the exit code. Prints the changes, or
// `value` with -o json. Takes ownership of `value`.
int nl_access_save(const struct nl_cli *cli, const Nodelink__V1__ChangeAccessRequest *request,
                   enum nl_kind kind, const char *name, json_t *value);
// Removes the object of this `kind` ("user") and `name`, prints the result and returns the exit
// code.
int nl_access_take_away(const struct nl_cli *cli, const Nodelink__V1__ChangeAccessRequest *request,
                        const char *kind, const char *name);

// Flag values split at commas: "a,b" and "c" become a, b and c.
struct nl_access_words {
    char *storage, **items;  // owned
    size_t count;
};
// Splits the flag values at commas. Returns false if out of memory. Always close *ret afterwards.
bool nl_access_split(const struct nl_arg_list *list, struct nl_access_words *ret);
void nl_access_words_close(struct nl_access_words *words);
// Joins the items with the separator `between`, and truncates the result to fit `out`.
void nl_access_join(char *const *items, size_t n, const char *between, char *out, size_t size);

#endif
