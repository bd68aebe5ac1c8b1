#include "tools/access/access.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/term/columns.h"
#include "tools/core/definitions.h"
#include "tools/core/remove.h"

int nl_access_print_list(const struct nl_cli *cli, const char *const *titles,
                         nl_access_lister add_all) {
    Nodelink__V1__ListAccessRequest request = NODELINK__V1__LIST_ACCESS_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    Nodelink__V1__ListAccessReply *reply =
        nl_cli_read(cli, "ListAccess", &request.base, "list users, roles and tokens", &rc);
    if (reply == NULL) {
        return rc;
    }
    struct nl_table table;
    json_t *list = json_array();
    nl_table_init(&table, titles);
    add_all(reply, &table, list);
    if (!nl_output_value(cli, list)) {
        nl_table_print(&table, stdout);
    }
    nl_table_close(&table);
    nl_rpc_message_free(&reply->base);
    return rc;
}

int nl_access_save(const struct nl_cli *cli, const Nodelink__V1__ChangeAccessRequest *request,
                   enum nl_kind kind, const char *name, json_t *value) {
    char what[300];
    int rc = NL_EXIT_OK;
    snprintf(what, sizeof what, "%s %s %s", kind == NL_KIND_MAPPING ? "map" : "add",
             kind == NL_KIND_MAPPING ? "group" : NL_KIND_INFO[kind].name, name);
    ProtobufCMessage *reply =
        nl_cli_change_idempotent(cli, "ChangeAccess", &request->base, what, &rc);
    if (reply != NULL) {
        nl_definition_result(cli, kind, name, nl_reply_report(reply), false, json_incref(value));
    }
    json_decref(value);
    nl_rpc_message_free(reply);
    return rc;
}

int nl_access_take_away(const struct nl_cli *cli, const Nodelink__V1__ChangeAccessRequest *request,
                        const char *kind, const char *name) {
    return nl_remove(cli, &(struct nl_removal){.method = "ChangeAccess",
                                               .request = &request->base,
                                               .verb = "remove",
                                               .kind = kind,
                                               .name = name,
                                               .key = kind});
}

bool nl_access_split(const struct nl_arg_list *list, struct nl_access_words *ret) {
    size_t size = 1, n = 0;
    *ret = (struct nl_access_words){0};
    for (size_t i = 0; i < list->count; i++) {
        size += strlen(list->items[i]) + 1;
    }
    ret->storage = calloc(1, size);
    ret->items = calloc(size, sizeof *ret->items);
    if (ret->storage == NULL || ret->items == NULL) {
        return false;
    }
    for (size_t i = 0; i < list->count; i++) {
        n += (size_t)snprintf(ret->storage + n, size - n, "%s%s", i > 0 ? "," : "", list->items[i]);
    }
    char *rest = ret->storage, *word;
    while ((word = strsep(&rest, ",")) != NULL) {
        if (*word != '\0') {
            ret->items[ret->count++] = word;
        }
    }
    return true;
}

void nl_access_words_close(struct nl_access_words *words) {
    free(words->storage);
    free(words->items);
}

void nl_access_join(char *const *items, size_t n, const char *between, char *out, size_t size) {
    out[0] = '\0';
    for (size_t i = 0; i < n; i++) {
        nl_text_append(out, size, i > 0 ? between : "");
        nl_text_append(out, size, items[i]);
    }
}
