// Searches all tasks. The common filters (agent, submitter, state, exit code, session) are stored
// next to the records, where a million can be scanned in a few milliseconds. An index for each
// filter would slow down every submission.

#include "cluster/state/internal.h"
#include "common/proto/users.h"

enum { STATE_BITS = 4, EXIT_BITS = 9, USER_AT = STATE_BITS + EXIT_BITS + 1, EXITED = 1 << 8 };

// Returns some bits of the user name's hash, which let a search skip most tasks of other users
// quickly. The case of an e-mail address is ignored, as in nl_user_names_match.
static uint32_t user_bits(const char *user) {
    char lower[NL_STATE_USER_NAME_MAX + 1];
    if (nl_is_email_address(user)) {
        size_t n = strnlen(user, sizeof lower - 1);
        for (size_t i = 0; i < n; i++) {
            lower[i] = (char)(user[i] >= 'A' && user[i] <= 'Z' ? user[i] - 'A' + 'a' : user[i]);
        }
        lower[n] = '\0';
        user = lower;
    }
    return nl_hash_id(user) >> USER_AT << USER_AT;
}

static uint32_t exit_bits(int32_t code) {
    return (EXITED | ((uint32_t)code & 0xff)) << STATE_BITS;
}

uint32_t nl_task_traits(const struct nl_task *task) {
    const Nodelink__V1__TaskResult *result = task->result;
    bool exited = result != NULL && result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED;
    return (uint32_t)task->state | (exited ? exit_bits(result->exit_code) : 0) |
           (uint32_t)(task->spec->terminal != NULL) << (STATE_BITS + EXIT_BITS) |
           user_bits(task->spec->submitted_by);
}

// ---- results -----------------------------------------------------------------

struct nl_state_search {
    struct nl_state_wanted wanted;
    uint32_t swaps;  // state->swaps when the search started
    uint32_t slot;   // the next slot; the search moves downward
    uint32_t n, limit;
    struct nl_state_found found[];  // a heap: the oldest on top
};

static int compare_creation_order(const struct nl_state_found *a, uint64_t created_ms,
                                  const char *id) {
    return a->created_ms != created_ms ? (a->created_ms > created_ms ? 1 : -1) : strcmp(a->id, id);
}

static void sift_down(struct nl_state_search *s, uint32_t i, uint32_t n) {
    for (;;) {
        uint32_t least = i;
        for (uint32_t child = 2 * i + 1; child <= 2 * i + 2 && child < n; child++) {
            const struct nl_state_found *best = &s->found[least];
            least = compare_creation_order(&s->found[child], best->created_ms, best->id) < 0
                        ? child
                        : least;
        }
        if (least == i) {
            return;
        }
        struct nl_state_found tmp = s->found[i];
        s->found[i] = s->found[least];
        s->found[least] = tmp;
        i = least;
    }
}

static void add_to_results(struct nl_state_search *s, const struct nl_task *task) {
    uint32_t i = s->n < s->limit ? s->n++ : 0;
    s->found[i].created_ms = task->created_ms;
    memcpy(s->found[i].id, task->id, strlen(task->id) + 1);
    if (i == 0) {
        sift_down(s, 0, s->n);
    }
    for (; i > 0; i = (i - 1) / 2) {
        const struct nl_state_found up = s->found[(i - 1) / 2];
        if (compare_creation_order(&s->found[i], up.created_ms, up.id) >= 0) {
            return;
        }
        s->found[(i - 1) / 2] = s->found[i];
        s->found[i] = up;
    }
}

// ---- searching ---------------------------------------------------------------

static void restart_search(struct nl_state_search *s, const struct nl_state *state) {
    s->swaps = state->swaps;
    s->slot = state->tasks.next_slot - 1;
    s->n = 0;
}

struct nl_state_search *nl_state_search_new(const struct nl_state *state,
                                            const struct nl_state_wanted *wanted, uint32_t limit) {
    struct nl_state_search *s = malloc(sizeof *s + limit * sizeof *s->found);
    if (s != NULL) {
        s->wanted = *wanted;
        s->limit = limit;
        restart_search(s, state);
    }
    return s;
}

// A quick filter that does not read the task record. Returns true if the task may match and is new
// enough.
static bool may_match(const struct nl_state_search *s, const struct nl_link *link, uint32_t agent,
                      uint32_t mask, uint32_t traits) {
    uint64_t created_ms = link->order[NL_ORDER_ALL].key;
    const struct nl_state_wanted *w = &s->wanted;
    return (link->traits & mask) == traits && link->traits != 0 &&
           (w->states >> (link->traits & ((1 << STATE_BITS) - 1)) & 1) != 0 &&
           (agent == NL_SLOT_NONE || link->agent == agent) && created_ms >= w->since_ms &&
           created_ms <= w->until_ms && (s->n < s->limit || created_ms >= s->found[0].created_ms);
}

// Returns true if the task belongs on this page of results. It must be older than the end of the
// previous page and, if the page is full, newer than the page's oldest entry.
static bool belongs_on_page(const struct nl_state_search *s, const struct nl_task *task) {
    const struct nl_state_wanted *w = &s->wanted;
    bool before = task->created_ms < w->until_ms ||
                  (w->until_id != NULL && strcmp(task->id, w->until_id) < 0);
    return before && (s->n < s->limit ||
                      compare_creation_order(&s->found[0], task->created_ms, task->id) < 0);
}

bool nl_state_search_step(const struct nl_state *state, struct nl_state_search *s, uint32_t slots,
                          bool (*fits)(void *user, const struct nl_task *task), void *user) {
    const struct nl_state_wanted *w = &s->wanted;
    uint32_t agent = NL_SLOT_NONE, mask = 0, traits = 0;
    if (s->swaps != state->swaps) {
        restart_search(s, state);
    }
    if (w->agent_id != NULL) {
        agent = nl_table_find(&state->agents, w->agent_id);
        // An unknown agent has no tasks, so end the search.
        s->slot = agent == NL_SLOT_NONE ? 0 : s->slot;
    }
    if (w->submitted_by != NULL) {
        mask |= UINT32_MAX << USER_AT;
        traits |= user_bits(w->submitted_by);
    }
    if (w->exited) {
        mask |= exit_bits(0xff);
        traits |= exit_bits(w->exit_code);
    }
    if (w->sessions) {
        mask |= 1u << (STATE_BITS + EXIT_BITS);
        traits |= 1u << (STATE_BITS + EXIT_BITS);
    }
    // Tasks added since the search started are newer than the query and need not be found.
    for (; s->slot > 0 && slots > 0; s->slot--, slots--) {
        if (may_match(s, nl_table_link(&state->tasks, s->slot), agent, mask, traits)) {
            const struct nl_task *task = &nl_task_at(state, s->slot)->task;
            if (belongs_on_page(s, task) && fits(user, task)) {
                add_to_results(s, task);
            }
        }
    }
    return s->slot > 0;
}

uint32_t nl_state_search_end(struct nl_state_search *s, const struct nl_state_found **ret) {
    // Heap sort: repeatedly move the oldest to the end.
    for (uint32_t n = s->n; n > 1; n--) {
        struct nl_state_found last = s->found[n - 1];
        s->found[n - 1] = s->found[0];
        s->found[0] = last;
        sift_down(s, 0, n - 1);
    }
    *ret = s->found;
    return s->n;
}
