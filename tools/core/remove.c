#include "tools/core/remove.h"

#include <stdio.h>
#include <string.h>

#include "common/term/escape.h"

enum { PROBLEMS_TIMEOUT_MS = 2000 };

static bool get_existed_field(const ProtobufCMessage *reply) {
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(reply->descriptor, "existed");
    const void *at = (const char *)reply + field->offset;
    return *(const protobuf_c_boolean *)at != 0;
}

// Asks what the change would break. Returns NULL if the node does not answer in time.
static ProtobufCMessage *list_problems(const struct nl_cli *cli,
                                       Nodelink__V1__ConfigChange *change) {
    Nodelink__V1__ListChangeProblemsRequest request =
        NODELINK__V1__LIST_CHANGE_PROBLEMS_REQUEST__INIT;
    const struct nl_client_call call = {.method = "ListChangeProblems",
                                        .request = &request.base,
                                        .repeat = NL_CLIENT_READ,
                                        .timeout_ms = PROBLEMS_TIMEOUT_MS};
    struct nl_client *client = nl_client_new(&cli->target);
    struct nl_client_error ignored;
    ProtobufCMessage *reply = NULL;
    request.changes = &change;
    request.n_changes = 1;
    if (client != NULL) {
        reply = nl_client_wait(client, &call, &reply, &ignored) ? reply : NULL;
        nl_client_free(client);
    }
    return reply;
}

static void warn_of_problems(const ProtobufCMessage *problems, const char *kind, const char *name) {
    const Nodelink__V1__ListChangeProblemsReply *found = (const void *)problems;
    for (size_t i = 0; found != NULL && i < found->n_problems; i++) {
        fprintf(stderr, "nodelink: warning: %s %s: ", kind, name);
        nl_print_escaped(stderr, found->problems[i]->text, 0);
        fputc('\n', stderr);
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
    ProtobufCMessage *reply = nl_cli_call(cli, &call, what, &rc);
    if (reply == NULL) {
        return rc;
    }
    // If an earlier attempt had an unknown outcome, assume that it removed the object.
    bool existed = get_existed_field(reply) || doubt;
    if (!existed) {
        nl_rpc_message_free(reply);
        nl_cli_fail(cli, &(struct nl_failure){.code = "NOT_FOUND", .outcome = "failed"},
                    "failed: there is no %s %s; nothing was done", r->kind, r->name);
        return NL_EXIT_FAILED;
    }
    json_t *json = !nl_output_is_text(cli)
                       ? json_pack("{s:o, s:b}", r->key, nl_output_string(r->name), "existed", 1)
                       : NULL;
    if (nl_output_is_text(cli)) {
        printf("%s %s is %sd\n", r->kind, r->name, r->verb);
    }
    if (r->report != NULL) {
        r->report(reply, json);
    }
    if (!nl_output_is_text(cli)) {
        nl_output_print(json);
    }
    nl_rpc_message_free(reply);
    return NL_EXIT_OK;
}

int nl_remove(const struct nl_cli *cli, const struct nl_removal *r) {
    ProtobufCMessage *message = r->change != NULL ? list_problems(cli, r->change) : NULL;
    int rc = remove_and_report(cli, r);
    if (rc == NL_EXIT_OK) {
        warn_of_problems(message, r->kind, r->name);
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
