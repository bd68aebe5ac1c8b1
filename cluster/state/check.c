// The invariants of the records, which the command handlers rely on. A node checks them whenever it
// loads a snapshot. tests/unit/state/check.c also checks the data that is derived from the records.

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "cluster/state/runs/internal.h"
#include "common/base/text.h"

struct nl_check {
    const struct nl_state *state;
    const struct nl_table *table;  // being checked
    char *why;
    size_t why_size;
};

static bool fail(struct nl_check *c, const char *format, ...) __attribute__((format(printf, 2, 3)));

static bool fail(struct nl_check *c, const char *format, ...) {
    if (c->why_size > 0) {
        va_list args;
        va_start(args, format);
        vsnprintf(c->why, c->why_size, format, args);
        va_end(args);
    }
    return false;
}

// In a function returning bool: what must hold of the record called `id`.
#define MUST(c, condition, kind, id)                                         \
    do {                                                                     \
        if (!(condition)) {                                                  \
            return fail((c), "%s %s: not so: %s", (kind), (id), #condition); \
        }                                                                    \
    } while (0)

// ---- nodes, proposers ----

bool nl_node_check(struct nl_check *c, const struct nl_rec *rec) {
    const struct nl_node *n = &NL_CONTAINER(rec, struct nl_node_rec, head)->node;
    char id[24];
    snprintf(id, sizeof id, "%" PRIu64, n->id);
    MUST(c, n->id != 0, "node", id);
    MUST(c, n->changed_ms != 0 && n->changed_ms <= nl_state_peak_ms(c->state), "node", id);
    MUST(c, nl_state_node(c->state, n->id) == n, "node", id);
    return true;
}

bool nl_proposer_check(struct nl_check *c, const struct nl_rec *rec) {
    const struct nl_proposer_rec *p = NL_CONTAINER(rec, struct nl_proposer_rec, head);
    char id[24];
    snprintf(id, sizeof id, "%" PRIu64, p->id);
    MUST(c, p->id != 0, "proposer", id);
    MUST(c, (uint64_t)p->first + p->count <= p->cap, "proposer", id);
    for (uint32_t i = 0; i < p->count; i++) {
        const struct nl_done *done = &p->done[p->first + i];
        MUST(c, done->sequence >= p->done_below, "proposer", id);
        MUST(c, i == 0 || done->sequence > done[-1].sequence, "proposer", id);
        MUST(c, done->code >= NL_OUTCOME_OK && done->code <= NL_OUTCOME_RETRIED, "proposer", id);
        MUST(c, done->code != NL_OUTCOME_STALE_BOOT, "proposer", id);
    }
    return true;
}

// ---- agents ----

static bool check_connection(struct nl_check *c, const struct nl_agent *a) {
    const struct nl_node *owner = nl_state_node(c->state, a->owner);
    bool connected = a->connection == NL_AGENT_CONNECTED;
    bool never = a->connection == NL_AGENT_NEVER_CONNECTED;
    bool deleted = a->connection == NL_AGENT_DELETED;
    MUST(c, a->connection >= NL_AGENT_NEVER_CONNECTED && a->connection <= NL_AGENT_DELETED, "agent",
         a->id);
    MUST(c, !deleted || (a->tokens == 0 && a->tasks_active == 0), "agent", a->id);
    MUST(c, deleted || never == (a->epoch == 0), "agent", a->id);
    MUST(c, deleted || never == (a->connected_ms == 0), "agent", a->id);
    MUST(c, connected == (a->owner != 0), "agent", a->id);
    // P7: one owner, and only as the node is now.
    MUST(c, !connected || (owner != NULL && owner->boot == a->owner_boot), "agent", a->id);
    MUST(c, connected || a->owner_boot == 0, "agent", a->id);
    MUST(c, (connected || never) == (a->disconnected_ms == 0), "agent", a->id);
    MUST(c, !(connected || never) || a->disconnect_reason == NULL, "agent", a->id);
    return true;
}

bool nl_agent_check(struct nl_check *c, const struct nl_rec *rec) {
    const struct nl_agent *a = &NL_CONTAINER(rec, struct nl_agent_rec, head)->agent;
    uint64_t now = nl_state_peak_ms(c->state);
    MUST(c, nl_text_id_ok(a->id), "agent", a->id);
    MUST(c, a->tokens <= NL_STATE_TOKENS_MAX, "agent", a->id);
    MUST(c, a->tokens < 2 || memcmp(a->token_sha256[0], a->token_sha256[1], 32) != 0, "agent",
         a->id);
    MUST(c, (a->labels != NULL) == (a->n_labels > 0), "agent", a->id);
    MUST(c, (a->set_labels != NULL) == (a->n_set_labels > 0), "agent", a->id);
    MUST(c, (a->all_labels != NULL) == (a->n_set_labels > 0), "agent", a->id);
    MUST(c, a->n_set_labels <= NL_STATE_LABELS_MAX, "agent", a->id);
    MUST(c, a->created_ms != 0 && a->created_ms <= now, "agent", a->id);
    MUST(c, a->connected_ms <= now && a->disconnected_ms <= now, "agent", a->id);
    // Each attempt takes a new place.
    MUST(c, a->next_order >= a->tasks_submitted, "agent", a->id);
    MUST(c, a->tasks_submitted - a->tasks_finished == a->tasks_active, "agent", a->id);
    return check_connection(c, a);
}

// ---- join tokens ----

bool nl_join_token_check(struct nl_check *c, const struct nl_rec *rec) {
    const struct nl_join_token *t = &NL_CONTAINER(rec, struct nl_join_token_rec, head)->token;
    MUST(c, nl_text_id_ok(t->id), "join token", t->id);
    MUST(c, t->uses_max > 0 && t->uses <= t->uses_max, "join token", t->id);
    MUST(c, t->created_ms != 0 && t->created_ms <= nl_state_peak_ms(c->state), "join token", t->id);
    MUST(c, t->expires_ms >= t->created_ms, "join token", t->id);
    MUST(c, t->n_labels <= NL_STATE_LABELS_MAX, "join token", t->id);
    return true;
}

// ---- records that are a message each ----

bool nl_note_check(struct nl_check *c, const struct nl_rec *rec) {
    const struct nl_note_rec *note = NL_CONTAINER(rec, struct nl_note_rec, head);
    const struct nl_record_type *type = c->table->type;
    MUST(c, note->id == *(char *const *)nl_message_key(note->message), type->name, note->id);
    MUST(c, type->valid(c->state, note->message), type->name, note->id);
    return true;
}

// ---- runs ----

// A mark says that there is a task if and only if there is one that has not ended.
static bool check_marks(struct nl_check *c, const struct nl_run *r) {
    uint32_t n[NL_RUN_MARKS] = {0};
    for (uint32_t i = 0; i < r->plan->n_agents; i++) {
        n[r->marks[i]]++;
        MUST(c, (r->marks[i] == NL_RUN_WAITING) == (i >= r->begun), "run", r->id);
        if (r->marks[i] == NL_RUN_BEGUN && !nl_run_follow_up_due(r, i) && !nl_run_is_parked(r, i)) {
            const struct nl_task_rec *t = nl_run_open_task(c->state, r, i + 1);
            MUST(c, t != NULL && !nl_task_is_terminal(t->task.state), "run", r->id);
        }
    }
    MUST(c, memcmp(n, r->n, sizeof n) == 0, "run", r->id);
    return true;
}

bool nl_run_check(struct nl_check *c, const struct nl_rec *rec) {
    const struct nl_run_rec *run = NL_CONTAINER(rec, struct nl_run_rec, head);
    const struct nl_run *r = &run->run;
    bool active = r->n[NL_RUN_BEGUN] > 0 || r->checking, all = r->begun == r->plan->n_agents;
    MUST(c, nl_text_id_ok(r->id) && nl_run_plan_ok(r->plan), "run", r->id);
    MUST(c, r->created_ms != 0 && r->created_ms <= nl_state_peak_ms(c->state), "run", r->id);
    MUST(c, r->finished_ms <= nl_state_peak_ms(c->state), "run", r->id);
    MUST(c, r->finished_ms == 0 || (!active && (all || r->state != NL_RUN_ENDED)), "run", r->id);
    MUST(c, (r->state == NL_RUN_ENDED) <= (r->finished_ms != 0), "run", r->id);
    MUST(c, r->begun <= r->batch_end && r->batch_end <= r->plan->n_agents, "run", r->id);
    MUST(c, r->batch > 0 && r->checks <= r->batch && r->told <= r->begun, "run", r->id);
    MUST(c, r->batch_start <= r->begun && (!r->held || r->finished_ms == 0), "run", r->id);
    MUST(c, !run->due, "run", r->id);
    return check_marks(c, r);
}

// ---- tasks ----

static bool check_task_times(struct nl_check *c, const struct nl_task *t) {
    bool terminal = nl_task_is_terminal(t->state);
    uint64_t now = nl_state_peak_ms(c->state);
    MUST(c, t->created_ms != 0 && t->created_ms <= now, "task", t->id);
    MUST(c, t->dispatched_ms == 0 || t->dispatched_ms >= t->created_ms, "task", t->id);
    MUST(c, t->started_ms == 0 || t->started_ms >= t->dispatched_ms, "task", t->id);
    MUST(c, t->dispatched_ms <= now && t->started_ms <= now && t->finished_ms <= now, "task",
         t->id);
    MUST(c, terminal == (t->finished_ms != 0), "task", t->id);
    MUST(c, !terminal || t->finished_ms >= t->started_ms, "task", t->id);
    MUST(c, (t->dispatched_ms != 0) == (t->epoch != 0), "task", t->id);
    MUST(c, t->started_ms == 0 || t->dispatched_ms != 0, "task", t->id);
    return true;
}

static bool check_task_state(struct nl_check *c, const struct nl_task *t,
                             const struct nl_agent *a) {
    bool sent = t->state == NL_TASK_DISPATCHED || t->state == NL_TASK_RUNNING;
    bool terminal = nl_task_is_terminal(t->state);
    MUST(c, t->state >= NL_TASK_PENDING && t->state <= NL_TASK_CANCELLED, "task", t->id);
    MUST(c, t->epoch <= a->epoch, "task", t->id);
    MUST(c, t->state != NL_TASK_PENDING || t->epoch == 0, "task", t->id);
    // P7: only the current epoch's owner may send it or speak for it.
    MUST(c, !sent || (t->epoch == a->epoch && t->epoch != 0), "task", t->id);
    MUST(c, t->state != NL_TASK_UNKNOWN || t->epoch != 0, "task", t->id);
    // P2: what may be sent has not been started.
    MUST(c, t->state != NL_TASK_DISPATCHED || t->started_ms == 0, "task", t->id);
    MUST(c, t->state != NL_TASK_RUNNING || t->started_ms != 0, "task", t->id);
    MUST(c, t->state != NL_TASK_PENDING || !t->cancel_requested, "task", t->id);
    MUST(c, t->cancel_requested || t->cancel_reason == NULL, "task", t->id);
    MUST(c, t->request_id == NULL || nl_text_id_ok(t->request_id), "task", t->id);
    MUST(c, terminal || t->result == NULL, "task", t->id);
    MUST(c, t->producer == 0 || (terminal && nl_state_is_safe(c->state)), "task", t->id);
    MUST(c, terminal || t->attempt > 1 || t->late_results == 0, "task", t->id);
    MUST(c, t->late_result == NULL || t->late_results > 0, "task", t->id);
    MUST(c, (t->late_result != NULL) == (t->late_attempt != 0), "task", t->id);
    MUST(c, t->late_attempt <= t->attempt, "task", t->id);
    MUST(c, t->tail == NULL || (terminal && t->result != NULL), "task", t->id);
    MUST(c, t->tail == NULL || nl_tail_bytes(t->tail) <= NL_STATE_TAIL_MAX, "task", t->id);
    MUST(c, t->state != NL_TASK_COMPLETED || (t->result != NULL && t->result->exit_code == 0),
         "task", t->id);
    MUST(c, t->state != NL_TASK_TIMED_OUT || t->result != NULL, "task", t->id);
    MUST(c, a->connection != NL_AGENT_LOST || terminal || t->spec->wait_for_agent_ms > 0, "task",
         t->id);
    return true;
}

// P2: each attempt has its own number, and there are no more than were asked for.
static bool check_attempts(struct nl_check *c, const struct nl_task *t) {
    size_t earlier = t->earlier == NULL ? 0 : t->earlier->n_attempts;
    MUST(c, t->attempt == earlier + 1, "task", t->id);
    MUST(c, t->earlier == NULL || earlier > 0, "task", t->id);
    MUST(c, t->attempt == 1 || t->attempt <= t->spec->attempts, "task", t->id);
    for (size_t i = 0; i < earlier; i++) {
        const Nodelink__V1__AttemptRecord *over = t->earlier->attempts[i];
        MUST(c, over->attempt == i + 1, "task", t->id);
        MUST(c, over->state == NL_TASK_FAILED || over->state == NL_TASK_TIMED_OUT, "task", t->id);
        MUST(c, over->finished_ms != 0 && over->finished_ms <= nl_state_peak_ms(c->state), "task",
             t->id);
    }
    return true;
}

bool nl_task_check(struct nl_check *c, const struct nl_rec *rec) {
    const struct nl_task *t = &NL_CONTAINER(rec, struct nl_task_rec, head)->task;
    MUST(c, nl_text_id_ok(t->id), "task", t->id);
    MUST(c, t->spec != NULL && t->version > 0, "task", t->id);
    const struct nl_link *link = nl_table_link(&c->state->tasks, rec->slot);
    const struct nl_rec *agent = nl_table_get(&c->state->agents, link->agent);
    MUST(c, agent != NULL, "task", t->id);
    const struct nl_agent *a = &NL_CONTAINER(agent, struct nl_agent_rec, head)->agent;
    MUST(c, t->order < a->next_order, "task", t->id);
    return check_task_times(c, t) && check_task_state(c, t, a) && check_attempts(c, t);
}

// ---- all ----

static bool check_table(struct nl_check *c, const struct nl_table *table) {
    const struct nl_record_type *type = table->type;
    c->table = table;
    for (uint32_t slot = 1; slot < table->next_slot; slot++) {
        const struct nl_rec *rec = nl_table_get(table, slot);
        if (rec != NULL && !type->check(c, rec)) {
            return false;
        }
    }
    return true;
}

static bool check_records(struct nl_check *c, struct nl_sum *sum) {
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        if (!check_table(c, &c->state->tables[i])) {
            return false;
        }
    }
    MUST(c, nl_events_check(c->state, sum), "state", "events");
    return true;
}

int nl_check_records(const struct nl_state *state, struct nl_sum *sum, char *why, size_t why_size) {
    struct nl_check c = {.state = state, .why = why, .why_size = why_size};
    return check_records(&c, sum) ? NL_OK : NL_ECORRUPT;
}

int nl_check_loaded(const struct nl_state *state) {
    struct nl_sum unused = {0};
    return nl_check_records(state, &unused, NULL, 0);
}
