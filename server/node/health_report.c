#include "server/node/health_report.h"

#include <stdio.h>
#include <string.h>

#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "server/auth/issuer.h"
#include "server/base/parts.h"
#include "server/node/backups.h"

enum { EVERY_MS = 1000, FAILING_MS = 60000, DAY_S = 86400, TEXT_SIZE = 256 };

static bool any_target_watches_nodes(const struct nl_state *state) {
    const Nodelink__V1__NotifyTargetRecord *record = nl_state_target_next(state, NULL);
    while (record != NULL && !record->target->watch_nodes) {
        record = nl_state_target_next(state, record->name);
    }
    return record != NULL;
}

// Returns whether backups count as failing. A failure must last a minute or two backup periods,
// because the next attempt often succeeds within seconds. After a restart, returns `stored`, the
// value in the replicated state, until a backup has succeeded or failed.
static bool are_backups_failing(struct nl_health_report *report, const struct nl_server *server,
                                uint64_t now_ms, bool stored, char text[TEXT_SIZE]) {
    const struct nl_settings *settings = server->settings;
    uint64_t last_s;
    const char *why = nl_backups_status(server->backups, &last_s);
    if (why[0] == '\0') {
        report->failing_since_ms = 0;
        snprintf(text, TEXT_SIZE, "automatic backups %s",
                 settings->backup_dir != NULL ? "work again" : "are turned off");
        return stored && settings->backup_dir != NULL && !nl_backups_have_worked(server->backups);
    }
    if (report->failing_since_ms == 0) {
        report->failing_since_ms = now_ms;
    }
    snprintf(text, TEXT_SIZE, "automatic backups are failing (%s); check its backup-dir and log",
             why);
    uint64_t for_ms = now_ms - report->failing_since_ms;
    return stored || for_ms >= FAILING_MS || for_ms / 2 >= settings->backup_every_ms;
}

// Returns the most urgent expiry reminder that is due (30, 7 or 1 days), or 0 if none is due.
static uint32_t cert_reminder_days(const struct nl_server *server, uint32_t stored,
                                   char text[TEXT_SIZE]) {
    static const uint32_t REMINDERS[] = {1, 7, 30};
    const char *which;
    char when[32];
    uint64_t end_s = nl_issuer_first_end(server->issuer, &which);
    uint64_t now_s = nl_cluster_wall_ms(server->cluster) / 1000;
    if (end_s == 0 || now_s == 0) {
        return stored;  // the files cannot be read now, or the time is not known
    }
    bool is_ca = strcmp(which, "ca") == 0;
    const char *next = is_ca ? "use nodelink cert rotate-ca" : "use nodelink cert renew";
    if (strcmp(which, "browser") == 0) {
        next = "replace its http-tls-cert-file";
    }
    nl_text_time(when, end_s * 1000);
    for (size_t i = 0; i < sizeof REMINDERS / sizeof *REMINDERS; i++) {
        if (end_s < now_s + (uint64_t)REMINDERS[i] * DAY_S) {
            snprintf(text, TEXT_SIZE, "its %s certificate %s at %s; %s", is_ca ? "CA" : which,
                     end_s > now_s ? "expires" : "expired", when, next);
            return REMINDERS[i];
        }
    }
    snprintf(text, TEXT_SIZE, "its certificates are now valid until %s", when);
    return 0;
}

static void on_proposed(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    // The result does not matter, because the next tick compares the report with the state again.
    (void)result, (void)outcome, (void)index, (void)term;
    ((struct nl_health_report *)user)->proposing = false;
}

void nl_health_report_tick(struct nl_health_report *report, struct nl_server *server,
                           uint64_t now_ms) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const struct nl_node *node = nl_state_node(state, nl_cluster_id(server->cluster));
    if (report->proposing || now_ms < report->next_ms || node == NULL ||
        !nl_state_is_supported(state)) {
        return;
    }
    report->next_ms = now_ms + EVERY_MS;
    // Report nothing while no notification target subscribes to node events. The first such target
    // is then notified of problems that already exist.
    if (!any_target_watches_nodes(state) && !node->backup_failing && node->certificate_days == 0) {
        return;
    }
    char backup[TEXT_SIZE] = "", certificate[TEXT_SIZE] = "";
    Nodelink__V1__NodeReport m = NODELINK__V1__NODE_REPORT__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.node = node->id;
    if (any_target_watches_nodes(state)) {
        m.backup_failing =
            are_backups_failing(report, server, now_ms, node->backup_failing, backup);
        m.certificate_days = cert_reminder_days(server, node->certificate_days, certificate);
    }
    if (m.backup_failing == node->backup_failing && m.certificate_days == node->certificate_days) {
        return;
    }
    m.backup_text = backup;
    m.certificate_text = certificate;
    command.body_case = NODELINK__V1__COMMAND__BODY_NODE_REPORT;
    command.node_report = &m;
    report->proposing =
        nl_cluster_propose(server->cluster, &command, 0, on_proposed, report) == NL_OK;
}
