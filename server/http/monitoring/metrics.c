#include "server/http/monitoring/metrics.h"
#include "cluster/state/notify.h"
#include "common/proto/runs.h"

#include <nodelink/version.h>
#include "common/base/clock.h"
#include "common/http/http.h"
#include "common/metrics/process.h"
#include "server/agents/sessions.h"
#include "server/agents/stock.h"
#include "server/auth/issuer.h"
#include "server/base/capacity.h"
#include "server/control/control.h"
#include "server/node/backups.h"
#include "server/node/sharing.h"
#include "server/node/traces.h"

static void write_agents(struct nl_server *server, struct nl_metrics *m) {
    const struct nl_figures *f = &server->figures;
    nl_metrics_gauge(m, "nodelink_connected_agents", "Agents connected to this node.",
                     f->connected_agents);
    nl_metrics_gauge(m, "nodelink_standby_connections",
                     "Standby connections that agents of other nodes keep to this node.",
                     f->standbys);
    nl_metrics_counter(m, "nodelink_standby_takeovers_total",
                       "Standby connections on which an agent asked to register.",
                       f->standby_takeovers);
    nl_metrics_counter(m, "nodelink_standbys_shed_total",
                       "Standby connections closed because of a limit or low memory.",
                       f->standbys_shed);
    nl_metrics_counter(m, "nodelink_agent_connections_total",
                       "Agent connections opened to this node.", f->agent_connections);
    nl_metrics_counter(m, "nodelink_messages_received_total", "Messages received from agents.",
                       f->messages_received);
    nl_metrics_counter(m, "nodelink_messages_sent_total", "Messages sent to agents.",
                       f->messages_sent);
    nl_metrics_counter(m, "nodelink_connection_failures_total",
                       "Agent connections that ended before the agent was registered.",
                       f->connection_failures);
    nl_metrics_counter(m, "nodelink_stream_errors_total",
                       "Connections of registered agents that ended unexpectedly.",
                       f->stream_errors);
    nl_metrics_gauge(m, "nodelink_agents_shared",
                     "Agent ids that two hosts use at the same time, as seen by this node.",
                     (double)nl_sharing_list(server->sharing, nl_clock_mono_ms(), NULL, 0));
    nl_metrics_family(m, NL_METRICS_COUNTER, "nodelink_output_bytes_total",
                      "Bytes of task output received from agents or delivered to readers, "
                      "excluding the output tails stored with results.");
    nl_metrics_count(m, f->output_received, "direction", "received", NULL);
    nl_metrics_count(m, f->output_delivered, "direction", "delivered", NULL);
    nl_metrics_family(m, NL_METRICS_HISTOGRAM, "nodelink_dispatch_seconds",
                      "Time from when a task became ready for its agent until this node sent it, "
                      "with millisecond resolution.");
    nl_metrics_times(m, &f->dispatch, NULL);
}

static const char *task_label(int state) {
    return nl_task_state_name((enum nl_task_state)state);
}

static const char *agent_label(int connection) {
    return nl_agent_connection_name((enum nl_agent_connection)connection);
}

static void write_history(struct nl_server *server, struct nl_metrics *m) {
    struct nl_history history =
        nl_state_history(nl_cluster_state(server->cluster), nl_cluster_wall_ms(server->cluster));
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_history_seconds",
                      "How far back the cluster has every finished task, and all stored output.");
    if (history.tasks_ms != 0) {
        nl_metrics_count(m, history.tasks_ms / 1000, "of", "tasks", NULL);
        nl_metrics_count(m, history.output_ms / 1000, "of", "output", NULL);
    }
    nl_metrics_gauge(m, "nodelink_oldest_task_age_seconds",
                     "Time since the oldest stored task finished.",
                     (double)history.oldest_ms / 1000);
}

// As replicated: every node shows the same.
static void write_state(struct nl_server *server, struct nl_metrics *m) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    struct nl_state_counts counts;
    nl_state_counts(state, &counts);
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_tasks", "Tasks in the cluster, by state.");
    for (int i = NL_TASK_PENDING; i <= NL_TASK_CANCELLED; i++) {
        nl_metrics_count(m, counts.tasks[i], "state", task_label(i), NULL);
    }
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_agents", "Agents in the cluster, by state.");
    for (int i = NL_AGENT_NEVER_CONNECTED; i <= NL_AGENT_LOST; i++) {
        nl_metrics_count(m, counts.agents[i], "state", agent_label(i), NULL);
    }
    unsigned disk_low = 0, disk_error = 0, config_error = 0;
    for (const struct nl_agent *a = NULL; (a = nl_state_troubled_next(state, a)) != NULL;) {
        if (a->facts == NULL) {
            continue;
        }
        disk_low += a->facts->disk_low != 0;
        disk_error += a->facts->disk_error[0] != '\0';
        config_error += a->facts->config_error[0] != '\0';
    }
    nl_metrics_gauge(m, "nodelink_agents_disk_low",
                     "Connected agents whose host is low on disk space or inodes.", disk_low);
    nl_metrics_gauge(m, "nodelink_agents_disk_error",
                     "Connected agents that cannot write their journal.", disk_error);
    nl_metrics_gauge(m, "nodelink_agents_config_error",
                     "Connected agents that do not use all of their configuration.", config_error);
    nl_metrics_gauge(m, "nodelink_tails_bytes", "Bytes of task output stored in the cluster.",
                     (double)counts.tails_bytes);
    write_history(server, m);
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_specs_bytes",
                      "Bytes of stored task requests, for unfinished and for finished tasks.");
    nl_metrics_count(m, counts.specs_active_bytes, "of", "unfinished", NULL);
    nl_metrics_count(m, counts.specs_bytes - counts.specs_active_bytes, "of", "ended", NULL);
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_node_up",
                      "1 if the cluster considers the node to be up.");
    const struct nl_node *node = nl_state_node_next(state, 0);
    for (; node != NULL; node = nl_state_node_next(state, node->id)) {
        nl_metrics_count(m, node->up, "node", node->name, NULL);
    }
}

enum schedule_state { SCHEDULE_OK, SCHEDULE_PAUSED, SCHEDULE_LATE, SCHEDULE_FAILED, N_SCHEDULE };

static enum schedule_state state_of(enum nl_schedule_health health) {
    switch (health) {
        case NL_SCHEDULE_FAILING:
            return SCHEDULE_FAILED;
        case NL_SCHEDULE_LATE:
            return SCHEDULE_LATE;
        case NL_SCHEDULE_DONE:
        case NL_SCHEDULE_PAUSED:
        case NL_SCHEDULE_HELD:
            return SCHEDULE_PAUSED;
        default:
            return SCHEDULE_OK;
    }
}

// Only for those that fail, and for a bounded number: there may be 20,000 schedules.
static void write_failing(const struct nl_schedule_counts *counts, struct nl_metrics *m) {
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_schedule_consecutive_failures",
                      "Failed results in a row of each failing schedule (at most 100 schedules).");
    for (size_t i = 0; i < counts->n_failing; i++) {
        nl_metrics_count(m, counts->failing[i].count, "schedule", counts->failing[i].name, NULL);
    }
}

static void write_skipping(const struct nl_schedule_counts *counts, uint64_t now_ms,
                           struct nl_metrics *m) {
    const struct nl_census_entry *list = counts->skippers;
    size_t n = counts->n_skippers;
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_schedule_skipped_hosts",
                      "Hosts that each schedule keeps skipping (at most 100 schedules).");
    for (size_t i = 0; i < n; i++) {
        nl_metrics_count(m, list[i].count, "schedule", list[i].name, NULL);
    }
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_schedule_skipping_seconds",
                      "Longest time for which each schedule has been skipping a host (at most 100 "
                      "schedules).");
    for (size_t i = 0; i < n; i++) {
        uint64_t ms = now_ms > list[i].since_ms ? now_ms - list[i].since_ms : 0;
        nl_metrics_count(m, ms / 1000, "schedule", list[i].name, NULL);
    }
}

// As replicated, too.
static void write_schedules(struct nl_server *server, const struct nl_schedule_counts *counts,
                            struct nl_metrics *m) {
    static const char *const names[] = {"ok", "paused", "late", "failed"};
    const struct nl_state *state = nl_cluster_state(server->cluster);
    uint64_t n[N_SCHEDULE] = {0}, now_ms = nl_cluster_wall_ms(server->cluster);
    for (int health = 0; health <= NL_SCHEDULE_FAILING; health++) {
        n[state_of((enum nl_schedule_health)health)] += counts->by_health[health];
    }
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_schedules",
                      "Schedules by state. late: a due time is more than a minute overdue. failed: "
                      "the latest due time started no run, or its run did not succeed.");
    for (int i = 0; i < N_SCHEDULE; i++) {
        nl_metrics_count(m, n[i], "state", names[i], NULL);
    }
    write_failing(counts, m);
    write_skipping(counts, now_ms, m);
    nl_metrics_gauge(m, "nodelink_held",
                     "Runs, schedules, tasks and notification targets that are on hold.",
                     (double)nl_state_held(state, NULL, NULL));
}

static void write_notifications(struct nl_server *server, struct nl_metrics *m) {
    const struct nl_notify_counts counts =
        nl_state_notify_counts(nl_cluster_state(server->cluster));
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_notify_targets",
                      "Notification targets by state. failing: the latest attempt failed.");
    nl_metrics_count(m, counts.targets - counts.targets_failing, "state", "ok", NULL);
    nl_metrics_count(m, counts.targets_failing, "state", "failing", NULL);
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_notifications",
                      "Undelivered notifications by state. failed: given up, and neither retried "
                      "nor cleared.");
    nl_metrics_count(m, counts.pending, "state", "pending", NULL);
    nl_metrics_count(m, counts.failed, "state", "failed", NULL);
}

static void write_changes(const struct nl_figures *f, struct nl_metrics *m) {
    nl_metrics_family(m, NL_METRICS_COUNTER, "nodelink_tasks_finished_total",
                      "Tasks in the cluster that finished while this node was up, by state.");
    for (int i = NL_TASK_COMPLETED; i <= NL_TASK_CANCELLED; i++) {
        nl_metrics_count(m, f->finished[i], "state", task_label(i), NULL);
    }
    nl_metrics_family(m, NL_METRICS_COUNTER, "nodelink_agent_transitions_total",
                      "Agent state changes while this node was up, by new state.");
    for (int i = NL_AGENT_CONNECTED; i <= NL_AGENT_LOST; i++) {
        nl_metrics_count(m, f->transitions[i], "to", agent_label(i), NULL);
    }
}

static void write_rejections(const struct nl_figures *f, struct nl_metrics *m) {
    nl_metrics_family(m, NL_METRICS_COUNTER, "nodelink_rejections_total",
                      "Requests rejected by this node, by reason.");
    for (size_t i = 0; i < NL_REJECTIONS; i++) {
        nl_metrics_count(m, f->rejections[i], "reason", nl_refusals[i].label, NULL);
    }
}

static void write_queues(struct nl_server *server, struct nl_metrics *m) {
    struct nl_cluster_queue queues[NL_CLUSTER_QUEUES + 3];
    const struct nl_settings *s = server->settings;
    size_t n = NL_CLUSTER_QUEUES;
    nl_cluster_queues(server->cluster, queues);
    queues[n++] = (struct nl_cluster_queue){"agents", nl_sessions_count(server->sessions),
                                            nl_capacity_of(s).agents};
    queues[n++] = (struct nl_cluster_queue){"watches", nl_watches_count(server->control->watches),
                                            s->watches_max};
    queues[n++] = (struct nl_cluster_queue){
        "stock_output_bytes", nl_stock_held_bytes(nl_sessions_stock(server->sessions)),
        NL_STOCK_TOTAL_MAX};
    nl_metrics_family(
        m, NL_METRICS_GAUGE, "nodelink_queue_depth",
        "Current size of a bounded queue, in items, or in bytes if its name says so.");
    for (size_t i = 0; i < n; i++) {
        nl_metrics_count(m, queues[i].depth, "queue", queues[i].name, NULL);
    }
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_queue_limit",
                      "Limit of a bounded queue. Requests beyond the limit are rejected.");
    for (size_t i = 0; i < n; i++) {
        nl_metrics_count(m, queues[i].limit, "queue", queues[i].name, NULL);
    }
}

static void write_http(struct nl_server *server, struct nl_metrics *m) {
    static const char *const codes[] = {"other", "1xx", "2xx", "3xx", "4xx", "5xx"};
    struct nl_http_stats stats;
    if (server->http == NULL) {
        return;
    }
    nl_http_server_stats(server->http, &stats);
    nl_metrics_family(m, NL_METRICS_COUNTER, "nodelink_http_answers_total",
                      "HTTP responses, by route and status class.");
    for (size_t i = 0; i <= NL_FIGURES_ROUTES; i++) {
        const char *pattern = server->figures.http[i].pattern;
        for (size_t c = 0; c < sizeof codes / sizeof codes[0]; c++) {
            if (server->figures.http[i].answers[c] > 0) {
                nl_metrics_count(m, server->figures.http[i].answers[c], "route",
                                 pattern != NULL ? pattern : "none", "code", codes[c], NULL);
            }
        }
    }
    nl_metrics_gauge(m, "nodelink_http_connections", "Open HTTP connections.", stats.connections);
    nl_metrics_counter(
        m, "nodelink_http_strangers_closed_total",
        "HTTP connections closed because unauthenticated clients used too many resources.",
        stats.strangers_closed);
    nl_metrics_gauge(m, "nodelink_transfer_window_bytes",
                     "Part of transfer-memory-max that fast streams currently hold.",
                     (double)server->windows.bytes);
    nl_metrics_gauge(m, "nodelink_http_streams", "Open HTTP streams of events or output.",
                     stats.streams);
}

static void write_certificates(struct nl_issuer *issuer, struct nl_metrics *m) {
    struct nl_certificate_times files[NL_ISSUER_CERTIFICATES];
    nl_issuer_certificates(issuer, files);
    nl_metrics_family(
        m, NL_METRICS_GAUGE, "nodelink_certificate_expiry_timestamp_seconds",
        "Expiry time of the certificate file in Unix seconds, or 0 if it is unusable.");
    for (size_t i = 0; i < NL_ISSUER_CERTIFICATES; i++) {
        if (files[i].name != NULL) {
            nl_metrics_count(m, files[i].until_s, "certificate", files[i].name, NULL);
        }
    }
}

static void write_backups(const struct nl_server *server, struct nl_metrics *m) {
    uint64_t last_s = 0;
    bool failing = *nl_backups_status(server->backups, &last_s) != '\0';
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_backup_failing",
                      "1 if the last automatic backup of this node failed.");
    nl_metrics_count(m, failing, NULL);
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_backup_last_success_timestamp_seconds",
                      "Time of the newest backup in backup-dir in Unix seconds, or 0.");
    nl_metrics_count(m, last_s, NULL);
}

static void write_node(struct nl_server *server, struct nl_metrics *m) {
    const struct nl_settings *s = server->settings;
    nl_metrics_family(m, NL_METRICS_GAUGE, "nodelink_node_info",
                      "Always 1. The labels identify this node and its version.");
    nl_metrics_count(m, 1, "version", NL_VERSION, "cluster", s->cluster_name, "node", s->node_name,
                     NULL);
    nl_metrics_gauge(m, "nodelink_uptime_seconds", "Seconds since this node started.",
                     (double)(nl_clock_mono_ms() - server->started_ms) / 1e3);
}

int nl_metrics_page(struct nl_server *server, const struct nl_schedule_counts *schedules,
                    struct nl_buf *out) {
    struct nl_metrics m;
    nl_metrics_begin(&m, out);
    write_node(server, &m);
    write_agents(server, &m);
    write_state(server, &m);
    write_schedules(server, schedules, &m);
    write_notifications(server, &m);
    write_changes(&server->figures, &m);
    write_rejections(&server->figures, &m);
    write_queues(server, &m);
    nl_cluster_metrics(server->cluster, &m);
    nl_rpc_server_metrics(server->grpc, &m);
    nl_exporter_metrics(nl_traces_exporter(server->traces), &m);
    write_http(server, &m);
    write_certificates(server->issuer, &m);
    write_backups(server, &m);
    nl_process_metrics(&m);
    return nl_metrics_end(&m);
}
