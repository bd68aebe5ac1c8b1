// TaskSubmit: idempotent by task id (P8).

#include "cluster/state/internal.h"
#include "common/base/text.h"

enum { RULES_WITH_REQUEST_ID = 5 };

static bool env_ok(const char *entry) {
    const char *equals = strchr(entry, '=');
    return equals != NULL && equals != entry;
}

// A command, or a Docker operation.
static bool work_ok(const Nodelink__V1__TaskSpec *spec) {
    bool command = spec->cmd[0] != '\0' || spec->n_argv > 0;
    if (spec->docker == NULL) {
        return command;
    }
    return !command && spec->n_env == 0 && spec->working_dir[0] == '\0' &&
           spec->docker->operation_case != NODELINK__V1__DOCKER_OPERATION__OPERATION__NOT_SET;
}

bool nl_task_spec_ok(const Nodelink__V1__TaskSpec *spec) {
    if (!nl_text_id_ok(spec->agent_id) || !work_ok(spec) || !nl_attempts_spec_ok(spec)) {
        return false;
    }
    for (size_t i = 0; i < spec->n_env; i++) {
        if (!env_ok(spec->env[i])) {
            return false;
        }
    }
    return protobuf_c_message_get_packed_size(&spec->base) <= NL_SPEC_MAX;
}

static bool too_late(const struct nl_state *state, const Nodelink__V1__TaskSpec *spec) {
    uint64_t now = state->clock_ms;
    return (spec->start_by_ms != 0 && spec->start_by_ms <= now) ||
           (spec->finish_by_ms != 0 && spec->finish_by_ms <= now);
}

// The state a new task of the agent begins in; 0: it can't be taken.
static enum nl_task_state first_state(const struct nl_state *state, const struct nl_agent *agent,
                                      const Nodelink__V1__TaskSpec *spec) {
    bool offline = agent->tokens == 0 || agent->connection == NL_AGENT_NEVER_CONNECTED ||
                   agent->connection == NL_AGENT_LOST;
    if (offline) {
        return spec->wait_for_agent_ms > 0 ? NL_TASK_PENDING : 0;
    }
    return nl_agent_takes(state, agent, spec) && !nl_agent_has_boot_id(agent, spec->after_boot_id)
               ? NL_TASK_DISPATCHED
               : NL_TASK_PENDING;
}

// The step of a run from before a revert may have run on this host already.
static bool starts_held(const struct nl_apply *a, const struct nl_agent *agent) {
    return agent->held && a->origin_ms != 0 && a->origin_ms <= agent->reverted_ms;
}

static void fill(struct nl_task *task, const struct nl_state *state, const struct nl_agent *agent,
                 enum nl_task_state first) {
    task->state = first;
    task->attempt = 1;
    task->version = 1;
    task->order = agent->next_order;
    task->created_ms = state->clock_ms;
    if (first == NL_TASK_DISPATCHED) {
        task->epoch = agent->epoch;
        task->dispatched_ms = state->clock_ms;
    }
}

static int create(struct nl_apply *a, const Nodelink__V1__TaskSubmit *m, uint32_t agent_slot,
                  enum nl_task_state first, const uint8_t sha256[32]) {
    struct nl_state *state = a->state;
    struct nl_agent_rec *agent;
    int rv = nl_agent_edit(state, agent_slot, &agent);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_task_rec *rec = nl_task_rec_new(m->task_id);
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    rec->task.spec = nl_message_compact(&m->spec->base);
    memcpy(rec->task.spec_sha256, sha256, sizeof rec->task.spec_sha256);
    // Not one of the things that can make a submit invalid: what is no id is left out.
    if (a->command->rules >= RULES_WITH_REQUEST_ID && nl_text_id_ok(m->request_id)) {
        rv = nl_text_copy(m->request_id, &rec->task.request_id);
    }
    fill(&rec->task, state, &agent->agent, first);
    rec->task.held = starts_held(a, &agent->agent);
    rv = rv == NL_OK && rec->task.held ? nl_text_copy(NL_REASON_REVERTED, &rec->task.reason) : rv;
    rv = rec->task.spec == NULL || rv != NL_OK ? NL_ENOMEM : nl_task_insert(state, rec, agent_slot);
    if (rv != NL_OK) {
        nl_task_rec_free(state, rec);
        return rv;
    }
    nl_task_order(state, &rec->task, NL_ORDER_ALL);
    nl_task_order(state, &rec->task, NL_ORDER_LIFE);
    agent->agent.next_order++;
    agent->agent.tasks_submitted++;
    agent->agent.tasks_active++;
    nl_emit_task(a, NL_EFFECT_TASK, &rec->task, 0);
    nl_agent_commit(a, agent, agent->agent.connection);
    return NL_OK;
}

static int done(struct nl_outcome *ret, enum nl_outcome_code code, uint64_t value) {
    *ret = (struct nl_outcome){code, value};
    return NL_OK;
}

int nl_task_submit(struct nl_apply *a, const Nodelink__V1__TaskSubmit *m, struct nl_outcome *ret) {
    uint8_t sha256[32];
    if (!nl_text_id_ok(m->task_id) || m->spec == NULL || !nl_task_spec_ok(m->spec)) {
        return done(ret, NL_OUTCOME_INVALID, 0);
    }
    int rv = nl_spec_sha256(m->spec, a->command->rules, sha256);
    if (rv != NL_OK) {
        return rv;
    }
    const struct nl_task_rec *known = nl_task_get(a->state, m->task_id);
    if (known != NULL) {
        bool same = memcmp(known->task.spec_sha256, sha256, sizeof sha256) == 0;
        return same ? done(ret, NL_OUTCOME_EXISTED, known->task.state)
                    : done(ret, NL_OUTCOME_CONFLICT, 0);
    }
    const struct nl_agent_rec *agent = nl_agent_present(a->state, m->spec->agent_id);
    if (agent == NULL) {
        return done(ret, NL_OUTCOME_NO_AGENT, 0);
    }
    if (!nl_may_start(a->state, m->spec, m->spec->agent_id, NULL)) {
        return done(ret, NL_OUTCOME_DENIED, 0);
    }
    if (too_late(a->state, m->spec)) {
        return done(ret, NL_OUTCOME_TOO_LATE, 0);
    }
    enum nl_task_state first = first_state(a->state, &agent->agent, m->spec);
    if (first == 0) {
        return done(ret, NL_OUTCOME_AGENT_OFFLINE, 0);
    }
    if (agent->agent.tasks_active >= a->state->limits.tasks_per_agent_active_max) {
        return done(ret, NL_OUTCOME_LIMIT, 0);
    }
    first = starts_held(a, &agent->agent) ? NL_TASK_PENDING : first;
    done(ret, NL_OUTCOME_OK, first);
    return create(a, m, agent->head.slot, first, sha256);
}

int nl_apply_submit(struct nl_apply *a, const Nodelink__V1__TaskSubmit *m) {
    struct nl_outcome outcome;
    if (nl_state_is_safe(a->state) && nl_run_reserves(a->state, m->task_id) &&
        nl_task_get(a->state, m->task_id) == NULL) {
        return nl_apply_done(a, NL_OUTCOME_CONFLICT, 0);
    }
    int rv = nl_task_submit(a, m, &outcome);
    return rv == NL_OK ? nl_apply_done(a, outcome.code, outcome.value) : rv;
}
