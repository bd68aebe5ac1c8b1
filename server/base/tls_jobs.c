#include "server/base/tls_jobs.h"

static void start_first_job(struct nl_tls_jobs *jobs, uv_loop_t *loop);

static void run_in_pool(uv_work_t *work) {
    const struct nl_tls_jobs *jobs = work->data;
    jobs->first->work(jobs->first);
}

static void on_work_done(uv_work_t *work, int status) {
    (void)status;  // nothing cancels the work
    struct nl_tls_jobs *jobs = work->data;
    struct nl_tls_job *next = jobs->first->next;
    if (jobs->first->done(jobs->first)) {
        jobs->first = next;
    }
    if (jobs->first != NULL) {
        start_first_job(jobs, work->loop);
    }
}

static void start_first_job(struct nl_tls_jobs *jobs, uv_loop_t *loop) {
    jobs->work.data = jobs;
    (void)uv_queue_work(loop, &jobs->work, run_in_pool, on_work_done);  // fails only for NULL
}

void nl_tls_jobs_add(struct nl_tls_jobs *jobs, uv_loop_t *loop, struct nl_tls_job *job) {
    job->next = NULL;
    if (jobs->first != NULL) {
        jobs->last->next = job;
        jobs->last = job;
        return;
    }
    jobs->first = jobs->last = job;
    start_first_job(jobs, loop);
}

bool nl_tls_jobs_idle(const struct nl_tls_jobs *jobs) {
    return jobs->first == NULL;
}
