#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/labels.h"
#include "common/proto/messages.h"
#include "common/selector/selector.h"
#include "tools/core/commands.h"
#include "tools/core/view.h"
#include "tools/select/select.h"

struct options {
    bool dry_run;
};

static const struct nl_arg ARGS[] = {
    NL_DRY_RUN_ARG(struct options),
    {0},
};

static int label_agent(struct nl_cli *cli, const char *agent, void *user) {
    Nodelink__V1__LabelAgentRequest request = *(const Nodelink__V1__LabelAgentRequest *)user;
    request.agent_id = nl_message_text(agent);
    char what[256];
    int rc = NL_EXIT_OK;
    snprintf(what, sizeof what, "label agent %s", agent);
    ProtobufCMessage *message =
        nl_cli_change_idempotent(cli, "LabelAgent", &request.base, what, &rc);
    if (message != NULL && !nl_output_value(cli, json_pack("{s:s}", "agent", agent))) {
        nl_cli_confirm(cli, "Updated the labels of agent %s.", agent);
    }
    nl_rpc_message_free(message);
    return rc;
}

static int label_agents(struct nl_cli *cli, Nodelink__V1__LabelAgentRequest *request,
                        bool dry_run) {
    const struct nl_wanted wanted = {.selection = request->agent_id};
    return dry_run || nl_selector_is_expression(request->agent_id)
               ? nl_select_each(cli, &wanted, dry_run, label_agent, request)
               : label_agent(cli, request->agent_id, request);
}

static bool is_removal(const char *text, size_t len) {
    return len > 1 && text[len - 1] == '-' && memchr(text, '=', len) == NULL;
}

static bool starts_with_label(const char *text) {
    char key[128];
    size_t len = strcspn(text, "=,");
    nl_text_format(key, sizeof key, "%.*s", (int)len, text);
    return nl_text_id_ok(key) && (text[len] == '=' || is_removal(text, len));
}

// Ends the first label of a list, and returns the rest or NULL. A comma that no label follows, as
// in "ports=80,443", is part of the value.
static char *split_label(char *text) {
    for (char *comma = text; (comma = strchr(comma, ',')) != NULL; comma++) {
        char *rest = comma + 1 + strspn(comma + 1, " ");
        if (starts_with_label(rest)) {
            *comma = '\0';
            return rest;
        }
    }
    return NULL;
}

// KEY=VALUE sets a label, and KEY- removes one.
static int run_agent_label(struct nl_cli *cli, const struct nl_operands *operands,
                           const void *options) {
    size_t most = 1;  // a label has at least one character
    for (size_t i = 1; i < operands->count; i++) {
        most += strlen(operands->items[i]) + 1;
    }
    Nodelink__V1__LabelAgentRequest request = NODELINK__V1__LABEL_AGENT_REQUEST__INIT;
    const char **set = calloc(most, sizeof *set);
    char **removed = calloc(most, sizeof *removed);
    struct nl_labels labels = {0};
    const char *bad = "";
    size_t n_set = 0;
    int rc = NL_EXIT_FAILED;
    for (size_t i = 1; set != NULL && removed != NULL && i < operands->count; i++) {
        for (char *text = operands->items[i], *rest; text != NULL; text = rest) {
            rest = split_label(text);
            size_t len = strlen(text);
            if (is_removal(text, len)) {
                text[len - 1] = '\0';
                removed[request.n_remove++] = text;
            } else {
                set[n_set++] = text;
            }
        }
    }
    if (set != NULL && removed != NULL) {
        request.agent_id = operands->items[0];
        request.remove = removed;
        int rv = nl_labels_parse(set, n_set, &labels, &bad);
        request.n_labels = labels.count;
        request.labels = labels.pointers;
        rc = rv == NL_OK ? label_agents(cli, &request, ((const struct options *)options)->dry_run)
                         : nl_cli_usage(cli,
                                        "invalid label '%s'; use KEY=VALUE to set a label or KEY- "
                                        "to remove one, and commas between agents",
                                        bad);
        nl_labels_close(&labels);
    }
    free(set);
    free(removed);
    return rc;
}

const struct nl_command NL_CMD_AGENT_LABEL = {
    .name = "agent label",
    .operands = "AGENTS KEY=VALUE|KEY-...",
    .summary = "Set or remove labels on agents",
    .details =
        "KEY=VALUE sets a label and KEY- removes it. Separate labels with spaces or commas. A "
        "label that you set with this command "
        "overrides a label with the same key in the agent's own configuration.\n",
    .examples =
        "# Set role and remove rack\n"
        "nodelink agent label web-1 role=web rack-\n"
        "nodelink agent label 'db-*' zone=eu\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 2,
    .max = 65,
    .list = {.name = "labels", .others = 1, .next = "set or remove fewer at once"},
    .run = run_agent_label,
};
