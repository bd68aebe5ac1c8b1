// Taking away what has a name: users, roles, tokens, jobs, groups.
#ifndef NODELINK_TOOLS_CORE_REMOVE_H
#define NODELINK_TOOLS_CORE_REMOVE_H

#include "tools/core/cli.h"

struct nl_removal {
    const char *method;  // its reply has `existed`
    const ProtobufCMessage *request;
    const char *verb;         // "remove", "revoke"
    const char *kind, *name;  // "user", "ann"
    const char *key;          // of the name, in JSON
    // Optional: reports more of the reply, into `json` or, if that is NULL, on stdout.
    void (*report)(const ProtobufCMessage *reply, json_t *json);
};
// Does it and says so. What was not there is a failure.
int nl_remove(const struct nl_cli *cli, const struct nl_removal *removal);

// The id that a token is revoked by, also out of a whole one: "nlu_ID_SECRET", "nlj_ID_...". Ends
// the text behind it, so that the secret is shown nowhere.
char *nl_token_id(char *text);

#endif
