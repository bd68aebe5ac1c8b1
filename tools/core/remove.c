#include "tools/core/remove.h"

#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "tools/core/warnings.h"

enum { PROBLEMS_TIMEOUT_MS = 2000 };

// Asks what the change would break. Returns NULL if the node does not answer in time.
static ProtobufCMessage *list_problems(const struct nl_cli *cli,
                                       Nodelink__V1__ConfigChange *change) {
    Nodelink__V1__ListChangeProblemsRequest request =
        NODELINK__V1__LIST_CHANGE_PROBLEMS_REQUEST__INIT;
    const struct nl_client_call call = {.method = "ListChangeProblems",
                                        .request = &request.base,
                                        .timeout_ms = PROBLEMS_TIMEOUT_MS};
    char *silenced[NL_RULE_COUNT];
    request.no_warn = silenced;
    request.n_no_warn = nl_warnings_list_silenced(cli, silenced);
    request.changes = &change;
    request.n_changes = 1;
    return nl_cli_call(cli, &call, NULL, NULL);
}

static void print_problems(const struct nl_removal *r,
                           const Nodelink__V1__ListChangeProblemsReply *found) {
    for (size_t i = 0; i < found->n_problems; i++) {
        char text[2 * NL_MISTAKE_LINE_SIZE];
        nl_text_format(text, sizeof text, "%s %s: %s", r->kind, r->name, found->problems[i]->text);
        nl_warnings_print_message(text);
    }
}

static int remove_and_report(const struct nl_cli *cli, const struct nl_removal *r) {
    bool doubt = false;
    struct nl_client_call call = {.method = r->method,
                                  .request = r->request,
                                  .repeat = NL_CLIENT_IDEMPOTENT,
                                  .ret_doubt = &doubt};
    char what[300];
    int rc = NL_EXIT_OK;
    snprintf(what, sizeof what, "%s %s %s", r->verb, r->kind, r->name);
    ProtobufCMessage *reply = nl_warnings_send_change(cli, &call, what, &rc);
    if (reply == NULL) {
        return rc;
    }
    // If an earlier attempt had an unknown outcome, assume that it removed the object.
    bool existed = nl_message_has(reply, "existed") || doubt;
    if (!existed) {
        nl_rpc_message_free(reply);
        return nl_cli_error(cli, "NOT_FOUND", NULL, "failed: there is no %s %s; nothing was done",
                            r->kind, r->name);
    }
    json_t *json = NULL;
    if (nl_output_is_text(cli)) {
        printf("%s %s is %sd\n", r->kind, r->name, r->verb);
    } else {
        json = json_pack("{s:o, s:b}", r->key, nl_output_string(r->name), "existed", 1);
    }
    if (r->report != NULL) {
        r->report(reply, json);
    }
    nl_output_value(cli, json);
    nl_rpc_message_free(reply);
    return NL_EXIT_OK;
}

int nl_remove(const struct nl_cli *cli, const struct nl_removal *r) {
    ProtobufCMessage *message = r->change != NULL ? list_problems(cli, r->change) : NULL;
    int rc = remove_and_report(cli, r);
    if (rc == NL_EXIT_OK && message != NULL) {
        print_problems(r, (const void *)message);
    }
    nl_rpc_message_free(message);
    return rc;
}

char *nl_token_id(char *text) {
    if (strncmp(text, "nlu_", 4) == 0 || strncmp(text, "nlj_", 4) == 0 ||
        strncmp(text, "nli_", 4) == 0) {
        text += 4;
        text[strcspn(text, "_")] = '\0';
    }
    return text;
}
