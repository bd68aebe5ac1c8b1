#include "tools/core/definitions.h"

#include <stdlib.h>

#include "common/json/changes.h"
#include "common/proto/messages.h"
#include "common/term/columns.h"
#include "common/term/escape.h"
#include "tools/core/warnings.h"

enum { VALUE_COLUMNS = 160, WARNING_TIMEOUT_MS = 2000 };

const struct nl_arg NL_DEFINITION_ARGS[] = {
    {"definition", 0, NL_ARG_BOOL, 0, NULL, NULL,
     "Print all stored fields, and the revision that "
     "--if-revision takes when you edit the object"},
    {0},
};

ProtobufCMessage *nl_definition_read(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                                     const ProtobufCMessage **ret_record, int *ret_exit) {
    const struct nl_kind_info *info = &NL_KIND_INFO[kind];
    ProtobufCMessage *request = nl_message_new(info->list_request);
    char what[300];
    if (request == NULL) {
        *ret_exit = nl_cli_usage(cli, "out of memory");
        return NULL;
    }
    const char **filter = nl_message_field(request, "name");
    if (filter != NULL) {
        *filter = name;
    }
    snprintf(what, sizeof what, "read %s %s", info->name, name);
    ProtobufCMessage *reply = nl_cli_read(cli, info->list_method, request, what, ret_exit);
    free(request);
    *ret_record = reply != NULL ? nl_definition_find(kind, reply, name) : NULL;
    if (reply != NULL && *ret_record == NULL) {
        nl_cli_error(cli, "NOT_FOUND", NULL, "no %s is called %s", info->name, name);
        nl_rpc_message_free(reply);
        *ret_exit = NL_EXIT_FAILED;
        return NULL;
    }
    return reply;
}

static void print_fields(json_t *definition) {
    json_t *flat = nl_definition_flat(definition), *value;
    const char *field;
    json_object_foreach(flat, field, value) {
        char *text = json_is_string(value) ? NULL : json_dumps(value, JSON_ENCODE_ANY);
        nl_print_escaped(stdout, field, 2);
        fputs(": ", stdout);
        nl_print_escaped(stdout, nl_message_text(text != NULL ? text : json_string_value(value)),
                         2);
        putchar('\n');
        free(text);
    }
    json_decref(flat);
}

int nl_definition_show(const struct nl_cli *cli, enum nl_kind kind, const char *name) {
    const ProtobufCMessage *record;
    int rc = NL_EXIT_OK;
    ProtobufCMessage *reply = nl_definition_read(cli, kind, name, &record, &rc);
    if (reply == NULL) {
        return rc;
    }
    json_t *definition = nl_definition_add_revision(record, nl_definition(kind, record));
    if (!nl_output_value(cli, json_incref(definition))) {
        print_fields(definition);
    }
    json_decref(definition);
    nl_rpc_message_free(reply);
    return rc;
}

static void print_field_change(const struct nl_cli *cli, const Nodelink__V1__FieldChange *change) {
    char before[4 * VALUE_COLUMNS] = "(not set)", after[4 * VALUE_COLUMNS] = "(not set)";
    if (change->before[0] != '\0') {
        nl_text_fit(before, sizeof before, change->before, VALUE_COLUMNS);
    }
    if (change->after[0] != '\0') {
        nl_text_fit(after, sizeof after, change->after, VALUE_COLUMNS);
    }
    if (change->secret) {
        nl_cli_confirm(cli, "  %s: new value", change->field);
    } else {
        nl_cli_confirm(cli, "  %s: %s -> %s", change->field, before, after);
    }
}

void nl_definition_confirm(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                           const Nodelink__V1__EditReport *report, bool dry_run) {
    const char *what = NL_KIND_INFO[kind].name;
    nl_warnings_show_exclusions(cli, report);
    if (!report->existed) {
        nl_cli_confirm(cli, "%s %s %s.", dry_run ? "Would create" : "Created", what, name);
    } else if (report->n_changes == 0) {
        nl_cli_confirm(cli, "The %s %s is unchanged.", what, name);
    } else {
        nl_cli_confirm(cli, "%s %s %s:", dry_run ? "Would change" : "Changed", what, name);
    }
    for (size_t i = 0; report->existed && i < report->n_changes; i++) {
        print_field_change(cli, report->changes[i]);
    }
    for (size_t i = 0; i < report->n_notes; i++) {
        nl_cli_confirm(cli, "%s", report->notes[i]);
    }
}

// Warns if the caller has just lost the admin permission. The caller had it before, because
// changing a user, role or mapping requires it.
static void warn_of_lost_admin(const struct nl_cli *cli) {
    Nodelink__V1__WhoAmIRequest request = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    const struct nl_client_call call = {
        .method = "WhoAmI", .request = &request.base, .timeout_ms = WARNING_TIMEOUT_MS};
    request.verb = nl_message_text("admin");
    Nodelink__V1__WhoAmIReply *reply = nl_cli_call(cli, &call, NULL, NULL);
    if (reply != NULL && !reply->allowed) {
        fputs(
            "nodelink: note: you no longer have the admin permission; to undo this, ask "
            "another administrator or use the admin token\n",
            stderr);
    }
    nl_rpc_message_free((ProtobufCMessage *)reply);
}

void nl_definition_result(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                          const Nodelink__V1__EditReport *report, bool dry_run, json_t *value) {
    if (!nl_output_value(cli, nl_json_report(value, report))) {
        nl_definition_confirm(cli, kind, name, report, dry_run);
    }
    bool of_access = kind == NL_KIND_USER || kind == NL_KIND_ROLE || kind == NL_KIND_MAPPING;
    if (of_access && !dry_run && report->existed && report->n_changes > 0) {
        warn_of_lost_admin(cli);
    }
}
