#include "tools/run/results.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/proto/output.h"
#include "tools/core/format.h"
#include "tools/run/rollout.h"

enum {
    // A job waits this long for each host that may run at the same time. Output of a few hosts thus
    // appears at once, and a busy cluster does not get thousands of watches on top of its work.
    WAIT_MS_PER_HOST = 4,
    WAIT_MS_MAX = 1000,
    KEPT_BYTES_MAX = 16 << 20,  // further results are read again when their jobs start
};

static uint64_t wait_ms(const struct nl_run_many *m) {
    uint64_t ms = WAIT_MS_PER_HOST * (uint64_t)(m->n < m->parallel ? m->n : m->parallel);
    return ms < WAIT_MS_MAX ? ms : WAIT_MS_MAX;
}

void nl_run_result_close(struct nl_run_job *job) {
    struct nl_run_result *result = &job->result;
    if (result->kept_bytes > 0) {
        job->many->results.kept_bytes -= result->kept_bytes;
        nl_rpc_message_free((ProtobufCMessage *)(uintptr_t)result->host);
    }
    *result = (struct nl_run_result){0};
}

static void deliver(struct nl_run_job *job) {
    job->result.awaited = false;  // first, because Ctrl-C is handled while output is written
    nl_run_job_deliver(job, job->result.host);
    nl_run_result_close(job);
}

static void stop_waiting(struct nl_run_job *job) {
    job->result.awaited = false;
    nl_run_job_watch(job);
}

// Jobs start in order, so their waits end in order.
static void on_timer(uv_timer_t *timer) {
    struct nl_run_many *m = timer->data;
    uint64_t now_ms = nl_clock_mono_ms();
    for (; m->results.oldest < m->next; m->results.oldest++) {
        struct nl_run_job *job = &m->jobs[m->results.oldest];
        if (job->result.awaited && now_ms < job->started_ms + wait_ms(m)) {
            uv_timer_start(timer, on_timer, job->started_ms + wait_ms(m) - now_ms, 0);
            break;
        }
        if (job->result.awaited) {
            stop_waiting(job);
        }
    }
    nl_run_many_launch(m);
}

void nl_run_results_give_up(struct nl_run_many *m) {
    for (; m->results.oldest < m->next; m->results.oldest++) {
        if (m->jobs[m->results.oldest].result.awaited) {
            stop_waiting(&m->jobs[m->results.oldest]);
        }
    }
}

bool nl_run_results_needs(const struct nl_run_many *m, size_t job) {
    const struct nl_run_result *result = &m->jobs[job].result;
    return job < m->next ? result->awaited : result->host == NULL && !result->unusable;
}

bool nl_run_results_serve(struct nl_run_job *job) {
    struct nl_run_many *m = job->many;
    if (job->result.host != NULL) {
        deliver(job);
        return true;
    }
    if (!m->results.wanted || job->result.unusable || m->results.saw_large || m->left ||
        !nl_run_stream_is_open(&m->roll->stream)) {
        return false;
    }
    job->result.awaited = true;
    if (!uv_is_active((uv_handle_t *)&m->results.timer)) {
        uv_timer_start(&m->results.timer, on_timer, wait_ms(m), 0);
    }
    return true;
}

static void note_result(struct nl_run_many *m, const Nodelink__V1__RunHost *host) {
    struct nl_run_result *result = &m->jobs[host->index].result;
    const Nodelink__V1__TaskResult *ended = host->task != NULL ? host->task->result : NULL;
    if (ended != NULL) {
        m->results.saw_large = ended->stdout_bytes + ended->stderr_bytes >= NL_OUTPUT_ACK_BYTES;
    }
    if (!nl_run_results_needs(m, host->index)) {
        return;
    }
    if (host->task != NULL && host->has_output) {
        result->host = host;
    } else if (host->task != NULL || host->mark > NODELINK__V1__RUN_MARK__RUN_BEGUN) {
        result->unusable = true;
    }
}

// Copies the result of a job that cannot start yet.
static void keep_result(struct nl_run_job *job) {
    struct nl_run_result *result = &job->result;
    size_t *total = &job->many->results.kept_bytes;
    size_t bytes = protobuf_c_message_get_packed_size(&result->host->base);
    bool fits = *total + bytes <= KEPT_BYTES_MAX;
    result->host = fits ? (const void *)nl_message_clone(&result->host->base) : NULL;
    result->unusable = result->host == NULL;
    result->kept_bytes = result->unusable ? 0 : bytes;
    *total += result->kept_bytes;
}

void nl_run_results_take(struct nl_run_many *m, Nodelink__V1__RunHost *const *hosts, size_t n) {
    for (size_t i = 0; i < n; i++) {
        struct nl_run_job *job = &m->jobs[hosts[i]->index];
        note_result(m, hosts[i]);
        if (job->result.awaited && job->result.host != NULL) {
            deliver(job);
        } else if (job->result.awaited && job->result.unusable) {
            stop_waiting(job);
        } else {
            nl_run_job_settle(job);
        }
    }
    nl_run_many_launch(m);
    for (size_t i = 0; i < n; i++) {
        struct nl_run_job *job = &m->jobs[hosts[i]->index];
        if (job->result.host == hosts[i]) {
            keep_result(job);
        }
    }
}

static void take_cause(struct nl_run_job *job, const Nodelink__V1__Task *task) {
    if (job->output_denied) {
        job->task_known = true;
        job->verdict = nl_verdict_of_task(task, job->cancel_sent);
        job->took_ms = nl_task_ran_ms(task);
        job->timed = job->took_ms != UINT64_MAX;
        snprintf(job->state, sizeof job->state, "%s", nl_format_task_state(task->state));
    }
    char *both = NULL;
    if (!job->output_denied || job->why == NULL) {
        free(job->why);
        job->why = strdup(task->reason);
    } else if (task->reason[0] != '\0' && asprintf(&both, "%s; %s", task->reason, job->why) >= 0) {
        free(job->why);
        job->why = both;
    }
    if (!nl_output_is_text(job->many->cli)) {
        json_decref(job->json);
        job->json = nl_json_task(task, NULL);
    }
}

static void on_task_reread(void *user, const struct nl_client_error *error,
                           ProtobufCMessage *message) {
    struct nl_run_job *job = user;
    const Nodelink__V1__Task *task =
        error == NULL ? ((const Nodelink__V1__GetTaskReply *)message)->task : NULL;
    job->rereading = false;
    if (task != NULL && job->awaiting) {
        take_cause(job, task);
    } else if (job->awaiting && job->output_denied && job->resumed && error != NULL &&
               error->code == NL_RPC_NOT_FOUND) {
        free(job->why);
        job->why = strdup(NL_RUN_NOT_REPEATED);
        job->accepted = job->gaps = job->incomplete = false;
    }
    nl_rpc_message_free(message);
    if (job->awaiting) {
        nl_run_job_settle(job);
        nl_run_many_launch(job->many);
    }
}

static bool lacks_cause(const struct nl_run_job *job, Nodelink__V1__RunMark mark) {
    if (job->output_denied) {
        return true;
    }
    return mark == NODELINK__V1__RUN_MARK__RUN_LOST && job->reboots && job->task != NULL &&
           !job->task->has_result;
}

bool nl_run_result_awaits_cause(struct nl_run_job *job, Nodelink__V1__RunMark mark) {
    enum { REREAD_MS = 10000 };
    if (job->reread.task_id == NULL && lacks_cause(job, mark)) {
        nodelink__v1__get_task_request__init(&job->reread);
        job->reread.task_id = nl_message_text(job->task_id);
        const struct nl_client_call call = {
            .method = "GetTask", .request = &job->reread.base, .timeout_ms = REREAD_MS};
        job->rereading = nl_client_start(job->many->client, &call, on_task_reread, job) == NL_OK;
    }
    return job->rereading;
}

// A user without the output permission follows a run for its result, unless a flag asks for output.
struct nl_verdict nl_run_job_judge_output(const struct nl_run_job *job, struct nl_verdict verdict,
                                          const char **why) {
    const struct nl_run_plan *plan = job->many->plan;
    const struct nl_run_options *o = plan->options;
    bool wants_result_only =
        job->output_denied && plan->run != NULL && !o->gather && !o->diff && o->output_dir == NULL;
    if (job->heard.too_long && (*why == NULL || **why == '\0')) {
        *why = NL_RUN_JSON_TOO_LONG;
    }
    bool incomplete = job->heard.too_long || (job->incomplete && !wants_result_only);
    return incomplete ? nl_verdict_with_gaps(verdict) : verdict;
}

void nl_run_results_watch(struct nl_run_many *m) {
    const struct nl_run_plan *plan = m->plan;
    const Nodelink__V1__TaskSpec *spec = plan->run != NULL ? plan->run->plan->spec : &plan->spec;
    m->results.wanted = m->roll != NULL && plan->worker == NULL && !plan->options->detach &&
                        !nl_output_is_streamed(spec);
    uv_timer_init(nl_client_loop(m->client), &m->results.timer);
    m->results.timer.data = m;
}

void nl_run_results_unwatch(struct nl_run_many *m) {
    uv_close((uv_handle_t *)&m->results.timer, NULL);
}
