#include "tools/config/current.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"

bool nl_current_no_memory(struct nl_current *current) {
    current->error =
        (struct nl_client_error){.code = NL_RPC_RESOURCE_EXHAUSTED, .text = "out of memory"};
    return false;
}

bool nl_current_call(struct nl_current *current, struct nl_client_call call,
                     ProtobufCMessage **ret_reply) {
    ProtobufCMessage *reply = nl_cli_try(current->cli, NULL, &call, &current->error);
    if (reply == NULL) {
        return false;
    }
    if (ret_reply != NULL) {
        *ret_reply = reply;
    } else {
        nl_rpc_message_free(reply);
    }
    return true;
}

int nl_current_open(struct nl_current *current, const struct nl_cli *cli, const char *what) {
    int rc = NL_EXIT_OK;
    const Nodelink__V1__WhoAmIReply *reply = nl_cli_whoami(cli, what, &rc);
    *current = (struct nl_current){.cli = cli};
    if (reply == NULL) {
        return rc;
    }
    current->user = reply->user;
    for (size_t i = 0; i < reply->n_verbs; i++) {
        current->is_admin = current->is_admin || strcmp(reply->verbs[i], "admin") == 0;
    }
    return NL_EXIT_OK;
}

void nl_current_close(struct nl_current *current) {
    for (int kind = 0; kind < NL_KINDS; kind++) {
        json_decref(current->objects[kind]);
    }
    json_decref(current->sso_users);
    json_decref(current->identities);
    json_decref(current->shown_schedules);
    json_decref(current->unsafe_schedules);
    nl_rpc_message_free(current->listed);
}

// Fetches the list that contains this kind of object. The node confirms with the leader that its
// data is current.
static bool fetch_object_list(struct nl_current *current, const struct nl_kind_info *info) {
    if (current->listed != NULL && strcmp(current->listed_by, info->list_method) == 0) {
        return true;
    }
    nl_rpc_message_free(current->listed);
    current->listed = NULL;
    current->listed_by = info->list_method;
    ProtobufCMessage *request = nl_message_new(info->list_request);
    const struct nl_client_call call = {.method = info->list_method, .request = request};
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

static bool add_schedule(struct nl_current *current, const Nodelink__V1__ScheduleRecord *record) {
    current->schedule_versions =
        (current->schedule_versions * 31 + record->created_ms) * 31 + record->version;
    if (current->shown_schedules == NULL) {
        current->shown_schedules = json_object();
    }
    if (json_object_set_new(current->shown_schedules, record->name, nl_definition_shown(record)) !=
        0) {
        return false;
    }
    const char *warning = nl_schedule_warning(record->schedule);
    if (current->unsafe_schedules == NULL) {
        current->unsafe_schedules = json_object();
    }
    return warning == NULL ||
           json_object_set_new(current->unsafe_schedules, record->name, json_string(warning)) == 0;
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
             (kind != NL_KIND_USER || add_sso_user(current, (const void *)entries[i].record)) &&
             (kind != NL_KIND_SCHEDULE || add_schedule(current, (const void *)entries[i].record));
    }
    free(entries);
    return ok || nl_current_no_memory(current);
}

bool nl_is_automatic(enum nl_kind kind, const json_t *definition) {
    static const char *const BUILT_IN[] = {"viewer", "operator", "admin", NULL};
    const char *name = json_string_value(json_object_get(definition, "name"));
    return kind == NL_KIND_ROLE ? name != NULL && nl_text_is_listed(name, BUILT_IN)
                                : json_is_true(json_object_get(definition, "sso"));
}
