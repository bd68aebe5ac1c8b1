#include "cluster/state/orphans.h"

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "common/base/host_shutdown.h"
#include "common/proto/run_marks.h"
#include "common/proto/streams.h"

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name

enum { SPARED_PART = 10 };

// ---- tasks -------------------------------------------------------------------

static bool has_late_result(const struct nl_task *task) {
    return task->late_result != NULL && task->late_attempt == task->attempt;
}

// The reason may continue with an explanation of why the task was not retried.
static bool is_agent_lost_reason(const char *reason) {
    size_t len = strlen(NL_REASON_AGENT_LOST);
    return reason != NULL && strncmp(reason, NL_REASON_AGENT_LOST, len) == 0 &&
           (reason[len] == '\0' || reason[len] == ';');
}

bool nl_task_is_session(const Nodelink__V1__TaskSpec *spec) {
    return spec->terminal != NULL || nl_task_is_stream(spec) ||
           strcmp(spec->builtin, NL_FORWARD_BUILTIN) == 0;
}

bool nl_task_was_lost(const struct nl_task *task) {
    return task->state == NL_TASK_FAILED && task->result == NULL &&
           is_agent_lost_reason(task->reason);
}

bool nl_task_is_orphan(const struct nl_state *state, const struct nl_task *task) {
    return nl_state_has(state, NL_FEATURE_ORPHANS) && nl_task_was_lost(task) &&
           !has_late_result(task);
}

// Only the first late result is kept. If an earlier attempt has used it, the end of this attempt
// would go unnoticed, so the task does not count as running.
static bool is_running_orphan(const struct nl_state *state, const struct nl_task *task) {
    if (!nl_task_is_orphan(state, task) || task->late_result != NULL) {
        return false;
    }
    const struct nl_agent *agent = nl_state_agent(state, task->spec->agent_id);
    return agent != NULL && agent->epoch == task->epoch && agent->connection != NL_AGENT_LOST &&
           agent->connection != NL_AGENT_DELETED;
}

static bool may_be_running(const struct nl_state *state, const struct nl_task *task) {
    if (!nl_task_is_orphan(state, task)) {
        return false;
    }
    const struct nl_agent *agent = nl_state_agent(state, task->spec->agent_id);
    return (agent != NULL && agent->connection == NL_AGENT_LOST) || is_running_orphan(state, task);
}

// Whether the task is the command of a run with `reboot`, and nothing shows that its host has
// rebooted. Only the reboot probe records the old boot id, and a cancelled run has no probe.
static bool lacks_reboot(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_run *run = nl_state_run(state, task->spec->run);
    uint32_t place = task->spec->run_place;
    if (run == NULL || !run->rules.confirms_reboots || place == 0 || place > run->begun ||
        !nl_run_step_of(run, place - 1)->plan.reboot) {
        return false;
    }
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_task_id(run, place, DETAIL(BOOTING), id);
    const struct nl_task *probe = nl_state_task(state, id);
    const struct nl_agent *agent = nl_run_host_agent(state, run, place - 1);
    return probe == NULL || agent == NULL || agent->host_boot_id == NULL ||
           strcmp(probe->spec->after_boot_id, agent->host_boot_id) == 0;
}

enum nl_run_mark nl_task_late_mark(const struct nl_state *state, const struct nl_task *task) {
    if (!has_late_result(task)) {
        return is_running_orphan(state, task) ? NL_RUN_BEGUN : NL_RUN_WAITING;
    }
    switch (task->late_result->kind) {
        case KIND(EXITED):
            if (task->late_result->exit_code != 0) {
                return NL_RUN_FAILED;
            }
            return lacks_reboot(state, task) ? NL_RUN_WAITING : NL_RUN_SUCCEEDED;
        case KIND(SIGNALLED):
        case KIND(NOT_STARTED):
            return NL_RUN_FAILED;
        case KIND(TIMED_OUT):
            return NL_RUN_TIMED_OUT;
        case KIND(CANCELLED):
            return NL_RUN_TAKEN_BACK;
        default:
            return NL_RUN_WAITING;
    }
}

const char *nl_task_late_cause(const struct nl_task *task) {
    if (task->result != NULL || !has_late_result(task)) {
        return NULL;
    }
    Nodelink__V1__HostEvent event = task->late_result->host_event;
    bool of_host = event == NL_HOST_EVENT(SHUTDOWN) || event == NL_HOST_EVENT(CRASH);
    return of_host ? task->late_result->reason : NULL;
}

const char *nl_task_shown_reason(const struct nl_task *task) {
    const char *cause = nl_task_late_cause(task);
    return cause != NULL ? cause : task->reason;
}

uint32_t nl_orphans_running(const struct nl_state *state, const struct nl_agent *agent) {
    uint32_t n = 0, slot = NL_SLOT_NONE, agent_slot = nl_table_find(&state->agents, agent->id);
    while ((slot = nl_slot_set_next(&state->lost_tasks, slot)) != NL_SLOT_NONE) {
        n += nl_table_link(&state->tasks, slot)->agent == agent_slot &&
             is_running_orphan(state, &nl_task_at(state, slot)->task);
    }
    return n;
}

// Nobody can attach to a failed session, and its user may have lost access to the host since.
static int adopt(struct nl_apply *a, uint32_t slot, uint64_t epoch) {
    struct nl_task_rec *rec;
    struct nl_outcome ignored;
    int rv = nl_task_edit(a->state, slot, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    rec->task.epoch = epoch;
    if (nl_task_is_session(rec->task.spec) && !rec->task.cancel_requested) {
        return nl_task_cancel(a, rec, "the session ended when its agent was lost", &ignored);
    }
    return nl_task_commit(a, rec, rec->task.state);
}

int nl_orphans_adopt(struct nl_apply *a, const Nodelink__V1__AgentRegister *m, uint64_t epoch) {
    for (size_t i = 0; i < m->n_tasks; i++) {
        struct nl_task_rec *rec = nl_task_get(a->state, m->tasks[i]->task_id);
        if (rec == NULL || m->tasks[i]->phase != NODELINK__V1__TASK_REF__PHASE__RUNNING ||
            m->tasks[i]->attempt != rec->task.attempt || rec->task.epoch == epoch ||
            strcmp(rec->task.spec->agent_id, m->agent_id) != 0 ||
            !nl_task_is_orphan(a->state, &rec->task)) {
            continue;
        }
        int rv = adopt(a, rec->head.slot, epoch);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return NL_OK;
}

// ---- runs and failure records --------------------------------------------------

// Returns the task of a host whose outcome is unknown, or NULL. Its id may have been used again
// after the task was pruned.
static const struct nl_task *find_lost_task(const struct nl_state *state, const struct nl_run *run,
                                            uint32_t i) {
    const struct nl_task *task =
        run->marks[i] == NL_RUN_LOST ? nl_run_host_task(state, run, i) : NULL;
    bool ours = task != NULL && strcmp(task->spec->agent_id, run->plan->agents[i]) == 0 &&
                (run->finished_ms == 0 || task->created_ms <= run->finished_ms);
    return ours ? task : NULL;
}

enum nl_run_mark nl_run_late_mark(const struct nl_state *state, const struct nl_run *run,
                                  uint32_t i) {
    const struct nl_task *task = find_lost_task(state, run, i);
    return task != NULL ? nl_task_late_mark(state, task) : NL_RUN_WAITING;
}

const char *nl_run_orphan_host(const struct nl_state *state, const struct nl_run *run) {
    for (uint32_t i = 0; run->n[NL_RUN_LOST] > 0 && i < run->begun; i++) {
        if (nl_run_late_mark(state, run, i) == NL_RUN_BEGUN) {
            return run->plan->agents[i];
        }
    }
    return NULL;
}

const struct nl_task *nl_failure_lost_task(const struct nl_state *state,
                                           const Nodelink__V1__Failure *failure) {
    if (strcmp(failure->result, nl_run_mark_names[NL_RUN_LOST]) != 0) {
        return NULL;
    }
    bool of_task = strcmp(failure->kind, "task") == 0;
    const struct nl_task *task = of_task ? nl_state_task(state, failure->id) : NULL;
    const struct nl_run *run = of_task ? NULL : nl_state_run(state, failure->id);
    for (uint32_t i = 0; run != NULL && task == NULL && i < run->begun; i++) {
        if (run->marks[i] == NL_RUN_LOST && strcmp(run->plan->agents[i], failure->agents) == 0) {
            task = find_lost_task(state, run, i);
        }
    }
    return task != NULL && task->created_ms <= failure->time_ms ? task : NULL;
}

int nl_orphans_cancel(struct nl_apply *a, const struct nl_run *run, const char *reason,
                      bool *ret_any) {
    int rv = NL_OK;
    *ret_any = false;
    for (uint32_t i = 0; rv == NL_OK && run->n[NL_RUN_LOST] > 0 && i < run->begun; i++) {
        const struct nl_task *task = find_lost_task(a->state, run, i);
        struct nl_outcome ignored;
        if (task == NULL || !nl_task_is_orphan(a->state, task)) {
            continue;
        }
        *ret_any = true;
        if (!task->cancel_requested) {
            rv = nl_task_cancel(a, nl_task_get(a->state, task->id), reason, &ignored);
        }
    }
    return rv;
}

// ---- retention -----------------------------------------------------------------

uint32_t nl_orphans_skip_tasks(const struct nl_state *state, uint32_t slot) {
    while (slot != NL_SLOT_NONE && may_be_running(state, &nl_task_at(state, slot)->task)) {
        slot = nl_order_next(&state->tasks, NL_ORDER_LIFE, slot);
    }
    return slot;
}

bool nl_orphan_is_protected(const struct nl_state *state, const struct nl_task *task) {
    return task->cancel_requested ? may_be_running(state, task) : is_running_orphan(state, task);
}

static bool is_or_was_orphan(const struct nl_state *state, const struct nl_task *task) {
    return nl_task_is_orphan(state, task) ||
           (nl_state_has(state, NL_FEATURE_ORPHANS) && has_late_result(task));
}

static bool has_lost_task(const struct nl_state *state, const struct nl_run *run,
                          bool (*matches)(const struct nl_state *, const struct nl_task *)) {
    for (uint32_t i = 0; run->n[NL_RUN_LOST] > 0 && i < run->begun; i++) {
        const struct nl_task *task = find_lost_task(state, run, i);
        if (task != NULL && matches(state, task)) {
            return true;
        }
    }
    return false;
}

uint32_t nl_orphans_skip_runs(const struct nl_state *state, uint32_t slot) {
    while (slot != NL_SLOT_NONE &&
           has_lost_task(state, &nl_run_at(state, slot)->run, is_or_was_orphan)) {
        slot = nl_order_next(&state->runs, NL_ORDER_LIFE, slot);
    }
    return slot;
}

bool nl_run_may_have_orphan(const struct nl_state *state, const struct nl_run *run) {
    return has_lost_task(state, run, may_be_running);
}

// Spares a limited number and size of runs, so that the others still have room.
uint32_t nl_orphans_run_to_evict(const struct nl_state *state) {
    uint32_t oldest = nl_order_first(&state->runs, NL_ORDER_LIFE, state->runs_over), slot = oldest;
    uint64_t bytes = 0;
    for (uint32_t n = 0; slot != NL_SLOT_NONE && n <= NL_STATE_RUNS_MAX / SPARED_PART &&
                         bytes <= NL_STATE_RUNS_BYTES_MAX / SPARED_PART;
         n++) {
        const struct nl_run *run = &nl_run_at(state, slot)->run;
        if (!nl_run_may_have_orphan(state, run)) {
            return slot;
        }
        bytes += protobuf_c_message_get_packed_size(&run->plan->base);
        slot = nl_order_next(&state->runs, NL_ORDER_LIFE, slot);
    }
    return oldest;
}

// ---- conflicts on a host -------------------------------------------------------

static bool in_same_retry_chain(const struct nl_state *state, const struct nl_run *a,
                                const struct nl_run *b) {
    char root_a[NL_RUN_ROOT_SIZE], root_b[NL_RUN_ROOT_SIZE];
    nl_run_root(state, a, root_a);
    nl_run_root(state, b, root_b);
    return strcmp(root_a, root_b) == 0;
}

enum nl_orphan_conflict nl_orphan_conflict(const struct nl_state *state,
                                           const struct nl_task *orphan,
                                           const struct nl_task *task) {
    const struct nl_run *earlier = nl_state_run(state, orphan->spec->run);
    const struct nl_run *run = nl_task_run(state, task);
    if (earlier == NULL || run == NULL || earlier == run) {
        return NL_ORPHAN_NO_CONFLICT;
    }
    Nodelink__V1__Schedule__Overlap overlap = NODELINK__V1__SCHEDULE__OVERLAP__ALLOW;
    const char *schedule = nl_run_schedule_name(state, run->plan);
    if (strcmp(schedule, nl_run_schedule_name(state, earlier->plan)) == 0) {
        overlap = nl_run_overlap(state, run->plan);
    }
    if (overlap == NODELINK__V1__SCHEDULE__OVERLAP__REPLACE && run->plan->schedule[0] != '\0') {
        return NL_ORPHAN_REPLACED;
    }
    bool locked = run->plan->lock[0] != '\0' && strcmp(run->plan->lock, earlier->plan->lock) == 0;
    return locked || overlap != NODELINK__V1__SCHEDULE__OVERLAP__ALLOW ||
                   in_same_retry_chain(state, earlier, run)
               ? NL_ORPHAN_BLOCKS
               : NL_ORPHAN_NO_CONFLICT;
}
