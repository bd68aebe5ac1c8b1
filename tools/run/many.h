// `run` on many agents: what many.c keeps, for the summary at the end.
#ifndef NODELINK_TOOLS_RUN_MANY_H
#define NODELINK_TOOLS_RUN_MANY_H

#include "common/base/buf.h"
#include "tools/client/follow.h"
#include "tools/core/verdict.h"
#include "tools/run/aggregate.h"
#include "tools/run/disconnected.h"
#include "tools/run/held_back.h"
#include "tools/run/replay.h"
#include "tools/run/results.h"
#include "tools/run/run.h"

struct nl_run_many;

enum { NL_RUN_LINE_BYTES_MAX = 256 << 10 };  // longer lines are cut

// waiting -> submitting -> following (-> awaiting the run's result for the host) -> done
struct nl_run_job {
    struct nl_run_many *many;
    char *agent;   // owned
    char *name;    // owned; the agent, or STEP@AGENT in a run with steps
    char *step;    // owned; NULL in a run without steps
    char *prefix;  // owned; of its lines
    char made_id[NL_TASK_ID_SIZE];
    char *run_task;  // owned; its id, if a run begins it
    const char *task_id;
    Nodelink__V1__SubmitTaskRequest submit;
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__CancelTaskRequest cancel;
    Nodelink__V1__GetTaskRequest get, reread;
    struct nl_run_replay replay;
    struct nl_run_disconnected away;
    struct nl_run_take_back back;
    struct nl_run_result result;
    struct nl_follow *follow;
    struct nl_buf line[NL_N_STREAMS];  // the beginning of a line whose end has not come
    struct nl_buf said[NL_N_STREAMS];  // with plan->report: the beginning
    struct nl_run_captured heard;      // with many->look
    bool accepted, cancel_sent, cancel_warned, done, gaps;
    bool incomplete;  // output of the latest attempt is missing
    bool awaiting, told_phase;
    bool unused;               // a spare that --pick did not need; it is done, but has no result
    bool unfinished, resumed;  // as in RunPlan
    bool lacks_after;          // the node's plan has no --after for this host
    bool reboots, rereading;   // the plan has --reboot for this host; `reread` is under way
    bool orphan_cancel_sent, output_denied;
    bool task_known;  // `verdict` is that of its ended task
    struct nl_verdict verdict;
    char state[16];
    char *why;                 // owned; NULL: nothing to say
    Nodelink__V1__Task *task;  // owned; as last seen, kept while it is awaiting
    json_t *json;              // the task; NULL: none
    uint64_t started_ms, took_ms;
    bool timed;  // took_ms is how long the command ran, not how long the client waited
};

struct nl_run_many {
    struct nl_cli *cli;
    const struct nl_run_plan *plan;
    struct nl_client *client;
    const Nodelink__V1__RunSelector *selector;  // by which the hosts were chosen; or NULL
    struct nl_run_job *jobs;
    struct nl_run_aggregate *look;  // or NULL: output is shown as it comes
    struct nl_run_roll *roll;       // or NULL: this program submits the tasks
    size_t n, next, active, done, failed;
    size_t unused;     // of those that are done
    size_t uncreated;  // with --detach: hosts whose task the run creates later
    size_t parallel;
    size_t held;  // bytes of lines whose end has not come
    struct nl_run_held_back held_back;
    struct nl_run_results results;
    uv_timer_t progress;
    bool terminal;               // a progress line is shown on stderr
    bool shown;                  // and stands there now
    bool colours[NL_N_STREAMS];  // a terminal shows them
    bool beginning;              // the cluster is being asked for the run
    bool cancelled;              // Ctrl-C
    bool leaving;                // a signal has arrived, but this client only watches
    bool left;                   // after `leaving` or a second Ctrl-C, or abandoned
    bool abandoned;              // the run can no longer be followed
    bool unwritten;              // output was lost: nobody reads it, or the disk is full
    uint64_t tell_unread_ms;     // when to say so; 0: not yet set, UINT64_MAX: done
};

// ---- host_list.c ----

// Both fill m->jobs, and return an exit code. The second replaces them with the hosts of the run's
// plan, in its order. No job may have started.
int nl_run_many_list(struct nl_run_many *m, const struct nl_selected *chosen);
int nl_run_many_list_plan(struct nl_run_many *m, const Nodelink__V1__RunPlan *plan);
void nl_run_many_close_list(struct nl_run_many *m);
// Like nl_run_fold, for the agents of the wanted jobs.
char *nl_run_many_fold(const struct nl_run_many *m, bool (*wanted)(const struct nl_run_job *job));

// ---- lines.c ----

// Prints the complete lines of a job's output, and holds back the rest.
void nl_run_job_print(struct nl_run_job *job, enum nl_stream stream, const uint8_t *data,
                      size_t len);
// Prints what was held back.
void nl_run_job_flush(struct nl_run_job *job);

// ---- many.c ----

// The cluster has reported new progress of the run.
void nl_run_many_progress(struct nl_run_many *m);
// Stops following. Results that are still open stay unknown.
void nl_run_many_abandon(struct nl_run_many *m);

// Starts as many jobs as may be under way. Call it after any of the next three functions.
void nl_run_many_launch(struct nl_run_many *m);
// Follows the task of a started job with a watch of its own.
void nl_run_job_watch(struct nl_run_job *job);
// Passes the ended task and its whole output to a started job, in place of a watch.
void nl_run_job_deliver(struct nl_run_job *job, const Nodelink__V1__RunHost *host);
// Ends a job that only awaited the run's result for its host, if that is known now.
void nl_run_job_settle(struct nl_run_job *job);

// Called by a plan's worker when a job is over.
void nl_run_job_end(struct nl_run_job *job, struct nl_verdict verdict, const char *why);

// The progress line goes: something is about to be printed.
void nl_run_many_clear(struct nl_run_many *m);
// Prints the progress line. The timer's data is the run.
void nl_run_many_show_progress(uv_timer_t *timer);

// When all is over: a table on stderr, or one object.
void nl_run_many_table(const struct nl_run_many *m);
void nl_run_many_json(struct nl_run_many *m, bool ok);

#endif
