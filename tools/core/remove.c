#include "tools/core/remove.h"

#include <stdio.h>
#include <string.h>

static bool has_existed(const ProtobufCMessage *reply) {
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(reply->descriptor, "existed");
    const void *at = (const char *)reply + field->offset;
    return *(const protobuf_c_boolean *)at != 0;
}

int nl_remove(const struct nl_cli *cli, const struct nl_removal *r) {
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
    // With a doubt it was there before, as far as one can know: the answer got lost.
    bool existed = has_existed(reply) || doubt;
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

char *nl_token_id(char *text) {
    if (strncmp(text, "nlu_", 4) == 0 || strncmp(text, "nlj_", 4) == 0 ||
        strncmp(text, "nli_", 4) == 0) {
        text += 4;
        text[strcspn(text, "_")] = '\0';
    }
    return text;
}
