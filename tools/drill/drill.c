// `drill`: breaks a cluster on purpose while tasks go through it, and says what that cost.
//
// A scenario breaks something, waits until every agent is connected again, mends it, and waits
// until the cluster is healthy. Then every task that was acknowledged meanwhile is looked at.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"
#include "tools/core/interrupt.h"
#include "tools/drill/canary.h"
#include "tools/drill/drill.h"
#include "tools/select/agents.h"

enum { CALM_MS = 1000, AGENTS_MAX = 64, SCENARIOS_MAX = 16 };

struct options {
    const char *dir;
    uint64_t watch_ms, within_ms, every_ms, max_host_gap_ms;
};

static const struct nl_arg ARGS[] = {
    {"dir", 0, NL_ARG_STRING, offsetof(struct options, dir), "DIR", NULL,
     "Directory of the cluster from 'nodelink local up' in which to inject and repair faults"},
    {"watch", 0, NL_ARG_DURATION, offsetof(struct options, watch_ms), "DURATION", NULL,
     "Measure any cluster for this long, or until Ctrl-C, without injecting faults"},
    {"within", 0, NL_ARG_DURATION, offsetof(struct options, within_ms), "DURATION", "60s",
     "Time within which agents, nodes and tasks must recover"},
    {"max-host-gap", 0, NL_ARG_DURATION, offsetof(struct options, max_host_gap_ms), "DURATION",
     "15s", "Fail if a host cannot run a command for longer than this; 0s is unlimited"},
    {"every", 0, NL_ARG_DURATION, offsetof(struct options, every_ms), "DURATION", "40ms",
     "Interval between test tasks"},
    {0},
};

struct drill {
    struct nl_drill with;
    struct nl_cli *cli;
    const struct options *options;
    struct nl_client_target target;  // the local cluster's, for the client
    struct nl_canary *canary;
    char *agents[AGENTS_MAX];  // owned
    size_t n_agents;
    char evidence[NL_LOCAL_PATH];
    json_t *results;
    struct nl_table table;
};

struct result {
    const char *name;
    char victim[NL_LOCAL_NAME];
    bool watched;                            // the operator broke it: no times but the gaps
    uint64_t gap_ms, agents_ms, healthy_ms;  // UINT64_MAX: not in time, or not measured
    bool host_too_slow;                      // the host gap exceeds --max-host-gap
    bool broken;                             // something could not be done
    struct nl_canary_report tasks;
};

static const struct nl_drill_scenario *const DRILLS[] = {NL_DRILL_FAULTS, NL_DRILL_MEMBERS};
enum { N_DRILLS = sizeof DRILLS / sizeof *DRILLS };

static const struct nl_drill_scenario *scenario_of(const char *name) {
    for (size_t i = 0; i < N_DRILLS; i++) {
        for (const struct nl_drill_scenario *s = DRILLS[i]; s->name != NULL; s++) {
            if (strcmp(s->name, name) == 0) {
                return s;
            }
        }
    }
    return NULL;
}

// ---- results ---------------------------------------------------------------

static bool passed(const struct result *r) {
    bool back = r->watched || (r->agents_ms != UINT64_MAX && r->healthy_ms != UINT64_MAX);
    return back && !r->broken && !r->host_too_slow && r->tasks.lost == 0 && r->tasks.twice == 0 &&
           r->tasks.wrong == 0 && r->tasks.unchecked == 0 && r->tasks.acknowledged > 0;
}

// Stops the test tasks and evaluates them.
static void judge_tasks(struct drill *d, struct result *r) {
    char gap[32], limit[32];
    struct nl_canary_report *t = &r->tasks;
    uint64_t limit_ms = d->options->max_host_gap_ms;
    r->gap_ms = nl_canary_gap_ms(d->canary);
    unsigned signals = nl_interrupt_count();
    if (r->watched || signals > 0) {
        nl_output_note(d->cli, "checking the tasks; Ctrl-C exits without waiting\n");
    }
    nl_canary_judge(d->canary, d->options->within_ms, signals, t);
    r->host_too_slow = limit_ms != 0 && t->host_gap_ms > limit_ms;
    if (r->host_too_slow && t->example[0] == '\0') {
        nl_text_format(t->example, sizeof t->example,
                       "host %.128s could not run a command for %s; the limit is %s "
                       "(--max-host-gap)",
                       t->host, nl_format_age(gap, t->host_gap_ms), nl_format_age(limit, limit_ms));
    }
}

static json_t *json_ms(uint64_t ms) {
    return ms == UINT64_MAX ? json_null() : json_integer((json_int_t)ms);
}

static void add_result(struct drill *d, const struct result *r) {
    char gap[32], host_gap[32], agents[32], healthy[32];
    const struct nl_canary_report *t = &r->tasks;
    json_array_append_new(
        d->results,
        json_pack("{s:s, s:s, s:o, s:o, s:o, s:I, s:I, s:I, s:I, s:b, s:s, s:o}", "drill", r->name,
                  "victim", r->victim, "write_gap_ms", json_ms(r->gap_ms), "agents_back_ms",
                  json_ms(r->agents_ms), "healthy_ms", json_ms(r->healthy_ms), "acknowledged",
                  (json_int_t)t->acknowledged, "lost", (json_int_t)t->lost, "twice",
                  (json_int_t)t->twice, "wrong", (json_int_t)t->wrong, "passed", (int)passed(r),
                  "example", t->example, "host_gap_ms", json_ms(t->host_gap_ms)));
    const char *const cells[] = {r->name,
                                 r->victim,
                                 nl_format_age(gap, r->gap_ms),
                                 nl_format_age(host_gap, t->host_gap_ms),
                                 nl_format_age(agents, r->agents_ms),
                                 nl_format_age(healthy, r->healthy_ms)};
    for (size_t i = 0; i < sizeof cells / sizeof *cells; i++) {
        nl_table_add(&d->table, "%s", cells[i]);
    }
    nl_table_add(&d->table, "%llu", (unsigned long long)t->acknowledged);
    nl_table_add(&d->table, "%llu", (unsigned long long)t->lost);
    nl_table_add(&d->table, d->evidence[0] != '\0' ? "%llu" : "-", (unsigned long long)t->twice);
    nl_table_add(&d->table, "%llu", (unsigned long long)t->wrong);
    nl_table_add(&d->table, "%s", passed(r) ? "passed" : "FAILED");
    if (!passed(r) && nl_output_is_text(d->cli) && t->example[0] != '\0') {
        fprintf(stderr, "nodelink: %s: %s\n", r->name, t->example);
    }
}

// ---- one client for each drill: the nodes may be others afterwards --------------

static int note_agent(void *user, const Nodelink__V1__Agent *agent) {
    struct drill *d = user;
    if (agent->connection == NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED) {
        d->agents[d->n_agents] = strdup(agent->id);
        if (d->agents[d->n_agents] == NULL) {
            return NL_ENOMEM;
        }
        d->n_agents++;
    }
    return NL_OK;
}

static void on_interrupt(void *user, unsigned count) {
    struct drill *d = user;
    (void)count;
    d->with.interrupted = true;
}

static void close_client(struct drill *d) {
    if (d->with.client != NULL) {
        nl_interrupt_close();
    }
    nl_canary_free(d->canary);
    nl_client_free(d->with.client);
    for (size_t i = 0; i < d->n_agents; i++) {
        free(d->agents[i]);
    }
    nl_client_target_close(&d->target);
    nl_client_target_close(&d->with.members);
    d->canary = NULL;
    d->with.client = NULL;
    d->n_agents = 0;
}

static int open_client(struct drill *d) {
    static const struct nl_agents_query SOME = {.limit = AGENTS_MAX};
    struct nl_client_error error;
    bool local = d->options->dir != NULL;
    int rc = local ? nl_local_target(d->cli, &d->with.local, &d->target) : NL_EXIT_OK;
    rc = rc == NL_EXIT_OK && local ? nl_drill_follow(&d->with) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    d->with.client = nl_client_new(local ? &d->target : &d->cli->target);
    if (d->with.client == NULL ||
        nl_interrupt_watch(nl_client_loop(d->with.client), on_interrupt, d) != NL_OK) {
        return nl_cli_usage(d->cli, "out of memory");
    }
    if (!nl_agents_each(d->with.client, &SOME, note_agent, d, &error)) {
        nl_cli_fail_call(d->cli, &error, "list agents");
        return NL_EXIT_FAILED;
    }
    struct nl_canary_plan plan = {.client = d->with.client,
                                  .agents = (const char *const *)d->agents,
                                  .n_agents = d->n_agents,
                                  .evidence = d->evidence[0] != '\0' ? d->evidence : NULL,
                                  .every_ms = d->options->every_ms};
    if (d->n_agents == 0) {
        return nl_cli_usage(d->cli, "no agent is connected, so no task can run");
    }
    d->canary = nl_canary_new(&plan);
    return d->canary != NULL ? NL_EXIT_OK : nl_cli_usage(d->cli, "out of memory");
}

// ---- one drill -------------------------------------------------------------

static int run_scenario(struct drill *d, const struct nl_drill_scenario *s, bool *ret_passed) {
    struct result r = {.name = s->name};
    struct nl_drill *with = &d->with;
    with->link_epoch = 0;
    if (nl_drill_wait_until(with, nl_drill_all_healthy) == UINT64_MAX ||
        !s->choose(with, r.victim)) {
        return nl_cli_error(d->cli, "FAILED_PRECONDITION", "nodelink status shows the problem",
                            "%s: the cluster is not healthy, so no fault was injected", s->name);
    }
    nl_output_note(d->cli, "%s: %s (%s)\n", s->name, s->what, r.victim);
    int rc = nl_canary_start(d->canary) == NL_OK ? NL_EXIT_OK : NL_EXIT_FAILED;
    nl_drill_pause_ms(with, CALM_MS);
    nl_canary_mark(d->canary);
    rc = rc == NL_EXIT_OK ? s->harm(with, r.victim) : rc;
    r.agents_ms = nl_drill_wait_until(with, nl_drill_all_agents);
    // Mended in every case: a paused node must not stay so.
    uint64_t mending_ms = nl_clock_mono_ms();
    int mended = s->mend(with, r.victim);
    r.healthy_ms = nl_drill_wait_until(with, nl_drill_all_healthy) == UINT64_MAX
                       ? UINT64_MAX
                       : nl_clock_mono_ms() - mending_ms;
    judge_tasks(d, &r);
    r.broken = rc != NL_EXIT_OK || mended != NL_EXIT_OK;
    add_result(d, &r);
    *ret_passed = passed(&r);
    return NL_EXIT_OK;
}

static int run_one(struct drill *d, const struct nl_drill_scenario *s, bool *all) {
    bool one = false;
    int rc = open_client(d);
    rc = rc == NL_EXIT_OK ? run_scenario(d, s, &one) : rc;
    *all = *all && one;
    close_client(d);
    return rc;
}

static int run_all(struct drill *d, const struct nl_operands *operands) {
    bool all = true;
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < operands->count && rc == NL_EXIT_OK && !d->with.interrupted; i++) {
        rc = run_one(d, scenario_of(operands->items[i]), &all);
    }
    for (size_t i = 0; i < N_DRILLS && operands->count == 0; i++) {
        const struct nl_drill_scenario *s = DRILLS[i];
        for (; s->name != NULL && rc == NL_EXIT_OK && !d->with.interrupted; s++) {
            rc = run_one(d, s, &all);
        }
    }
    return rc == NL_EXIT_OK && !all ? NL_EXIT_FAILED : rc;
}

// The operator breaks it. Health is shown by `nodelink status`; here only what tasks tell counts.
static int watch_client(struct drill *d) {
    struct result r = {.name = "watch",
                       .victim = "-",
                       .watched = true,
                       .agents_ms = UINT64_MAX,
                       .healthy_ms = UINT64_MAX};
    nl_output_note(d->cli, "sending tasks to %zu agents; inject a fault now. Ctrl-C stops early\n",
                   d->n_agents);
    int rc = nl_canary_start(d->canary) == NL_OK ? NL_EXIT_OK : NL_EXIT_FAILED;
    nl_drill_pause_ms(&d->with, d->options->watch_ms);
    d->with.interrupted = false;
    judge_tasks(d, &r);
    add_result(d, &r);
    return rc == NL_EXIT_OK && !passed(&r) ? NL_EXIT_FAILED : rc;
}

static int watch(struct drill *d) {
    int rc = open_client(d);
    rc = rc == NL_EXIT_OK ? watch_client(d) : rc;
    close_client(d);
    return rc;
}

// ---- begin and end ---------------------------------------------------------

static void on_pause(void *user, uint64_t ms) {
    struct nl_drill *with = user;
    if (with->interrupted) {
        nl_cli_pause_ms(ms);
    } else {
        nl_drill_pause_ms(with, ms);
    }
}

static int open_cluster(struct drill *d) {
    struct nl_local *local = &d->with.local;
    int rc = nl_local_open_existing(d->cli, d->options->dir, local);
    local->pause = on_pause;
    local->pause_user = &d->with;
    if (rc == NL_EXIT_OK && (local->n_nodes < 3 || local->n_agents < 1)) {
        rc = nl_cli_usage(d->cli, "%s needs at least three nodes and one agent", local->dir);
    }
    if (rc == NL_EXIT_OK && !nl_local_path(d->evidence, local->dir, "drill")) {
        rc = nl_cli_usage(d->cli, "%s: too long", local->dir);
    }
    rc = rc == NL_EXIT_OK ? nl_local_write(d->cli, d->evidence, "") : rc;
    // After `local kill`, for one; a drill of its own would only wait for it.
    return rc == NL_EXIT_OK ? nl_local_start_missing(d->cli, local) : rc;
}

static int check(const struct nl_cli *cli, const struct nl_operands *operands,
                 const struct options *o) {
    if ((o->dir == NULL) == (o->watch_ms == 0)) {
        return nl_cli_usage(
            cli, "specify either --dir DIR (a local cluster) or --watch DURATION (any cluster)");
    }
    for (size_t i = 0; i < operands->count; i++) {
        if (o->dir == NULL || scenario_of(operands->items[i]) == NULL) {
            return nl_cli_usage(cli, "unknown drill '%s'; nodelink drill --help lists the drills",
                                operands->items[i]);
        }
    }
    return o->every_ms > 0 ? NL_EXIT_OK : nl_cli_usage(cli, "--every must be greater than 0");
}

static void print(struct drill *d) {
    if (!nl_output_is_text(d->cli)) {
        nl_output_print(json_incref(d->results));
    } else if (d->table.n_cells > 0) {
        nl_table_print(&d->table, stdout);
    }
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    static const char *const titles[] = {"DRILL",       "VICTIM",  "WRITE-GAP", "HOST-GAP",
                                         "AGENTS-BACK", "HEALTHY", "TASKS",     "LOST",
                                         "TWICE",       "WRONG",   "VERDICT",   NULL};
    struct drill d = {.cli = cli, .options = options, .results = json_array()};
    d.with =
        (struct nl_drill){.cli = cli, .local = {.lock_fd = -1}, .within_ms = d.options->within_ms};
    nl_table_init(&d.table, titles);
    int rc = check(cli, operands, options);
    if (rc == NL_EXIT_OK && d.options->dir != NULL) {
        rc = open_cluster(&d);
        if (rc == NL_EXIT_OK) {
            rc = run_all(&d, operands);
            print(&d);
        }
        nl_local_close(&d.with.local);
    } else if (rc == NL_EXIT_OK) {
        rc = watch(&d);
        print(&d);
    }
    json_decref(d.results);
    nl_table_close(&d.table);
    return rc;
}

const struct nl_command NL_CMD_DRILL = {
    .name = "drill",
    .operands = "[DRILL...]",
    .required_flags = "(--dir DIR | --watch DURATION)",
    .summary = "Inject faults and measure how the cluster recovers",
    .details =
        "Give either --dir or --watch. With --dir, this command runs drills on a cluster from "
        "'nodelink local up', which needs at least three nodes and one agent. If you name no "
        "drill, it runs all of these:\n"
        "  leader-kill      Kill the leader\n"
        "  leader-silent    Silence the leader as in a power loss, then restart it\n"
        "  owner-kill       Kill the node with the most agents\n"
        "  owner-pause      Freeze the node with the most agents; connections stay open\n"
        "  link-kill        Kill an agent's link process, which restarts\n"
        "  rolling-restart  Restart the nodes one at a time\n"
        "  rolling-upgrade  Restart the nodes as in an upgrade, then all agents\n"
        "  disk-lost        Erase the leader's data, then rejoin that node\n"
        "  quorum-lost      Erase the data of all nodes except the leader, then recover the "
        "cluster\n"
        "  node-add         Add a node, then remove it\n"
        "  node-remove      Remove the leader, then add another node\n"
        "  node-replace     Kill the leader and replace it with a new node\n"
        "\n"
        "With --watch, the command only measures, and you inject the faults.\n"
        "\n"
        "The main columns of the result are:\n"
        "  WRITE-GAP    Longest time in which no task was acknowledged\n"
        "  HOST-GAP     Longest time in which one host could not run a command\n"
        "  AGENTS-BACK  Time from the fault until all agents were connected\n"
        "  HEALTHY      Time from the end of the fault until all nodes were healthy\n"
        "  LOST         Acknowledged tasks that never ended\n"
        "  TWICE        Acknowledged tasks that started more than once (not measured with "
        "--watch)\n"
        "  WRONG        Acknowledged tasks that did not exit with 0\n"
        "\n"
        "The exit code is 1 if a drill failed.\n",
    .examples =
        "nodelink drill leader-kill --dir /tmp/try\n"
        "nodelink drill --watch 60s\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .max = SCENARIOS_MAX,
    .list = {.name = "drills"},
    .run = run,
};
