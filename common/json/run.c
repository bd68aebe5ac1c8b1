// Converts runs and schedules to JSON.
#include <string.h>

#include "common/json/definition.h"
#include "common/json/unfinished.h"
#include "common/json/view.h"
#include "common/json/wait.h"
#include "common/json/warnings.h"
#include "common/proto/plan.h"
#include "common/proto/run_marks.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__Run Run;

#define STATE(name) NODELINK__V1__RUN_STATE__RUN_##name
#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name
#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

uint32_t nl_run_count(const Run *run, Nodelink__V1__RunMark mark) {
    return run->n_counts > (size_t)mark ? run->counts[mark] : 0;
}

uint32_t nl_run_failed(const Run *run) {
    return nl_run_count(run, MARK(FAILED)) + nl_run_count(run, MARK(TIMED_OUT)) +
           nl_run_count(run, MARK(LOST)) + nl_run_count(run, MARK(UNREACHED));
}

const char *nl_run_state_name(const Run *run) {
    bool over = run->finished_ms != 0;
    switch (run->state) {
        case STATE(GOES):
            return run->resume_ms != 0 ? "between batches" : "running";
        case STATE(PAUSED):
            return "paused";
        case STATE(STOPPED):
            return over ? "stopped" : "stopping";
        case STATE(CANCELLED):
            return over ? "cancelled" : "cancelling";
        case STATE(ENDED):
            return nl_run_failed(run) > 0 || nl_run_count(run, MARK(TAKEN_BACK)) > 0 ||
                           (nl_run_count(run, MARK(SKIPPED)) > 0 &&
                            nl_run_count(run, MARK(SUCCEEDED)) == 0)
                       ? "failed"
                       : "completed";
        default:
            return "?";
    }
}

bool nl_run_is_since(const Run *run, uint64_t since_ms) {
    return run->finished_ms == 0 || run->finished_ms >= since_ms;
}

bool nl_run_has_failed(const Run *run) {
    return nl_run_failed(run) > 0 || run->state == STATE(STOPPED) ||
           strcmp(nl_run_state_name(run), "failed") == 0;
}

Nodelink__V1__RunDetail nl_run_host_detail(const Run *run, size_t i) {
    return i < run->details.len ? (Nodelink__V1__RunDetail)run->details.data[i] : DETAIL(NONE);
}

const char *nl_run_host_note(const Run *run, size_t i) {
    return nl_run_mark_note((Nodelink__V1__RunMark)run->marks.data[i], nl_run_host_detail(run, i));
}

const char *nl_run_host_remark(const Run *run, size_t i) {
    Nodelink__V1__RunMark late = nl_run_late_mark_at(run, i);
    return late != MARK(WAITING) ? nl_run_late_note(late) : nl_run_host_note(run, i);
}

json_t *nl_json_host_place(json_t *object, const Run *run, size_t i) {
    const char *step = nl_run_step_name(run->plan, (uint32_t)i);
    if (step[0] != '\0') {
        json_object_set_new(object, "step", json_string(step));
    }
    const struct nl_run_part part = nl_run_part_at(run->plan, (uint32_t)i);
    if (i - part.start < part.plan->unfinished) {
        json_object_set_new(object, "unfinished", json_true());
    }
    if (i - part.start < part.plan->resumed) {
        json_object_set_new(object, "resumed", json_true());
    }
    if (nl_run_is_unused(nl_run_host_detail(run, i))) {
        json_object_set_new(object, "unused", json_true());
    }
    return object;
}

json_t *nl_json_run_host(const Run *run, size_t i) {
    uint8_t mark = run->marks.data[i];
    json_t *host = json_pack("{s:s, s:s, s:s, s:s}", "agent", run->plan->agents[i], "state",
                             mark < NL_RUN_MARK_NAMES ? nl_run_mark_names[mark] : "?", "note",
                             nl_run_host_remark(run, i), "late_result",
                             nl_run_late_name(nl_run_late_mark_at(run, i)));
    return nl_json_host_place(host, run, i);
}

static json_t *hosts_json(const Run *run) {
    json_t *list = json_array();
    for (size_t i = 0; i < run->plan->n_agents && i < run->marks.len; i++) {
        json_array_append_new(list, nl_json_run_host(run, i));
    }
    return list;
}

const char *nl_run_action_name(const Nodelink__V1__RunAction *action) {
    switch (action->verb) {
        case NODELINK__V1__RUN_CHANGE__VERB__PAUSE:
            return "paused";
        case NODELINK__V1__RUN_CHANGE__VERB__RESUME:
            return action->approved_batch > 0 ? "approved" : "resumed";
        case NODELINK__V1__RUN_CHANGE__VERB__CANCEL:
            return "cancelled";
        default:
            return "?";
    }
}

static void add_actions(json_t *object, const Nodelink__V1__RunActions *actions) {
    json_t *list = json_array();
    for (size_t i = 0; i < actions->n_latest; i++) {
        const Nodelink__V1__RunAction *action = actions->latest[i];
        json_t *entry = json_pack("{s:s, s:s, s:I}", "action", nl_run_action_name(action), "user",
                                  action->user, "time_ms", (json_int_t)action->time_ms);
        if (action->approved_batch > 0) {
            json_object_set_new(entry, "batch", json_integer(action->approved_batch));
        }
        json_array_append_new(list, entry);
    }
    json_object_set_new(object, "actions", list);
    json_object_set_new(object, "actions_omitted", json_integer(actions->omitted));
}

json_t *nl_json_run(const Run *run) {
    const Nodelink__V1__RunPlan *plan = run->plan;
    json_t *counts = json_object();
    for (int i = 0; i < NL_RUN_MARK_NAMES; i++) {
        json_object_set_new(counts, nl_run_mark_names[i],
                            json_integer(nl_run_count(run, (Nodelink__V1__RunMark)i)));
    }
    json_t *object =
        json_pack("{s:s, s:s, s:s, s:o, s:I, s:I, s:I, s:s, s:s, s:s, s:s, s:s}", "id", run->id,
                  "state", nl_run_state_name(run), "reason", run->reason, "agents", counts, "batch",
                  (json_int_t)run->batch, "created_ms", (json_int_t)run->created_ms, "finished_ms",
                  (json_int_t)run->finished_ms, "cmd", plan->spec->cmd, "submitted_by",
                  plan->spec->submitted_by, "selection", plan->what, "schedule", plan->schedule,
                  "retry_of", plan->retry_of);
    json_object_set_new(object, "verdict", json_string(nl_run_verdict_name(run)));
    json_object_set_new(object, "held", json_boolean(run->held));
    if (run->unused > 0) {
        json_object_set_new(object, "unused", json_integer(run->unused));
    }
    if (run->reduced_from > 0) {
        json_object_set_new(object, "reduced_from", json_integer(run->reduced_from));
    }
    if (run->actions != NULL) {
        add_actions(object, run->actions);
    }
    if (run->wait != NULL) {
        json_object_set_new(object, "wait", nl_json_wait(run->wait));
    }
    json_object_set_new(object, "pause", json_integer(run->pause));
    json_object_set_new(object, "awaits_approval", json_boolean(run->awaits_approval));
    json_object_set_new(object, "job", json_string(plan->spec->job));
    json_object_set_new(object, "parameters",
                        nl_json_labels(plan->spec->job_parameters, plan->spec->n_job_parameters));
    nl_json_add_retry(object, plan);
    if (object != NULL && run->marks.len > 0) {
        json_object_set_new(object, "hosts", hosts_json(run));
    }
    return object;
}

static json_t *results_json(const Nodelink__V1__ScheduleRecord *record) {
    json_t *list = json_array();
    for (size_t i = 0; i < record->n_results; i++) {
        const Nodelink__V1__ScheduleResult *r = record->results[i];
        const char *result = r->succeeded           ? "succeeded"
                             : r->run_id[0] != '\0' ? "failed"
                                                    : "not_started";
        json_array_append_new(
            list, json_pack("{s:I, s:s, s:s, s:I, s:I}", "time_ms", (json_int_t)r->time_ms, "run",
                            r->run_id, "result", result, "agents", (json_int_t)r->agents,
                            "agents_failed", (json_int_t)r->agents_failed));
    }
    return list;
}

const char *nl_json_skip_reason(const Nodelink__V1__SkippedHost *host) {
    static const char *const NAMES[] = {"paused", "busy", "disconnected"};
    return (size_t)host->reason < sizeof NAMES / sizeof *NAMES ? NAMES[host->reason] : "other";
}

static json_t *skipped_hosts_json(const Nodelink__V1__ScheduleRecord *r) {
    json_t *list = json_array();
    for (size_t i = 0; i < r->n_skipped_hosts; i++) {
        const Nodelink__V1__SkippedHost *host = r->skipped_hosts[i];
        json_array_append_new(
            list, json_pack("{s:s, s:s, s:I}", "agent", host->agent, "reason",
                            nl_json_skip_reason(host), "since_ms", (json_int_t)host->since_ms));
    }
    return json_pack("{s:I, s:I, s:o}", "count", (json_int_t)r->skipped_hosts_count, "since_ms",
                     (json_int_t)r->skipped_hosts_since_ms, "listed", list);
}

static json_t *health_json(const Nodelink__V1__ScheduleRecord *r, uint64_t now_ms) {
    if (now_ms == 0) {
        return json_null();
    }
    return json_pack("{s:s, s:s, s:s, s:I, s:I, s:o, s:o}", "state",
                     nl_schedule_health_name(nl_schedule_health(r, now_ms)), "reason",
                     nl_schedule_health_reason(r, now_ms), "last_result",
                     nl_schedule_last_result(r), "last_success_ms", (json_int_t)r->last_success_ms,
                     "consecutive_failures", (json_int_t)r->failures, "recent_results",
                     results_json(r), "skipped_hosts", skipped_hosts_json(r));
}

static json_t *host_states_json(const Nodelink__V1__ScheduleHosts *hosts) {
    json_t *list = json_array();
    for (size_t i = 0; i < hosts->n_listed; i++) {
        const Nodelink__V1__ScheduleHostStatus *host = hosts->listed[i];
        json_array_append_new(
            list, json_pack("{s:s, s:s, s:s, s:s}", "agent", host->agent, "state", host->state,
                            "reason", host->reason, "run", host->run));
    }
    return json_pack("{s:I, s:I, s:I, s:I, s:o}", "due", (json_int_t)hosts->due, "running",
                     (json_int_t)hosts->running, "failed", (json_int_t)hosts->failed, "done",
                     (json_int_t)hosts->done, "listed", list);
}

json_t *nl_json_schedule(const Nodelink__V1__ScheduleRecord *r, uint64_t now_ms) {
    const Nodelink__V1__Schedule *s = r->schedule;
    json_t *object = json_pack(
        "{s:s, s:s, s:s, s:I, s:I, s:s, s:s, s:b, s:I, s:s, s:I, s:s, s:I, s:s, s:o}", "name",
        r->name, "cron", s->cron, "timezone", s->timezone, "every_ms", (json_int_t)s->every_ms,
        "at_ms", (json_int_t)s->at_ms, "selection", s->selection, "cmd", nl_schedule_spec(r)->cmd,
        "paused", (int)r->paused, "next_ms", (json_int_t)(r->paused ? 0 : r->next_ms), "last_run",
        r->last_run, "last_ms", (json_int_t)r->last_ms, "last_reason", r->last_reason, "left_out",
        (json_int_t)r->left_out, "submitted_by", s->plan->spec->submitted_by, "health",
        health_json(r, now_ms));
    const char *warning = r->warning[0] != '\0' ? r->warning : nl_schedule_warning(s);
    if (warning != NULL) {
        json_object_set_new(object, "warning", json_string(warning));
    }
    if (r->hosts != NULL) {
        json_object_set_new(object, "host_states", host_states_json(r->hosts));
    }
    nl_json_definition_warnings(object, &r->base);
    return nl_definition_complete(NL_KIND_SCHEDULE, &r->base, object);
}
