// A ledger records how much each producer holds of one limited resource (ended tasks, bytes of
// output, ...), and names the task that is evicted next. Every operation is O(log n).
//
// The answer depends only on the task records, never on slots or on the order of insertion, so a
// replica that started from a snapshot gives the same one.

#include "cluster/state/internal.h"

// Failures can push a producer's successes down to 1/N of its holdings, but no further. Otherwise
// old failures would make each new success disappear as soon as it ends. Task records get the
// largest reserve, because their ids keep a repeated submission from running again.
static const unsigned SUCCESS_RESERVE[NL_LEDGERS] = {
    [NL_LEDGER_TASKS] = 2, [NL_LEDGER_TAILS] = 10, [NL_LEDGER_SPECS] = 10};
enum { SHRINK_ABOVE = 1024 };

struct entry {
    uint64_t finished_ms;
    uint32_t slot;  // of the task
};

// A binary heap with the task that ended first on top.
struct queue {
    struct entry *heap;
    uint32_t count, cap;
    uint64_t size;
};

struct nl_account {
    struct nl_rec head;
    struct queue queues[2];       // [1]: failures
    uint32_t ranks[NL_RANKINGS];  // positions in ledger.rankings
};

static bool older(const struct nl_state *state, const struct entry *a, const struct entry *b) {
    if (a->finished_ms != b->finished_ms) {
        return a->finished_ms < b->finished_ms;
    }
    return strcmp(nl_table_id(&state->tasks, a->slot), nl_table_id(&state->tasks, b->slot)) < 0;
}

// ---- the tasks of one producer ----

static bool resize(struct queue *q, uint32_t cap) {
    struct entry *heap = realloc(q->heap, cap * sizeof *heap);
    if (heap != NULL) {
        q->heap = heap;
        q->cap = cap;
    }
    return heap != NULL;
}

static int push(const struct nl_state *state, struct queue *q, struct entry entry) {
    if (q->count == q->cap && !resize(q, q->cap == 0 ? 4 : 2 * q->cap)) {
        return NL_ENOMEM;
    }
    uint32_t i = q->count++;
    for (; i > 0 && older(state, &entry, &q->heap[(i - 1) / 2]); i = (i - 1) / 2) {
        q->heap[i] = q->heap[(i - 1) / 2];
    }
    q->heap[i] = entry;
    return NL_OK;
}

static void pop(const struct nl_state *state, struct queue *q) {
    const struct entry last = q->heap[--q->count];
    uint32_t i = 0;
    for (uint32_t child = 1; child < q->count; i = child, child = 2 * i + 1) {
        child += child + 1 < q->count && older(state, &q->heap[child + 1], &q->heap[child]);
        if (!older(state, &q->heap[child], &last)) {
            break;
        }
        q->heap[i] = q->heap[child];
    }
    q->heap[i] = last;
    if (q->cap > SHRINK_ABOVE && q->count < q->cap / 4) {
        (void)resize(q, q->cap / 2);  // on failure it stays as large as it is
    }
}

static uint64_t size_of(const struct nl_account *account, enum nl_ranking by) {
    const struct queue *q = account->queues;
    return by == NL_BY_TOTAL ? q[0].size + q[1].size : q[by == NL_BY_FAILURES].size;
}

// The oldest task of the kind that `by` counts; of any kind if there is none.
static const struct entry *oldest(const struct nl_state *state, const struct nl_account *account,
                                  enum nl_ranking by) {
    const struct queue *q = account->queues;
    if (q[0].count == 0 || q[1].count == 0) {
        return q[q[0].count == 0].heap;
    }
    return q[by == NL_BY_TOTAL ? older(state, q[1].heap, q[0].heap) : by == NL_BY_FAILURES].heap;
}

// ---- the rankings of producers: binary heaps with the largest on top ----

static bool larger(const struct nl_state *state, enum nl_ranking by, const struct nl_account *a,
                   const struct nl_account *b) {
    return size_of(a, by) != size_of(b, by)
               ? size_of(a, by) > size_of(b, by)
               : older(state, oldest(state, a, by), oldest(state, b, by));
}

static void place(struct nl_ledger *ledger, enum nl_ranking by, struct nl_account *account,
                  uint32_t rank) {
    ledger->rankings[by][rank] = account;
    account->ranks[by] = rank;
}

// Moves an account from position `i` to where it belongs.
static void sift(const struct nl_state *state, struct nl_ledger *ledger, enum nl_ranking by,
                 struct nl_account *account, uint32_t i) {
    struct nl_account **ranking = ledger->rankings[by];
    uint32_t count = ledger->accounts.count;
    for (; i > 0 && larger(state, by, account, ranking[(i - 1) / 2]); i = (i - 1) / 2) {
        place(ledger, by, ranking[(i - 1) / 2], i);
    }
    for (uint32_t child = 2 * i + 1; child < count; i = child, child = 2 * i + 1) {
        child += child + 1 < count && larger(state, by, ranking[child + 1], ranking[child]);
        if (!larger(state, by, ranking[child], account)) {
            break;
        }
        place(ledger, by, ranking[child], i);
    }
    place(ledger, by, account, i);
}

static void rerank(const struct nl_state *state, struct nl_ledger *ledger,
                   struct nl_account *account) {
    for (enum nl_ranking by = 0; by < NL_RANKINGS; by++) {
        sift(state, ledger, by, account, account->ranks[by]);
    }
}

// ---- accounts ----

static struct nl_account *find(const struct nl_ledger *ledger, uint64_t producer) {
    uint32_t slot = nl_order_find(&ledger->accounts, producer);
    return slot == NL_SLOT_NONE
               ? NULL
               : NL_CONTAINER(nl_table_get(&ledger->accounts, slot), struct nl_account, head);
}

static bool grow(struct nl_ledger *ledger) {
    uint32_t cap = ledger->cap == 0 ? 8 : 2 * ledger->cap;
    for (enum nl_ranking by = 0; by < NL_RANKINGS; by++) {
        struct nl_account **ranking =
            realloc(ledger->rankings[by], cap * sizeof(struct nl_account *));
        if (ranking == NULL) {
            return false;
        }
        ledger->rankings[by] = ranking;
    }
    ledger->cap = cap;
    return true;
}

static struct nl_account *open_account(struct nl_state *state, struct nl_ledger *ledger,
                                       uint64_t producer) {
    struct nl_table *table = &ledger->accounts;
    if (table->count == ledger->cap && !grow(ledger)) {
        return NULL;
    }
    struct nl_account *account = calloc(1, sizeof *account);
    if (account == NULL || nl_table_add(state, table, &account->head, producer) != NL_OK) {
        free(account);
        return NULL;
    }
    nl_order_add(table, NL_ORDER_ALL, &table->root, account->head.slot, producer);
    for (enum nl_ranking by = 0; by < NL_RANKINGS; by++) {
        place(ledger, by, account, table->count - 1);
    }
    return account;
}

static void free_account(struct nl_account *account) {
    free(account->queues[0].heap);
    free(account->queues[1].heap);
    free(account);
}

static void close_account(struct nl_state *state, struct nl_ledger *ledger,
                          struct nl_account *account) {
    struct nl_table *table = &ledger->accounts;
    nl_order_remove(table, NL_ORDER_ALL, &table->root, account->head.slot);
    (void)nl_table_remove(state, table, account->head.slot);  // never frozen, so it cannot fail
    for (enum nl_ranking by = 0; by < NL_RANKINGS; by++) {
        if (account->ranks[by] < table->count) {
            sift(state, ledger, by, ledger->rankings[by][table->count], account->ranks[by]);
        }
    }
    free_account(account);
}

void nl_ledger_close(struct nl_ledger *ledger) {
    for (uint32_t i = 0; i < ledger->accounts.count; i++) {
        free_account(ledger->rankings[NL_BY_TOTAL][i]);
    }
    for (enum nl_ranking by = 0; by < NL_RANKINGS; by++) {
        free(ledger->rankings[by]);
    }
    nl_table_close(&ledger->accounts);
}

int nl_ledger_add(struct nl_state *state, enum nl_ledger_kind kind, const struct nl_task_rec *rec,
                  uint64_t size) {
    struct nl_ledger *ledger = &state->ledgers[kind];
    struct nl_account *account = find(ledger, rec->task.producer);
    account = account != NULL ? account : open_account(state, ledger, rec->task.producer);
    if (account == NULL) {
        return NL_ENOMEM;
    }
    struct queue *q = &account->queues[nl_task_has_failed(&rec->task)];
    int rv = push(state, q, (struct entry){rec->task.finished_ms, rec->head.slot});
    if (rv == NL_OK) {
        q->size += size;
        rerank(state, ledger, account);
    }
    return rv;
}

void nl_ledger_remove(struct nl_state *state, enum nl_ledger_kind kind,
                      const struct nl_task_rec *rec, uint64_t size) {
    struct nl_ledger *ledger = &state->ledgers[kind];
    struct nl_account *account = find(ledger, rec->task.producer);
    assert(account != NULL);
    struct queue *q = &account->queues[nl_task_has_failed(&rec->task)];
    assert(q->count > 0 && q->heap[0].slot == rec->head.slot);
    pop(state, q);
    q->size -= size;
    if (account->queues[0].count + account->queues[1].count == 0) {
        close_account(state, ledger, account);
    } else {
        rerank(state, ledger, account);
    }
}

uint32_t nl_ledger_next(const struct nl_state *state, enum nl_ledger_kind kind,
                        enum nl_ranking by) {
    const struct nl_account *largest = state->ledgers[kind].rankings[by][0];
    if (by == NL_BY_TOTAL && nl_state_is_safe(state)) {
        uint64_t reserve =
            (size_of(largest, by) + SUCCESS_RESERVE[kind] - 1) / SUCCESS_RESERVE[kind];
        by = size_of(largest, NL_BY_SUCCESSES) > reserve ? NL_BY_SUCCESSES : by;
    }
    return oldest(state, largest, by)->slot;
}

bool nl_ledger_check(const struct nl_state *state, enum nl_ledger_kind kind, uint64_t size) {
    const struct nl_ledger *ledger = &state->ledgers[kind];
    for (uint32_t i = 0; i < ledger->accounts.count; i++) {
        for (enum nl_ranking by = 0; by < NL_RANKINGS; by++) {
            struct nl_account *const *ranking = ledger->rankings[by];
            if (ranking[i]->ranks[by] != i ||
                (i > 0 && larger(state, by, ranking[i], ranking[(i - 1) / 2]))) {
                return false;
            }
        }
        size -= size_of(ledger->rankings[NL_BY_TOTAL][i], NL_BY_TOTAL);
    }
    return size == 0;
}
