// The task ids of a run are predictable: RUN-N, RUN-N-PHASE and RUN-HOOK-N. This file
// keeps anyone from blocking a run or a schedule by submitting a task with one of these ids first.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/runs/internal.h"

static const char *const HOOKS[NL_PLAN_HOOKS] = {"-check", "-before", "-after"};
enum { SUFFIX_LIMIT = 1000000000, PATTERNS = 1 << 15 };

static bool is_digit(char c) {
    return c >= '0' && c <= '9';
}

// The names of phases contain no digits, so the number is the last one in the id.
uint32_t nl_task_id_pattern(const char *task_id) {
    size_t end = strlen(task_id);
    while (end > 0 && !is_digit(task_id[end - 1])) {
        end--;
    }
    size_t start = end;
    while (start > 0 && is_digit(task_id[start - 1])) {
        start--;
    }
    if (start == 0 || task_id[start - 1] != '-' || (task_id[end] != '\0' && task_id[end] != '-')) {
        return 0;
    }
    return 1 +
           (uint32_t)((nl_hash_bytes(task_id, start).lo + nl_hash_id(task_id + end)) % PATTERNS);
}

// The tasks of one hook, or else of one phase of the hosts.
struct id_kind {
    bool is_used;
    enum nl_plan_extra hook;  // or NL_PLAN_HOOKS
    Nodelink__V1__RunDetail phase;
};

static void format_id(const char *run_id, const struct id_kind *kind, uint32_t number,
                      char out[NL_RUN_TASK_ID_SIZE]) {
    if (kind->hook < NL_PLAN_HOOKS) {
        nl_run_hook_id(run_id, kind->hook, number, out);
    } else {
        nl_run_host_task_id(run_id, number, kind->phase, out);
    }
}

static bool may_have_tasks(const struct nl_state *state, const char *run_id,
                           const struct id_kind *kind) {
    char id[NL_RUN_TASK_ID_SIZE];
    format_id(run_id, kind, 1, id);
    uint32_t pattern = nl_task_id_pattern(id);
    return pattern < state->id_patterns.cap && state->id_patterns.at[pattern] > 0;
}

const struct nl_task *nl_state_run_id_taken(const struct nl_state *state, const char *run_id,
                                            const Nodelink__V1__RunPlan *plan) {
    bool verifies = nl_state_has(state, NL_FEATURE_VERIFIED_RUNS);
    bool extended = nl_state_has(state, NL_FEATURE_HOOKS) && nl_run_plan_is_extended(plan);
    const struct id_kind kinds[] = {
        {true, NL_PLAN_HOOKS, DETAIL(NONE)},
        {extended || (verifies && plan->reboot), NL_PLAN_HOOKS, DETAIL(BOOTING)},
        {extended || (verifies && plan->verify != NULL), NL_PLAN_HOOKS, DETAIL(VERIFYING)},
        {extended, NL_PLAN_HOOKS, DETAIL(CONDITION)},
        {extended || plan->check != NULL, NL_PLAN_CHECK, DETAIL(NONE)},
        {extended, NL_PLAN_BEFORE, DETAIL(NONE)},
        {extended, NL_PLAN_AFTER, DETAIL(NONE)}};
    const struct nl_task *task = NULL;
    for (size_t k = 0; task == NULL && k < sizeof kinds / sizeof *kinds; k++) {
        if (!kinds[k].is_used || !may_have_tasks(state, run_id, &kinds[k])) {
            continue;
        }
        // Hooks are numbered by batch, and there are no more batches than agents.
        for (uint32_t n = 1; task == NULL && n <= plan->n_agents; n++) {
            char id[NL_RUN_TASK_ID_SIZE];
            format_id(run_id, &kinds[k], n, id);
            task = nl_state_task(state, id);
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
