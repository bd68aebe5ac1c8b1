// The results that a run's stream delivers for the jobs of many.c.
//
// A job whose host has started waits briefly for its result. It opens a watch of its own only if
// the host takes longer, or if the stream does not have the host's whole output.
#ifndef NODELINK_TOOLS_RUN_RESULTS_H
#define NODELINK_TOOLS_RUN_RESULTS_H

#include <nodelink/v1/control.pb-c.h>
#include <uv.h>

#include "tools/core/verdict.h"

struct nl_run_job;
struct nl_run_many;

// Embedded in a job.
struct nl_run_result {
    const Nodelink__V1__RunHost *host;  // the ended task with all its output; or NULL
    size_t kept_bytes;                  // 0: `host` is borrowed from the current event
    bool unusable;                      // the stream will not deliver the result
    bool awaited;                       // the job has started, and waits for the stream
};

// Embedded in nl_run_many.
struct nl_run_results {
    bool wanted;        // the stream is asked for tasks and outputs
    bool saw_large;     // the latest output was too large for the stream, as the next will be
    size_t oldest;      // no job before this one waits for the stream
    size_t kept_bytes;  // of results that arrived before their jobs started
    uv_timer_t timer;
};

void nl_run_results_watch(struct nl_run_many *m);
void nl_run_results_unwatch(struct nl_run_many *m);
// Whether a new stream should send the task of this job.
bool nl_run_results_needs(const struct nl_run_many *m, size_t job);
// Ends a job that has just started, or lets it wait for the stream. False: it must open a watch.
bool nl_run_results_serve(struct nl_run_job *job);
// Takes the hosts of one event, whose marks are in roll->run already.
void nl_run_results_take(struct nl_run_many *m, Nodelink__V1__RunHost *const *hosts, size_t n);
// Makes all jobs that wait for the stream open their own watches.
void nl_run_results_give_up(struct nl_run_many *m);
void nl_run_result_close(struct nl_run_job *job);

#define NL_RUN_NOT_REPEATED "the command succeeded in an earlier run and was not repeated"

// Returns true while the task is being read to learn why its host ended with `mark`. A host that
// was lost during its reboot reports the cause only when it is back. A user who may not read the
// output cannot watch the task, but may read its result.
bool nl_run_result_awaits_cause(struct nl_run_job *job, Nodelink__V1__RunMark mark);

// Returns the verdict on a job whose output may be incomplete, and explains it in an empty *why.
struct nl_verdict nl_run_job_judge_output(const struct nl_run_job *job, struct nl_verdict verdict,
                                          const char **why);

#endif
