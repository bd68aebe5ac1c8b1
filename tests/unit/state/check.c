// nl_state_check: runs the record checks of cluster/state/check.c, and verifies everything that the
// state derives from its records: tables, sort orders, counters, ledgers and hashes.

#include <stdarg.h>
#include <stdio.h>

#include "cluster/state/internal.h"
#include "cluster/state/orphans.h"
#include "cluster/state/runs/kept.h"
#include "cluster/state/runs/unfinished_index.h"
#include "common/proto/outdated.h"

struct check {
    const struct nl_state *state;
    char *why;
    size_t why_size;
    struct nl_sum sum;
    struct nl_state_counts counts;
    uint64_t specs_large_bytes;
    uint32_t terminal, failed, active;  // tasks found in the sort orders
    bool no_memory;
};

static bool fail(struct check *c, const char *format, ...) __attribute__((format(printf, 2, 3)));

static bool fail(struct check *c, const char *format, ...) {
    if (c->why_size > 0) {
        va_list args;
        va_start(args, format);
        vsnprintf(c->why, c->why_size, format, args);
        va_end(args);
    }
    return false;
}

// Makes the calling function return false unless the condition holds for the record `id`.
#define MUST(c, condition, kind, id)                                         \
    do {                                                                     \
        if (!(condition)) {                                                  \
            return fail((c), "%s %s: not so: %s", (kind), (id), #condition); \
        }                                                                    \
    } while (0)

// ---- trees, tables ----

static const struct nl_order_node *node_at(const struct nl_table *table, enum nl_order_kind kind,
                                           uint32_t slot) {
    return &nl_table_link(table, slot)->order[kind];
}

static bool child_ok(const struct nl_table *table, enum nl_order_kind kind, uint32_t slot,
                     uint32_t child) {
    return child == NL_SLOT_NONE ||
           (node_at(table, kind, child)->parent == slot &&
            nl_table_link(table, child)->hash <= nl_table_link(table, slot)->hash);
}

// Checks that a tree is sorted, linked in both directions and in heap order, and counts its nodes.
static bool check_order(struct check *c, const struct nl_table *table, enum nl_order_kind kind,
                        uint32_t root, uint32_t *ret_count) {
    uint32_t count = 0, before = NL_SLOT_NONE;
    MUST(c, root == NL_SLOT_NONE || node_at(table, kind, root)->parent == NL_SLOT_NONE, "order",
         "root");
    uint32_t slot = nl_order_first(table, kind, root);
    for (; slot != NL_SLOT_NONE; slot = nl_order_next(table, kind, slot)) {
        const struct nl_order_node *node = node_at(table, kind, slot);
        MUST(c, child_ok(table, kind, slot, node->left), "order", nl_table_id(table, slot));
        MUST(c, child_ok(table, kind, slot, node->right), "order", nl_table_id(table, slot));
        MUST(c, ++count <= table->count, "order", nl_table_id(table, slot));
        if (before != NL_SLOT_NONE) {
            uint64_t key = node_at(table, kind, before)->key;
            bool rises = key < node->key ||
                         (key == node->key &&
                          strcmp(nl_table_id(table, before), nl_table_id(table, slot)) < 0);
            MUST(c, rises, "order", nl_table_id(table, slot));
        }
        before = slot;
    }
    *ret_count = count;
    return true;
}

static bool check_slots(struct check *c, const struct nl_table *table, const char *kind) {
    uint32_t used = 0, sorted = 0;
    for (uint32_t slot = 1; slot < table->next_slot; slot++) {
        const struct nl_rec *rec = nl_table_get(table, slot);
        if (rec == NULL) {
            continue;
        }
        const char *id = nl_table_id(table, slot);
        used++;
        MUST(c, rec->slot == slot, kind, id);
        MUST(c, rec->generation <= c->state->generation, kind, id);
        MUST(c, table->id_at == 0 || nl_table_find(table, id) == slot, kind, id);
    }
    MUST(c, used == table->count, kind, "table");
    if (!check_order(c, table, NL_ORDER_ALL, table->root, &sorted)) {
        return false;
    }
    MUST(c, sorted == table->count, kind, "table");
    if (table == &c->state->schedules) {
        if (!check_order(c, table, NL_ORDER_LIFE, table->names_root, &sorted)) {
            return false;
        }
        MUST(c, sorted == table->count, kind, "names");
    }
    return true;
}

// Adds the record's hash to the recomputed sum, and compares it with the stored hash.
static bool count_hash(struct check *c, const struct nl_rec *rec, struct nl_sum hash) {
    nl_sum_add(&c->sum, hash);
    return nl_sum_equal(rec->hash, hash);
}

// ---- proposers, agents, tasks ----

static void count_outcomes(struct check *c, const struct nl_rec *rec) {
    const struct nl_proposer_rec *p = NL_CONTAINER(rec, struct nl_proposer_rec, head);
    for (uint32_t i = 0; i < p->count; i++) {
        nl_sum_add(&c->sum, nl_hash_done(p, &p->done[p->first + i]));
    }
}

static bool check_running(const struct check *c, const struct nl_agent *a) {
    uint32_t running = 0;
    const struct nl_task *t = NULL;
    while ((t = nl_state_agent_task_next(c->state, a, t)) != NULL) {
        running += t->state == NL_TASK_RUNNING;
    }
    return running == nl_state_agent_running(c->state, a);
}

static bool check_agent(struct check *c, const struct nl_rec *rec) {
    const struct nl_agent *a = &NL_CONTAINER(rec, struct nl_agent_rec, head)->agent;
    uint32_t active = 0;
    uint32_t root = nl_table_link(&c->state->agents, rec->slot)->active;
    if (!check_order(c, &c->state->tasks, NL_ORDER_LIFE, root, &active)) {
        return false;
    }
    MUST(c, active == a->tasks_active, "agent", a->id);
    MUST(c, check_running(c, a), "agent", a->id);
    c->active += active;
    c->counts.agents[a->connection]++;
    c->counts.agents_total += a->connection != NL_AGENT_DELETED;
    c->counts.agents_held += a->held;
    return true;
}

static bool check_task_links(struct check *c, const struct nl_rec *rec, const struct nl_task *t) {
    const struct nl_link *link = nl_table_link(&c->state->tasks, rec->slot);
    uint64_t life = nl_task_is_terminal(t->state) ? t->finished_ms : t->order;
    MUST(c, link->agent == nl_table_find(&c->state->agents, t->spec->agent_id), "task", t->id);
    MUST(c, link->order[NL_ORDER_ALL].key == t->created_ms, "task", t->id);
    MUST(c, link->order[NL_ORDER_LIFE].key == life, "task", t->id);
    return true;
}

static bool check_spec(struct check *c, const struct nl_task *t) {
    if (nl_task_spec_trimmed(t)) {
        MUST(c, nl_task_is_terminal(t->state), "task", t->id);
        return true;
    }
    int fits = nl_spec_sha256_fits(t->spec, t->spec_sha256);
    if (fits < 0) {
        c->no_memory = true;
        return fail(c, "no memory");
    }
    MUST(c, fits == 1, "task", t->id);
    return true;
}

static void count_spec(struct check *c, const struct nl_task *t) {
    size_t bytes = protobuf_c_message_get_packed_size(&t->spec->base);
    bool terminal = nl_task_is_terminal(t->state);
    c->counts.specs_bytes += bytes;
    c->counts.specs_active_bytes += terminal ? 0 : bytes;
    bool large = terminal && bytes > NL_SPEC_SMALL && !nl_task_spec_trimmed(t);
    c->counts.specs_large += large;
    c->specs_large_bytes += large ? bytes : 0;
}

static bool check_task(struct check *c, const struct nl_rec *rec) {
    const struct nl_task *t = &NL_CONTAINER(rec, struct nl_task_rec, head)->task;
    if (!check_spec(c, t)) {
        return false;
    }
    c->counts.tasks[t->state]++;
    c->counts.tasks_total++;
    c->counts.tasks_terminal += nl_task_is_terminal(t->state);
    c->counts.tasks_held += t->held && !nl_task_is_terminal(t->state);
    c->counts.tails_bytes += nl_tail_bytes(t->tail);
    count_spec(c, t);
    return check_task_links(c, rec, t);
}

// ---- all ----

static bool check_table(struct check *c, const struct nl_table *table) {
    const struct nl_state *s = c->state;
    for (uint32_t slot = 1; slot < table->next_slot; slot++) {
        const struct nl_rec *rec = nl_table_get(table, slot);
        if (rec == NULL) {
            continue;
        }
        if (table == &s->proposers) {
            count_outcomes(c, rec);
        }
        if ((table == &s->agents && !check_agent(c, rec)) ||
            (table == &s->tasks && !check_task(c, rec))) {
            return false;
        }
        MUST(c, count_hash(c, rec, nl_hash_record(table, rec)), table->type->name,
             nl_table_id(table, slot));
    }
    return true;
}

// Each step relies on the one before it: the record checks look up other records, and the counters
// use the records' states as array indexes.
static bool check_tables(struct check *c) {
    const struct nl_table *tables = c->state->tables;
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        if (!check_slots(c, &tables[i], tables[i].type->name)) {
            return false;
        }
    }
    if (nl_check_records(c->state, &c->sum, c->why, c->why_size) != NL_OK) {
        return false;
    }
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        if (!check_table(c, &tables[i])) {
            return false;
        }
    }
    return true;
}

// The kept runs and tasks must be those that a restore would find.
static bool check_kept(struct check *c, uint32_t *ret_tasks) {
    const struct nl_state *s = c->state;
    uint32_t runs = 0, in_tree = 0, tasks = 0, failed = 0;
    uint64_t bytes = 0;
    for (uint32_t slot = 1; slot < s->schedules.next_slot; slot++) {
        if (nl_table_get(&s->schedules, slot) == NULL) {
            continue;
        }
        uint32_t run = nl_table_link(&s->schedules, slot)->kept;
        MUST(c, run == nl_kept_choose(s, slot), "schedule", nl_table_id(&s->schedules, slot));
        if (run != NL_SLOT_NONE) {
            runs++;
            bytes += protobuf_c_message_get_packed_size(&nl_run_at(s, run)->run.plan->base);
        }
    }
    for (uint32_t slot = 1; runs > 0 && slot < s->tasks.next_slot; slot++) {
        if (nl_table_get(&s->tasks, slot) != NULL &&
            nl_task_is_kept(s, &nl_task_at(s, slot)->task)) {
            tasks++;
            failed += nl_task_has_failed(&nl_task_at(s, slot)->task);
        }
    }
    if (!check_order(c, &s->runs, NL_ORDER_LIFE, s->kept.runs, &in_tree) ||
        !check_order(c, &s->tasks, NL_ORDER_LIFE, s->kept.tasks, ret_tasks)) {
        return false;
    }
    MUST(c, runs == in_tree && runs == s->kept.n_runs && bytes == s->kept.runs_bytes, "kept",
         "runs");
    MUST(c, tasks == *ret_tasks && failed == s->kept.n_failed, "kept", "tasks");
    return true;
}

// The index must give what a walk over all agents finds.
static bool check_fleet(struct check *c) {
    const struct nl_state *s = c->state;
    const struct nl_agent *troubled = nl_state_troubled_next(s, NULL), *a = NULL;
    uint64_t owned[NL_OWNERS_MAX] = {0};
    while ((a = nl_state_agent_next(s, a != NULL ? a->id : NULL)) != NULL) {
        bool reports =
            a->facts != NULL && (a->facts->disk_low || a->facts->config_error[0] != '\0' ||
                                 a->facts->disk_error[0] != '\0');
        if (a->connection == NL_AGENT_CONNECTED &&
            (reports || nl_version_is_outdated(a->version))) {
            MUST(c, a == troubled, "agent", a->id);
            troubled = nl_state_troubled_next(s, a);
        }
        size_t i = 0;
        while (a->owner != 0 && i < NL_OWNERS_MAX && s->fleet.owners[i].node != a->owner) {
            i++;
        }
        MUST(c, i < NL_OWNERS_MAX, "agent", a->id);
        owned[i] += a->owner != 0;
    }
    MUST(c, troubled == NULL, "state", "troubled agents");
    for (size_t i = 0; i < NL_OWNERS_MAX; i++) {
        MUST(c, owned[i] == s->fleet.owners[i].agents, "state", "agents of a node");
    }
    return true;
}

static bool is_lost_task(const struct nl_state *s, uint32_t slot) {
    return nl_task_was_lost(&nl_task_at(s, slot)->task);
}

static bool is_lost_run(const struct nl_state *s, uint32_t slot) {
    return nl_run_at(s, slot)->run.n[NL_RUN_LOST] > 0;
}

static bool is_retry(const struct nl_state *s, uint32_t slot) {
    return nl_run_at(s, slot)->run.plan->retry_of[0] != '\0';
}

// The set must hold exactly the records that a walk over the table finds.
static bool check_set(struct check *c, const struct nl_table *table, const struct nl_slot_set *set,
                      bool (*belongs)(const struct nl_state *, uint32_t)) {
    uint32_t member = nl_slot_set_next(set, NL_SLOT_NONE);
    for (uint32_t slot = 1; slot < table->next_slot; slot++) {
        if (nl_table_get(table, slot) != NULL && belongs(c->state, slot)) {
            MUST(c, slot == member, table->type->name, nl_table_id(table, slot));
            member = nl_slot_set_next(set, member);
        }
    }
    MUST(c, member == NL_SLOT_NONE, table->type->name, "set");
    return true;
}

// Whether the cursor returns the record.
static bool finds(const struct nl_state *state, struct nl_unfinished_cursor cursor,
                  const Nodelink__V1__UnfinishedHost *record) {
    const Nodelink__V1__UnfinishedHost *found;
    do {
        found = nl_unfinished_next_of_agent(state, &cursor);
    } while (found != NULL && found != record);
    return found != NULL;
}

static bool check_unfinished_traits(struct check *c, const Nodelink__V1__UnfinishedHost *m) {
    struct nl_service own = {.hook_host = "", .lock = ""};
    const struct nl_service hook = {"other", .after_digest = m->after_digest,
                                    .hook_host = m->hook_host, .lock = ""};
    const struct nl_service lock = {"other", .hook_host = "", .lock = m->lock};
    const struct nl_state *s = c->state;
    snprintf(own.name, sizeof own.name, "%s", m->service);
    MUST(c, finds(s, nl_unfinished_owned(&own, m->agent), m), "unfinished", m->key);
    MUST(c, m->after_digest == 0 || finds(s, nl_unfinished_returned(&hook, m->agent), m),
         "unfinished", m->key);
    MUST(c, m->hook_host[0] == '\0' || finds(s, nl_unfinished_related(&hook, m->agent), m),
         "unfinished", m->key);
    MUST(c, m->lock[0] == '\0' || finds(s, nl_unfinished_related(&lock, m->agent), m), "unfinished",
         m->key);
    return true;
}

static bool check_unfinished_index(struct check *c) {
    struct nl_unfinished_cursor cursor = {0};
    uint32_t count = 0;
    while (nl_unfinished_next_agent(c->state, &cursor)) {
        const Nodelink__V1__UnfinishedHost *m;
        for (const char *last = ""; (m = nl_unfinished_next_of_agent(c->state, &cursor)) != NULL;
             last = m->key) {
            MUST(c, strcmp(m->agent, cursor.agent) == 0, "unfinished", m->key);
            MUST(c, strcmp(last, m->key) < 0, "unfinished", m->key);
            if (!check_unfinished_traits(c, m)) {
                return false;
            }
            count++;
        }
    }
    MUST(c, count == c->state->unfinished.count, "unfinished", "index");
    return true;
}

static bool check_id_patterns(struct check *c) {
    const struct nl_state *s = c->state;
    uint32_t *counts = calloc((size_t)s->id_patterns.cap + 1, sizeof *counts);
    c->no_memory = counts == NULL;
    if (counts == NULL) {
        return false;
    }
    bool ok = true;
    for (uint32_t slot = 1; ok && slot < s->tasks.next_slot; slot++) {
        if (nl_table_get(&s->tasks, slot) != NULL) {
            uint32_t pattern = nl_task_id_pattern(nl_table_id(&s->tasks, slot));
            ok = pattern < s->id_patterns.cap;
            counts[ok ? pattern : 0]++;
        }
    }
    ok = ok && (s->id_patterns.cap == 0 ||
                memcmp(counts, s->id_patterns.at, s->id_patterns.cap * sizeof *counts) == 0);
    free(counts);
    MUST(c, ok, "state", "id patterns");
    return true;
}

static bool check_all(struct check *c) {
    const struct nl_state *s = c->state;
    uint32_t kept = 0;
    if (!check_tables(c) || !check_kept(c, &kept) || !check_fleet(c) ||
        !check_unfinished_index(c) || !check_id_patterns(c) ||
        !check_set(c, &s->tasks, &s->lost_tasks, is_lost_task) ||
        !check_set(c, &s->runs, &s->lost_runs, is_lost_run) ||
        !check_set(c, &s->runs, &s->retries, is_retry) ||
        !check_order(c, &s->tasks, NL_ORDER_LIFE, s->finished, &c->terminal) ||
        !check_order(c, &s->tasks, NL_ORDER_LIFE, s->failed, &c->failed)) {
        return false;
    }
    c->terminal += c->failed + kept;
    c->failed += s->kept.n_failed;
    MUST(c, c->failed == s->counts.tasks[NL_TASK_FAILED] + s->counts.tasks[NL_TASK_TIMED_OUT],
         "state", "failed tasks");
    MUST(c, c->terminal == s->counts.tasks_terminal, "state", "counts");
    MUST(c, c->terminal + c->active == s->tasks.count, "state", "counts");
    MUST(c, s->counts.tails_bytes <= nl_state_tails_max(s), "state", "tails");
    MUST(c, nl_ledger_check(s, NL_LEDGER_TASKS, c->terminal), "state", "ledger");
    MUST(c, nl_ledger_check(s, NL_LEDGER_TAILS, c->counts.tails_bytes), "state", "ledger");
    MUST(c, nl_ledger_check(s, NL_LEDGER_SPECS, c->specs_large_bytes), "state", "ledger");
    MUST(c, memcmp(&c->counts, &s->counts, sizeof c->counts) == 0, "state", "counts");
    MUST(c, nl_sum_equal(c->sum, s->sum), "state", "hash");
    return true;
}

int nl_state_check(const struct nl_state *state, char *why, size_t why_size) {
    struct check c = {.state = state, .why = why, .why_size = why_size};
    if (check_all(&c)) {
        return NL_OK;
    }
    return c.no_memory ? NL_ENOMEM : NL_ECORRUPT;
}
