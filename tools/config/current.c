#include "tools/config/current.h"

#include <stdlib.h>
#include <string.h>

#include "common/proto/messages.h"

bool nl_current_no_memory(struct nl_current *current) {
    current->error =
        (struct nl_client_error){.code = NL_RPC_RESOURCE_EXHAUSTED, .text = "out of memory"};
    return false;
}

bool nl_current_call(struct nl_current *current, struct nl_client_call call,
                     ProtobufCMessage **ret_reply) {
    ProtobufCMessage *reply = NULL;
    call.timeout_ms = current->cli->timeout_ms;
    if (!nl_client_wait(current->client, &call, &reply, &current->error)) {
        return false;
    }
    if (ret_reply != NULL) {
        *ret_reply = reply;
    } else {
        nl_rpc_message_free(reply);
    }
    return true;
}

int nl_current_fail(const struct nl_current *current, const char *what) {
    nl_cli_fail_call(current->cli, &current->error, what);
    return current->error.unreachable ? NL_EXIT_UNREACHABLE : NL_EXIT_FAILED;
}

static bool has_verb(char *const *verbs, size_t n, const char *verb) {
    while (n > 0 && strcmp(verbs[n - 1], verb) != 0) {
        n--;
    }
    return n > 0;
}

bool nl_current_open(struct nl_current *current, const struct nl_cli *cli) {
    Nodelink__V1__WhoAmIRequest request = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    ProtobufCMessage *message = NULL;
    *current = (struct nl_current){.cli = cli, .client = nl_client_new(&cli->target)};
    if (current->client == NULL) {
        return nl_current_no_memory(current);
    }
    const struct nl_client_call call = {
        .method = "WhoAmI", .request = &request.base, .repeat = NL_CLIENT_READ};
    if (!nl_current_call(current, call, &message)) {
        return false;
    }
    const Nodelink__V1__WhoAmIReply *reply = (const void *)message;
    current->user = strdup(reply->user);
    current->feature_version = reply->feature_version;
    current->is_admin = has_verb(reply->verbs, reply->n_verbs, "admin");
    nl_rpc_message_free(message);
    return current->user != NULL || nl_current_no_memory(current);
}

void nl_current_close(struct nl_current *current) {
    for (int kind = 0; kind < NL_KINDS; kind++) {
        json_decref(current->objects[kind]);
    }
    json_decref(current->sso_users);
    json_decref(current->identities);
    nl_rpc_message_free(current->listed);
    nl_client_free(current->client);
    free(current->user);
}

// Fetches the list that contains this kind of object. The request has no read options, so the node
// confirms with the leader that its data is current.
static bool fetch_object_list(struct nl_current *current, const struct nl_kind_info *info) {
    if (current->listed != NULL && strcmp(current->listed_by, info->list_method) == 0) {
        return true;
    }
    nl_rpc_message_free(current->listed);
    current->listed = NULL;
    current->listed_by = info->list_method;
    ProtobufCMessage *request = nl_message_new(info->list_request);
    const struct nl_client_call call = {
        .method = info->list_method, .request = request, .repeat = NL_CLIENT_READ};
    bool ok = request != NULL ? nl_current_call(current, call, &current->listed)
                              : nl_current_no_memory(current);
    free(request);
    return ok;
}

struct entry {
    const char *name;
    const ProtobufCMessage *record;
};

static int compare_entry_names(const void *a, const void *b) {
    return strcmp(((const struct entry *)a)->name, ((const struct entry *)b)->name);
}

static bool add_sso_user(struct nl_current *current, const Nodelink__V1__User *user) {
    current->sso_users = current->sso_users != NULL ? current->sso_users : json_object();
    current->identities = current->identities != NULL ? current->identities : json_object();
    json_t *definition = nl_definition_of_sso_user(user);
    json_t *identity = json_object_get(definition, "identity");
    bool ok =
        definition != NULL &&
        (identity == NULL || json_object_set(current->identities, user->name, identity) == 0) &&
        (!user->sso || json_object_set(current->sso_users, user->name, definition) == 0);
    json_decref(definition);
    return ok;
}

bool nl_current_read(struct nl_current *current, enum nl_kind kind) {
    size_t n = 0;
    if (!fetch_object_list(current, &NL_KIND_INFO[kind])) {
        return false;
    }
    ProtobufCMessage *const *records = nl_definition_records(kind, current->listed, &n);
    struct entry *entries = calloc(n + 1, sizeof *entries);
    current->objects[kind] = json_object();
    bool ok = entries != NULL && current->objects[kind] != NULL;
    for (size_t i = 0; ok && i < n; i++) {
        entries[i] = (struct entry){nl_definition_name(kind, records[i]), records[i]};
    }
    if (ok) {
        qsort(entries, n, sizeof *entries, compare_entry_names);
    }
    for (size_t i = 0; ok && i < n; i++) {
        ok = json_object_set_new(current->objects[kind], entries[i].name,
                                 nl_definition(kind, entries[i].record)) == 0 &&
             (kind != NL_KIND_USER || add_sso_user(current, (const void *)entries[i].record));
    }
    free(entries);
    return ok || nl_current_no_memory(current);
}

bool nl_is_automatic(enum nl_kind kind, const json_t *definition) {
    static const char *const BUILT_IN[] = {"viewer", "operator", "admin", NULL};
    const char *name = json_string_value(json_object_get(definition, "name"));
    return kind == NL_KIND_ROLE ? name != NULL && nl_args_among(name, BUILT_IN)
                                : json_is_true(json_object_get(definition, "sso"));
}
