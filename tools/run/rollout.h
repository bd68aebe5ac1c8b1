// A run over many agents that the cluster carries out: it starts the tasks, batch after batch, and
// continues without this program, which follows the tasks that have started.
#ifndef NODELINK_TOOLS_RUN_ROLLOUT_H
#define NODELINK_TOOLS_RUN_ROLLOUT_H

#include "tools/run/batches.h"
#include "tools/run/many.h"

enum { NL_RUN_ID_SIZE = 129 };

struct nl_run_roll {
    struct nl_run_many *many;
    char id[NL_RUN_ID_SIZE];
    const Nodelink__V1__Run *run;  // as last seen; borrowed from `reply` or the plan
    ProtobufCMessage *reply;       // owned; or NULL
    char *task_key;                // owned; NULL: its tasks are named after the run
    bool follow_ups;               // a host is not done when its command has ended
    bool throttled;                // its tasks do not all start at once
    bool existed, gone, stopped;
    bool cancel_wanted, cancelling, cancel_done, cancel_warned;
    uint64_t begun_ms;
    uint64_t silent_since_ms;  // no node has reported on the run since then; 0: one has
    bool silence_warned;
    uv_timer_t timer;
    Nodelink__V1__GetRunRequest ask;
    Nodelink__V1__ReadOptions read;
    Nodelink__V1__ChangeRunRequest change;
};

// ---- create.c ----

// Creates the run on the agents of the jobs, or takes plan->run. *ret is owned. Exit codes as of
// `run`; failures are reported. If the cluster cannot carry it out and it has no rollout settings,
// *ret is NULL: this program submits the tasks itself.
int nl_run_roll_begin(struct nl_run_many *m, struct nl_run_roll **ret);
// The loop must have run once since nl_run_roll_unwatch. NULL is allowed.
void nl_run_roll_free(struct nl_run_roll *roll);

// ---- rollout.c ----

// For --detach: its id, or an object.
void nl_run_roll_print(const struct nl_run_roll *roll, const struct nl_cli *cli);
// Polls its progress until it is over, or until no node has answered for --patience.
void nl_run_roll_watch(struct nl_run_roll *roll);
void nl_run_roll_unwatch(struct nl_run_roll *roll);
Nodelink__V1__RunMark nl_run_roll_mark(const struct nl_run_roll *roll, size_t job);
bool nl_run_roll_is_over(const struct nl_run_roll *roll);
// The run starts no more hosts.
bool nl_run_roll_is_ending(const struct nl_run_roll *roll);
// Repeats the request until the cluster has answered it.
void nl_run_roll_cancel(struct nl_run_roll *roll);
bool nl_run_roll_is_cancelling(const struct nl_run_roll *roll);
// Call it when this program exits before the run ends. Reports on stderr what happens to the run.
void nl_run_roll_report_leaving(const struct nl_run_roll *roll);
// "run R was stopped: it did not succeed on 2 of 6 agents"; NULL: nothing to report.
const char *nl_run_roll_verdict(const struct nl_run_roll *roll, char *out, size_t size);

#endif
