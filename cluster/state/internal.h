// Private to cluster/state: the representation, and what its files offer each other.
//
// A record (task, agent, node, proposer) lives in a slot of its table. Slots are reached through
// pages of pointers; that is all a snapshot freezes. What finds or orders records (hash chains,
// trees) is kept beside them per slot, belongs to the owner's thread alone, and is never frozen.
#ifndef NODELINK_CLUSTER_STATE_INTERNAL_H
#define NODELINK_CLUSTER_STATE_INTERNAL_H

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include <nodelink/v1/snapshot.pb-c.h>

#include "cluster/state/compact.h"
#include "cluster/state/fleet.h"
#include "cluster/state/refs.h"
#include "cluster/state/registry.h"
#include "cluster/state/rights.h"
#include "cluster/state/runs/entry.h"
#include "cluster/state/state.h"
#include "common/base/err.h"
#include "common/proto/runs.h"

#define NL_SLOT_NONE 0u
#define NL_PAGE_SLOTS 256u
#define NL_BUCKET_PAGE 1024u
// Room kept for one command's deferred frees: an agent's registration needs the most (nine).
#define NL_GRAVE_ROOM 32u
#define NL_GRAVE_ITEMS 510u
// What unpacking one command may take of memory, counted in requested bytes, so that the limit
// is hit on all replicas or on none.
#define NL_DECODE_MAX ((size_t)64 << 20)
#define NL_SPEC_MAX ((size_t)256 << 10)  // encoded
#define NL_SPEC_SMALL 1024u              // encoded; such a one is never trimmed

// A 128-bit hash; those of all records are added up modulo 2^128.
struct nl_sum {
    uint64_t lo, hi;
};

// Beginning of each version of a record.
struct nl_rec {
    uint32_t slot;
    uint32_t generation;  // of the state when this version was made
    struct nl_sum hash;   // as added to the state's sum
};

struct nl_task_rec {
    struct nl_rec head;
    struct nl_task task;  // spec and result are one block each
    char id[];
};

struct nl_agent_rec {
    struct nl_rec head;
    struct nl_agent agent;   // labels is one block
    uint64_t counted_owner;  // the node whose entry in state.fleet counts it; 0: none
    bool has_token;          // as last counted in the table's `changes`
    bool troubled;           // it is under state.fleet.troubled
    char id[];
};

struct nl_join_token_rec {
    struct nl_rec head;
    struct nl_join_token token;  // labels is one block
    char id[];
};

// Of the tables of messages: users, roles, tokens; schedules; groups; jobs.
struct nl_note_rec {
    struct nl_rec head;
    char *id;                   // the message's
    ProtobufCMessage *message;  // one block
};

struct nl_run_rec {
    struct nl_rec head;
    struct nl_sum plan_hash;  // of what never changes; part of head.hash
    uint32_t next_due;        // in state.runs_due; 0: the last one
    bool due;
    uint32_t follow_ups_below;  // no host from this index on has a follow-up task due
    uint32_t *by_name;          // the plan's indexes by agent, for nl_run_find_host; or NULL
    uint64_t producer;          // a hash of its schedule, or else of its user
    uint32_t plan_bytes;        // encoded
    struct nl_run run;          // its hosts, marks, details and id are in `bytes`
    uint8_t bytes[];
};

// Deleted agents, by when they were: each goes when no task can be left that names it.
struct nl_gone {
    struct nl_gone_at {
        uint64_t deleted_ms;
        uint32_t slot;  // may be another agent's by now
    } * list;
    uint32_t first, count, cap;
};

struct nl_node_rec {
    struct nl_rec head;
    struct nl_node node;
};

struct nl_done {
    uint64_t sequence;
    uint64_t value;
    uint32_t code;
};

// What a proposer's recent commands came to. `done` may be shared with a frozen version of the
// record: entries [first, first + count) of a frozen one are never written, appending is fine.
struct nl_proposer_rec {
    struct nl_rec head;
    uint64_t id, boot, done_below;
    struct nl_done *done;  // by sequence
    uint32_t first, count, cap;
};

// Node of a balanced tree over slots (a treap; the hash of the id is its priority).
struct nl_order_node {
    uint64_t key;
    uint32_t left, right, parent;
};

enum nl_order_kind {
    NL_ORDER_ALL,   // tasks by (created_ms, id), agents by id, nodes and proposers by number
    NL_ORDER_LIFE,  // tasks: active ones of an agent by order, terminal ones by (finished_ms, id)
                    // agents: troubled ones by id; schedules: by name
};

struct nl_link {
    struct nl_order_node order[2];
    uint32_t hash;       // of the id
    uint32_t hash_next;  // next slot of the chain; next free slot while not in use
    union {
        uint32_t agent;    // of a task: its agent's slot
        uint32_t running;  // of an agent: how many of its tasks are RUNNING
        uint32_t kept;     // of a schedule: the slot of its kept run; of a run: 1 if it is kept
    };
    union {
        uint32_t active;  // of an agent: root of its active tasks
        uint32_t traits;  // of a task: for search.c; 0: none is here
    };
};

struct nl_page {
    uint32_t generation;
    struct nl_rec *slots[NL_PAGE_SLOTS];
};

// Linear hashing: grows by one bucket per insertion, so no insertion is slow.
struct nl_idmap {
    uint32_t **pages;
    uint32_t pages_used, pages_cap;
    uint32_t mask, split;  // buckets: mask + 1 + split
};

struct nl_table {
    struct nl_page **pages;  // copy on write while a snapshot is taken
    struct nl_link **links;  // the same slots
    uint32_t pages_used, pages_cap;
    uint32_t next_slot;  // never used so far; slot 0 is "none"
    uint32_t free_slot;
    uint32_t count;
    uint32_t root;                      // of NL_ORDER_ALL
    uint32_t names_root;                // of NL_ORDER_LIFE; only schedules have it
    uint64_t changes;                   // see nl_state_scope_version
    size_t id_at;                       // where a record has its `char *id`; 0: numbered records
    struct nl_idmap map;                // of records with an id
    struct nl_refs refs;                // of access records and schedules
    const struct nl_record_type *type;  // NULL: derived data, which no snapshot reads
};

// A derived number for each slot of a table.
struct nl_slot_numbers {
    uint32_t *at;
    uint32_t cap;
};

// A set of a table's slots, with one bit for each.
struct nl_slot_set {
    struct nl_slot_numbers words;
};

// What each producer holds of one resource (ledger.c). Derived from the ended tasks.
enum nl_ledger_kind {
    NL_LEDGER_TASKS,
    NL_LEDGER_TAILS,  // bytes
    NL_LEDGER_SPECS,  // bytes of those that can be trimmed
    NL_LEDGERS,
};
// "Successes" include cancelled tasks.
enum nl_ranking { NL_BY_TOTAL, NL_BY_SUCCESSES, NL_BY_FAILURES, NL_RANKINGS };
struct nl_account;
struct nl_ledger {
    struct nl_table accounts;                   // by producer
    struct nl_account **rankings[NL_RANKINGS];  // the same accounts
    uint32_t cap;
    struct nl_slot_numbers positions;  // of each task in its account's heap
};

// The latest finished runs of schedules, and their tasks (runs/kept.c). Derived.
struct nl_kept {
    uint32_t runs, tasks;       // roots, by end
    uint32_t n_runs, n_failed;  // n_failed: tasks that failed or timed out
    uint64_t runs_bytes;
};

// The records of unfinished hosts, by agent (runs/unfinished_index.c). Derived.
struct nl_unfinished_index {
    struct nl_agent_records *agents;  // by slot
    uint32_t cap;
};

// An event never changes, so a snapshot shares it.
struct nl_event_rec {
    struct nl_event event;
    struct nl_sum hash;
    char text[];
};
struct nl_events {
    const struct nl_event_rec **ring;        // owned
    struct nl_event_block *oldest, *newest;  // owned; a list that holds the records
    uint32_t first, count, cap;
};

// Blocks that the snapshot being written may still read.
struct nl_grave {
    struct nl_grave *next;
    uint32_t count;
    void *items[NL_GRAVE_ITEMS];
};

// Replicated values that belong to no record. All zero before NL_STATE_RULES_SAFE.
struct nl_globals {
    uint32_t rules;            // the highest Command.rules applied
    uint64_t clock_peak_ms;    // the highest state time before the clock was last set back
    bool restored;             // the cluster was restored or recovered at some time
    uint64_t tails_bytes_max;  // 0: that of the limits
    // No task, and no tail alone, that ended after this time was removed.
    uint64_t tasks_complete_ms, tails_complete_ms;
    // When all work was last put on hold for each cause. From NL_STATE_RULES_PLANS on.
    uint64_t restored_ms, reverted_ms;
    // From NL_STATE_RULES_PLANS on; see SnapshotHeader.
    uint64_t failure_sequence, failures_complete_ms, failures_start_ms, last_serial;
    uint64_t last_arrival;
};

// Parsed selectors (runs/scope.c). Only a cache: no result depends on its contents.
enum { NL_SCOPES_CACHED = 32 };
struct nl_scopes {
    struct nl_scope_entry {
        char *text, *run;  // `run` tells whose groups the text uses; NULL: only the cluster's
        struct nl_selector *selector;  // NULL: the text is not valid
    } entries[NL_SCOPES_CACHED];
    uint32_t next;
    bool no_memory;  // a check of the current command could not be made
};

// One `type` for each record type, both by name (`tasks`) and in an array (`tables`).
#define NL_PER_RECORD_TYPE(type, MEMBER)    \
    union {                                 \
        struct {                            \
            NL_RECORD_TYPES(MEMBER, MEMBER) \
        };                                  \
        type tables[NL_RECORD_TYPE_COUNT];  \
    }
#define NL_TABLE_MEMBER(ID, table, ...) struct nl_table table;
#define NL_FROZEN_MEMBER(ID, table, ...) struct nl_frozen table;

struct nl_state {
    struct nl_state_limits limits;
    uint32_t swaps;  // how often other contents took the place of these: slots are others since
    uint64_t index;
    uint64_t clock_ms;
    struct nl_globals globals;
    struct nl_sum sum;
    NL_PER_RECORD_TYPE(struct nl_table, NL_TABLE_MEMBER);
    uint64_t access_index;     // see nl_state_access_index
    uint64_t token_expiry_ms;  // no token expires earlier
    bool has_roleless_tokens;  // a user without roles may have a token
    bool is_draft;             // see draft.h; its hash is not maintained
    bool shares_schedules;     // its own schedules point into a command that outlives this draft
    bool borrows;              // records of earlier generations belong to another state
    uint32_t runs_open, runs_over;  // roots: by creation, by end
    uint32_t runs_due;              // first of those to look at when the command is applied
    uint64_t runs_bytes;            // of all plans, encoded
    struct nl_gone gone;
    struct nl_fleet_index fleet;
    struct nl_scopes scopes;
    // Roots of the terminal tasks: of those that failed or timed out, and of the others.
    uint32_t failed, finished;
    struct nl_kept kept;                 // these are not under runs_over, failed or finished
    struct nl_slot_numbers agent_tasks;  // how many task records name each agent
    struct nl_slot_numbers id_patterns;  // how many task ids have each nl_task_id_pattern
    struct nl_slot_set lost_tasks;       // see nl_task_was_lost
    struct nl_slot_set lost_runs;        // the runs with a host whose outcome is unknown
    struct nl_slot_set retries;          // the runs whose plan has retry_of
    struct nl_unfinished_index unfinished_index;
    struct nl_ledger ledgers[NL_LEDGERS];
    struct nl_events events;
    struct nl_state_counts counts;
    uint32_t generation;
    struct nl_state_snapshot *snapshot;  // being taken, or NULL
    struct nl_grave *graves;
};

// One view, frozen. Its directories are copies; pages and records are shared with the state,
// which copies them before it changes them.
struct nl_frozen {
    struct nl_page **pages;
    uint32_t pages_used;
    uint32_t count;
};
// For work that lasts: a place to give way, see nl_state_snapshot_pace.
struct nl_pace {
    void (*pause)(void *user);  // or NULL
    void *user;
    uint32_t steps;
};
static inline void nl_pace_step(struct nl_pace *pace, uint32_t steps) {
    pace->steps += steps;
    if (pace->steps >= 1024 && pace->pause != NULL) {
        pace->steps = 0;
        pace->pause(pace->user);
    }
}

struct nl_frozen_events {
    const struct nl_event_rec **list;
    uint32_t count;
};
struct nl_state_snapshot {
    struct nl_pace pace;
    uint64_t index;
    uint64_t clock_ms;
    struct nl_globals globals;
    struct nl_sum hash;  // as nl_state_hash at begin
    NL_PER_RECORD_TYPE(struct nl_frozen, NL_FROZEN_MEMBER);
    struct nl_frozen_events events;
    struct nl_grave *graves;  // from the end on; until then they are the state's
};

// One command being applied.
struct nl_apply {
    struct nl_state *state;
    uint64_t index;
    const Nodelink__V1__Command *command;
    uint64_t origin_ms;  // of the run that is submitting a task; else 0
    struct nl_outcome outcome;
    bool registered;         // the next agent that is committed has a new epoch
    bool other_instance;     // and the next effect of an agent says so
    uint64_t old_owner;      // as the next effect of an agent says it
    int failed;              // an event could not be recorded: NL_ENOMEM
    struct nl_batch *batch;  // while a ConfigBatch is applied, after its trial
    nl_effect_cb effect;
    void *user;
};

// Lets the steps of a ConfigBatch share their passes over the open runs.
struct nl_batch {
    struct nl_refs open_runs;  // by schedule
    bool removed_user;
};

#define NL_CONTAINER(ptr, type, member) ((type *)(void *)((char *)(ptr)-offsetof(type, member)))

// ---- memory.c: copies, deferred frees ----

// Makes room so that the next NL_GRAVE_ROOM releases can't fail. NL_ENOMEM.
int nl_grave_reserve(struct nl_state *state);
// Frees, or while a snapshot is taken puts aside until its end. NULL is allowed.
void nl_release(struct nl_state *state, void *block);
void nl_graves_free(struct nl_grave *graves, struct nl_pace *pace);
void *nl_block_copy(const void *block, size_t size);  // NULL: no memory
// NULL or "" gives NULL. NL_ENOMEM.
int nl_text_copy(const char *text, char **ret);
// Makes room for the number of this slot. New numbers are 0. NL_ENOMEM.
int nl_slot_numbers_reserve(struct nl_slot_numbers *numbers, uint32_t slot);
// Makes room for the slot of the table's next record. May return NL_ENOMEM.
int nl_slot_set_reserve(struct nl_slot_set *set, const struct nl_table *table);
void nl_slot_set_put(struct nl_slot_set *set, uint32_t slot, bool member);
// Iterates from NL_SLOT_NONE to NL_SLOT_NONE. Slots differ between nodes, so no result may depend
// on this order.
uint32_t nl_slot_set_next(const struct nl_slot_set *set, uint32_t after);
// Replaces an owned text and releases the old one.
int nl_text_replace(struct nl_state *state, char **field, const char *text);

// ---- message.c: protobuf-c ----

// The message (free it with nl_message_free), or NULL with *ret_err: NL_ECORRUPT, NL_ENOMEM.
ProtobufCMessage *nl_message_decode(const ProtobufCMessageDescriptor *type, const uint8_t *data,
                                    size_t len, size_t memory_max, int *ret_err);
void nl_message_free(ProtobufCMessage *message);

// Memory of one decoded message at a time, for decoding many in turn: a million records are a
// dozen million small blocks otherwise. Zeroed at first but for `block`; reset at the end.
struct nl_arena_extra;
struct nl_arena {
    struct nl_arena_extra *extra;  // blocks of a large message
    size_t used, left;
    bool no_memory;
    alignas(16) uint8_t block[8192];
};
void nl_arena_reset(struct nl_arena *arena);
// As nl_message_decode. The message is good until the next decode or reset; it is not freed.
ProtobufCMessage *nl_arena_decode(struct nl_arena *arena, const ProtobufCMessageDescriptor *type,
                                  const uint8_t *data, size_t len, size_t memory_max, int *ret_err);
// The array of labels in one block. Nothing to copy gives NULL.
int nl_labels_compact(Nodelink__V1__Label *const *labels, size_t n, Nodelink__V1__Label ***ret);
// Whether every string in it is UTF-8.
bool nl_message_utf8_ok(const ProtobufCMessage *message);
// 1 if the encodings are equal, 0 if not, NL_ENOMEM.
int nl_message_same(const ProtobufCMessage *a, const ProtobufCMessage *b);
// What makes two submits the same: all but the trace, which each try of a client may have anew. By
// earlier rules that was an unknown field, which counted. NL_ENOMEM.
int nl_spec_sha256(const Nodelink__V1__TaskSpec *spec, uint32_t rules, uint8_t out[32]);
// Whether it is that of the spec by any rules: 1, 0, NL_ENOMEM.
int nl_spec_sha256_fits(const Nodelink__V1__TaskSpec *spec, const uint8_t sha256[32]);
// As nl_message_same, in the same sense.
int nl_plan_same(const Nodelink__V1__RunPlan *a, const Nodelink__V1__RunPlan *b, uint32_t rules);
int nl_message_sha256(const ProtobufCMessage *message, uint8_t out[32]);

// ---- record.c: records as messages of snapshot.proto; everything is borrowed ----

// Storage for the message of any record.
struct nl_record_message {
    union {
        Nodelink__V1__NodeRecord node;
        Nodelink__V1__ProposerRecord proposer;
        Nodelink__V1__AgentRecord agent;
        Nodelink__V1__TaskRecord task;
        Nodelink__V1__JoinTokenRecord join_token;
        Nodelink__V1__RunRecord run;
    };
    ProtobufCBinaryData tokens[NL_STATE_TOKENS_MAX];  // of `agent`
    Nodelink__V1__RunProgress progress;               // of `run`
};
void nl_globals_to_message(const struct nl_globals *globals, Nodelink__V1__SnapshotHeader *out);
void nl_task_to_message(const struct nl_task *task, Nodelink__V1__TaskRecord *out);
void nl_event_to_message(const struct nl_event *event, Nodelink__V1__EventRecord *out);
void nl_done_to_message(const struct nl_done *done, Nodelink__V1__OutcomeRecord *out);

// ---- hash.c ----

uint32_t nl_hash_id(const char *id);
struct nl_sum nl_hash_bytes(const void *data, size_t len);
// The same, of what is large.
struct nl_sum nl_hash_paced(const void *data, size_t len, struct nl_pace *pace);
// A proposer's outcomes are not included; see nl_hash_done.
struct nl_sum nl_hash_record(const struct nl_table *table, const struct nl_rec *rec);
struct nl_sum nl_hash_run_plan(const struct nl_run *run);
// The run's part of state.sum, given the hash of its plan.
struct nl_sum nl_hash_run(const struct nl_run *run, struct nl_sum plan_hash);
struct nl_sum nl_hash_task(const struct nl_task *task);
// The same, from the task's encoding.
struct nl_sum nl_hash_task_bytes(const uint8_t *data, size_t len);
struct nl_sum nl_hash_event(const struct nl_event *event);
struct nl_sum nl_hash_done(const struct nl_proposer_rec *proposer, const struct nl_done *done);
struct nl_sum nl_hash_final(const struct nl_state *state);
void nl_sum_add(struct nl_sum *sum, struct nl_sum item);
void nl_sum_sub(struct nl_sum *sum, struct nl_sum item);
bool nl_sum_equal(struct nl_sum a, struct nl_sum b);
void nl_sum_bytes(struct nl_sum sum, uint8_t out[NL_STATE_HASH_LEN]);
// Moves the state's sum from the record's old hash to this one.
void nl_rehash(struct nl_state *state, struct nl_rec *rec, struct nl_sum hash);
// The same with nl_hash_record.
void nl_rehash_record(struct nl_state *state, const struct nl_table *table, struct nl_rec *rec);

// ---- table.c: slots, pages, copy on write ----

void nl_table_init(struct nl_table *table, size_t id_at);
// Frees the pages and links; the records must be gone.
void nl_table_close(struct nl_table *table);
// Fills the empty table with the records of `from`, which it borrows. After NL_ENOMEM, the table
// can only be closed.
int nl_table_borrow(struct nl_table *table, const struct nl_table *from);
bool nl_is_borrowed(const struct nl_state *state, const struct nl_rec *rec);
struct nl_rec *nl_table_get(const struct nl_table *table, uint32_t slot);
struct nl_link *nl_table_link(const struct nl_table *table, uint32_t slot);
const char *nl_table_id(const struct nl_table *table, uint32_t slot);
uint32_t nl_table_find(const struct nl_table *table, const char *id);
// The first record whose id sorts after `id` (NULL: the first of all), in a tree of all records
// that is sorted by id alone.
uint32_t nl_table_after(const struct nl_table *table, enum nl_order_kind kind, uint32_t root,
                        const char *id);
// Takes the record in on success: slot and hash chain, but no order yet. `number` identifies
// records without an id. NL_ENOMEM.
int nl_table_add(struct nl_state *state, struct nl_table *table, struct nl_rec *rec,
                 uint64_t number);
// Of an empty table of records with ids: this many are to come. A wrong number does no harm.
int nl_table_reserve(struct nl_table *table, uint64_t count);
// Forgets the record; it isn't freed, and must leave its orders too. NL_ENOMEM.
int nl_table_remove(struct nl_state *state, struct nl_table *table, uint32_t slot);
// Removes the record from the table, NL_ORDER_ALL and the hash, and frees it. NL_ENOMEM.
int nl_table_delete(struct nl_state *state, struct nl_table *table, uint32_t slot);
// The record for changing: a copy of it while it is frozen. `size` is the whole record's.
int nl_table_edit(struct nl_state *state, struct nl_table *table, uint32_t slot, size_t size,
                  struct nl_rec **ret);

// ---- idmap.c ----

int nl_idmap_init(struct nl_idmap *map);
void nl_idmap_close(struct nl_idmap *map);
int nl_idmap_copy(struct nl_idmap *to, const struct nl_idmap *from);  // NL_ENOMEM; close `to` then
// Of an empty map, before many insertions: about so many buckets. NL_ENOMEM.
int nl_idmap_reserve(struct nl_idmap *map, uint32_t buckets);
uint32_t nl_idmap_find(const struct nl_table *table, const char *id);
void nl_idmap_add(struct nl_table *table, uint32_t slot);  // its link's hash is set
void nl_idmap_remove(struct nl_table *table, uint32_t slot);

// ---- order.c: trees over slots, sorted by (key, id) ----

void nl_order_add(struct nl_table *table, enum nl_order_kind kind, uint32_t *root, uint32_t slot,
                  uint64_t key);
// A record's place in an order.
struct nl_node_address {
    uint64_t key;
    uint32_t slot;
    uint32_t hash;                 // of the id: its priority
    uint32_t tree;                 // which one it belongs to, for the caller
    uint32_t left, right, parent;  // set by nl_order_build: places, from 1; 0: none
};
// Makes the tree of sorted places, O(n); returns its root. Records are not looked at.
uint32_t nl_order_build(struct nl_table *table, enum nl_order_kind kind,
                        struct nl_node_address *places, uint32_t n);
void nl_order_remove(struct nl_table *table, enum nl_order_kind kind, uint32_t *root,
                     uint32_t slot);
uint32_t nl_order_first(const struct nl_table *table, enum nl_order_kind kind, uint32_t root);
uint32_t nl_order_last(const struct nl_table *table, enum nl_order_kind kind, uint32_t root);
uint32_t nl_order_next(const struct nl_table *table, enum nl_order_kind kind, uint32_t slot);
uint32_t nl_order_prev(const struct nl_table *table, enum nl_order_kind kind, uint32_t slot);
// First one above, last one below (key, id); id NULL sorts before every id.
uint32_t nl_order_above(const struct nl_table *table, enum nl_order_kind kind, uint32_t root,
                        uint64_t key, const char *id);
uint32_t nl_order_below(const struct nl_table *table, enum nl_order_kind kind, uint32_t root,
                        uint64_t key, const char *id);
// The slot with exactly this key, of numbered records.
uint32_t nl_order_find(const struct nl_table *table, uint64_t key);

// ---- nodes.c, agents.c, tasks.c: records of each kind ----
//
// x_edit gives the record for changing, x_commit hashes it, counts it and emits its effect.

int nl_node_add(struct nl_state *state, uint64_t id, struct nl_node_rec **ret);
int nl_node_edit(struct nl_state *state, uint64_t id, struct nl_node_rec **ret);
void nl_node_commit(struct nl_apply *a, struct nl_node_rec *rec);

struct nl_agent_rec *nl_agent_get(const struct nl_state *state, const char *id);
struct nl_agent_rec *nl_agent_present(const struct nl_state *state, const char *id);  // not deleted
int nl_agent_add(struct nl_state *state, const char *id, struct nl_agent_rec **ret);
int nl_agent_edit(struct nl_state *state, uint32_t slot, struct nl_agent_rec **ret);
// old: the connection before the change, 0 for a new record.
void nl_agent_commit(struct nl_apply *a, struct nl_agent_rec *rec, enum nl_agent_connection old);
// Part of it, and of a restore.
void nl_agent_count(struct nl_state *state, struct nl_agent *agent, enum nl_agent_connection old);
// Makes all_labels anew. NL_ENOMEM.
int nl_agent_join_labels(struct nl_state *state, struct nl_agent *agent);
// Stores a copy without unknown fields. `facts` may be NULL. NL_ENOMEM.
int nl_agent_set_facts(struct nl_state *state, struct nl_agent *agent,
                       const Nodelink__V1__HostFacts *facts);
// apply_token.c
bool nl_agent_has_token(const struct nl_agent *agent, const uint8_t sha256[32]);
// One more token; the oldest goes if there are too many.
void nl_agent_add_token(struct nl_agent *agent, const uint8_t sha256[32]);
// A new agent, or one that was deleted and comes back. old: 0 or NL_AGENT_DELETED.
int nl_agent_create(struct nl_state *state, const char *id, struct nl_agent_rec **ret,
                    enum nl_agent_connection *ret_old);
// Its unfinished tasks fail. `rec` is no longer valid afterwards.
int nl_agent_delete(struct nl_apply *a, struct nl_agent_rec *rec);

// ---- triggers.c ----

#define NL_TRIGGER_KEY (UINT64_MAX - 1)  // the sort key of the schedules of nl_state_trigger_next
// Whether it has not connected since it was created.
bool nl_agent_is_new(const struct nl_agent *agent);
// Part of a registration, before the epoch rises.
void nl_agent_arrive(struct nl_state *state, struct nl_agent *agent, bool rebooted);
// Before a schedule is stored: one that is new or was paused waits only for later arrivals.
void nl_trigger_arm(const struct nl_state *state, Nodelink__V1__ScheduleRecord *record);

// ---- gone.c ----

int nl_gone_push(struct nl_state *state, const struct nl_agent_rec *rec);  // NL_ENOMEM
// Of a restored state: by time.
void nl_gone_sort(struct nl_gone *gone);
// Records of deleted agents go, where no task is left that is as old.
int nl_gone_sweep(struct nl_state *state);
// Removes the record of a deleted agent if no task names it any more.
int nl_gone_task_removed(struct nl_state *state, uint32_t agent_slot);

// ---- join_tokens.c ----

int nl_join_token_add(struct nl_state *state, const char *id, struct nl_join_token_rec **ret);
// NULL: no such one.
struct nl_join_token_rec *nl_join_token_get(const struct nl_state *state, const char *id);
int nl_join_token_edit(struct nl_state *state, uint32_t slot, struct nl_join_token_rec **ret);
void nl_join_token_commit(struct nl_state *state, struct nl_join_token_rec *rec);

// ---- access.c ----

// Copies the message: a new record, or the one of this id as it is from now on. NL_ENOMEM.
int nl_access_put(struct nl_state *state, const Nodelink__V1__AccessRecord *message);
int nl_access_remove(struct nl_state *state, enum nl_access_kind kind, const char *name);
// The id is the one of what the message says, and what it says is in bounds; what it names is
// there.
bool nl_access_ok(const struct nl_state *state, const Nodelink__V1__AccessRecord *message);
enum { NL_ACCESS_ID_SIZE = NL_STATE_USER_NAME_MAX + 3 };
void nl_access_id(enum nl_access_kind kind, const char *name, char out[NL_ACCESS_ID_SIZE]);
// Adds the references of a record that was just stored. May return NL_ENOMEM.
int nl_access_add_refs(struct nl_state *state, uint32_t slot);
// Returns the record of the cursor's next slot in the access table, or NULL.
const Nodelink__V1__AccessRecord *nl_access_next_ref(const struct nl_state *state,
                                                     struct nl_ref_cursor *cursor);
bool nl_token_fields_ok(const Nodelink__V1__UserToken *token);  // its user need not exist yet
// The position, from 1, of the first role that does not exist; 0: all exist.
size_t nl_missing_role(const struct nl_state *state, char *const *roles, size_t n);

// ---- apply_access.c, apply_login.c ----

// Validates the record, adds or replaces it, and sets the outcome, with `value` on success.
int nl_access_store(struct nl_apply *a, enum nl_access_kind kind, const char *name,
                    const Nodelink__V1__AccessRecord *record, uint64_t value);
// Removes expired invitations and login tokens if `n` more records do not fit otherwise. NL_EFULL:
// they still do not fit. NL_ENOMEM.
int nl_access_make_room(struct nl_state *state, uint32_t n);
typedef bool (*nl_token_filter)(const struct nl_state *state, const Nodelink__V1__UserToken *token);
// These remove the tokens that match, of all users or of one. With a NULL filter, all tokens match.
int nl_tokens_drop(struct nl_state *state, nl_token_filter matches);
int nl_user_tokens_drop(struct nl_state *state, const char *user, nl_token_filter matches);
int nl_restore_sso_user(struct nl_apply *a, const Nodelink__V1__UserSet *m);
int nl_invitations_drop(struct nl_state *state);  // all that were not redeemed

// ---- rights.c ----

// As nl_owner_may_start, from feature version 15 on. Before that, everything may start.
bool nl_owner_still_may(const struct nl_state *state, const Nodelink__V1__TaskSpec *spec,
                        const char *agent, char why[NL_RIGHTS_WHY]);
// The same, and nl_host_may_start.
bool nl_may_start(const struct nl_state *state, const Nodelink__V1__TaskSpec *spec,
                  const char *agent, char why[NL_RIGHTS_WHY]);

// ---- failures.c ----

// Stores a failure of the work with this spec. Fills in its time, command, owner and host.
int nl_failure_add(struct nl_state *state, const Nodelink__V1__TaskSpec *spec,
                   Nodelink__V1__Failure failure);
int nl_failures_prune(struct nl_state *state, const Nodelink__V1__TaskPrune *m, uint32_t limit);
uint64_t nl_failure_sequence(const void *message);
uint64_t nl_failure_source_size(const void *message);

// ---- notes.c ----

struct nl_note_rec *nl_note_at(const struct nl_table *table, uint32_t slot);
// Copies the message, whose first field is its id: a new record, or the one of this id as it is
// from now on; `key` orders them. NL_ENOMEM.
int nl_note_put(struct nl_state *state, struct nl_table *table, const ProtobufCMessage *message,
                uint64_t key);
void nl_note_rec_free(struct nl_state *state, void *record);
const ProtobufCMessage *nl_note_message(const void *record, struct nl_record_message *unused);
// Of every stored message the first field is its key: a string, or a uint64 for nodes and
// proposers.
static inline const void *nl_message_key(const ProtobufCMessage *message) {
    return (const char *)message + message->descriptor->fields[0].offset;
}

// ---- hold.c ----

int nl_hold_release_run(struct nl_apply *a, struct nl_run_rec *rec);

// ---- schedule_results.c ----

enum { NL_SCHEDULE_FIRED_MAX = 8 };  // numbers of ScheduleRecord.fired_ms
void nl_schedule_fail(Nodelink__V1__ScheduleRecord *record, uint64_t firing, const char *why);
int nl_schedule_run_ended(struct nl_state *state, const struct nl_run *run);
// Adds [from, until) to the times that were used. The record points to `out` afterwards.
void nl_schedule_add_fired(Nodelink__V1__ScheduleRecord *record, uint64_t from, uint64_t until,
                           uint64_t out[NL_SCHEDULE_FIRED_MAX + 2]);

// ---- apply_schedule.c ----

int nl_schedule_put(struct nl_state *state, const Nodelink__V1__ScheduleRecord *record);
// Stores a new version of each schedule for which `change` returns true.
int nl_schedules_change(struct nl_state *state,
                        bool (*change)(const struct nl_state *state,
                                       Nodelink__V1__ScheduleRecord *record));
// Where a schedule stands in the order of the table.
uint64_t nl_schedule_key(const void *message);

// ---- tasks.c ----

struct nl_task_rec *nl_task_get(const struct nl_state *state, const char *id);
struct nl_task_rec *nl_task_at(const struct nl_state *state, uint32_t slot);
// First / next active task of the agent, as slots.
uint32_t nl_task_active_first(const struct nl_state *state, uint32_t agent_slot);
uint32_t nl_task_active_next(const struct nl_state *state, uint32_t slot);
// An empty record, in no table yet.
struct nl_task_rec *nl_task_rec_new(const char *id);
// Takes a complete record in: table, counts and hash; the agent's own counters aside. NL_ENOMEM.
int nl_task_insert(struct nl_state *state, struct nl_task_rec *rec, uint32_t agent_slot);
// `hash`: as nl_hash_task gives it.
int nl_task_insert_hashed(struct nl_state *state, struct nl_task_rec *rec, uint32_t agent_slot,
                          struct nl_sum hash);
// Then its orders. Where the task belongs in the order of this kind: the key, and the root.
void nl_task_order(struct nl_state *state, const struct nl_task *task, enum nl_order_kind kind);
uint64_t nl_task_order_key(const struct nl_task *task, enum nl_order_kind kind);
uint32_t *nl_task_order_root(struct nl_state *state, const struct nl_task *task,
                             enum nl_order_kind kind);
int nl_task_edit(struct nl_state *state, uint32_t slot, struct nl_task_rec **ret);
// Version, order, agent's counters, effects of task and (when it ended) agent.
int nl_task_commit(struct nl_apply *a, struct nl_task_rec *rec, enum nl_task_state old);
int nl_task_remove(struct nl_apply *a, uint32_t slot);
void nl_task_set_held(struct nl_state *state, struct nl_task *task, bool held);  // of an active one
// `visit` may end or requeue the task that it is given, and no other. A requeued one comes again.
int nl_tasks_each_active(struct nl_apply *a, int (*visit)(struct nl_apply *a, uint32_t slot));
// An active task gets a new place, the last one, among those of its agent. NL_ENOMEM.
int nl_task_requeue(struct nl_apply *a, struct nl_task_rec *rec);

// It ended otherwise than well, and nobody cancelled it.
bool nl_task_has_failed(const struct nl_task *task);

// ---- ledger.c ----

void nl_ledger_close(struct nl_ledger *ledger);
// Charges `size` to the producer of an ended task. NL_ENOMEM.
int nl_ledger_add(struct nl_state *state, enum nl_ledger_kind kind, const struct nl_task_rec *rec,
                  uint64_t size);
// The task must still be in its table.
void nl_ledger_remove(struct nl_state *state, enum nl_ledger_kind kind,
                      const struct nl_task_rec *rec, uint64_t size);
// The slot of the task that gives way next; there must be one of the kind that `by` counts. It
// belongs to the largest producer, and with NL_BY_TOTAL successes come before failures. Before
// NL_STATE_RULES_SAFE there is only one producer, and age alone decides.
uint32_t nl_ledger_next(const struct nl_state *state, enum nl_ledger_kind kind, enum nl_ranking by);
// Whether the rankings are in order and the accounts add up to `size`.
bool nl_ledger_check(const struct nl_state *state, enum nl_ledger_kind kind, uint64_t size);

// ---- retention.c ----

// Sets the producer of a task that ends, before its run learns of the end.
void nl_retention_assign(const struct nl_state *state, struct nl_task *task);
// Enters a task that has just ended or was loaded in the ledgers. NL_ENOMEM.
int nl_retention_add(struct nl_state *state, const struct nl_task_rec *rec);
// As nl_ledger_remove, from all of them.
void nl_retention_remove(struct nl_state *state, const struct nl_task_rec *rec);
// Moves one of the globals' *_complete_ms past this task.
void nl_retention_mark(const struct nl_state *state, uint64_t *mark, const struct nl_task *task);

// ---- search.c ----

// What is looked for most, in 32 bits; never 0.
uint32_t nl_task_traits(const struct nl_task *task);

// ---- specs.c ----

// Counts the spec of a task that comes in, whatever its state.
void nl_specs_add(struct nl_state *state, struct nl_task_rec *rec);
// As nl_tails_add, nl_tails_remove.
int nl_specs_ended(struct nl_state *state, const struct nl_task_rec *rec);
void nl_specs_remove(struct nl_state *state, const struct nl_task_rec *rec);
// Trims specs of ended tasks until all specs are within bytes_max, at most `limit`. NL_ENOMEM.
int nl_specs_trim(struct nl_apply *a, uint64_t bytes_max, uint32_t limit, uint32_t *ret_trimmed);

// ---- tails.c ----

size_t nl_tail_bytes(const Nodelink__V1__OutputTail *tail);  // NULL: 0
// Counts the tail of a task that has just ended or was loaded. NL_ENOMEM.
int nl_tails_add(struct nl_state *state, const struct nl_task_rec *rec);
// As nl_ledger_remove.
void nl_tails_remove(struct nl_state *state, const struct nl_task_rec *rec);
// Drops tails until all of them are within their bound. NL_ENOMEM.
int nl_tails_trim(struct nl_apply *a);
// Moves the bound to bytes_max, or as near to it as dropping `limit` tails allows. NL_ENOMEM.
int nl_tails_set_max(struct nl_apply *a, uint64_t bytes_max, uint32_t limit, uint32_t *ret_dropped);

// ---- events.c ----

// Part of the commit of a task or agent.
void nl_event_of_task(struct nl_apply *a, const struct nl_task *task, enum nl_task_state old);
void nl_event_of_agent(struct nl_apply *a, const struct nl_agent *agent,
                       enum nl_agent_connection old);
// Appends a copy, and drops the oldest one beyond the limit. NL_ENOMEM.
int nl_event_add(struct nl_state *state, const struct nl_event *event);
void nl_events_close(struct nl_events *events);
int nl_events_freeze(const struct nl_events *events, struct nl_frozen_events *ret);  // NL_ENOMEM
// In order and as hashed; adds their hashes to sum.
bool nl_events_check(const struct nl_state *state, struct nl_sum *sum);

// ---- attempts.c ----

// How an attempt that is over ended.
struct nl_attempt_end {
    enum nl_task_state state;                // terminal
    const char *reason;                      // or NULL
    Nodelink__V1__RetryOn retry_on;          // 0: never followed by another one
    const Nodelink__V1__TaskResult *result;  // or NULL
    const Nodelink__V1__OutputTail *tail;    // or NULL; kept if the task ends
};
// Begins the next attempt if the task may have one, else ends the task. NL_ENOMEM.
int nl_attempt_over(struct nl_apply *a, uint32_t slot, const struct nl_attempt_end *end);
// The earlier of a time and one counted from `created_ms`; 0: neither is set.
uint64_t nl_deadline(uint64_t created_ms, uint64_t by_ms, uint64_t within_ms);
bool nl_attempts_spec_ok(const Nodelink__V1__TaskSpec *spec);

// ---- dedup.c ----

enum nl_dedup_verdict { NL_DEDUP_APPLY, NL_DEDUP_DUPLICATE, NL_DEDUP_REFUSED };
// What to do with the command; for the last two *ret_outcome is what became of it. NL_ENOMEM.
int nl_dedup_begin(struct nl_apply *a, enum nl_dedup_verdict *ret, struct nl_outcome *ret_outcome);
// Records the outcome and drops what the proposer no longer needs.
int nl_dedup_end(struct nl_apply *a);
// Nothing that this proposer has sent applies any more.
int nl_dedup_retire(struct nl_state *state, uint64_t proposer);
int nl_proposer_add(struct nl_state *state, uint64_t id, struct nl_proposer_rec **ret);
// Appends during a restore; sequences must rise.
int nl_proposer_append(struct nl_state *state, struct nl_proposer_rec *rec, struct nl_done done);

// ---- apply.c: for the handlers ----

int nl_apply_done(struct nl_apply *a, enum nl_outcome_code code, uint64_t value);  // NL_OK
void nl_emit_task(struct nl_apply *a, enum nl_effect_kind kind, const struct nl_task *task,
                  enum nl_task_state old);
void nl_emit_agent(struct nl_apply *a, const struct nl_agent *agent, enum nl_agent_connection old);
void nl_emit_node(struct nl_apply *a, const struct nl_node *node);
void nl_emit_run(struct nl_apply *a, const struct nl_run *run);

// ---- apply_*.c ----

// Whether the agent is paused, and the spec does not override that.
bool nl_pause_blocks(const struct nl_state *state, const struct nl_agent *agent,
                     const Nodelink__V1__TaskSpec *spec);
// Whether a task with this spec may be sent to the agent now.
bool nl_agent_takes(const struct nl_state *state, const struct nl_agent *agent,
                    const Nodelink__V1__TaskSpec *spec);
bool nl_agent_has_boot_id(const struct nl_agent *agent, const char *boot_id);
// Before a registration is applied: puts work on hold if it shows that the state was reverted.
int nl_revert_check(struct nl_apply *a, uint32_t agent_slot, const Nodelink__V1__AgentRegister *m);
int nl_hold_agent(struct nl_apply *a, uint32_t agent_slot);
int nl_hold_cluster(struct nl_apply *a);
#define NL_REASON_REVERTED "on hold: the cluster's data was reverted, so it may have run already"
// The start time to record when the agent reports `reported_ms`.
uint64_t nl_task_start_time(const struct nl_state *state, const struct nl_task *task,
                            uint64_t reported_ms);
// The agent takes tasks, and this one waits for no release, reboot or cancellation.
bool nl_task_may_dispatch(const struct nl_state *state, const struct nl_agent *agent,
                          const struct nl_task *task);
// Its agent is paused: ends the task if it is pending and its run skips such agents.
int nl_task_skip_paused(struct nl_apply *a, uint32_t slot);
// Records that a command of these rules applies.
void nl_state_raise_rules(struct nl_state *state, uint32_t rules);
// No stamp of any record is later.
uint64_t nl_state_peak_ms(const struct nl_state *state);
// Moves the task to `to` under this epoch of its agent. A pending task fails instead if its owner
// may no longer start it.
int nl_task_reassign(struct nl_apply *a, uint32_t slot, enum nl_task_state to, uint64_t epoch);
bool nl_task_spec_ok(const Nodelink__V1__TaskSpec *spec);
// The same without being a command: *ret says what became of it.
int nl_task_submit(struct nl_apply *a, const Nodelink__V1__TaskSubmit *m, struct nl_outcome *ret);
// Asks for the end of a task that has none yet. *ret: of the cancel.
int nl_task_cancel(struct nl_apply *a, struct nl_task_rec *rec, const char *reason,
                   struct nl_outcome *ret);

// CONNECTED -> DISCONNECTED.
int nl_agent_disconnect(struct nl_apply *a, uint32_t slot, const char *reason);
// Moves a task on; reason NULL clears it.
int nl_task_move(struct nl_apply *a, uint32_t slot, enum nl_task_state to, const char *reason);

// ---- check.c ----

// What a loaded state's records must be like, O(n). Its hashes, counts, tables and orders were made
// from the records a moment ago and its sum compared with the snapshot's, so they are not checked.
int nl_check_loaded(const struct nl_state *state);
// The same checks. Describes a violation in `why`, and adds the hashes of the events to *sum.
int nl_check_records(const struct nl_state *state, struct nl_sum *sum, char *why, size_t why_size);
bool nl_note_check(struct nl_check *c, const struct nl_rec *rec);

// ---- restore.c ----

int nl_note_load(const struct nl_reader *r, const void *message);

const char *nl_signal_name(int32_t signal);  // "SIGKILL", or NULL

#endif
