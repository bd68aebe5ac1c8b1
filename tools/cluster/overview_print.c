// Builds an overview from probes, and prints it for people.
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/text.h"
#include "common/term/escape.h"
#include "tools/cluster/overview.h"
#include "tools/core/format.h"

typedef Nodelink__V1__GetStatusReply Reply;

void nl_overview_make(const struct nl_probes *probes, bool one_node, struct nl_overview *ret) {
    struct nl_node_answer answers[NL_NODES_MAX] = {0};
    size_t n = probes->count < NL_NODES_MAX ? probes->count : NL_NODES_MAX;
    for (size_t i = 0; i < n; i++) {
        const struct nl_probe *probe = &probes->items[i];
        answers[i] = (struct nl_node_answer){
            .address = probe->address,
            .reply = probe->reply,
            .error = probe->error.text,
            .tls_next = probe->error.unverified ? probe->error.next : NULL,
            .proxy_next = probe->error.proxy_failed ? probe->error.next : NULL,
            .dns_next = probe->error.dns_failed ? probe->error.next : NULL,
            .refused = probe->error.unreachable,
            .vouched = probe->vouched,
            .token_rejected = probe->error.code == NL_RPC_UNAUTHENTICATED};
    }
    nl_overview_judge(answers, n, one_node, ret);
}

static const char *color_of(enum nl_health health) {
    static const char *const COLORS[] = {"\033[32m", "\033[33m", "\033[31m", "\033[31m"};
    return COLORS[health];
}

static void print_head(const struct nl_overview *o, bool color, FILE *out) {
    char age[32];
    static const char *const WORDS[] = {"HEALTHY", "DEGRADED", "NO QUORUM", "UNREACHABLE"};
    fprintf(out, "CLUSTER %s  %s%s%s  quorum %zu/%zu", *o->cluster != '\0' ? o->cluster : "?",
            color ? color_of(o->health) : "", WORDS[o->health], color ? "\033[0m" : "",
            o->voters_ok, o->voters);
    if (o->health == NL_NO_QUORUM) {
        fprintf(out, "  %zu needed  no leader\n", o->voters / 2 + 1);
        return;
    }
    fprintf(out, "  tolerates %zu more failure%s  leader %s", nl_overview_tolerated(o),
            nl_overview_tolerated(o) == 1 ? "" : "s", o->leader_name);
    if (o->leader != NULL) {
        fprintf(out, " (term %" PRIu64 ", for %s)", o->leader->term,
                nl_format_age(age, o->leader->leader_since_ms));
    }
    fputc('\n', out);
}

static void add_known(struct nl_table *table, bool known, uint64_t value) {
    if (known) {
        nl_table_add(table, "%" PRIu64, value);
    } else {
        nl_table_add(table, "-");
    }
}

static void add_node(const struct nl_overview *o, struct nl_table *table,
                     const struct nl_node_view *node) {
    static const char *const STATES[] = {"ok",      "DOWN",        "UNREACHABLE", "ISOLATED",
                                         "joining", "catching up", "leaving"};
    static const Reply NONE = NODELINK__V1__GET_STATUS_REPLY__INIT;
    const Reply *r = node->reply != NULL ? node->reply : &NONE;
    bool known = node->reply != NULL;
    bool self = node->reply != NULL && node->reply == o->leader;
    char text[32];
    nl_table_add(table, "%s", node->name);
    nl_table_add(table, "%s", node->address);
    nl_table_add(table, "%s", node->role);
    nl_table_add(table, "%s", STATES[node->state]);
    nl_table_add(table, "%s", self ? "-" : nl_format_age(text, node->last_seen_ms));
    add_known(table, known, r->term);
    add_known(table, known, r->commit);
    add_known(table, known, r->applied);
    add_known(table, node->match_index > 0, node->match_index);
    add_known(table, known, known ? nl_overview_lag(o, r) : 0);
    nl_table_add(table, "%s", nl_format_us(text, r->fsync_p99_us));
    add_known(table, known, r->agents);
    add_known(table, known, r->tasks_active);
    nl_table_add(table, "%s", r->version);
}

enum { SKEW_MEAN_MIN = 10 };  // agents on each node

// How far the fullest node is above the emptiest, in percent of the mean.
static void print_skew(const struct nl_overview *o, FILE *out) {
    uint64_t least = UINT64_MAX, most = 0, sum = 0, n = 0;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *r = o->nodes[i].reply;
        if (r != NULL) {
            least = r->agents < least ? r->agents : least;
            most = r->agents > most ? r->agents : most;
            sum += r->agents;
            n++;
        }
    }
    // A difference of one agent may be unavoidable, and a percentage of a few agents means nothing.
    if (n > 1 && most - least > 1 && sum >= n * SKEW_MEAN_MIN) {
        uint64_t permille = (most - least) * n * 1000 / sum;
        fprintf(out, "   skew %" PRIu64 ".%" PRIu64 "%%", permille / 10, permille % 10);
    }
}

static void print_standbys(const struct nl_overview *o, FILE *out) {
    uint64_t sum = 0;
    for (size_t i = 0; i < o->n_nodes; i++) {
        sum += o->nodes[i].reply != NULL ? o->nodes[i].reply->standbys : 0;
    }
    if (o->n_nodes > 1) {
        fprintf(out, "   %" PRIu64 " with standby", sum);
    }
}

static void print_fleet(const struct nl_overview *o, FILE *out) {
    const Nodelink__V1__FleetStatus *f = o->view->fleet;
    if (f == NULL) {
        return;
    }
    fprintf(out, "AGENTS %u connected / %u reconnecting / %u unreachable / %u lost",
            f->agents_connected, f->agents_disconnected, f->agents_unreachable, f->agents_lost);
    print_skew(o, out);
    print_standbys(o, out);
    fprintf(out,
            "\nTASKS  %" PRIu64 " running / %" PRIu64 " waiting / %" PRIu64 " unknown / %" PRIu64
            " ended\n",
            f->tasks_running, f->tasks_pending + f->tasks_dispatched, f->tasks_unknown,
            f->tasks_terminal);
    if (f->history_tasks_ms != 0 && f->history_oldest_ms != 0) {
        char tasks[32], output[32], oldest[32];
        fprintf(out,
                "HISTORY all tasks of the last %s / all stored output of the last %s / oldest task "
                "%s\n",
                nl_format_age(tasks, f->history_tasks_ms),
                nl_format_age(output, f->history_output_ms),
                nl_format_age(oldest, f->history_oldest_ms));
    }
}

static void print_view(const struct nl_overview *o, FILE *out) {
    char clock[16] = "?";
    time_t seconds = (time_t)(o->now_ms / 1000);
    struct tm tm;
    if (gmtime_r(&seconds, &tm) != NULL) {
        strftime(clock, sizeof clock, "%H:%M:%S", &tm);
    }
    fprintf(out, "view: %s, %s, as of %sZ\n", o->view->name,
            o->linearizable ? "linearizable" : "stale (this node's own)", clock);
}

static void print_backup(const struct nl_overview *o, FILE *out) {
    const Reply *newest = o->view;
    char text[32];
    struct tm tm;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        if (reply != NULL && reply->backup_last_s > newest->backup_last_s) {
            newest = reply;
        }
    }
    time_t at = (time_t)newest->backup_last_s;
    if (at != 0 && gmtime_r(&at, &tm) != NULL && strftime(text, sizeof text, "%FT%TZ", &tm) > 0) {
        fprintf(out, "BACKUP %s on %s\n", text, newest->name);
    }
}

void nl_overview_print(const struct nl_overview *o, bool color, FILE *out) {
    static const char *const TITLES[] = {"NODE",      "ADDR",   "ROLE",    "STATE",   "LAST-SEEN",
                                         "TERM",      "COMMIT", "APPLIED", "MATCH",   "LAG",
                                         "FSYNC-p99", "AGENTS", "TASKS",   "VERSION", NULL};
    struct nl_table table;
    if (o->view == NULL) {
        return;
    }
    print_head(o, color, out);
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < o->n_nodes; i++) {
        add_node(o, &table, &o->nodes[i]);
    }
    nl_table_print(&table, out);
    nl_table_close(&table);
    print_fleet(o, out);
    print_backup(o, out);
    if (nl_overview_web_url(o) != NULL) {
        fputs("WEB UI ", out);
        nl_print_escaped(out, nl_overview_web_url(o), 0);
        fputs("/\n", out);
    }
    for (size_t i = 0; i < o->n_notes; i++) {
        fprintf(out, "! %s\n", o->notes[i]);
    }
    print_view(o, out);
}
