// The fields of an agent, for JSON output and `nodelink agent show`.
#include <inttypes.h>
#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>

#include "common/base/text.h"
#include "common/json/facts.h"
#include "common/json/fields.h"
#include "common/json/machines.h"
#include "common/json/view.h"
#include "common/proto/facts.h"
#include "common/proto/labels.h"
#include "common/term/columns.h"

typedef Nodelink__V1__Agent Agent;
typedef Nodelink__V1__HostFacts Facts;
// Room for the most labels, with the longest keys and values, that nodes accept.
enum { LABELS_TEXT_SIZE = 64 * (64 + 256 + 2) };
#define AT(member) offsetof(Agent, member)
#define IN_FACTS(member) offsetof(Facts, member), .part = facts_or_default

static json_t *state_json(const void *record) {
    const Agent *agent = record;
    return json_string(nl_format_connection(agent->connection));
}

static json_t *node_name_json(const void *record) {
    const Agent *agent = record;
    bool held = agent->connection == NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED;
    return held || *agent->node != '\0' ? json_string(agent->node) : json_null();
}

static json_t *labels_json(const void *record) {
    const Agent *agent = record;
    return nl_json_labels(agent->labels, agent->n_labels);
}

static bool is_cluster_assigned(const Agent *agent, size_t label) {
    return nl_labels_match(agent->set_labels, agent->n_set_labels, &agent->labels[label], 1);
}

static json_t *label_sources_json(const void *record) {
    const Agent *agent = record;
    json_t *sources = json_object();
    for (size_t i = 0; i < agent->n_labels; i++) {
        json_object_set_new(sources, agent->labels[i]->key,
                            json_string(is_cluster_assigned(agent, i) ? "cluster" : "agent"));
    }
    return sources;
}

uint64_t nl_agent_since_ms(const Agent *agent) {
    bool held = agent->connection == NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED;
    return held || agent->disconnected_ms == 0 ? agent->connected_ms : agent->disconnected_ms;
}

static void print_state_since(FILE *out, const char *label, const void *record) {
    nl_field_print_time(out, label, nl_agent_since_ms(record));
}

void nl_agent_labels_text(const Agent *agent, char *out, size_t size) {
    out[0] = '\0';
    for (size_t i = 0; i < agent->n_labels; i++) {
        nl_text_append(out, size, i > 0 ? "," : "");
        nl_text_append(out, size, agent->labels[i]->key);
        nl_text_append(out, size, "=");
        nl_text_append(out, size, agent->labels[i]->value);
    }
}

static void print_labels(FILE *out, const char *label, const void *record) {
    char text[LABELS_TEXT_SIZE];
    nl_agent_labels_text(record, text, sizeof text);
    nl_field_print_line(out, label, text);
}

// Prints two lines under the labels: those that the cluster assigned, and those that the agent
// declares.
static void print_label_sources(FILE *out, const char *label, const void *record) {
    const Agent *agent = record;
    char text[LABELS_TEXT_SIZE];
    (void)label;
    for (int assigned = 1; assigned >= 0; assigned--) {
        text[0] = '\0';
        for (size_t i = 0; i < agent->n_labels; i++) {
            if (is_cluster_assigned(agent, i) == assigned) {
                nl_text_append(text, sizeof text, text[0] != '\0' ? "," : "");
                nl_text_append(text, sizeof text, agent->labels[i]->key);
            }
        }
        if (text[0] != '\0') {
            nl_text_append(text, sizeof text,
                           assigned ? " (by the cluster)" : " (by the agent itself)");
        }
        nl_field_print_line(out, assigned ? "assigned" : "declared", text);
    }
}

static json_t *facts_json(const void *record) {
    const Agent *agent = record;
    return nl_json_facts(agent->facts);
}

static void print_facts(FILE *out, const char *label, const void *record) {
    const Agent *agent = record;
    (void)label;
    nl_facts_print(out, agent->facts);
}

static const void *facts_or_default(const void *record) {
    static const Facts NONE = NODELINK__V1__HOST_FACTS__INIT;
    const Agent *agent = record;
    return agent->facts != NULL ? agent->facts : &NONE;
}

static void print_disk_error(FILE *out, const char *label, const void *record) {
    char text[NL_FACT_TEXT_MAX + 80];
    const char *error = ((const Facts *)record)->disk_error;
    snprintf(text, sizeof text, "can't be written: %s; only administrators can run commands",
             error);
    if (error[0] != '\0') {
        nl_field_print_line(out, label, text);
    }
}

static void print_config_error(FILE *out, const char *label, const void *record) {
    char text[NL_FACT_CONFIG_ERROR_MAX + 64];
    const char *error = ((const Facts *)record)->config_error;
    snprintf(text, sizeof text, "rejected; earlier or default values are in use: %s", error);
    bool is_rejected = nl_facts_config_problem(error) == NL_CONFIG_REJECTED;
    nl_field_print_line(out, label, is_rejected ? text : error);
}

static void print_ephemeral(FILE *out, const char *label, const void *record) {
    const Agent *agent = record;
    char text[32];
    if (agent->ephemeral_ms != 0) {
        nl_text_duration(text, agent->ephemeral_ms);
        fprintf(out, "%-10s deleted after being lost for %s\n", label, text);
    }
}

static void print_capacity(FILE *out, const char *label, const void *record) {
    const Agent *agent = record;
    if (agent->capacity > 0) {
        fprintf(out, "%-10s %u at once\n", label, agent->capacity);
    }
}

static void print_tasks(FILE *out, const char *label, const void *record) {
    const Agent *agent = record;
    fprintf(out, "%-10s %u running, %" PRIu64 " submitted, %" PRIu64 " finished\n", label,
            agent->tasks_running, agent->tasks_submitted, agent->tasks_finished);
}

static void print_token(FILE *out, const char *label, const void *record) {
    const Agent *agent = record;
    nl_field_print_line(out, label, agent->has_token ? "valid" : "none: it can't connect");
}

static json_t *shared_by_json(const void *record) {
    const Agent *agent = record;
    json_t *hosts = json_array();
    for (size_t i = 0; i < agent->n_shared_by; i++) {
        json_array_append_new(
            hosts, json_pack("{s:s, s:s}", "hostname", agent->shared_by[i]->hostname, "address",
                             agent->shared_by[i]->address));
    }
    return hosts;
}

void nl_agent_shared_text(const Agent *agent, char out[NL_SHARED_TEXT]) {
    enum { NAME = 64 };
    out[0] = '\0';
    if (agent->n_shared_by >= 2 && !nl_agent_copy_text(agent, out, NL_SHARED_TEXT)) {
        const Nodelink__V1__AgentHost *a = agent->shared_by[0], *b = agent->shared_by[1];
        snprintf(out, NL_SHARED_TEXT,
                 "%.*s (%.*s) and %.*s (%.*s) take this id from each other. Next: give one of them "
                 "an id and a state directory of its own (docs/guides/hosts.md)",
                 NAME, a->hostname, NAME, a->address, NAME, b->hostname, NAME, b->address);
        nl_text_utf8_mend(out);
    }
}

static void print_shared_by(FILE *out, const char *label, const void *record) {
    char text[NL_SHARED_TEXT];
    nl_agent_shared_text(record, text);
    nl_field_print_line(out, label, text);
}

const struct nl_field nl_agent_fields[] = {
    {"id", NL_FIELD_TEXT, AT(id), .label = "agent"},
    {"state", .value = state_json, .schema = "{\"$ref\":\"#/components/schemas/AgentState\"}",
     .label = "state"},
    {"node", .value = node_name_json, .schema = NL_SCHEMA_TEXT_OR_NULL, .label = "node"},
    {"epoch", NL_FIELD_U64, AT(epoch), .label = "epoch"},
    {"connected_ms", NL_FIELD_U64, AT(connected_ms), .label = "since", .print = print_state_since},
    {"disconnected_ms", NL_FIELD_U64, .at = AT(disconnected_ms)},
    {"disconnect_reason", NL_FIELD_TEXT, AT(disconnect_reason), .label = "away"},
    {"paused", NL_FIELD_TEXT, AT(paused), .label = "paused"},
    {"ephemeral_ms", NL_FIELD_U64, AT(ephemeral_ms), .label = "ephemeral",
     .print = print_ephemeral},
    {"hostname", NL_FIELD_TEXT, AT(hostname), .label = "hostname"},
    {"address", NL_FIELD_TEXT, AT(address), .label = "address"},
    {"shared_by", .value = shared_by_json,
     .schema =
         "{\"type\":\"array\",\"items\":{\"type\":\"object\",\"properties\":{\"hostname\":"
         "{\"type\":\"string\"},\"address\":{\"type\":\"string\"}},\"required\":[\"hostname\","
         "\"address\"]}}",
     .label = "shared", .print = print_shared_by},
    {"copies", .value = nl_agent_copies_json, .schema = NL_SCHEMA_COPIES, .label = "copy",
     .print = nl_agent_copies_print},
    {"previous_machine", .value = nl_agent_previous_machine_json,
     .schema = NL_SCHEMA_PREVIOUS_MACHINE, .label = "previous",
     .print = nl_agent_previous_machine_print},
    {"version", NL_FIELD_TEXT, AT(version), .label = "version"},
    {"outdated", NL_FIELD_BOOL, AT(outdated), .label = "outdated",
     .if_true = "it runs only plain commands; run nodelink agent upgrade"},
    {"supervisor_version", NL_FIELD_TEXT, IN_FACTS(supervisor_version), .label = "supervisor"},
    {"restart_pending", NL_FIELD_BOOL, IN_FACTS(restart_pending), .label = "restart",
     .if_true = "pending; the supervisor is replaced when no task runs"},
    {"config_error", NL_FIELD_TEXT, IN_FACTS(config_error), .label = "config",
     .print = print_config_error},
    {"facts", .value = facts_json, .schema = NL_SCHEMA_FACTS, .label = "os", .print = print_facts},
    {"disk_low", NL_FIELD_BOOL, IN_FACTS(disk_low), .label = "disk",
     .if_true = "low on space or inodes; commands run, but little of their output is kept"},
    {"disk_error", NL_FIELD_TEXT, IN_FACTS(disk_error), .label = "journal",
     .print = print_disk_error},
    {"labels", .value = labels_json, .schema = NL_SCHEMA_LABELS, .label = "labels",
     .print = print_labels},
    {"label_sources", .value = label_sources_json,
     .schema = "{\"type\":\"object\",\"additionalProperties\":{\"type\":\"string\",\"enum\":["
               "\"cluster\",\"agent\"]}}",
     .label = "assigned", .print = print_label_sources},
    {"capacity", NL_FIELD_U32, AT(capacity), .label = "capacity", .print = print_capacity},
    {"tasks_running", NL_FIELD_U32, AT(tasks_running), .label = "tasks", .print = print_tasks},
    {"tasks_submitted", NL_FIELD_U64, .at = AT(tasks_submitted)},
    {"tasks_finished", NL_FIELD_U64, .at = AT(tasks_finished)},
    {"has_token", NL_FIELD_BOOL, AT(has_token), .label = "token", .print = print_token},
    // this field is empty in list replies
    {"sealing_certificate", NL_FIELD_TEXT, .at = AT(sealing_certificate)},
    {"extended", NL_FIELD_BOOL, .at = AT(extended)},
    {"created_ms", NL_FIELD_U64, .at = AT(created_ms)},
    {0},
};
