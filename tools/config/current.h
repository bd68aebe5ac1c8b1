// The objects that a cluster has now, as far as the caller may see them.
#ifndef NODELINK_TOOLS_CONFIG_CURRENT_H
#define NODELINK_TOOLS_CONFIG_CURRENT_H

#include "common/json/definition.h"
#include "tools/core/cli.h"

// Closed in every case.
struct nl_current {
    const struct nl_cli *cli;
    struct nl_client *client;
    char *user;  // the caller; "" with an admin token of the configuration
    bool is_admin;
    uint32_t feature_version;
    json_t *objects[NL_KINDS];     // name -> definition, sorted by name; NULL: not read
    json_t *sso_users;             // name -> nl_definition_of_sso_user; read with the users
    json_t *identities;            // name -> identity, of every linked user
    struct nl_client_error error;  // after a function has returned false
    ProtobufCMessage *listed;      // private: the last list, which may have several kinds
    const char *listed_by;
};

bool nl_current_open(struct nl_current *current, const struct nl_cli *cli);
void nl_current_close(struct nl_current *current);
bool nl_current_read(struct nl_current *current, enum nl_kind kind);
// A call on the same connection. `ret_reply` may be NULL.
bool nl_current_call(struct nl_current *current, struct nl_client_call call,
                     ProtobufCMessage **ret_reply);
bool nl_current_no_memory(struct nl_current *current);  // sets current->error, and returns false
// Prints current->error, and returns the exit code for it.
int nl_current_fail(const struct nl_current *current, const char *what);

// Whether the cluster maintains this object itself: a built-in role, or a single sign-on user. It
// is not pruned, and exported only if it is the owner of a schedule (sso_users.h).
bool nl_is_automatic(enum nl_kind kind, const json_t *definition);

#endif
