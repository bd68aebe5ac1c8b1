#include "common/proto/runs.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"

#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name

typedef Nodelink__V1__ScheduleRecord Record;

static const char KEYED[] = "key-";

static const char *suffix_of_phase(Nodelink__V1__RunDetail phase) {
    switch (phase) {
        case DETAIL(BOOTING):
        case DETAIL(NOT_BACK):
            return "-boot";
        case DETAIL(VERIFYING):
        case DETAIL(UNHEALTHY):
        case DETAIL(NOT_VERIFIED):
            return "-verify";
        case DETAIL(RECHECKING):
            return "-recheck";
        case DETAIL(CONDITION):
        case DETAIL(CONDITION_FAILED):
        case DETAIL(NOT_NEEDED):
            return "-if";
        default:
            return "";
    }
}

void nl_run_host_task_id(const char *run, uint32_t place, Nodelink__V1__RunDetail phase,
                         char out[NL_RUN_TASK_ID_SIZE]) {
    snprintf(out, NL_RUN_TASK_ID_SIZE, "%s-%" PRIu32 "%s", run, place, suffix_of_phase(phase));
}

void nl_run_hook_id(const char *run, enum nl_plan_extra hook, uint32_t batch,
                    char out[NL_RUN_TASK_ID_SIZE]) {
    snprintf(out, NL_RUN_TASK_ID_SIZE, "%s-%s-%" PRIu32, run, NL_PLAN_EXTRA_NAMES[hook], batch);
}

enum nl_plan_extra nl_run_hook_of(const char *run, const char *task_id, uint32_t *ret_batch) {
    const char *dash = strrchr(task_id, '-');
    char id[NL_RUN_TASK_ID_SIZE];
    uint64_t batch;
    if (dash == NULL || nl_parse_u64(dash + 1, &batch) != NL_OK) {
        return NL_PLAN_HOOKS;
    }
    *ret_batch = (uint32_t)batch;
    for (enum nl_plan_extra hook = 0; hook < NL_PLAN_HOOKS; hook++) {
        nl_run_hook_id(run, hook, *ret_batch, id);
        if (strcmp(id, task_id) == 0) {
            return hook;
        }
    }
    return NL_PLAN_HOOKS;
}

bool nl_run_awaits_command(Nodelink__V1__RunDetail detail) {
    return detail == DETAIL(CONDITION) || detail == DETAIL(AWAITS_BEFORE) ||
           detail == DETAIL(READY);
}

bool nl_run_is_unused(Nodelink__V1__RunDetail detail) {
    return detail == DETAIL(NOT_PICKED) || detail == DETAIL(PASSED_OVER);
}

struct nl_run_part nl_run_part_at(const Nodelink__V1__RunPlan *plan, uint32_t index) {
    struct nl_run_part part = {plan, 0, (uint32_t)plan->n_agents};
    uint32_t start = 0;
    for (size_t i = 0; i < plan->n_step_plans && start <= index; i++) {
        const Nodelink__V1__RunPlan *step = plan->step_plans[i];
        part = (struct nl_run_part){step, start, start + (uint32_t)step->n_agents};
        start = part.end;
    }
    return part;
}

Nodelink__V1__Label **nl_run_parameters(const Nodelink__V1__RunPlan *step, size_t *ret_n) {
    bool stored = step->n_parameter_values > 0;
    *ret_n = stored ? step->n_parameter_values : step->spec->n_job_parameters;
    return stored ? step->parameter_values : step->spec->job_parameters;
}

const char *nl_run_step_name(const Nodelink__V1__RunPlan *plan, uint32_t index) {
    uint32_t step = nl_run_part_at(plan, index).plan->step;
    return step > 0 && step <= plan->n_steps ? plan->steps[step - 1] : "";
}

void nl_keyed_task_id(const char *key, const char *agent, char out[NL_KEYED_TASK_ID_SIZE]) {
    uint8_t digest[NL_SHA256_LEN];
    char hex[2 * NL_SHA256_LEN + 1];
    struct nl_sha256 *hash = nl_sha256_new();
    if (hash == NULL) {
        abort();
    }
    nl_sha256_update(hash, agent, strlen(agent) + 1);
    nl_sha256_update(hash, key, strlen(key));
    nl_sha256_peek(hash, digest);
    nl_sha256_free(hash);
    nl_hex_encode(digest, sizeof digest, hex);
    snprintf(out, NL_KEYED_TASK_ID_SIZE, "%s%.40s", KEYED, hex);
}

bool nl_is_keyed_task_id(const char *id) {
    return strncmp(id, KEYED, sizeof KEYED - 1) == 0;
}

void nl_schedule_run_id(const char *schedule, uint64_t due_ms, char *out, size_t size) {
    time_t at = (time_t)(due_ms / 1000);
    struct tm tm;
    char text[32];
    strftime(text, sizeof text, "%Y%m%dT%H%M%SZ", gmtime_r(&at, &tm));
    snprintf(out, size, "%s-%s", schedule, text);
}

uint32_t nl_run_agents_in(uint32_t count, size_t n_agents) {
    if ((count & NL_RUN_PERCENT) == 0) {
        return count;
    }
    uint64_t part = (uint64_t)n_agents * (count & ~NL_RUN_PERCENT) / 100;
    return part > 0 ? (uint32_t)part : 1;
}

// Returns the position of the group that has this host of the part, or the number of groups.
static size_t find_group(const Nodelink__V1__RunPlan *part, uint32_t index) {
    size_t low = 0, high = part->n_groups;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (part->groups[middle]->end > index) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return low;
}

const Nodelink__V1__BatchGroup *nl_run_group_at(const Nodelink__V1__RunPlan *plan, uint32_t index) {
    const struct nl_run_part part = nl_run_part_at(plan, index);
    size_t at = find_group(part.plan, index - part.start);
    return at < part.plan->n_groups ? part.plan->groups[at] : NULL;
}

uint32_t nl_run_group_end(const Nodelink__V1__RunPlan *plan, uint32_t index) {
    const Nodelink__V1__BatchGroup *group = nl_run_group_at(plan, index);
    const struct nl_run_part part = nl_run_part_at(plan, index);
    return group != NULL && group->end < part.end - part.start ? part.start + group->end : part.end;
}

uint32_t nl_run_batch_size(const Nodelink__V1__RunPlan *plan, uint32_t stage, uint32_t start) {
    const struct nl_run_part part = nl_run_part_at(plan, start);
    if (part.plan->n_batches == 0) {
        size_t group = find_group(part.plan, start - part.start);
        uint32_t first = part.start + (group > 0 ? part.plan->groups[group - 1]->end : 0);
        return nl_run_group_end(plan, start) - first;
    }
    size_t last = part.plan->n_batches - 1;
    return nl_run_agents_in(part.plan->batches[stage < last ? stage : last], part.plan->n_agents);
}

uint32_t nl_run_batch_end(const Nodelink__V1__RunPlan *plan, uint32_t stage, uint32_t start) {
    uint32_t end = nl_run_group_end(plan, start), size = nl_run_batch_size(plan, stage, start);
    return size < end - start ? start + size : end;
}

uint32_t nl_run_expected_batch_end(const Nodelink__V1__RunPlan *plan, uint32_t stage,
                                   uint32_t start) {
    const struct nl_run_part part = nl_run_part_at(plan, start);
    uint32_t end = nl_run_batch_end(plan, stage, start);
    uint32_t size = nl_run_batch_size(plan, stage, start);
    if (start - part.start < part.plan->unfinished) {
        return end;
    }
    size = size > part.plan->unavailable ? size - part.plan->unavailable : 1;
    return size < end - start ? start + size : end;
}

uint64_t nl_run_verify_ms(const Nodelink__V1__RunPlan *plan) {
    return plan->verify_ms != 0 ? plan->verify_ms : NL_RUN_VERIFY_MS;
}

uint64_t nl_run_reboot_ms(const Nodelink__V1__RunPlan *plan) {
    return plan->reboot_ms != 0 ? plan->reboot_ms : NL_RUN_REBOOT_MS;
}

bool nl_spec_same_command(const Nodelink__V1__TaskSpec *a, const Nodelink__V1__TaskSpec *b) {
    static const char *const BOUND[] = {"argv",  "env",   "working_dir", "as_user",
                                        "input", "shell", "login",       NULL};
    for (const char *const *name = BOUND; *name != NULL; name++) {
        if (!nl_message_same_field(&a->base, &b->base, *name)) {
            return false;
        }
    }
    return a->n_argv > 0 || strcmp(a->cmd, b->cmd) == 0;
}

bool nl_secrets_alike(const Nodelink__V1__Secrets *a, const Nodelink__V1__Secrets *b) {
    return a != NULL && b != NULL && nl_message_same_field(&a->base, &b->base, "names");
}

bool nl_schedule_is_trigger(const Nodelink__V1__Schedule *schedule) {
    return schedule->when != NODELINK__V1__SCHEDULE__WHEN__TIME;
}

uint64_t nl_schedule_order(const Record *record) {
    if (!record->paused && record->schedule != NULL && nl_schedule_is_trigger(record->schedule)) {
        return UINT64_MAX - 1;
    }
    if (record->paused || record->next_ms == 0) {
        return UINT64_MAX;
    }
    return record->replan ? 0 : record->next_ms;
}

static int compare_schedules(const void *left, const void *right) {
    const Record *a = *(const Record *const *)left, *b = *(const Record *const *)right;
    if (nl_schedule_order(a) != nl_schedule_order(b)) {
        return nl_schedule_order(a) < nl_schedule_order(b) ? -1 : 1;
    }
    return strcmp(a->name, b->name);
}

void nl_schedules_sort(Record **records, size_t n) {
    if (n > 0) {
        qsort((void *)records, n, sizeof(Record *), compare_schedules);
    }
}

bool nl_schedule_is_over(const Record *record) {
    return record->next_ms == 0 &&
           (record->schedule == NULL || !nl_schedule_is_trigger(record->schedule));
}

const char *nl_schedule_when_name(const Nodelink__V1__Schedule *schedule) {
    static const char *const NAMES[] = {"time", "join", "boot"};
    return (size_t)schedule->when < sizeof NAMES / sizeof *NAMES ? NAMES[schedule->when] : "?";
}

// The next due time of such a schedule is certain to fail.
static bool is_ownerless(const Record *record) {
    return record->owner_removed && !record->paused && !nl_schedule_is_over(record);
}

enum nl_schedule_health nl_schedule_health(const Record *record, uint64_t now_ms) {
    if (record->paused) {
        return record->held ? NL_SCHEDULE_HELD : NL_SCHEDULE_PAUSED;
    }
    if (record->next_ms != 0 && !record->replan && now_ms > record->next_ms &&
        now_ms - record->next_ms > NL_SCHEDULE_LATE_MS) {
        return NL_SCHEDULE_LATE;
    }
    if (record->failures > 0 || record->runs_failing > 0 || record->blocked[0] != '\0' ||
        is_ownerless(record)) {
        return NL_SCHEDULE_FAILING;
    }
    return record->firings > record->judged         ? NL_SCHEDULE_RUNNING
           : nl_schedule_is_over(record)            ? NL_SCHEDULE_DONE
           : record->judged == record->first_firing ? NL_SCHEDULE_NEW
                                                    : NL_SCHEDULE_OK;
}

const char *nl_schedule_health_name(enum nl_schedule_health health) {
    static const char *const NAMES[] = {"ok",     "new",  "running", "done",
                                        "paused", "held", "late",    "failing"};
    return NAMES[health];
}

const char *nl_schedule_health_reason(const Record *record, uint64_t now_ms) {
    if (record->blocked[0] != '\0') {
        return record->blocked;
    }
    if (record->failures == 0 && is_ownerless(record)) {
        return "its owner was removed; take it over with nodelink schedule add, or remove it";
    }
    switch (nl_schedule_health(record, now_ms)) {
        case NL_SCHEDULE_HELD:
            return "on hold after a restore or recovery";
        case NL_SCHEDULE_LATE:
            return "a due time is more than a minute overdue";
        default:
            return record->failures == 0 && record->runs_failing > 0
                       ? "a run that is still active has failures; see nodelink failures"
                       : record->failure;
    }
}

const char *nl_schedule_last_result(const Record *record) {
    return record->failures > 0                    ? "failed"
           : record->judged > record->first_firing ? "succeeded"
                                                   : "";
}
