// The task ids of a run are predictable: RUN-N, RUN-N-PHASE and RUN-HOOK-N. This file
// keeps anyone from blocking a run or a schedule by submitting a task with one of these ids first.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/runs/internal.h"

static const char *const HOOKS[NL_PLAN_HOOKS] = {"-check", "-before", "-after"};
enum { SUFFIX_LIMIT = 1000000000 };

static const struct nl_task *find_task_with_host_id(const struct nl_state *state,
                                                    const char *run_id, uint32_t place,
                                                    Nodelink__V1__RunDetail phase) {
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_host_task_id(run_id, place, phase, id);
    return nl_state_task(state, id);
}

static const struct nl_task *find_task_of_extras(const struct nl_state *state, const char *run_id,
                                                 uint32_t number) {
    static const Nodelink__V1__RunDetail PHASES[] = {DETAIL(BOOTING), DETAIL(VERIFYING),
                                                     DETAIL(CONDITION)};
    const struct nl_task *task = NULL;
    char id[NL_RUN_TASK_ID_SIZE];
    for (size_t i = 0; task == NULL && i < sizeof PHASES / sizeof *PHASES; i++) {
        task = find_task_with_host_id(state, run_id, number, PHASES[i]);
    }
    for (enum nl_plan_extra hook = 0; task == NULL && hook < NL_PLAN_HOOKS; hook++) {
        nl_run_hook_id(run_id, hook, number, id);
        task = nl_state_task(state, id);
    }
    return task;
}

const struct nl_task *nl_state_run_id_taken(const struct nl_state *state, const char *run_id,
                                            const Nodelink__V1__RunPlan *plan) {
    const struct nl_task *task = NULL;
    char id[NL_RUN_TASK_ID_SIZE];
    bool verifies = nl_state_has(state, NL_FEATURE_VERIFIED_RUNS);
    bool extended = nl_state_has(state, NL_FEATURE_HOOKS) && nl_run_plan_is_extended(plan);
    // Try every task id that the run could use. Checks between batches are numbered by batch, and
    // the loop covers them too because there are no more batches than agents.
    for (uint32_t n = 1; task == NULL && n <= plan->n_agents; n++) {
        task = find_task_with_host_id(state, run_id, n, DETAIL(NONE));
        if (task == NULL && verifies && plan->reboot) {
            task = find_task_with_host_id(state, run_id, n, DETAIL(BOOTING));
        }
        if (task == NULL && verifies && plan->verify != NULL) {
            task = find_task_with_host_id(state, run_id, n, DETAIL(VERIFYING));
        }
        if (task == NULL && plan->check != NULL) {
            nl_run_hook_id(run_id, NL_PLAN_CHECK, n, id);
            task = nl_state_task(state, id);
        }
        if (task == NULL && extended) {
            task = find_task_of_extras(state, run_id, n);
        }
    }
    return task;
}

// Returns `len` minus the length of `suffix` if the first `len` bytes of `text` end with it, and
// otherwise `len`.
static size_t len_without_suffix(const char *text, size_t len, const char *suffix) {
    size_t n = strlen(suffix);
    return len > n && memcmp(text + len - n, suffix, n) == 0 ? len - n : len;
}

// The unfinished run whose id is the first `len` bytes; or NULL.
static const struct nl_run *find_unfinished_run(const struct nl_state *state, const char *text,
                                                size_t len) {
    char id[NL_STATE_RUN_ID_MAX + 1];
    if (len >= sizeof id) {
        return NULL;
    }
    memcpy(id, text, len);
    id[len] = '\0';
    const struct nl_run *run = nl_state_run(state, id);
    return run != NULL && run->finished_ms == 0 ? run : NULL;
}

static bool has_host_number(const struct nl_run *run, uint64_t place) {
    return run != NULL && place <= run->plan->n_agents;
}

// Whether the id is that of a hook which only runs of feature version 17 have.
static bool is_of_newer_hook(const struct nl_state *state, const char *task_id) {
    const char *dash = strrchr(task_id, '-');
    size_t len = dash != NULL ? (size_t)(dash - task_id) : 0;
    for (enum nl_plan_extra hook = 0; hook < NL_PLAN_HOOKS; hook++) {
        size_t shorter = len_without_suffix(task_id, len, HOOKS[hook]);
        const struct nl_run *run =
            shorter < len ? find_unfinished_run(state, task_id, shorter) : NULL;
        uint32_t batch;
        if (run != NULL && (run->extended || run->unchecked) &&
            nl_run_hook_of(run->id, task_id, &batch) == hook) {
            return batch <= run->plan->n_agents;
        }
    }
    return false;
}

bool nl_run_reserves(const struct nl_state *state, const char *task_id) {
    size_t whole = strlen(task_id), end = len_without_suffix(task_id, whole, "-boot");
    end = end < whole ? end : len_without_suffix(task_id, whole, "-verify");
    if (end == whole && nl_state_has(state, NL_FEATURE_HOOKS)) {
        end = len_without_suffix(task_id, whole, "-if");
    }
    if (end == whole && nl_state_has(state, NL_FEATURE_KNOWN_GOOD)) {
        end = len_without_suffix(task_id, whole, "-recheck");
    }
    if (is_of_newer_hook(state, task_id)) {
        return true;
    }
    size_t at = end;
    while (at > 0 && task_id[at - 1] >= '0' && task_id[at - 1] <= '9') {
        at--;
    }
    if (at == end || at < 2 || task_id[at - 1] != '-' || task_id[at] == '0') {
        return false;
    }
    uint64_t place = 0;
    for (size_t i = at; i < end && place <= NL_STATE_RUN_AGENTS_MAX; i++) {
        place = 10 * place + (uint64_t)(task_id[i] - '0');
    }
    return has_host_number(find_unfinished_run(state, task_id, at - 1), place) ||
           has_host_number(
               find_unfinished_run(state, task_id,
                                   len_without_suffix(task_id, at - 1, HOOKS[NL_PLAN_CHECK])),
               place);
}

static bool may_have_hook(const struct nl_state *state, const Nodelink__V1__RunPlan *plan,
                          enum nl_plan_extra hook) {
    return (hook == NL_PLAN_CHECK && plan->check != NULL) ||
           (nl_state_has(state, NL_FEATURE_HOOKS) &&
            (nl_plan_extra(plan, hook) != NULL || plan->n_step_plans > 0));
}

bool nl_run_ids_overlap(const struct nl_state *state, const char *run_id,
                        const Nodelink__V1__RunPlan *plan) {
    char longer[NL_RUN_TASK_ID_SIZE];
    size_t len = strlen(run_id);
    for (enum nl_plan_extra hook = 0; hook < NL_PLAN_HOOKS; hook++) {
        size_t shorter = len_without_suffix(run_id, len, HOOKS[hook]);
        const struct nl_run *other =
            shorter < len ? find_unfinished_run(state, run_id, shorter) : NULL;
        snprintf(longer, sizeof longer, "%s%s", run_id, HOOKS[hook]);
        if ((other != NULL && may_have_hook(state, other->plan, hook)) ||
            (may_have_hook(state, plan, hook) &&
             find_unfinished_run(state, longer, strlen(longer)) != NULL)) {
            return true;
        }
    }
    return false;
}

// Writes an unused run id to `out`: `wanted`, with a numeric suffix if necessary. The loop
// terminates, because each rejected id conflicts with a different stored record.
void nl_run_free_id(const struct nl_apply *a, const char *wanted, const Nodelink__V1__RunPlan *plan,
                    char out[NL_STATE_ID_MAX + 1]) {
    const struct nl_state *state = a->state;
    snprintf(out, NL_STATE_ID_MAX + 1, "%s", wanted);
    for (uint64_t n = a->index;
         nl_state_run(state, out) != NULL || nl_run_ids_overlap(state, out, plan) ||
         nl_state_run_id_taken(state, out, plan) != NULL;
         n++) {
        snprintf(out, NL_STATE_ID_MAX + 1, "%.90s.%" PRIu64, wanted, n % SUFFIX_LIMIT);
    }
}
