// The permissions, and how user names and identities are compared. The state machine depends on
// these rules.
#ifndef NODELINK_COMMON_PROTO_USERS_H
#define NODELINK_COMMON_PROTO_USERS_H

#include <nodelink/v1/command.pb-c.h>

// The permissions of roles, in the order in which the cluster stores them. NULL ends the list.
extern char *const NL_PERMISSIONS[];
// Sorts permissions into that order. Unknown ones come last.
void nl_permissions_sort(char **permissions, size_t n);

// Returns true if the user name is an e-mail address. Identity provider subjects such as
// "auth0|a@b" do not count.
bool nl_is_email_address(const char *name);
// E-mail addresses are compared without case, and all other names exactly.
bool nl_user_names_match(const char *a, const char *b);
// Returns false if either identity is NULL.
bool nl_identities_match(const Nodelink__V1__Identity *a, const Nodelink__V1__Identity *b);

// The users and groups of the nodes' jwt-other-issuers are named ISSUER#NAME. An issuer's URL has
// no '#', so a name belongs to one issuer, however the nodes are configured.

// Returns the length of the ISSUER at the start of the name, or 0 if the name has another form.
size_t nl_name_issuer_len(const char *name);
// Writes ISSUER#NAME. Returns false if it does not fit.
bool nl_name_with_issuer(const char *issuer, const char *name, char *out, size_t size);

#endif
