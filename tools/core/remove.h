// Deletes a named object: a user, role, token, job or group.
#ifndef NODELINK_TOOLS_CORE_REMOVE_H
#define NODELINK_TOOLS_CORE_REMOVE_H

#include "common/proto/messages.h"
#include "tools/core/cli.h"

struct nl_removal {
    const char *method;  // its reply must have the field `existed`
    const ProtobufCMessage *request;
    const char *verb;         // "remove", "revoke"
    const char *kind, *name;  // "user", "ann"
    const char *key;          // the JSON key for the name
    // Optional. Reports further fields of the reply by adding them to `json` or, if that is NULL,
    // by printing them on stdout.
    void (*report)(const ProtobufCMessage *reply, json_t *json);
    // Optional: the removal as a ConfigChange, used to warn about objects that still refer to the
    // removed one.
    Nodelink__V1__ConfigChange *change;
};
// Deletes the object and prints the result. A missing object is an error.
int nl_remove(const struct nl_cli *cli, const struct nl_removal *removal);

// Returns the id of a token, given the id or the whole token ("nlu_ID_SECRET", "nlj_ID_...",
// "nli_ID_...").
// Truncates `text` after the id, so that the secret is never printed.
char *nl_token_id(char *text);

#endif
