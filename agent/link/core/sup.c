// The supervisor: what it is told, and what it says of its tasks.
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/internal.h"
#include "agent/supervisor/client.h"
#include "common/proto/outdated.h"

// A release is worth a message when it frees so many bytes.
enum { RELEASE_BYTES_MIN = 256 * 1024 };

// ---- to the supervisor -----------------------------------------------------

// What is left of the deadlines counts from here on, the timeout from the start on: that may come
// late, when a disk is slow or a user is looked up. An earlier supervisor knows the timeout only.
static void set_limits(const struct nl_link_core *core, const struct nl_link_task *task) {
    Nodelink__V1__ShellOptions *options = task->run->run->options;
    if (options == NULL) {
        return;
    }
    options->start_within_ms = task->start_by_ms != 0 ? task->start_by_ms - core->now_ms : 0;
    options->finish_within_ms = task->finish_by_ms != 0 ? task->finish_by_ms - core->now_ms : 0;
    options->timeout_ms = task->timeout_ms;
    uint64_t left = options->finish_within_ms;
    if (left != 0 && (task->timeout_ms == 0 || left < task->timeout_ms)) {
        options->timeout_ms = left;
    }
}

static bool is_past(const struct nl_link_core *core, uint64_t deadline_ms) {
    return deadline_ms != 0 && core->now_ms >= deadline_ms;
}

// Something was asked that is answered at once. What was asked before keeps its time.
static void expect_word(struct nl_link_core *core) {
    if (core->sup_word_by_ms == UINT64_MAX || core->sup_heard) {
        core->sup_word_by_ms = core->now_ms + core->options.silent_ms;
        core->sup_heard = false;
    }
}

bool nl_link_sup_is_supported(const struct nl_link_core *core) {
    return core->sup_version >= NL_SUP_PROTOCOL_SUPPORTED;
}

// Returns false if the supervisor is from an earlier release, and might ignore a part of the task.
static bool may_pass_on(const struct nl_link_core *core, const struct nl_link_task *task) {
    constexpr uint32_t FIRST_WITH_INPUT = 3;
    if (nl_link_sup_is_supported(core)) {
        return true;
    }
    enum nl_task_kind kind = nl_task_kind_of_options(task->run->run->options);
    bool can_copy = kind == NL_TASK_KIND_UPGRADE_COPY && core->sup_version >= FIRST_WITH_INPUT;
    return !task->docker && (kind == NL_TASK_KIND_PLAIN || can_copy);
}

// Also again, to a supervisor that has never got it.
void nl_link_sup_run(struct nl_link_core *core, struct nl_link_task *task) {
    if (!core->sup_attached || task->run == NULL) {
        return;
    }
    if (is_past(core, task->start_by_ms) || is_past(core, task->finish_by_ms)) {
        nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED,
                               "not started by its deadline");
        return;
    }
    if (!may_pass_on(core, task)) {
        nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED,
                               "the agent was upgraded, but its old supervisor accepts only plain "
                               "commands; try again after the host's running tasks have ended");
        return;
    }
    set_limits(core, task);
    if (nodelink__v1__to_supervisor__get_packed_size(task->run) > NL_SUP_FRAME_BYTES_MAX) {
        nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED,
                               "the request is larger than 1 MiB, the most that the agent can "
                               "pass on");
        return;
    }
    nl_link_do_sup(core, task->run);
    task->run_sent = true;
    expect_word(core);
}

static void send_forget(struct nl_link_core *core, struct nl_link_task *task) {
    Nodelink__V1__SupForget forget = NODELINK__V1__SUP_FORGET__INIT;
    forget.task_id = task->id;
    forget.attempt = task->attempt;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_FORGET;
    message.forget = &forget;
    nl_link_do_sup(core, &message);
}

void nl_link_sup_forget(struct nl_link_core *core, struct nl_link_task *task) {
    task->acked = true;
    if (core->sup_attached) {  // else when it is
        send_forget(core, task);
        nl_link_tasks_forget(&core->tasks, task, core->now_ms);
        nl_link_housekeep_soon(core);
    }
}

void nl_link_sup_stop(struct nl_link_core *core, bool kill_tasks) {
    Nodelink__V1__SupStop stop = NODELINK__V1__SUP_STOP__INIT;
    stop.kill_tasks = kill_tasks;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_STOP;
    message.stop = &stop;
    nl_link_do_sup(core, &message);
}

bool nl_link_sup_shutdown(struct nl_link_core *core) {
    if (!core->sup_attached || !nl_link_sup_is_supported(core)) {
        return false;
    }
    Nodelink__V1__SupShutdown shutdown = NODELINK__V1__SUP_SHUTDOWN__INIT;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_SHUTDOWN;
    message.shutdown = &shutdown;
    nl_link_do_sup(core, &message);
    return true;
}

// ---- release ---------------------------------------------------------------

static void lowest_needed(const struct nl_link_task *task, uint64_t low[NL_LINK_STREAMS]) {
    const struct nl_link_sub *sub;
    low[0] = task->end[0];
    low[1] = task->end[1];
    TAILQ_FOREACH(sub, &task->subs, in_task) {
        for (int i = 0; i < NL_LINK_STREAMS; i++) {
            uint64_t needed = nl_link_subs_needed(sub, i);
            low[i] = needed < low[i] ? needed : low[i];
        }
    }
}

// A private task has ended, all its output was read, and its readers have left.
static bool may_discard(const struct nl_link_task *task) {
    bool read =
        task->discard_when_read && task->phase >= NL_LINK_FINISHED && TAILQ_EMPTY(&task->subs);
    for (int i = 0; i < NL_LINK_STREAMS; i++) {
        read = read && (task->read_to[i] >= task->end[i] || task->base[i] >= task->end[i]);
    }
    return read;
}

static void send_release(struct nl_link_core *core, struct nl_link_task *task,
                         const uint64_t low[NL_LINK_STREAMS], bool no_reader) {
    Nodelink__V1__SupRelease release = NODELINK__V1__SUP_RELEASE__INIT;
    release.task_id = task->id;
    release.attempt = task->attempt;
    release.stdout_offset = low[NL_LINK_OUT];
    release.stderr_offset = low[NL_LINK_ERR];
    release.no_reader = no_reader;
    release.acknowledged = task->released_acknowledged;
    release.discard = task->discard_sent = may_discard(task);
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_RELEASE;
    message.release = &release;
    nl_link_do_sup(core, &message);
    task->released[NL_LINK_OUT] = low[NL_LINK_OUT];
    task->released[NL_LINK_ERR] = low[NL_LINK_ERR];
    task->released_no_reader = no_reader;
    task->release_unknown = false;
    task->releases_sent++;
}

void nl_link_sup_cancel(struct nl_link_core *core, struct nl_link_task *task) {
    if (!core->sup_attached || task->cancel_reason == NULL) {
        return;
    }
    if (task->run != NULL && !task->run_sent && !task->seen) {  // held back during an outage
        nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__CANCELLED,
                               "cancelled before it was started");
        return;
    }
    Nodelink__V1__SupCancel cancel = NODELINK__V1__SUP_CANCEL__INIT;
    cancel.task_id = task->id;
    cancel.attempt = task->attempt;
    cancel.reason = task->cancel_reason;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_CANCEL;
    message.cancel = &cancel;
    nl_link_do_sup(core, &message);
    if (task->phase == NL_LINK_RUNNING) {
        // Its end may take its whole grace; a release is answered at once.
        send_release(core, task, task->released, task->released_no_reader);
        expect_word(core);
    }
}

void nl_link_sup_clear(struct nl_link_core *core, const Nodelink__V1__TaskRequest *request) {
    // An older supervisor would take it for an ordinary cancel.
    if (!core->sup_attached || !nl_link_sup_is_supported(core)) {
        return;
    }
    Nodelink__V1__SupCancel cancel = NODELINK__V1__SUP_CANCEL__INIT;
    cancel.task_id = request->task_id;
    cancel.attempt = request->attempt;
    cancel.created_ms = request->created_ms;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_CANCEL;
    message.cancel = &cancel;
    nl_link_do_sup(core, &message);
}

static bool has_acknowledging_reader(const struct nl_link_task *task) {
    const struct nl_link_sub *sub;
    TAILQ_FOREACH(sub, &task->subs, in_task) {
        if (sub->acks) {
            return true;
        }
    }
    return false;
}

static bool worth_telling(const struct nl_link_task *task, const uint64_t low[NL_LINK_STREAMS]) {
    uint64_t step = task->released_acknowledged ? 1 : RELEASE_BYTES_MIN;  // clients batch already
    for (int i = 0; i < NL_LINK_STREAMS; i++) {
        if (low[i] < task->released[i] || low[i] >= task->released[i] + step) {
            return true;
        }
    }
    return false;
}

void nl_link_sup_release(struct nl_link_core *core, struct nl_link_task *task) {
    if (!core->sup_attached || task->local) {
        return;
    }
    if (may_discard(task) && (!task->discard_sent || task->release_unknown)) {
        send_release(core, task, task->released, task->released_no_reader);
    }
    if (TAILQ_EMPTY(&task->subs)) {
        if (task->phase == NL_LINK_FORGOTTEN) {
            return;  // the supervisor drops those as it sees fit
        }
        // The reader may be on its way to another node: what it has not got is kept a while.
        if (!task->released_no_reader && task->no_reader_at_ms == 0) {
            task->no_reader_at_ms = core->now_ms + core->options.reader_linger_ms;
            nl_link_housekeep_soon(core);
        } else if (task->no_reader_at_ms != 0 && task->no_reader_at_ms <= core->now_ms) {
            task->no_reader_at_ms = 0;
            send_release(core, task, task->released, true);
        }
        return;
    }
    uint64_t low[NL_LINK_STREAMS];
    lowest_needed(task, low);
    task->no_reader_at_ms = 0;
    bool acknowledged = has_acknowledging_reader(task);
    if (task->release_unknown || task->released_no_reader || task->discard_sent ||
        acknowledged != task->released_acknowledged || worth_telling(task, low)) {
        task->released_acknowledged = acknowledged;
        send_release(core, task, low, false);
    }
}

// ---- from the supervisor ---------------------------------------------------

static void take_spool(struct nl_link_task *task, const Nodelink__V1__SupSpool *spool) {
    const uint64_t bases[] = {spool->stdout_base, spool->stderr_base};
    const uint64_t ends[] = {spool->stdout_end, spool->stderr_end};
    if (task->window != 0 && spool->window == 0) {
        // If the window was lost with its supervisor, the output is shorter now.
        memcpy(task->base, bases, sizeof bases);
        memcpy(task->end, ends, sizeof ends);
    }
    task->window = spool->window;
    task->output_wait = spool->output_wait;
    task->scanning = spool->scanning;
    task->secret_in_output = spool->secret_in_output;
    task->clean_end[NL_LINK_OUT] = spool->stdout_clean_end;
    task->clean_end[NL_LINK_ERR] = spool->stderr_clean_end;
    for (int i = 0; i < NL_LINK_STREAMS; i++) {
        task->base[i] = bases[i] > task->base[i] ? bases[i] : task->base[i];
        task->end[i] = ends[i] > task->end[i] ? ends[i] : task->end[i];
    }
    if (spool->stdout_closed && !task->stdout_closed) {
        task->stdout_closed = true;
        task->stderr_at_close = task->end[NL_LINK_ERR];
    }
    nl_link_task_grown(task, ends, spool->reads, spool->n_reads);
    // Answers are merged, so they say how many releases the supervisor has taken.
    task->releases_taken =
        spool->releases > task->releases_taken ? spool->releases : task->releases_taken;
    struct nl_link_sub *sub;
    TAILQ_FOREACH(sub, &task->subs, in_task) {
        sub->fenced = sub->fenced && task->releases_taken < sub->fence;
    }
}

static void take_result(struct nl_link_core *core, struct nl_link_task *task,
                        const Nodelink__V1__TaskResult *result) {
    if (task->result != NULL || result == NULL) {
        return;
    }
    nl_link_keep_result(core, task, result);
}

static void take_phase(struct nl_link_core *core, struct nl_link_task *task,
                       const Nodelink__V1__SupTask *message) {
    if (message->phase == NODELINK__V1__TASK_REF__PHASE__FINISHED) {
        take_result(core, task, message->result);
        if (task->result == NULL) {
            return;  // no memory, or a supervisor that makes no sense
        }
        if (message->forgotten) {
            bool asked = task->phase == NL_LINK_STARTING && core->sup_attached;
            nl_link_report_acked(core, task);
            nl_link_tasks_forget(&core->tasks, task, core->now_ms);
            nl_link_housekeep_soon(core);
            if (asked) {
                nl_link_report_task(core, task, true);  // it ran long ago, and is not run again
            }
        } else if (task->phase == NL_LINK_FORGOTTEN) {
            send_forget(core, task);  // the first one was lost on the way
        } else {
            task->phase = NL_LINK_FINISHED;
        }
    } else if (message->phase == NODELINK__V1__TASK_REF__PHASE__RUNNING &&
               task->phase == NL_LINK_STARTING) {
        task->phase = NL_LINK_RUNNING;
        nl_link_short_delay_start(core, task);
    }
    if (task->phase != NL_LINK_STARTING && task->run != NULL) {
        nodelink__v1__to_supervisor__free_unpacked(task->run, NULL);
        task->run = NULL;
    }
}

static void attach_done(struct nl_link_core *core);

static void task_message(struct nl_link_core *core, const Nodelink__V1__SupTask *message) {
    struct nl_link_task *task =
        nl_link_tasks_find(&core->tasks, message->task_id, message->attempt);
    if (task == NULL) {
        task = nl_link_tasks_add(&core->tasks, message->task_id, message->attempt);
        if (task == NULL) {
            core->no_memory = true;
            return;
        }
    }
    bool first = !task->seen;  // a task may change, and be told again, while the attach goes on
    task->seen = true;
    task->local = false;
    task->lost = message->lost;
    task->docker = task->docker || message->docker;
    task->started_ms = message->started_ms;
    task->pid = message->pid;
    if (task->spool_dir == NULL && message->spool_dir[0] != '\0') {
        task->spool_dir = nl_link_strdup(core, message->spool_dir);
    }
    if (message->spool != NULL) {
        take_spool(task, message->spool);
    }
    take_phase(core, task, message);
    if (!core->sup_attached) {
        core->sup_due -= first && core->sup_due > 0;
        if (core->sup_due == 0) {
            attach_done(core);
        }
        return;  // reported when all are known
    }
    nl_link_sup_release(core, task);
    nl_link_report_task(core, task, false);
    nl_link_output_task_changed(core, task);
}

static void spool_message(struct nl_link_core *core, const Nodelink__V1__SupSpool *message) {
    struct nl_link_task *task =
        nl_link_tasks_find(&core->tasks, message->task_id, message->attempt);
    if (task != NULL) {
        take_spool(task, message);
        nl_link_output_task_changed(core, task);
    }
}

static void refused_message(struct nl_link_core *core, const Nodelink__V1__SupRefused *message) {
    struct nl_link_task *task =
        nl_link_tasks_find(&core->tasks, message->task_id, message->attempt);
    if (task != NULL && task->phase == NL_LINK_STARTING && !nl_link_outage_retry(core, task)) {
        nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED,
                               message->reason);
    }
}

// ---- attach ----------------------------------------------------------------

static void attach(struct nl_link_core *core) {
    core->sup_up = true;
    core->sup_attached = false;
    core->attach_by_ms = core->now_ms + core->options.attach_ms;
    Nodelink__V1__SupAttach attach = NODELINK__V1__SUP_ATTACH__INIT;
    attach.version = NL_SUP_PROTOCOL_VERSION;
    attach.pid = core->options.pid;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_ATTACH;
    message.attach = &attach;
    nl_link_do_sup(core, &message);
}

static void replace(struct nl_link_core *core, char **field, const char *value) {
    char *copy = nl_link_strdup(core, value);
    if (copy != NULL) {
        free(*field);
        *field = copy;
    }
}

static void attached_message(struct nl_link_core *core, const Nodelink__V1__SupAttached *message) {
    bool other = core->journal_id != NULL && strcmp(core->journal_id, message->journal_id) != 0;
    bool other_key = core->sealing_certificate != NULL &&
                     strcmp(core->sealing_certificate, message->sealing_certificate) != 0;
    core->sup_version = message->version;
    nl_link_replace_attached(core, message);
    nl_link_outage_changed(core, message->outage);
    replace(core, &core->boot_id, message->boot_id);
    replace(core, &core->journal_id, message->journal_id);
    replace(core, &core->sealing_certificate, message->sealing_certificate);
    if (other_key) {
        nl_link_conn_hello_changed(core);
    }
    struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        task->seen = false;
    }
    TAILQ_FOREACH(task, &core->tasks.forgotten, in_order) {
        task->seen = false;
    }
    if (other) {
        nl_link_log_bad(core, "the supervisor has another journal", message->journal_id);
    }
    core->sup_forgot = core->sup_forgot || other;
    core->sup_due = message->tasks;
    if (core->sup_due == 0) {
        attach_done(core);
    }
}

// Its stream is gone: the cluster may have declared it failed since. If it has not, the node sends
// it again, which a stock server never does.
static bool is_out_of_date(const struct nl_link_core *core, const struct nl_link_task *task) {
    return task->asked_on != 0 && task->asked_on != core->main.call;
}

// A task that this link knew and the supervisor does not.
static void unseen(struct nl_link_core *core, struct nl_link_task *task) {
    bool asked = task->phase == NL_LINK_STARTING && task->run != NULL &&
                 !nl_link_outage_may_have_run(core, task);
    if (asked && is_out_of_date(core, task)) {
        nl_link_remove_task(core, task);
    } else if (asked && !(task->run_sent && core->sup_forgot)) {
        nl_link_sup_run(core, task);  // lost on the way; the journal makes repeating safe
        if (task->phase == NL_LINK_STARTING) {
            nl_link_sup_cancel(core, task);
        }
    } else if (task->phase == NL_LINK_FINISHED && task->acked) {
        nl_link_remove_task(core, task);  // nobody is left to be told that it may be forgotten
    } else if (task->phase == NL_LINK_FINISHED) {
        task->local = true;  // its result is still ours to deliver
    } else if (task->outage != 0) {
        nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__LOST,
                               "supervisor lost while its journal could not be written: the "
                               "outcome is not known, and the command may still be running");
    } else {
        nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__LOST,
                               "the supervisor's journal is gone");
    }
}

// What an earlier link, or this one before the socket broke, told of readers is not known.
static void readers_again(struct nl_link_core *core, struct nl_link_task *task) {
    struct nl_link_sub *sub;
    TAILQ_FOREACH(sub, &task->subs, in_task) {
        sub->fenced = true;
        sub->fence = 1;  // the release that follows is the first of this attach
        nl_link_subs_settle(&core->subs, sub);
    }
    task->releases_sent = task->releases_taken = 0;
    task->release_unknown = true;
    task->released_no_reader = false;
    task->released[0] = task->released[1] = 0;
    nl_link_sup_release(core, task);
}

// What the supervisor did not name has no output left, and a release of it gets no answer.
static void forgotten_again(struct nl_link_core *core) {
    struct nl_link_task *task = TAILQ_FIRST(&core->tasks.forgotten);
    while (task != NULL) {
        struct nl_link_task *next = TAILQ_NEXT(task, in_order);
        if (task->seen) {
            readers_again(core, task);
        } else {
            nl_link_remove_task(core, task);
        }
        task = next;
    }
}

static void attach_done(struct nl_link_core *core) {
    core->sup_attached = true;
    core->attach_by_ms = core->sup_back_by_ms = UINT64_MAX;
    struct nl_link_task *task = TAILQ_FIRST(&core->tasks.live);
    while (task != NULL) {
        struct nl_link_task *next = TAILQ_NEXT(task, in_order);
        if (!task->seen && !task->local) {
            unseen(core, task);
        } else {
            readers_again(core, task);
            nl_link_sup_cancel(core, task);
            if (task->acked && task->phase == NL_LINK_FINISHED) {
                nl_link_sup_forget(core, task);
            }
        }
        task = next;
    }
    core->sup_forgot = false;
    forgotten_again(core);
    nl_link_conn_supervisor_ready(core);
    nl_link_report_all(core);
}

// A run, or a cancel whose release was not answered.
static bool is_word_due(const struct nl_link_core *core) {
    const struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        bool cancelled = task->phase == NL_LINK_RUNNING && task->cancel_reason != NULL;
        if (task->phase == NL_LINK_STARTING ||
            (cancelled && task->releases_taken < task->releases_sent)) {
            return true;
        }
    }
    return false;
}

// One that hangs, or whose disk does, holds its socket open. An attach that it does not answer
// either shows that it is not there; one that is just slow says all of its tasks again.
void nl_link_sup_tick(struct nl_link_core *core) {
    bool silent = false;
    if (core->sup_word_by_ms <= core->now_ms) {
        bool waits = is_word_due(core);
        silent = waits && !core->sup_heard;
        core->sup_word_by_ms = UINT64_MAX;
        if (waits && !silent) {
            expect_word(core);
        }
    }
    if (core->attach_by_ms <= core->now_ms || silent) {
        core->attach_by_ms = UINT64_MAX;
        nl_link_do(core, NL_LINK_SUP_DROP, 0);
    }
    if (core->sup_back_by_ms <= core->now_ms) {
        core->sup_back_by_ms = UINT64_MAX;
        nl_link_conn_supervisor_gone(core);
    }
}

void nl_link_sup_event(struct nl_link_core *core, const struct nl_link_event *event) {
    if (event->type == NL_LINK_SUP_UP) {
        attach(core);
        return;
    }
    if (event->type == NL_LINK_SUP_DOWN) {
        nl_link_inputs_away(core);
        core->sup_up = core->sup_attached = core->sup_leaving = false;
        core->attach_by_ms = core->sup_word_by_ms = UINT64_MAX;
        core->sup_due = 0;
        if (core->sup_back_by_ms == UINT64_MAX && !core->sup_gone) {
            core->sup_back_by_ms = core->now_ms + core->options.supervisor_ms;
        }
        return;
    }
    if (core->sup_leaving) {
        return;
    }
    core->sup_heard = true;
    const Nodelink__V1__FromSupervisor *message = event->from_sup;
    switch (message->body_case) {
        case NODELINK__V1__FROM_SUPERVISOR__BODY_ATTACHED:
            attached_message(core, message->attached);
            break;
        case NODELINK__V1__FROM_SUPERVISOR__BODY_TASK:
            task_message(core, message->task);
            break;
        case NODELINK__V1__FROM_SUPERVISOR__BODY_SPOOL:
            spool_message(core, message->spool);
            break;
        case NODELINK__V1__FROM_SUPERVISOR__BODY_REFUSED:
            refused_message(core, message->refused);
            break;
        case NODELINK__V1__FROM_SUPERVISOR__BODY_OUTAGE:
            nl_link_outage_changed(core, message->outage);
            break;
        case NODELINK__V1__FROM_SUPERVISOR__BODY_INPUT:
            nl_link_input_taken(core, message->input->stream, message->input->taken);
            break;
        default:
            break;
    }
}
