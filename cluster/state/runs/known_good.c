#include "cluster/state/runs/known_good.h"

#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/text.h"
#include "common/proto/messages.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;
typedef Nodelink__V1__UnfinishedHost Record;

// ---- what a host must prove --------------------------------------------------

// Runs without a job or schedule are one service because of their hooks alone, so a mere restart
// has the service of a deployment. Only a retry of that deployment can drop its check.
static bool owes_own_check(const Plan *plan, const Plan *step, const Record *record) {
    return record->check_digest != 0 && step->verify == NULL &&
           nl_text_starts_with(record->service, "run:") &&
           strcmp(record->check_root, plan->retry_root) != 0;
}

// An old check that passes does not show that a half-updated host was repaired.
static bool lacks_repair(const Plan *step, const Record *record) {
    return record->failed_command != 0 && step->verify == NULL &&
           record->failed_command != nl_text_digest(step->spec);
}

bool nl_record_keeps_host_out(const Plan *plan, const Plan *step, const struct nl_service *service,
                              const Record *record) {
    if (step->after == NULL || NL_PLANTED_DEFECT("other-job-returns-broken-host")) {
        return false;
    }
    if (nl_service_owns(service, record)) {
        return owes_own_check(plan, step, record);
    }
    bool owes_check =
        record->check_digest != 0 && record->check_digest != nl_text_digest(step->verify);
    return nl_service_returns(service, record) && (owes_check || lacks_repair(step, record));
}

static bool is_left_to_later_step(const struct nl_state *state, const struct nl_run *run,
                                  uint32_t i, const Record *record) {
    if (!nl_run_has_steps(run)) {
        return false;
    }
    for (uint32_t at = nl_run_find_host(run, record->agent, i + 1); at < run->plan->n_agents;
         at = nl_run_find_host(run, record->agent, at + 1)) {
        struct nl_service later;
        nl_service_of_host(state, run, at, &later);
        if (nl_service_owns(&later, record) && later.after_digest != 0) {
            return true;
        }
    }
    return false;
}

struct nl_judgement nl_run_judge_host(const struct nl_state *state, const struct nl_run *run,
                                      uint32_t i) {
    const Plan *step = &nl_run_step_of(run, i)->plan;
    struct nl_judgement found = {NL_KNOWN_GOOD, NULL};
    struct nl_service service;
    const Record *record;
    if (!run->rules.returns_only_good || !nl_agent_is_unfinished(state, run->plan->agents[i])) {
        return found;
    }
    nl_service_of_host(state, run, i, &service);
    struct nl_unfinished_cursor cursor = nl_unfinished_returned(&service, run->plan->agents[i]);
    while ((record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (!nl_record_keeps_host_out(run->plan, step, &service, record)) {
            continue;
        }
        if (is_left_to_later_step(state, run, i, record)) {
            return (struct nl_judgement){NL_LEFT_TO_LATER_STEP, record};
        }
        if (record->check.len == 0 ||
            (!nl_service_owns(&service, record) && lacks_repair(step, record))) {
            found = (struct nl_judgement){NL_NOT_KNOWN_GOOD, record};
        } else if (found.verdict == NL_KNOWN_GOOD) {
            found = (struct nl_judgement){NL_NEEDS_RECHECK, record};
        }
    }
    return found;
}

// ---- keeping it in the record ------------------------------------------------

static void forget_check(Record *record) {
    record->check_digest = record->check_ms = 0;
    record->check = (ProtobufCBinaryData){0};
    record->check_root = nl_message_text(NULL);
}

// The check keeps its owner, so that it never runs with more rights than that user has. Secrets are
// not kept, because the record would outlive their rotation.
static ProtobufCBinaryData pack_check(const struct nl_run *run, const Plan *step,
                                      uint8_t buffer[NL_KEPT_CHECK_MAX]) {
    Spec check = nl_run_own(run, step->verify);
    check.job_parameters = nl_run_parameters(step, &check.n_job_parameters);
    check.traceparent = check.tracestate = nl_message_text(NULL);
    check.allow_paused = false;
    if (check.secrets != NULL ||
        protobuf_c_message_get_packed_size(&check.base) > NL_KEPT_CHECK_MAX) {
        return (ProtobufCBinaryData){0};
    }
    return (ProtobufCBinaryData){protobuf_c_message_pack(&check.base, buffer), buffer};
}

// A command that fails on a host which is already half updated must not block the repair.
static bool was_broken_by_another(const struct nl_state *state, const struct nl_run *run,
                                  uint32_t i) {
    struct nl_service service;
    const Record *other;
    nl_service_of_host(state, run, i, &service);
    struct nl_unfinished_cursor cursor = nl_unfinished_returned(&service, run->plan->agents[i]);
    while ((other = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (other->failed_command != 0 && !nl_service_owns(&service, other) &&
            nl_service_returns(&service, other)) {
            return true;
        }
    }
    return false;
}

void nl_record_note_condition(const struct nl_state *state, const struct nl_run *run, uint32_t i,
                              char *root, uint8_t buffer[NL_KEPT_CHECK_MAX], Record *record) {
    const Plan *step = &nl_run_step_of(run, i)->plan;
    enum nl_run_phase phase = run->hosts[i].phase;
    if (phase < NL_PHASE_COMMAND) {
        return;  // the host is as good as it was
    }
    bool is_half_updated = phase < NL_PHASE_VERIFY &&
                           (record->failed_command != 0 || !was_broken_by_another(state, run, i));
    record->failed_command = is_half_updated ? nl_text_digest(step->spec) : 0;
    if (phase == NL_PHASE_AFTER && !owes_own_check(run->plan, step, record)) {
        forget_check(record);
    } else if (phase < NL_PHASE_AFTER && step->verify != NULL) {
        record->check_digest = nl_text_digest(step->verify);
        record->check = pack_check(run, step, buffer);
        record->check_ms = nl_run_verify_ms(step);
        record->check_root = root;
    }
}

int nl_records_pass_check(struct nl_state *state, const Spec *check) {
    struct nl_unfinished_cursor cursor = {.agent = check->agent_id};
    const Record *old;
    int rv = NL_OK;
    while (rv == NL_OK && (old = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (old->check_digest == nl_text_digest(check)) {
            Record record = *old;
            forget_check(&record);
            rv = nl_unfinished_put(state, &record);
        }
    }
    return rv;
}
