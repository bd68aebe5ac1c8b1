// Creates and follows a run on many agents. The cluster starts the tasks batch by batch, and
// continues even if the client exits. The client follows the tasks that have started.
#ifndef NODELINK_TOOLS_RUN_ROLLOUT_H
#define NODELINK_TOOLS_RUN_ROLLOUT_H

#include "tools/client/run_stream.h"
#include "tools/run/batches.h"
#include "tools/run/many.h"

enum { NL_RUN_ID_SIZE = 129 };

struct nl_run_roll {
    struct nl_run_many *many;
    char id[NL_RUN_ID_SIZE];
    const Nodelink__V1__Run *run;  // the latest known state; in `reply`, `stream` or the plan
    ProtobufCMessage *reply;       // owned; or NULL
    char *task_key;                // owned; NULL if the task IDs derive from the run's ID
    bool follow_ups;               // the command's task alone does not decide a host's result
    bool has_before;               // something runs before the first command
    bool throttled;                // --parallel keeps the tasks from all starting at once
    bool client_parallel;  // the run's limit on concurrent hosts is this client's --parallel
    bool default_batch;    // --reboot without --batch
    struct nl_run_replay replay;
    bool existed, gone, stopped;
    bool cancel_wanted, cancelling, cancel_done, cancel_warned;
    struct nl_run_stream stream;
    uint64_t begun_ms;
    uint64_t heard_ms;         // when the stream was opened, or a node last reported on the run
    uint64_t silent_since_ms;  // when the nodes stopped answering; 0 while they answer
    bool silence_warned, told_reduced;
    Nodelink__V1__Run reported;  // as at the last look for a wait; only its numbers are valid
    uv_timer_t timer;
    Nodelink__V1__GetRunRequest ask;
    Nodelink__V1__ChangeRunRequest change;
};

// ---- create.c ----

// Creates the run on the agents of m->jobs, or adopts the existing run in m->plan->run. The caller
// frees *ret. Prints errors and returns an exit code of `nodelink run`. If the run has no rollout
// settings and is too large for the cluster, *ret is NULL and the client submits the tasks itself.
int nl_run_roll_begin(struct nl_run_many *m, struct nl_run_roll **ret);
// Ends the program after a signal, while it is unknown whether the cluster has created the run.
void nl_run_roll_exit_early(const struct nl_run_roll *roll);
// Frees `roll`, which may be NULL. The event loop must have run once since nl_run_roll_unwatch.
void nl_run_roll_free(struct nl_run_roll *roll);

// ---- rollout.c ----

// Prints the result of --detach: the run's ID, or a JSON object.
void nl_run_roll_print(const struct nl_run_roll *roll, const struct nl_cli *cli);
// Follows the run's progress until it ends, or until no node has answered for --patience.
void nl_run_roll_watch(struct nl_run_roll *roll);
void nl_run_roll_unwatch(struct nl_run_roll *roll);
Nodelink__V1__RunMark nl_run_roll_mark(const struct nl_run_roll *roll, size_t job);
struct nl_verdict nl_run_verdict_of_mark(Nodelink__V1__RunMark mark);
bool nl_run_roll_is_over(const struct nl_run_roll *roll);
// Returns true if the run will start no more hosts.
bool nl_run_roll_is_ending(const struct nl_run_roll *roll);
// Cancels the run, and repeats the request until the cluster answers.
void nl_run_roll_cancel(struct nl_run_roll *roll);
bool nl_run_roll_is_cancelling(const struct nl_run_roll *roll);
// Call it when this program exits before the run ends. Reports on stderr what happens to the run.
void nl_run_roll_report_leaving(const struct nl_run_roll *roll);
// Does the same, but after a hangup it first tries once to cancel a run that has a local worker,
// because that run cannot finish. It runs the loop, so do not call it from a callback.
void nl_run_roll_leave(struct nl_run_roll *roll);
// Returns a summary such as "run R was stopped: it did not succeed on 2 of 6 agents", or NULL if
// there is nothing to report.
const char *nl_run_roll_verdict(const struct nl_run_roll *roll, char *out, size_t size);

#endif
