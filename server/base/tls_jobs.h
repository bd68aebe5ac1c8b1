// Runs slow work on certificates in the thread pool, such as replacing this node's TLS files. The
// jobs run one after the other. Loop thread.
#ifndef NODELINK_SERVER_BASE_TLS_JOBS_H
#define NODELINK_SERVER_BASE_TLS_JOBS_H

#include <uv.h>

struct nl_tls_job {
    void (*work)(struct nl_tls_job *job);  // runs in the thread pool
    // Runs on the loop afterwards. It returns false after it has set the job's next `work` and
    // `done`, which precede all other jobs. Otherwise the job has ended, and `done` may free it.
    // It must not add a job.
    bool (*done)(struct nl_tls_job *job);
    struct nl_tls_job *next;
};

// All zeros is an empty queue.
struct nl_tls_jobs {
    struct nl_tls_job *first, *last;  // the first one is running
    uv_work_t work;
};

void nl_tls_jobs_add(struct nl_tls_jobs *jobs, uv_loop_t *loop, struct nl_tls_job *job);
bool nl_tls_jobs_idle(const struct nl_tls_jobs *jobs);

#endif
