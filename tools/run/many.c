// `run` on a selection, with --label or --all: the same command on many agents, so many at once.
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/proto/run_marks.h"
#include "common/proto/runs.h"
#include "common/proto/waits.h"
#include "tools/core/interrupt.h"
#include "tools/core/warnings.h"
#include "tools/run/many.h"
#include "tools/run/rollout.h"
#include "tools/run/submit.h"
#include "tools/select/select.h"
#include "tools/task/cancel.h"

enum {
    PROGRESS_MS = 200,
    PARALLEL = 50,
    LOOKUP_MS = 3000,
};

#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name
#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

// ---- output ----------------------------------------------------------------

static void on_output(void *user, enum nl_stream stream, const uint8_t *data, size_t len) {
    struct nl_run_job *job = user;
    const struct nl_run_many *m = job->many;
    if (m->plan->report != NULL) {
        nl_buf_append(&job->said[stream], data, len);  // beyond its bound it is cut
    }
    if (m->look != NULL) {
        nl_run_aggregate_add(job, stream, data, len);
        return;
    }
    if (!nl_output_is_text(m->cli) || m->left || (m->plan->report != NULL && stream == NL_STDOUT)) {
        return;
    }
    nl_run_job_print(job, stream, data, len);
}

static void on_gap(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason) {
    struct nl_run_job *job = user;
    job->gaps = job->incomplete = true;
    if (!nl_output_is_text(job->many->cli)) {
        return;
    }
    nl_run_many_clear(job->many);
    char text[NL_GAP_TEXT];
    fprintf(stderr, "nodelink: %s: %s: %s (%s)\n", job->agent,
            stream == NL_STDOUT ? "stdout" : "stderr", nl_follow_gap_text(text, from, to, reason),
            reason);
}

static void on_attempt(void *user, uint32_t attempt) {
    struct nl_run_job *job = user;
    (void)attempt;
    job->incomplete = false;
    if (job->many->look != NULL) {
        nl_run_aggregate_again(job);
    }
    nl_run_job_flush(job);
}

// A run with an idempotency key adopts the tasks that earlier commands have submitted with it.
static void check_replay(struct nl_run_job *job, const Nodelink__V1__Task *task) {
    const struct nl_run_roll *roll = job->many->roll;
    if (roll != NULL && roll->task_key != NULL && !job->replay.replayed &&
        task->created_ms < roll->run->created_ms) {
        job->replay = (struct nl_run_replay){.replayed = true, .submitted_ms = task->created_ms};
        nl_run_replay_announce_host(job);
    }
}

static void cancel_orphan(struct nl_run_job *job);

static void on_task(void *user, const Nodelink__V1__Task *task) {
    struct nl_run_job *job = user;
    check_replay(job, task);
    snprintf(job->state, sizeof job->state, "%s", nl_format_task_state(task->state));
    nl_run_disconnected_task(&job->away, task);
    if (job->many->cancelled) {
        cancel_orphan(job);
    } else if (nl_run_awaits_container(job->many->plan) && nl_run_container_started(task)) {
        nl_follow_stop(job->follow);
    }
}

// One note covers all hosts that wait for capacity (held_back.c).
static void on_wait(void *user, Nodelink__V1__WaitKind kind, const char *line) {
    struct nl_run_job *job = user;
    if (nl_run_disconnected_wait(&job->away, kind) && kind != NL_WAIT(CAPACITY) &&
        nl_output_is_text(job->many->cli)) {
        nl_run_many_clear(job->many);
        fprintf(stderr, "nodelink: %s\n", line);
    }
}

// ---- jobs ------------------------------------------------------------------

static void finish_job(struct nl_run_job *job, struct nl_verdict verdict, const char *why) {
    struct nl_run_many *m = job->many;
    verdict = nl_run_job_judge_output(job, verdict, &why);
    job->verdict = verdict;
    job->done = true;
    job->awaiting = false;
    char *copy = why != NULL && *why != '\0' ? strdup(why) : NULL;
    free(job->why);
    job->why = copy;
    if (!job->timed) {
        job->took_ms = nl_clock_mono_ms() - job->started_ms;
    }
    nl_run_disconnected_over(&job->away);
    nl_run_job_flush(job);
    m->active--;
    m->done++;
    m->failed += verdict.exit_code != 0;
}

void nl_run_job_end(struct nl_run_job *job, struct nl_verdict verdict, const char *why) {
    finish_job(job, verdict, why);
    nl_run_many_launch(job->many);
}

static void finish_detached(struct nl_run_job *job, bool waits) {
    if (nl_output_is_text(job->many->cli)) {
        nl_run_many_clear(job->many);
        printf("%s %s\n", job->agent, job->task_id);
    }
    job->many->uncreated += waits;
    finish_job(job, (struct nl_verdict){"submitted", NL_EXIT_OK},
               waits ? "the task is created when it is this host's turn" : NULL);
}

static void leave_unused(struct nl_run_job *job) {
    job->unused = true;
    job->many->unused++;
    finish_job(job, (struct nl_verdict){"not_started", NL_EXIT_OK}, NULL);
}

static void tell_phase(struct nl_run_job *job, const char *note) {
    bool is_brief = strcmp(note, nl_run_mark_note(MARK(BEGUN), DETAIL(AWAITS_AFTER))) == 0;
    if (!job->told_phase && note[0] != '\0' && !is_brief && nl_output_is_text(job->many->cli)) {
        job->told_phase = true;
        nl_run_many_clear(job->many);
        fprintf(stderr, "nodelink: %s: %s\n", job->name, note);
    }
}

// The run decides about a host whose task is not the whole story: it is verified afterwards, was
// skipped, or its record is gone.
void nl_run_job_settle(struct nl_run_job *job) {
    if (!job->awaiting) {
        return;
    }
    struct nl_run_many *m = job->many;
    size_t i = (size_t)(job - m->jobs);
    Nodelink__V1__RunMark mark = nl_run_roll_mark(m->roll, i);
    const char *note = nl_run_host_note(m->roll->run, i);
    char id[NL_RUN_TASK_ID_SIZE], why[NL_RUN_TASK_ID_SIZE + 200];
    if (mark == MARK(BEGUN) && !m->left) {
        tell_phase(job, note);
        return;
    }
    if (!m->left && nl_run_result_awaits_cause(job, mark)) {
        return;
    }
    if (mark == MARK(SUCCEEDED) && job->reboots) {
        job->incomplete = false;  // the requested reboot may have cut off the output
    }
    Nodelink__V1__RunDetail detail = nl_run_host_detail(m->roll->run, i);
    if (nl_run_is_unused(detail)) {
        nl_run_many_clear(m);
        nl_output_note(m->cli, "nodelink: %s: %s; see nodelink task show %s\n", job->name, note,
                       job->task_id);
        job->incomplete = false;
        leave_unused(job);
        return;
    }
    struct nl_verdict verdict = nl_run_verdict_of_mark(mark);
    bool by_task = job->task_known && job->verdict.exit_code != 0 && note[0] == '\0' &&
                   mark != MARK(SUCCEEDED) && mark != MARK(BEGUN);
    // A completed task has a reason only if its host shut down while it ran.
    bool completed = job->verdict.exit_code == 0;
    const char *text = by_task || completed || !job->task_known ? job->why : NULL;
    if (mark == MARK(FAILED) && note[0] != '\0' && detail != DETAIL(AFTER_FAILED) &&
        detail != DETAIL(KEPT_OUT)) {
        nl_run_host_task_id(m->roll->id, (uint32_t)i + 1,
                            detail == DETAIL(RECHECK_FAILED) ? DETAIL(RECHECKING) : detail, id);
        snprintf(why, sizeof why, "%s (task %s)", note, id);
        text = why;
    } else if (note[0] != '\0') {
        text = note;
    }
    job->verdict = by_task ? job->verdict : verdict;
    if (!by_task || (job->reboots && mark == MARK(LOST))) {
        snprintf(job->state, sizeof job->state, "%s", verdict.outcome);
    }
    if (m->look != NULL) {
        nl_run_aggregate_end(job, job->task);
    }
    finish_job(job, job->verdict, text);
}

static bool run_decides(const struct nl_run_job *job, const struct nl_client_error *error,
                        const Nodelink__V1__Task *task) {
    const struct nl_run_roll *roll = job->many->roll;
    return roll != NULL && (roll->follow_ups || (error != NULL && !job->many->left) ||
                            (error == NULL && task != NULL && task->dispatched_ms == 0 &&
                             task->state == NODELINK__V1__TASK_STATE__TASK_CANCELLED));
}

static void end_task(struct nl_run_job *job, const struct nl_client_error *error,
                     const Nodelink__V1__Task *task) {
    if (task != NULL && !nl_output_is_text(job->many->cli)) {
        job->json = nl_json_task(task, NULL);
    }
    // The client may have started to watch late, or may have waited for its reader.
    job->timed = error == NULL && task != NULL && nl_task_ran_ms(task) != UINT64_MAX;
    if (job->timed) {
        job->took_ms = nl_task_ran_ms(task);
    }
    const char *why = error == NULL          ? task != NULL ? task->reason : NULL
                      : job->many->abandoned ? "the run can no longer be followed"
                      : job->many->left      ? nl_interrupt_left(!job->cancel_sent)
                      : error->code == NL_RPC_NOT_FOUND && job->many->roll != NULL
                          ? "the task and its output have been pruned, or lost in a restore"
                          : error->text;
    bool has_no_task = job->resumed && error != NULL && error->code == NL_RPC_NOT_FOUND;
    if (has_no_task) {
        why = NL_RUN_NOT_REPEATED;
        job->accepted = false;
    }
    job->verdict = nl_verdict_of_task(error == NULL ? task : NULL, job->cancel_sent);
    if (run_decides(job, error, task)) {
        job->awaiting = true;
        job->task_known = error == NULL && task != NULL;
        job->output_denied = error != NULL && error->code == NL_RPC_PERMISSION_DENIED;
        job->gaps = job->gaps || (error != NULL && !has_no_task);
        job->incomplete = job->incomplete || (error != NULL && !has_no_task);
        job->task = task != NULL ? (void *)nl_message_clone(&task->base) : NULL;
        job->why = why != NULL ? strdup(why) : NULL;
        nl_run_disconnected_over(&job->away);
        nl_run_job_flush(job);
        nl_run_job_settle(job);
    } else {
        if (job->many->look != NULL) {
            nl_run_aggregate_end(job, task);
        }
        finish_job(job, job->verdict, why);
    }
}

static void on_end(void *user, const struct nl_client_error *error,
                   const Nodelink__V1__Task *task) {
    struct nl_run_job *job = user;
    job->follow = NULL;
    if (nl_run_awaits_container(job->many->plan) && !job->many->cancelled &&
        nl_run_container_started(task)) {
        finish_detached(job, false);
    } else {
        end_task(job, error, task);
    }
    nl_run_many_launch(job->many);
}

void nl_run_job_deliver(struct nl_run_job *job, const Nodelink__V1__RunHost *host) {
    on_task(job, host->task);
    if (host->stdout.len > 0) {
        on_output(job, NL_STDOUT, host->stdout.data, host->stdout.len);
    }
    if (host->stderr.len > 0) {
        on_output(job, NL_STDERR, host->stderr.data, host->stderr.len);
    }
    end_task(job, NULL, host->task);
}

static const struct nl_follow_events EVENTS = {
    .on_task = on_task,
    .on_wait = on_wait,
    .on_output = on_output,
    .on_gap = on_gap,
    .on_attempt = on_attempt,
    .on_end = on_end,
};

static void send_cancel(struct nl_run_job *job, uint64_t delay_ms);

static void on_cancel_reply(void *user, const struct nl_client_error *error,
                            ProtobufCMessage *reply) {
    struct nl_run_job *job = user;
    nl_rpc_message_free(reply);
    if (error == NULL || job->done) {
        return;
    }
    bool repeats = !job->many->left && nl_client_retry(error, false) != NL_RETRY_STOP;
    if (!repeats || !job->cancel_warned) {
        nl_run_many_clear(job->many);
        fprintf(stderr, "nodelink: %s: task %s %s: %s\n", job->agent, job->task_id,
                repeats ? "is not cancelled yet; trying again" : "was not cancelled", error->text);
    }
    if (repeats) {
        job->cancel_warned = true;
        send_cancel(job, NL_CLIENT_CANCEL_AGAIN_MS);
    }
}

static void send_cancel(struct nl_run_job *job, uint64_t delay_ms) {
    job->cancel_sent = true;
    struct nl_client_call call =
        nl_cancel_call(&job->cancel, job->task_id, "interrupted by the user");
    call.delay_ms = delay_ms;
    call.at_once = true;
    nl_client_start(job->many->client, &call, on_cancel_reply, job);
}

static void cancel_job(struct nl_run_job *job) {
    if (job->accepted && !job->done && !job->cancel_sent) {
        send_cancel(job, 0);
    }
}

// The run of an orphan may have ended already, and then the client does not cancel the run.
static void cancel_orphan(struct nl_run_job *job) {
    if (job->many->roll != NULL && job->away.orphan && !job->done && !job->orphan_cancel_sent) {
        job->orphan_cancel_sent = true;
        send_cancel(job, 0);
    }
}

static void before_remark(void *user) {
    nl_run_many_clear(user);
}

// Returns false if the plan has no worker.
static bool start_worker(struct nl_run_job *job) {
    const struct nl_run_worker *worker = job->many->plan->worker;
    if (worker != NULL && worker->start(job) != NL_OK) {
        finish_job(job, nl_verdict_of_task(NULL, false), "out of memory");
    }
    return worker != NULL;
}

void nl_run_job_watch(struct nl_run_job *job) {
    struct nl_run_many *m = job->many;
    // The output of a fetch is a stream of files, which only `nodelink cp` reads.
    bool is_fetch = m->plan->run != NULL && strcmp(m->plan->run->plan->spec->builtin, "send") == 0;
    struct nl_follow_options options = {
        .task_id = job->task_id,
        .run_id = m->roll != NULL ? m->roll->id : NULL,
        .submitted = true,
        .attempt = 1,
        .output = !is_fetch && !nl_run_awaits_container(m->plan),
        .patience_ms = m->plan->options->patience_ms,
    };
    if (nl_follow_start(m->client, &options, &EVENTS, job, &job->follow) != NL_OK) {
        finish_job(job, nl_verdict_of_task(NULL, false), "out of memory");
    } else if (m->left) {
        nl_follow_stop(job->follow);
    } else if (m->cancelled && m->roll == NULL) {
        cancel_job(job);
    }
}

static void follow_job(struct nl_run_job *job) {
    struct nl_run_many *m = job->many;
    if (start_worker(job)) {
        return;
    }
    job->away = (struct nl_run_disconnected){.client = m->client,
                                             .agent = job->agent,
                                             .spec = &job->spec,
                                             .before = before_remark,
                                             .user = m,
                                             .quiet = !nl_output_is_text(m->cli)};
    nl_run_disconnected_watch(&job->away);
    if (!nl_run_results_serve(job)) {
        nl_run_job_watch(job);
    }
}

static void go_on(struct nl_run_job *job) {
    struct nl_run_many *m = job->many;
    job->accepted = true;
    bool waits = m->roll != NULL && !nl_run_roll_is_over(m->roll) &&
                 nl_run_roll_mark(m->roll, (size_t)(job - m->jobs)) == MARK(WAITING);
    if (m->plan->options->detach && !m->cancelled && (waits || !nl_run_awaits_container(m->plan))) {
        finish_detached(job, waits);
    } else {
        follow_job(job);
    }
}

static void refused(struct nl_run_job *job, const struct nl_client_error *error) {
    struct nl_client_error told = *error;
    nl_run_name_flags(told.text);
    snprintf(job->state, sizeof job->state, "-");
    finish_job(job, nl_verdict_of_submit(error), told.text);
}

static void on_taken_back(void *user, const struct nl_client_error *error) {
    if (error != NULL) {
        refused(user, error);
    } else {
        go_on(user);
    }
    nl_run_many_launch(((struct nl_run_job *)user)->many);
}

static void on_submitted(void *user, const struct nl_client_error *error,
                         ProtobufCMessage *message) {
    struct nl_run_job *job = user;
    const Nodelink__V1__SubmitTaskReply *reply = (const Nodelink__V1__SubmitTaskReply *)message;
    if (error != NULL) {
        refused(job, error);
        nl_run_many_launch(job->many);
        return;
    }
    nl_run_replay_announce_host(job);
    snprintf(job->state, sizeof job->state, "%s", nl_format_task_state(reply->state));
    // One that was there before waits for somebody else.
    if (job->many->plan->no_wait && !reply->existed &&
        reply->state == NODELINK__V1__TASK_STATE__TASK_PENDING) {
        job->back = (struct nl_run_take_back){.task_id = job->task_id,
                                              .agent = job->agent,
                                              .allow_paused = job->spec.allow_paused,
                                              .done = on_taken_back,
                                              .user = job};
        nl_run_take_back(job->many->client, &job->back);
    } else {
        go_on(job);
    }
    nl_rpc_message_free(message);
    nl_run_many_launch(job->many);
}

static void start_job(struct nl_run_job *job) {
    struct nl_run_many *m = job->many;
    job->started_ms = nl_clock_mono_ms();
    m->active++;
    if (start_worker(job)) {
        return;
    }
    job->task_id = nl_run_task_id(m->plan->options, job->agent, job->made_id);
    job->spec = m->plan->spec;
    nl_warnings_silence_in(m->cli, &job->spec);
    job->spec.agent_id = job->agent;
    nodelink__v1__submit_task_request__init(&job->submit);
    job->submit.task_id = (char *)job->task_id;
    job->submit.spec = &job->spec;
    if (nl_run_submit_plan(m->client, &job->submit, m->plan, &job->replay, on_submitted, job) !=
        NL_OK) {
        finish_job(job, (struct nl_verdict){"not_started", NL_EXIT_CLUSTER}, "out of memory");
    }
}

static void on_looked_up(void *user, const struct nl_client_error *error,
                         ProtobufCMessage *message) {
    struct nl_run_job *job = user;
    if (error == NULL) {
        check_replay(job, ((const Nodelink__V1__GetTaskReply *)message)->task);
    }
    nl_rpc_message_free(message);
    job->cancel_sent = job->many->cancelled;
    go_on(job);
    nl_run_many_launch(job->many);
}

// A detached run does not follow its tasks, so it reads each one to find out if it is a replay.
static bool look_up_task(struct nl_run_job *job) {
    nodelink__v1__get_task_request__init(&job->get);
    job->get.task_id = job->run_task;
    struct nl_client_call call = {
        .method = "GetTask", .request = &job->get.base, .stale = true, .timeout_ms = LOOKUP_MS};
    return nl_client_start(job->many->client, &call, on_looked_up, job) == NL_OK;
}

// Ends the job of a host that the run has finished without its command. Returns false if the host
// has a task to follow.
static bool finish_without_task(struct nl_run_job *job, size_t i) {
    const struct nl_run_roll *roll = job->many->roll;
    Nodelink__V1__RunMark mark = nl_run_roll_mark(roll, i);
    Nodelink__V1__RunDetail detail = nl_run_host_detail(roll->run, i);
    struct nl_verdict verdict = nl_run_verdict_of_mark(mark);
    char id[NL_RUN_TASK_ID_SIZE], why[NL_RUN_TASK_ID_SIZE + 200];
    if (nl_run_is_unused(detail)) {
        leave_unused(job);
    } else if (detail == DETAIL(CONDITION_FAILED)) {
        nl_run_host_task_id(roll->id, (uint32_t)i + 1, detail, id);
        snprintf(why, sizeof why, "%s (task %s)", nl_run_host_note(roll->run, i), id);
        finish_job(job, verdict, why);
    } else if (mark == MARK(UNREACHED) || mark == MARK(SKIPPED) || detail == DETAIL(NOT_NEEDED)) {
        bool by_cluster = detail == DETAIL(ID_TAKEN) || detail == DETAIL(FULL) ||
                          detail == DETAIL(DENIED) || detail == DETAIL(REPLACED) ||
                          detail == DETAIL(OUT_OF_SCOPE);
        verdict.exit_code = by_cluster ? NL_EXIT_CLUSTER : verdict.exit_code;
        finish_job(job, verdict, nl_run_host_note(roll->run, i));
    }
    return job->done;
}

// Its task has started or is certain to, or it never will.
static void take_up(struct nl_run_job *job, size_t i) {
    struct nl_run_many *m = job->many;
    Nodelink__V1__RunMark mark = nl_run_roll_mark(m->roll, i);
    char id[NL_RUN_TASK_ID_SIZE];
    job->started_ms = nl_clock_mono_ms();
    m->active++;
    if (finish_without_task(job, i)) {
        return;
    }
    if (m->roll->task_key != NULL) {
        nl_keyed_task_id(m->roll->task_key, job->agent, id);
    } else {
        nl_run_host_task_id(m->roll->id, (uint32_t)i + 1, 0, id);
    }
    job->task_id = job->run_task = strdup(id);
    if (job->run_task == NULL) {
        finish_job(job, nl_verdict_of_task(NULL, false), "out of memory");
        return;
    }
    job->spec = m->plan->spec;
    job->cancel_sent = m->cancelled;
    snprintf(job->state, sizeof job->state, "%s", mark == MARK(WAITING) ? "pending" : "submitted");
    job->replay = m->roll->replay;
    if (!m->plan->options->detach || m->roll->task_key == NULL || !look_up_task(job)) {
        go_on(job);
    }
}

// A run starts its tasks in the order of its agents.
static bool may_launch(const struct nl_run_many *m) {
    if (m->next == m->n || m->active >= m->parallel) {
        return false;
    }
    if (m->roll == NULL) {
        return !m->cancelled;
    }
    bool unawaited = m->plan->options->detach && !m->cancelled && m->roll->throttled;
    bool has_turn = nl_run_roll_mark(m->roll, m->next) != MARK(WAITING) &&
                    !nl_run_awaits_command(nl_run_host_detail(m->roll->run, m->next));
    return !m->left && (unawaited || has_turn);
}

void nl_run_many_launch(struct nl_run_many *m) {
    while (may_launch(m)) {
        size_t i = m->next++;
        m->held_back.started_ms = nl_clock_mono_ms();
        if (m->roll != NULL) {
            take_up(&m->jobs[i], i);
        } else {
            start_job(&m->jobs[i]);
        }
    }
}

void nl_run_many_progress(struct nl_run_many *m) {
    for (size_t i = 0; i < m->next; i++) {
        nl_run_job_settle(&m->jobs[i]);
    }
    nl_run_many_launch(m);
}

static void leave(struct nl_run_many *m) {
    m->left = true;
    if (m->roll != NULL) {
        nl_run_stream_drop(&m->roll->stream);
    }
    nl_run_results_give_up(m);
    for (size_t i = 0; i < m->next; i++) {
        if (m->jobs[i].follow != NULL) {
            nl_follow_stop(m->jobs[i].follow);
        }
    }
    nl_run_many_progress(m);
}

void nl_run_many_abandon(struct nl_run_many *m) {
    m->abandoned = true;
    leave(m);
}

static void cancel_all(struct nl_run_many *m) {
    if (m->roll != NULL) {
        nl_run_roll_cancel(m->roll);
    }
    for (size_t i = 0; i < m->next; i++) {
        if (m->roll != NULL) {
            m->jobs[i].cancel_sent = true;
            cancel_orphan(&m->jobs[i]);
        } else {
            cancel_job(&m->jobs[i]);
        }
    }
}

static bool stops_watching(const struct nl_run_many *m) {
    return nl_interrupt_was_ctrl_c() && !m->beginning && nl_run_only_watches(m);
}

static void on_interrupt(void *user, unsigned count) {
    struct nl_run_many *m = user;
    if (m->leaving || m->plan->foreign || (count == 1 && stops_watching(m))) {
        m->leaving = true;  // run_jobs leaves, because this may be called from inside a write
        return;
    }
    m->cancelled = true;
    if (count > 1 && m->beginning) {
        nl_run_roll_exit_early(m->roll);
    }
    for (size_t i = 0; m->plan->worker != NULL && i < m->next; i++) {
        if (!m->jobs[i].done) {
            m->plan->worker->stop(&m->jobs[i], count > 1);
        }
    }
    if (count > 1) {
        leave(m);
    } else if (!m->beginning) {
        cancel_all(m);
    }
    nl_run_many_clear(m);  // last: stderr may be stuck, too
    if (count == 1) {
        fputs("nodelink: cancelling; press Ctrl-C again to exit without waiting\n", stderr);
    }
}

// ---- all of it -------------------------------------------------------------

static int find_agents(struct nl_run_many *m, struct nl_selected *found) {
    const struct nl_selected *chosen = m->plan->chosen != NULL ? m->plan->chosen : found;
    if (m->plan->run != NULL) {
        return nl_run_many_list_plan(m, m->plan->run->plan);
    }
    int rc =
        chosen == found ? nl_select_agents(m->cli, m->client, &m->plan->who, found) : NL_EXIT_OK;
    m->selector = chosen->selector;
    return rc == NL_EXIT_OK ? nl_run_many_list(m, chosen) : rc;
}

// Whether output is looked at in the end, instead of shown as it comes.
static bool wants_look(const struct nl_run_many *m) {
    const struct nl_run_options *o = m->plan->options;
    return m->plan->report == NULL && !o->detach &&
           (!nl_output_is_text(m->cli) || o->gather || o->diff || o->output_dir != NULL ||
            m->plan->render != NULL);
}

// Of a run that goes on.
static bool more_to_come(const struct nl_run_many *m) {
    return m->roll != NULL && !m->left &&
           (nl_run_roll_is_cancelling(m->roll) ||
            (m->next < m->n && !nl_run_roll_is_over(m->roll)));
}

// Of what did not succeed everywhere: as of one agent, if nothing was begun on any.
static int exit_of(const struct nl_run_many *m) {
    int rc = NL_EXIT_AGENT;
    if (m->abandoned) {
        return NL_EXIT_UNKNOWN;
    }
    bool none = m->plan->report == NULL && !m->cancelled && m->done > 0;
    for (size_t i = 0; none && i < m->n; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        // A hook may have changed something, even if no command has started.
        none = strcmp(job->verdict.outcome, "not_started") == 0 &&
               (m->roll == NULL || !m->roll->has_before);
        rc = job->done && !job->unused && job->verdict.exit_code != NL_EXIT_AGENT ? NL_EXIT_CLUSTER
                                                                                  : rc;
    }
    return none ? rc : NL_EXIT_FAILED;
}

static void run_jobs(struct nl_run_many *m) {
    uv_loop_t *loop = nl_client_loop(m->client);
    m->terminal = nl_output_is_text(m->cli) && isatty(STDERR_FILENO) == 1;
    m->colours[NL_STDOUT] = isatty(STDOUT_FILENO) == 1;
    m->colours[NL_STDERR] = isatty(STDERR_FILENO) == 1;
    uv_timer_init(loop, &m->progress);
    m->progress.data = m;
    if (m->terminal) {
        uv_timer_start(&m->progress, nl_run_many_show_progress, PROGRESS_MS, PROGRESS_MS);
    }
    m->leaving = m->cancelled && stops_watching(m);
    m->cancelled = m->cancelled && !m->leaving;
    nl_run_results_watch(m);
    if (m->roll != NULL) {
        nl_run_roll_watch(m->roll);
    }
    nl_run_held_back_watch(m);
    nl_run_many_launch(m);
    if (m->cancelled) {
        cancel_all(m);  // while it was begun
    }
    while (m->active > 0 || more_to_come(m)) {
        if (m->leaving && !m->left) {
            leave(m);
        } else {
            uv_run(loop, UV_RUN_ONCE);
        }
    }
    if (m->roll != NULL && m->left) {
        nl_run_roll_leave(m->roll);
    }
    if (m->roll != NULL) {
        nl_run_roll_unwatch(m->roll);
    }
    nl_run_held_back_unwatch(m);
    nl_run_results_unwatch(m);
    uv_close((uv_handle_t *)&m->progress, NULL);
    nl_run_many_clear(m);
}

static int report(struct nl_run_many *m) {
    bool ok = m->done == m->n && m->failed == 0;
    nl_run_aggregate_rename_stale(m);
    if (m->plan->report != NULL) {
        m->plan->report(m, ok);
    } else if (!nl_output_is_text(m->cli)) {
        nl_run_many_json(m, ok);
    } else {
        if (m->look != NULL && (m->roll == NULL || !m->roll->replay.replayed)) {
            nl_run_replay_summarize(m);  // the hosts were not announced one by one
        }
        if (m->look != NULL) {
            nl_run_aggregate_print(m);
        }
        if (!m->leaving) {  // a watcher that leaves has no results to show
            nl_run_many_table(m);
        }
    }
    if (m->uncreated > 0) {
        nl_cli_confirm(m->cli,
                       "--parallel delays %zu of these tasks, and their IDs work only once they "
                       "start. Next: nodelink run follow %s",
                       m->uncreated, m->roll->id);
    }
    if (ok && m->unwritten) {
        return NL_EXIT_UNREAD;
    }
    return ok ? NL_EXIT_OK : exit_of(m);
}

// The cluster starts tasks before it has answered, so Ctrl-C counts from before it is asked.
static int begin_and_follow(struct nl_run_many *m) {
    const struct nl_run_options *o = m->plan->options;
    bool watching = nl_interrupt_watch(nl_client_loop(m->client), on_interrupt, m) == NL_OK;
    m->beginning = true;
    bool without_run = m->plan->worker != NULL && m->plan->worker->without_run;
    int rc = without_run ? NL_EXIT_OK : nl_run_roll_begin(m, &m->roll);
    m->beginning = false;
    // A detached rollout prints its id; any other detached run lists its tasks.
    bool detaches = o->detach && !m->cancelled && nl_run_is_rollout(m->plan);
    if (rc == NL_EXIT_OK && !detaches) {
        run_jobs(m);
    }
    if (watching) {
        nl_interrupt_close();
    }
    if (rc == NL_EXIT_OK && detaches) {
        nl_run_roll_print(m->roll, m->cli);
    }
    return rc == NL_EXIT_OK && !detaches ? report(m) : rc;
}

int nl_run_many(struct nl_cli *cli, const struct nl_run_plan *plan) {
    struct nl_run_many m = {.cli = cli, .plan = plan, .client = nl_cli_client(cli)};
    if (m.client == NULL) {
        return NL_EXIT_CLUSTER;
    }
    m.parallel = plan->options->parallel > 0 ? plan->options->parallel : PARALLEL;
    m.parallel = m.parallel < NL_RUN_PARALLEL_LIMIT ? m.parallel : NL_RUN_PARALLEL_LIMIT;
    struct nl_selected found = {0};
    int rc = find_agents(&m, &found);
    if (rc == NL_EXIT_OK && wants_look(&m) && (m.look = nl_run_aggregate_new(&m)) == NULL) {
        rc = NL_EXIT_USAGE;
    }
    rc = rc == NL_EXIT_OK ? begin_and_follow(&m) : rc;
    nl_client_free(m.client);
    nl_run_roll_free(m.roll);
    nl_run_aggregate_free(m.look);
    nl_run_many_close_list(&m);
    nl_selected_close(&found);
    return rc;
}
