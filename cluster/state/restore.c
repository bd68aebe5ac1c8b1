// Restore: the bytes of a snapshot become a new state, which is swapped in only when all of it
// has been verified.

#include "cluster/state/frame.h"
#include "cluster/state/internal.h"
#include "cluster/state/machines.h"
#include "cluster/state/runs/kept.h"
#include "cluster/state/runs/unfinished_index.h"
#include "common/base/buf.h"

#define RECORD_MEMORY_MAX ((size_t)256 << 20)

struct nl_reader {
    struct nl_state *state;  // being built
    struct nl_arena *arena;  // of the message at hand
    struct nl_table *table;  // being loaded
    const uint8_t *data;
    size_t len;
    size_t at;
    const uint8_t *payload;  // of the current message
    size_t payload_len;
    bool repacks;  // a task's hash is not taken from its stored bytes
};

struct frame {
    unsigned type;
    const uint8_t *payload;
    size_t len;
};

static int next_frame(struct nl_reader *r, struct frame *ret) {
    if (r->len - r->at < NL_FRAME_HEAD) {
        return NL_ECORRUPT;
    }
    const uint8_t *head = r->data + r->at;
    size_t len = nl_get_little_endian(head, 4);
    if (r->len - r->at - NL_FRAME_HEAD < len) {
        return NL_ECORRUPT;
    }
    *ret = (struct frame){head[4], head + NL_FRAME_HEAD, len};
    r->at += NL_FRAME_HEAD + len;
    return NL_OK;
}

// The next frame's message, which must be of this type; good until the next one is read.
static int next_message(struct nl_reader *r, enum nl_frame_type type,
                        const ProtobufCMessageDescriptor *descriptor, void *ret) {
    struct frame frame;
    int rv = next_frame(r, &frame);
    if (rv != NL_OK) {
        return rv;
    }
    if (frame.type != type) {
        return NL_ECORRUPT;
    }
    ProtobufCMessage *message =
        nl_arena_decode(r->arena, descriptor, frame.payload, frame.len, RECORD_MEMORY_MAX, &rv);
    r->payload = frame.payload;
    r->payload_len = frame.len;
    if (message != NULL) {
        *(ProtobufCMessage **)ret = message;
    }
    return rv;
}

// ---- records ----

// last: the key before this one in the snapshot, 0 or "" at the beginning; keys must rise.
struct last {
    uint64_t number;
    char id[NL_ACCESS_ID_SIZE];  // the longest kind
};

static bool key_rises(struct last *last, const struct nl_table *table, const void *key) {
    if (table->id_at == 0) {
        uint64_t before = last->number;
        last->number = *(const uint64_t *)key;
        return last->number > before;
    }
    const char *id = *(char *const *)key;
    size_t len = strlen(id);
    bool long_key =
        table->type->frame == NL_FRAME_ACCESS || table->type->frame == NL_FRAME_SCHEDULE_HOST;
    size_t len_max = long_key ? sizeof last->id - 1 : NL_STATE_ID_MAX;
    if (len > len_max || strcmp(last->id, id) >= 0) {
        return false;
    }
    memcpy(last->id, id, len + 1);
    return true;
}

int nl_node_load(const struct nl_reader *r, const void *record) {
    const Nodelink__V1__NodeRecord *m = record;
    struct nl_state *state = r->state;
    struct nl_node_rec *rec;
    int rv = nl_node_add(state, m->node, &rec);
    if (rv != NL_OK || (rv = nl_text_copy(m->name, &rec->node.name)) != NL_OK ||
        (rv = nl_text_copy(m->grpc_address, &rec->node.grpc_address)) != NL_OK ||
        (rv = nl_text_copy(m->version, &rec->node.version)) != NL_OK) {
        return rv;
    }
    rec->node.boot = m->boot;
    rec->node.up = m->up;
    rec->node.changed_ms = m->changed_ms;
    rec->node.backup_failing = m->backup_failing;
    rec->node.certificate_days = m->certificate_days;
    nl_rehash_record(state, r->table, &rec->head);
    return NL_OK;
}

int nl_proposer_load(const struct nl_reader *r, const void *record) {
    const Nodelink__V1__ProposerRecord *m = record;
    struct nl_state *state = r->state;
    struct nl_proposer_rec *rec;
    int rv = nl_proposer_add(state, m->proposer, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    rec->boot = m->boot;
    rec->done_below = m->done_below;
    nl_rehash_record(state, r->table, &rec->head);
    for (size_t i = 0; rv == NL_OK && i < m->n_outcomes; i++) {
        const Nodelink__V1__OutcomeRecord *o = m->outcomes[i];
        if (o->sequence < m->done_below || (i > 0 && o->sequence <= m->outcomes[i - 1]->sequence)) {
            return NL_ECORRUPT;
        }
        rv = nl_proposer_append(state, rec, (struct nl_done){o->sequence, o->value, o->code});
    }
    return rv;
}

int nl_join_token_load(const struct nl_reader *r, const void *record) {
    const Nodelink__V1__JoinTokenRecord *m = record;
    struct nl_state *state = r->state;
    struct nl_join_token_rec *rec;
    if (m->secret_sha256.len != sizeof rec->token.secret_sha256) {
        return NL_ECORRUPT;
    }
    int rv = nl_join_token_add(state, m->id, &rec);
    if (rv != NL_OK ||
        (rv = nl_labels_compact(m->labels, m->n_labels, &rec->token.labels)) != NL_OK) {
        return rv;
    }
    rec->token.n_labels = m->n_labels;
    memcpy(rec->token.secret_sha256, m->secret_sha256.data, sizeof rec->token.secret_sha256);
    rec->token.uses_max = m->uses_max;
    rec->token.uses = m->uses;
    rec->token.expires_ms = m->expires_ms;
    rec->token.created_ms = m->created_ms;
    rec->token.ephemeral_ms = m->ephemeral_ms;
    nl_join_token_commit(state, rec);
    return NL_OK;
}

// What it says is looked at when all is there that it may name (nl_check_loaded).
int nl_note_load(const struct nl_reader *r, const void *message) {
    const struct nl_record_type *type = r->table->type;
    if (r->table == &r->state->unfinished) {
        return nl_unfinished_put(r->state, message);
    }
    return nl_note_put(r->state, r->table, message, type->order != NULL ? type->order(message) : 0);
}

int nl_run_load(const struct nl_reader *r, const void *record) {
    const Nodelink__V1__RunRecord *m = record;
    struct nl_run_rec *rec;
    return m->plan != NULL && m->progress != NULL ? nl_run_add(r->state, m, &rec) : NL_ECORRUPT;
}

static int load_labels(struct nl_state *state, struct nl_agent *agent,
                       const Nodelink__V1__AgentRecord *m) {
    int rv = nl_labels_compact(m->labels, m->n_labels, &agent->labels);
    agent->n_labels = rv == NL_OK ? m->n_labels : 0;
    if (rv == NL_OK && m->n_set_labels > 0) {
        rv = nl_labels_compact(m->set_labels, m->n_set_labels, &agent->set_labels);
        agent->n_set_labels = rv == NL_OK ? m->n_set_labels : 0;
        rv = rv == NL_OK ? nl_agent_join_labels(state, agent) : rv;
    }
    return rv;
}

static int load_agent_texts(struct nl_state *state, struct nl_agent *agent,
                            const Nodelink__V1__AgentRecord *m) {
    int rv = load_labels(state, agent, m);
#define COPY(name) rv = rv == NL_OK ? nl_text_copy(m->name, &agent->name) : rv;
    NL_AGENT_TEXTS(COPY)
    COPY(address)
    COPY(disconnect_reason)
    COPY(paused)
    COPY(host_boot_id)
    COPY(join_token)
    COPY(sealing_certificate)
#undef COPY
    rv = rv == NL_OK ? nl_machines_load(agent, m->machines) : rv;
    return rv == NL_OK ? nl_agent_set_facts(state, agent, m->facts) : rv;
}

static bool load_tokens(struct nl_agent *agent, const Nodelink__V1__AgentRecord *m) {
    if (m->n_token_sha256 > NL_STATE_TOKENS_MAX) {
        return false;
    }
    for (size_t i = 0; i < m->n_token_sha256; i++) {
        if (m->token_sha256[i].len != sizeof agent->token_sha256[i]) {
            return false;
        }
        memcpy(agent->token_sha256[i], m->token_sha256[i].data, sizeof agent->token_sha256[i]);
    }
    agent->tokens = (uint32_t)m->n_token_sha256;
    return true;
}

int nl_agent_load(const struct nl_reader *r, const void *record) {
    const Nodelink__V1__AgentRecord *m = record;
    struct nl_state *state = r->state;
    struct nl_agent_rec *rec;
    if (m->connection < NL_AGENT_NEVER_CONNECTED || m->connection > NL_AGENT_DELETED) {
        return NL_ECORRUPT;
    }
    int rv = nl_agent_add(state, m->id, &rec);
    if (rv != NL_OK || (rv = load_agent_texts(state, &rec->agent, m)) != NL_OK) {
        return rv;
    }
    struct nl_agent *agent = &rec->agent;
    if (!load_tokens(agent, m)) {
        return NL_ECORRUPT;
    }
    agent->connection = (enum nl_agent_connection)m->connection;
#define COPY(name) agent->name = m->name;
    NL_AGENT_NUMBERS(COPY)
#undef COPY
    agent->owner = m->owner;
    agent->owner_boot = m->owner_boot;
    agent->next_order = m->next_order;
    agent->reverted_ms = m->reverted_ms;
    agent->held = m->held;
    agent->loss_reported = m->loss_reported;
    agent->first_order = m->first_order;
    agent->serial = m->serial;
    agent->join_arrival = m->join_arrival;
    agent->boot_arrival = m->boot_arrival;
    nl_agent_count(state, agent, 0);
    nl_rehash_record(state, r->table, &rec->head);
    return agent->connection == NL_AGENT_DELETED ? nl_gone_push(state, rec) : NL_OK;
}

static bool task_message_ok(const Nodelink__V1__TaskRecord *m) {
    return m->state >= NL_TASK_PENDING && m->state <= NL_TASK_CANCELLED && m->spec != NULL &&
           m->spec_sha256.len == 32 && m->has_result == (m->result != NULL);
}

// NULL stays NULL. NL_ENOMEM.
static int copy_message(const void *message, void *ret) {
    void *copy = message == NULL ? NULL : nl_message_compact(message);
    memcpy(ret, &copy, sizeof copy);
    return message != NULL && copy == NULL ? NL_ENOMEM : NL_OK;
}

static int fill_task(struct nl_task *task, const Nodelink__V1__TaskRecord *m) {
    int rv;
    if ((rv = nl_text_copy(m->cancel_reason, &task->cancel_reason)) != NL_OK ||
        (rv = nl_text_copy(m->request_id, &task->request_id)) != NL_OK ||
        (rv = nl_text_copy(m->reason, &task->reason)) != NL_OK ||
        (rv = copy_message(m->spec, &task->spec)) != NL_OK ||
        (rv = copy_message(m->result, &task->result)) != NL_OK ||
        (rv = copy_message(m->late_result, &task->late_result)) != NL_OK ||
        (rv = copy_message(m->earlier, &task->earlier)) != NL_OK ||
        (rv = copy_message(m->tail, &task->tail)) != NL_OK) {
        return rv;
    }
    memcpy(task->spec_sha256, m->spec_sha256.data, sizeof task->spec_sha256);
    task->state = (enum nl_task_state)m->state;
#define COPY(name) task->name = m->name;
    NL_TASK_NUMBERS(COPY)
#undef COPY
    task->wait = (Nodelink__V1__WaitKind)m->wait;
    task->wait_since_ms = m->wait_since_ms;
    task->order = m->order;
    task->producer = m->producer;
    return NL_OK;
}

// Submits with the same id are compared by it. What is left of a trimmed one has another.
static int check_spec_hash(const struct nl_task *task) {
    if (nl_task_is_terminal(task->state) && nl_task_spec_trimmed(task)) {
        return NL_OK;
    }
    int fits = nl_spec_sha256_fits(task->spec, task->spec_sha256);
    return fits < 0 ? fits : fits == 1 ? NL_OK : NL_ECORRUPT;
}

int nl_task_load(const struct nl_reader *r, const void *record) {
    const Nodelink__V1__TaskRecord *m = record;
    struct nl_state *state = r->state;
    if (!task_message_ok(m)) {
        return NL_ECORRUPT;
    }
    struct nl_agent_rec *agent = nl_agent_get(state, m->spec->agent_id);
    if (agent == NULL) {
        return NL_ECORRUPT;
    }
    struct nl_task_rec *rec = nl_task_rec_new(m->id);
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    int rv = fill_task(&rec->task, m);
    rv = rv == NL_OK ? check_spec_hash(&rec->task) : rv;
    if (rv == NL_OK) {
        struct nl_sum hash =
            r->repacks ? nl_hash_task(&rec->task) : nl_hash_task_bytes(r->payload, r->payload_len);
        rv = nl_task_insert_hashed(state, rec, agent->head.slot, hash);
    }
    if (rv != NL_OK) {
        nl_task_rec_free(state, rec);
        return rv;
    }
    agent->agent.tasks_active += !nl_task_is_terminal(rec->task.state);
    return nl_task_is_terminal(rec->task.state) ? nl_retention_add(state, rec) : NL_OK;
}

// Their order is checked with all else that records say of each other (nl_check_loaded).
static int load_event(struct nl_state *state, const Nodelink__V1__EventRecord *m) {
    if ((m->kind != NL_EVENT_TASK && m->kind != NL_EVENT_AGENT) || m->index > state->index) {
        return NL_ECORRUPT;
    }
    return nl_event_add(state, &(struct nl_event){.index = m->index,
                                                  .sequence = m->sequence,
                                                  .kind = (enum nl_event_kind)m->kind,
                                                  .id = m->id,
                                                  .agent_id = m->agent_id,
                                                  .reason = m->reason,
                                                  .state = m->state,
                                                  .old_state = m->old_state,
                                                  .attempt = m->attempt,
                                                  .version = m->version,
                                                  .node = m->node,
                                                  .time_ms = m->time_ms});
}

static int load_table(struct nl_reader *r, uint64_t count) {
    const struct nl_record_type *type = r->table->type;
    struct last last = {0};
    int rv = NL_OK;
    for (uint64_t i = 0; rv == NL_OK && i < count; i++) {
        ProtobufCMessage *m;
        rv = next_message(r, (enum nl_frame_type)type->frame, type->descriptor, &m);
        if (rv == NL_OK) {
            rv = key_rises(&last, r->table, nl_message_key(m)) ? type->load(r, m) : NL_ECORRUPT;
        }
    }
    return rv;
}

static int load_events(struct nl_reader *r, uint64_t count) {
    int rv = NL_OK;
    for (uint64_t i = 0; rv == NL_OK && i < count; i++) {
        Nodelink__V1__EventRecord *m;
        rv = next_message(r, NL_FRAME_EVENT, &nodelink__v1__event_record__descriptor, &m);
        rv = rv == NL_OK ? load_event(r->state, m) : rv;
    }
    return rv;
}

// ---- the orders of tasks ----

// Tasks came by their ids, which is a random order of time. They are sorted beside their records,
// which are seldom in the processor's cache. A tree is named by its agent's slot; 0: of no agent.
#define TREE_OF_FAILED UINT32_MAX

static int compare_places(const void *x, const void *y) {
    const struct nl_node_address *a = x, *b = y;
    if (a->tree != b->tree) {
        return a->tree < b->tree ? -1 : 1;
    }
    if (a->key != b->key) {
        return a->key < b->key ? -1 : 1;
    }
    // Nothing was removed yet: slots are 1..count, and rise with the ids.
    return (a->slot > b->slot) - (a->slot < b->slot);
}

// Those of no agent at the front, the others at the end; returns how many of the former.
static uint32_t collect_places(const struct nl_state *state, enum nl_order_kind kind,
                               struct nl_node_address *places) {
    uint32_t front = 0, back = state->tasks.count;
    for (uint32_t slot = 1; slot <= state->tasks.count; slot++) {
        const struct nl_task *task = &nl_task_at(state, slot)->task;
        const struct nl_link *link = nl_table_link(&state->tasks, slot);
        bool of_agent = kind == NL_ORDER_LIFE && !nl_task_is_terminal(task->state);
        places[of_agent ? --back : front++] = (struct nl_node_address){
            .key = nl_task_order_key(task, kind),
            .slot = slot,
            .hash = link->hash,
            .tree = of_agent                                            ? link->agent
                    : kind == NL_ORDER_LIFE && nl_task_has_failed(task) ? TREE_OF_FAILED
                                                                        : NL_SLOT_NONE};
    }
    return front;
}

#define DIGIT_BITS 11u
#define DIGITS (1u << DIGIT_BITS)

// By one digit of the key less `least`, from one array into the other.
static void sort_by_digit(const struct nl_node_address *from, struct nl_node_address *to,
                          uint32_t n, uint64_t least, unsigned shift) {
    uint32_t at[DIGITS] = {0};
    for (uint32_t i = 0; i < n; i++) {
        at[(from[i].key - least) >> shift & (DIGITS - 1)]++;
    }
    uint32_t sum = 0;
    for (uint32_t d = 0; d < DIGITS; d++) {
        uint32_t count = at[d];
        at[d] = sum;
        sum += count;
    }
    for (uint32_t i = 0; i < n; i++) {
        to[at[(from[i].key - least) >> shift & (DIGITS - 1)]++] = from[i];
    }
}

// By key, keeping the order of equal ones: the keys are stamps within days or weeks of each other,
// so three passes do, where a comparing sort needs twenty.
static struct nl_node_address *sort_by_key(struct nl_node_address *places,
                                           struct nl_node_address *spare, uint32_t n) {
    uint64_t least = UINT64_MAX, most = 0;
    for (uint32_t i = 0; i < n; i++) {
        least = places[i].key < least ? places[i].key : least;
        most = places[i].key > most ? places[i].key : most;
    }
    for (unsigned shift = 0; n > 1 && shift < 64 && (most - least) >> shift != 0;
         shift += DIGIT_BITS) {
        sort_by_digit(places, spare, n, least, shift);
        struct nl_node_address *sorted = spare;
        spare = places;
        places = sorted;
    }
    return places;
}

// Sorted places of one or several trees.
static void build_trees(struct nl_state *state, enum nl_order_kind kind,
                        struct nl_node_address *places, uint32_t n) {
    uint32_t size;
    for (uint32_t at = 0; at < n; at += size) {
        size = 1;
        while (at + size < n && places[at + size].tree == places[at].tree) {
            size++;
        }
        const struct nl_task *task = &nl_task_at(state, places[at].slot)->task;
        *nl_task_order_root(state, task, kind) =
            nl_order_build(&state->tasks, kind, places + at, size);
    }
}

// Sorted places, those of one tree after those of the other.
static void part(const struct nl_node_address *from, struct nl_node_address *to, uint32_t n) {
    uint32_t at = 0;
    for (int failed = 0; failed < 2; failed++) {
        for (uint32_t i = 0; i < n; i++) {
            if ((from[i].tree == TREE_OF_FAILED) == failed) {
                to[at++] = from[i];
            }
        }
    }
}

static void order_tasks(struct nl_state *state, enum nl_order_kind kind,
                        struct nl_node_address *places, struct nl_node_address *spare) {
    uint32_t front = collect_places(state, kind, places);
    uint32_t back = state->tasks.count - front;
    qsort(places + front, back, sizeof *places, compare_places);
    build_trees(state, kind, places + front, back);
    struct nl_node_address *sorted = sort_by_key(places, spare, front);
    if (kind == NL_ORDER_LIFE) {
        part(sorted, sorted == places ? spare : places, front);
        sorted = sorted == places ? spare : places;
    }
    build_trees(state, kind, sorted, front);
}

static int order_all_tasks(struct nl_state *state) {
    size_t n = state->tasks.count;
    struct nl_node_address *places = malloc(2 * n * sizeof *places + 1);
    if (places == NULL) {
        return NL_ENOMEM;
    }
    order_tasks(state, NL_ORDER_ALL, places, places + n);
    order_tasks(state, NL_ORDER_LIFE, places, places + n);
    free(places);
    return NL_OK;
}

// ---- the whole ----

// Verifies the last frame, the sum over all bytes before it, and cuts it off.
static int check_bytes(struct nl_reader *r) {
    const size_t tail = NL_FRAME_HEAD + NL_STATE_HASH_LEN;
    if (r->len < tail) {
        return NL_ECORRUPT;
    }
    struct nl_reader end = {.data = r->data, .len = r->len, .at = r->len - tail};
    struct frame frame;
    if (next_frame(&end, &frame) != NL_OK || frame.type != NL_FRAME_CHECKSUM ||
        frame.len != NL_STATE_HASH_LEN) {
        return NL_ECORRUPT;
    }
    uint8_t checksum[NL_STATE_HASH_LEN];
    nl_sum_bytes(nl_hash_bytes(r->data, r->len - tail), checksum);
    if (memcmp(checksum, frame.payload, sizeof checksum) != 0) {
        return NL_ECORRUPT;
    }
    r->len -= tail;
    return NL_OK;
}

static int check_footer(struct nl_reader *r, uint64_t records) {
    Nodelink__V1__SnapshotFooter *footer = NULL;
    int rv = next_message(r, NL_FRAME_FOOTER, &nodelink__v1__snapshot_footer__descriptor, &footer);
    if (rv != NL_OK) {
        return rv;
    }
    uint8_t hash[NL_STATE_HASH_LEN];
    nl_state_hash(r->state, hash);
    bool ok = footer->records == records && footer->state_hash.len == sizeof hash &&
              memcmp(footer->state_hash.data, hash, sizeof hash) == 0 && r->at == r->len;
    return ok ? NL_OK : NL_ECORRUPT;
}

static int read_body(struct nl_reader *r, const Nodelink__V1__SnapshotHeader *header) {
    if (header->version > NL_SNAPSHOT_VERSION) {
        return NL_EVERSION;
    }
    if (header->version == 0 || header->clock_ms == 0) {
        return NL_ECORRUPT;
    }
    r->state->index = header->index;
    r->state->clock_ms = header->clock_ms;
    r->state->globals = (struct nl_globals){.rules = header->rules,
                                            .clock_peak_ms = header->clock_peak_ms,
                                            .restored = header->restored,
                                            .restored_ms = header->restored_ms,
                                            .reverted_ms = header->reverted_ms,
                                            .failure_sequence = header->failure_sequence,
                                            .failures_complete_ms = header->failures_complete_ms,
                                            .failures_start_ms = header->failures_start_ms,
                                            .last_serial = header->last_serial,
                                            .last_arrival = header->last_arrival,
                                            .tails_bytes_max = header->tails_bytes_max,
                                            .tasks_complete_ms = header->tasks_complete_ms,
                                            .tails_complete_ms = header->tails_complete_ms};
    r->state->access_index = header->index;
    int rv = nl_table_reserve(&r->state->tasks, header->tasks);
    uint64_t records = header->events;
    for (size_t i = 0; rv == NL_OK && i < NL_RECORD_TYPE_COUNT; i++) {
        uint64_t count;
        memcpy(&count, (const char *)header + nl_record_types[i].count_at, sizeof count);
        records += count;
        r->table = &r->state->tables[i];
        rv = load_table(r, count);
    }
    if (rv != NL_OK || (rv = load_events(r, header->events)) != NL_OK ||
        (rv = order_all_tasks(r->state)) != NL_OK) {
        return rv;
    }
    nl_gone_sort(&r->state->gone);
    return check_footer(r, records);
}

static int read_snapshot(struct nl_reader *r) {
    Nodelink__V1__SnapshotHeader *message = NULL;
    int rv = check_bytes(r);
    if (rv != NL_OK) {
        return rv;
    }
    rv = next_message(r, NL_FRAME_HEADER, &nodelink__v1__snapshot_header__descriptor, &message);
    if (rv != NL_OK) {
        return rv;
    }
    const Nodelink__V1__SnapshotHeader header = *message;
    rv = read_body(r, &header);
    rv = rv == NL_OK ? nl_check_loaded(r->state) : rv;
    if (rv == NL_OK) {
        nl_kept_update_all(r->state);
    }
    return rv;
}

static int load_state(const struct nl_state *like, const uint8_t *data, size_t len, bool repacks,
                      struct nl_state **ret) {
    struct nl_state *fresh;
    struct nl_arena arena;
    memset(&arena, 0, offsetof(struct nl_arena, block));
    int rv = nl_state_new(&like->limits, &fresh);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_reader r = {
        .state = fresh, .arena = &arena, .data = data, .len = len, .repacks = repacks};
    rv = read_snapshot(&r);
    nl_arena_reset(&arena);
    if (rv != NL_OK) {
        nl_state_free(fresh);
        return rv;
    }
    *ret = fresh;
    return NL_OK;
}

// Packing each task again for its hash would take a quarter of the time, so the first try hashes
// the stored bytes. The state hash shows whether they were in the form that packing gives.
int nl_state_load(const struct nl_state *like, const uint8_t *data, size_t len,
                  struct nl_state **ret) {
    int rv = load_state(like, data, len, false, ret);
    return rv == NL_ECORRUPT ? load_state(like, data, len, true, ret) : rv;
}

void nl_state_swap(struct nl_state *a, struct nl_state *b) {
    assert(a->snapshot == NULL && b->snapshot == NULL);
    struct nl_state tmp = *a;
    *a = *b;
    *b = tmp;
    b->swaps = a->swaps + 1;
    a->swaps = tmp.swaps + 1;
}

int nl_state_restore(struct nl_state *state, const uint8_t *data, size_t len) {
    struct nl_state *fresh;
    assert(state->snapshot == NULL);
    int rv = nl_state_load(state, data, len, &fresh);
    if (rv == NL_OK) {
        nl_state_swap(state, fresh);
        nl_state_free(fresh);
    }
    return rv;
}
