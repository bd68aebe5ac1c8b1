// Tracks the total size of task specs, and removes the large parts from the specs of ended tasks
// (TaskPrune). The SHA-256 is kept, so a repeated submission is still recognized.

#include "cluster/state/internal.h"

// Returns true if the spec was trimmed to save space. An untrimmed spec always has a command,
// arguments or a Docker operation.
bool nl_task_spec_trimmed(const struct nl_task *task) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    return spec->cmd[0] == '\0' && spec->n_argv == 0 && spec->docker == NULL;
}

// Returns true if the spec can be trimmed. A spec is trimmed only once, however large the remainder
// is.
static bool can_trim_spec(const struct nl_task *task) {
    return task->spec_bytes > NL_SPEC_SMALL && !nl_task_spec_trimmed(task);
}

void nl_specs_add(struct nl_state *state, struct nl_task_rec *rec) {
    struct nl_task *task = &rec->task;
    task->spec_bytes = (uint32_t)protobuf_c_message_get_packed_size(&task->spec->base);
    state->counts.specs_bytes += task->spec_bytes;
    state->counts.specs_active_bytes += nl_task_is_terminal(task->state) ? 0 : task->spec_bytes;
}

int nl_specs_ended(struct nl_state *state, const struct nl_task_rec *rec) {
    if (!can_trim_spec(&rec->task)) {
        return NL_OK;
    }
    state->counts.specs_large++;
    return nl_ledger_add(state, NL_LEDGER_SPECS, rec, rec->task.spec_bytes);
}

static void remove_from_spec_ledger(struct nl_state *state, const struct nl_task_rec *rec) {
    nl_ledger_remove(state, NL_LEDGER_SPECS, rec, rec->task.spec_bytes);
    state->counts.specs_large--;
}

void nl_specs_remove(struct nl_state *state, const struct nl_task_rec *rec) {
    state->counts.specs_bytes -= rec->task.spec_bytes;
    if (can_trim_spec(&rec->task)) {
        remove_from_spec_ledger(state, rec);
    }
}

// Returns the trimmed spec, or NULL if out of memory. Keeps the numbers, agent id and submitter,
// and the labels unless they are large.
static Nodelink__V1__TaskSpec *make_trimmed_spec(const struct nl_apply *a,
                                                 const Nodelink__V1__TaskSpec *spec) {
    uint32_t rules = a->command->rules;
    Nodelink__V1__TaskSpec rest = *spec;
    rest.base.n_unknown_fields = 0;
    rest.cmd = rest.working_dir = rest.shell = (char *)protobuf_c_empty_string;
    rest.n_argv = rest.n_env = rest.n_retry_on = rest.n_job_parameters = rest.n_no_warn = 0;
    rest.tracestate = (char *)protobuf_c_empty_string;
    rest.login = false;
    rest.docker = NULL;
    rest.secrets = NULL;
    if (rules < NL_STATE_RULES_ACCESS) {  // the submitter fields were unknown in that version
        rest.submitted_by = rest.submitted_as = (char *)protobuf_c_empty_string;
    }
    if (rules < NL_STATE_RULES_HOSTS) {  // likewise
        rest.traceparent = rest.as_user = rest.job = (char *)protobuf_c_empty_string;
        rest.bounds = NULL;
    }
    if (!nl_state_is_safe(a->state)) {  // likewise
        rest.private_output = false;
        rest.submitter_id = 0;
    }
    if (!nl_state_has_plans(a->state)) {  // likewise
        rest.allow_paused = false;
    }
    if (protobuf_c_message_get_packed_size(&rest.base) > NL_SPEC_SMALL) {
        rest.n_labels = 0;
    }
    return nl_message_compact(&rest.base);
}

static int trim_next_spec(struct nl_apply *a) {
    struct nl_state *state = a->state;
    struct nl_task_rec *rec;
    int rv = nl_task_edit(state, nl_ledger_next(state, NL_LEDGER_SPECS, NL_BY_TOTAL), &rec);
    Nodelink__V1__TaskSpec *rest = rv == NL_OK ? make_trimmed_spec(a, rec->task.spec) : NULL;
    if (rest == NULL) {
        return NL_ENOMEM;
    }
    remove_from_spec_ledger(state, rec);
    state->counts.specs_bytes -= rec->task.spec_bytes;
    nl_release(state, rec->task.spec);
    rec->task.spec = rest;
    nl_specs_add(state, rec);
    return nl_task_commit(a, rec, rec->task.state);
}

int nl_specs_trim(struct nl_apply *a, uint64_t bytes_max, uint32_t limit, uint32_t *ret_trimmed) {
    struct nl_state *state = a->state;
    int rv = NL_OK;
    for (*ret_trimmed = 0; rv == NL_OK && *ret_trimmed < limit; ++*ret_trimmed) {
        if (state->counts.specs_bytes <= bytes_max || state->counts.specs_large == 0) {
            break;
        }
        rv = trim_next_spec(a);
    }
    return rv;
}
