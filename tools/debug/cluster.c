#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tools/cluster/survey.h"
#include "tools/debug/report.h"

enum { METRICS_MS = 3000 };

static void add_json(struct nl_report *report, const char *name, json_t *take) {
    char *text = json_dumps(take, JSON_INDENT(2) | JSON_PRESERVE_ORDER);
    json_decref(take);
    nl_report_add(report, name, text, text != NULL ? strlen(text) : 0);
}

static void add_metrics(struct nl_report *report, struct nl_client *client,
                        const struct nl_node_view *node) {
    Nodelink__V1__GetMetricsRequest request = NODELINK__V1__GET_METRICS_REQUEST__INIT;
    struct nl_client_error error;
    ProtobufCMessage *message = NULL;
    char name[100];
    const struct nl_client_call call = {.method = "GetMetrics",
                                        .request = &request.base,
                                        .timeout_ms = METRICS_MS,
                                        .only = node->address};
    snprintf(name, sizeof name, "nodes/%.60s/metrics.txt", node->name);
    if (node->reply == NULL) {
        nl_report_miss(report, name, "%s", node->error != NULL ? node->error : "no answer");
    } else if (nl_client_wait(client, &call, &message, &error)) {
        const Nodelink__V1__GetMetricsReply *reply = (const void *)message;
        nl_report_add(report, name, strdup(reply->text), strlen(reply->text));
    } else {
        nl_report_miss(report, name, "%s", error.text);
    }
    nl_rpc_message_free(message);
}

void nl_report_cluster(struct nl_report *report) {
    struct nl_client *client = nl_cli_client(report->cli);
    struct nl_survey look;
    if (client == NULL) {
        nl_report_miss(report, "status.json", "gRPC can't be started");
        return;
    }
    nl_survey(report->cli, client, NL_SURVEY_MS, &look);
    const struct nl_overview *o = &look.overview;
    if (o->health != NL_UNREACHABLE) {
        add_json(report, "status.json", nl_overview_json(o));
    }
    for (size_t i = 0; o->health == NL_UNREACHABLE && i < look.probes.count; i++) {
        nl_report_miss(report, "status.json", "%s", look.probes.items[i].error.text);
    }
    for (size_t i = 0; i < o->n_nodes; i++) {
        add_metrics(report, client, &o->nodes[i]);
    }
    nl_survey_close(&look);
    nl_client_free(client);
}
