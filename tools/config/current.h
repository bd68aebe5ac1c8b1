// Reads the configuration objects that the cluster currently has and that the caller may see.
#ifndef NODELINK_TOOLS_CONFIG_CURRENT_H
#define NODELINK_TOOLS_CONFIG_CURRENT_H

#include "common/json/definition.h"
#include "tools/core/cli.h"

// Close this struct even after an error.
struct nl_current {
    const struct nl_cli *cli;
    const char
        *user;  // the caller's name; "" for an admin token from the node's configuration file
    bool is_admin;
    json_t *objects[NL_KINDS];     // name -> definition, sorted by name; NULL: not read
    json_t *sso_users;             // name -> nl_definition_of_sso_user; read with the users
    json_t *identities;            // name -> identity, of every linked user
    json_t *shown_schedules;       // name -> nl_definition_shown; read with the schedules
    json_t *unsafe_schedules;      // name -> nl_schedule_warning; read with the schedules
    uint64_t schedule_versions;    // a checksum that differs after each change of a schedule
    struct nl_client_error error;  // set when a function returns false
    ProtobufCMessage *listed;      // private: the last list reply, which may cover several kinds
    const char *listed_by;
};

// Identifies the caller. Prints a failure, with `what` as the action, and returns an exit code.
int nl_current_open(struct nl_current *current, const struct nl_cli *cli, const char *what);
void nl_current_close(struct nl_current *current);
bool nl_current_read(struct nl_current *current, enum nl_kind kind);
// Makes an RPC call, and sets current->error if it fails. `ret_reply` may be NULL.
bool nl_current_call(struct nl_current *current, struct nl_client_call call,
                     ProtobufCMessage **ret_reply);
bool nl_current_no_memory(struct nl_current *current);  // sets current->error, and returns false

// Returns true if the cluster maintains this object itself: a built-in role or a single sign-on
// user. Such an object is never pruned, and is exported only if it owns a schedule (see
// sso_users.h).
bool nl_is_automatic(enum nl_kind kind, const json_t *definition);

#endif
