// `nodelink export`: prints the cluster's configuration as `nodelink apply` reads it.
#include <stdlib.h>
#include <string.h>

#include "common/json/yaml_write.h"
#include "tools/config/current.h"
#include "tools/core/commands.h"

static int choose_kinds(const struct nl_cli *cli, const struct nl_operands *operands,
                        bool wanted[NL_KINDS]) {
    for (size_t i = 0; i < operands->count; i++) {
        const char *word = operands->items[i];
        int kind = 0;
        while (kind < NL_KINDS && strcmp(word, NL_KIND_INFO[kind].list) != 0 &&
               strcmp(word, NL_KIND_INFO[kind].name) != 0) {
            kind++;
        }
        if (kind == NL_KINDS) {
            return nl_cli_usage(cli,
                                "unknown kind '%s'; valid kinds are groups, jobs, targets, roles, "
                                "users, mappings and schedules",
                                word);
        }
        wanted[kind] = true;
    }
    return NL_EXIT_OK;
}

static json_t *build_export_list(enum nl_kind kind, json_t *objects) {
    json_t *list = json_array(), *definition;
    const char *name;
    json_object_foreach(objects, name, definition) {
        if (!nl_is_automatic(kind, definition) && json_array_append(list, definition) != 0) {
            json_decref(list);
            return NULL;
        }
    }
    return list;
}

// Adds the `wanted` kinds to the document. If `wanted` is NULL, adds all kinds except those that
// the caller may not read. An omitted kind has no list, so `apply --prune` does not remove its
// objects.
static bool collect_objects(struct nl_current *current, const bool *wanted, json_t *document) {
    for (int i = 0; i < NL_KINDS; i++) {
        enum nl_kind kind = (enum nl_kind)i;
        bool for_admins = strcmp(NL_KIND_INFO[kind].list_method, "ListAccess") == 0;
        if (wanted != NULL ? !wanted[kind] : for_admins && !current->is_admin) {
            continue;
        }
        if (!nl_current_read(current, kind)) {
            return false;
        }
        if (json_object_set_new(document, NL_KIND_INFO[kind].list,
                                build_export_list(kind, current->objects[kind])) != 0) {
            return nl_current_no_memory(current);
        }
    }
    return true;
}

// Adds the single sign-on users that own schedules. Without them, those schedules could not be
// applied to a new cluster.
static bool add_sso_owners(struct nl_current *current, json_t *document) {
    json_t *users = json_object_get(document, "users"), *value;
    const char *name;
    if (users == NULL || json_object_size(current->sso_users) == 0) {
        return true;
    }
    if (current->objects[NL_KIND_SCHEDULE] == NULL && !nl_current_read(current, NL_KIND_SCHEDULE)) {
        return false;
    }
    json_t *owners = json_object();
    bool ok = owners != NULL;
    json_object_foreach(current->objects[NL_KIND_SCHEDULE], name, value) {
        const char *owner = json_string_value(json_object_get(value, "owner"));
        if (owner != NULL && json_object_get(value, "owner_removed") == NULL) {
            ok = ok && json_object_set_new(owners, owner, json_true()) == 0;
        }
    }
    json_object_foreach(current->sso_users, name, value) {
        ok = ok && (json_object_get(owners, name) == NULL || json_array_append(users, value) == 0);
    }
    json_decref(owners);
    return ok || nl_current_no_memory(current);
}

static bool print_document(const struct nl_cli *cli, struct nl_current *current, json_t *document) {
    if (nl_output_value(cli, json_incref(document))) {
        return true;
    }
    char *text = nl_yaml_write(document);
    if (text == NULL) {
        return nl_current_no_memory(current);
    }
    fputs(text, stdout);
    free(text);
    return true;
}

// Each list is a request of its own, so an `apply` can take effect between two of them. The export
// is therefore read until two readings agree. Returns NULL after setting current->error.
static json_t *read_stable_document(struct nl_current *current, const bool *wanted) {
    enum { READINGS_MAX = 8 };
    json_t *previous = nullptr;
    for (int i = 0; i < READINGS_MAX; i++) {
        uint64_t versions = current->schedule_versions;
        nl_current_close(current);
        *current = (struct nl_current){
            .cli = current->cli, .user = current->user, .is_admin = current->is_admin};
        json_t *document = json_object();
        bool ok = collect_objects(current, wanted, document) && add_sso_owners(current, document);
        bool agrees =
            ok && versions == current->schedule_versions && json_equal(document, previous);
        json_decref(previous);
        previous = document;
        if (agrees) {
            return document;
        }
        if (!ok) {
            json_decref(document);
            return nullptr;
        }
    }
    json_decref(previous);
    current->error = (struct nl_client_error){.code = NL_RPC_ABORTED,
                                              .text = "it keeps changing while it is read",
                                              .next = "try again when no apply is running"};
    return nullptr;
}

static int run_export(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    bool wanted[NL_KINDS] = {false};
    struct nl_current current;
    (void)options;
    int rc = choose_kinds(cli, operands, wanted);
    rc = rc == NL_EXIT_OK ? nl_current_open(&current, cli, "export the configuration") : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    json_t *document = read_stable_document(&current, operands->count > 0 ? wanted : NULL);
    if (document == NULL || !print_document(cli, &current, document)) {
        rc = nl_cli_fail_call(cli, &current.error, "export the configuration");
    } else if (!current.is_admin) {
        nl_output_note(cli,
                       "nodelink: note: you are not an administrator, so this export has only "
                       "the objects that you may see\n");
    }
    json_decref(document);
    nl_current_close(&current);
    return rc;
}

const struct nl_command NL_CMD_EXPORT = {
    .name = "export",
    .operands = "[KIND...]",
    .summary = "Print users, roles, jobs and schedules as YAML",
    .details =
        "KIND is groups, jobs, targets, roles, users, mappings or schedules; the default is all. "
        "'nodelink apply' can read the output. If you apply the unedited output to the same "
        "cluster, nothing changes.\n"
        "\n"
        "The output omits tokens, secrets, built-in roles, and single sign-on users that own no "
        "schedule. It does contain commands and their environment variables.\n",
    .examples =
        "nodelink export > cluster.yaml\n"
        "nodelink export roles users\n",
    .args = NL_NO_ARGS,
    .max = NL_KINDS,
    .run = run_export,
};
