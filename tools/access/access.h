// What the commands about users, roles and tokens share.
#ifndef NODELINK_TOOLS_ACCESS_ACCESS_H
#define NODELINK_TOOLS_ACCESS_ACCESS_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/core/cli.h"

// All users, roles and tokens. NULL: told, *ret_exit is set. To be freed with nl_rpc_message_free.
Nodelink__V1__ListAccessReply *nl_access_list(const struct nl_cli *cli, int *ret_exit);
// One change. `what`: for a failure ("add user ann"). Told; the exit code.
int nl_access_change(const struct nl_cli *cli, const Nodelink__V1__ChangeAccessRequest *request,
                     const char *what);
// Removes something that `kind` ("user") calls `name`, says so, and gives the exit code.
int nl_access_take_away(const struct nl_cli *cli, const Nodelink__V1__ChangeAccessRequest *request,
                        const char *kind, const char *name);

// "a,b" and "c" as a, b and c.
struct nl_access_words {
    char *storage, **items;  // owned
    size_t count;
};
// False: no memory. To be closed in every case.
bool nl_access_split(const struct nl_arg_list *list, struct nl_access_words *ret);
void nl_access_words_close(struct nl_access_words *words);
// "a, b"; cut to what fits.
void nl_access_join(char *const *items, size_t n, const char *between, char *out, size_t size);
json_t *nl_access_texts(char *const *items, size_t n);

#endif
