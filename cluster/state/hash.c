// The state's hash: the sum of the hashes of all records, so that it follows each change in O(1)
// and doesn't depend on the order of insertion.

// Inlined, so that the state fits on the stack whatever the library's version.
#define XXH_INLINE_ALL
#include <xxhash.h>

#include "cluster/state/internal.h"

// Seeds are constants: every replica must come to the same numbers.
#define ID_SEED 0x6e6f64656c696e6bULL

// Tags of what is hashed. Those of the record types come from registry.h.
#define ITEM(ID, table, frame, tag, ...) ITEM_##ID = (tag),
enum item {
    ITEM_OUTCOME = 3,
    ITEM_STATE = 6,
    ITEM_EVENT = 7,
    ITEM_PROGRESS = 12,
    NL_RECORD_TYPES(ITEM, ITEM)
};

// protobuf-c gives a record's encoding in many small pieces. Nearly every record fits into `data`
// and is hashed there at once; a larger one is streamed. Nothing is allocated, so hashing can't
// fail.
struct feed {
    ProtobufCBuffer buffer;
    size_t len;
    bool streaming;
    uint8_t data[1024];
    XXH3_state_t hash;
};

static void feed_append(ProtobufCBuffer *buffer, size_t len, const uint8_t *data) {
    struct feed *feed = NL_CONTAINER(buffer, struct feed, buffer);
    if (!feed->streaming && len <= sizeof feed->data - feed->len) {
        memcpy(feed->data + feed->len, data, len);
        feed->len += len;
        return;
    }
    if (!feed->streaming) {
        feed->streaming = true;
        XXH3_128bits_reset(&feed->hash);
        XXH3_128bits_update(&feed->hash, feed->data, feed->len);
    }
    XXH3_128bits_update(&feed->hash, data, len);
}

static void feed_begin(struct feed *feed, enum item item) {
    feed->buffer.append = feed_append;
    feed->streaming = false;
    feed->data[0] = (uint8_t)item;
    feed->len = 1;
}

static struct nl_sum feed_end(const struct feed *feed) {
    XXH128_hash_t h =
        feed->streaming ? XXH3_128bits_digest(&feed->hash) : XXH3_128bits(feed->data, feed->len);
    return (struct nl_sum){.lo = h.low64, .hi = h.high64};
}

static struct nl_sum hash_message(enum item item, const ProtobufCMessage *message) {
    struct feed feed;
    feed_begin(&feed, item);
    protobuf_c_message_pack_to_buffer(message, &feed.buffer);
    return feed_end(&feed);
}

uint32_t nl_hash_id(const char *id) {
    return (uint32_t)XXH3_64bits_withSeed(id, strlen(id), ID_SEED);
}

struct nl_sum nl_hash_bytes(const void *data, size_t len) {
    XXH128_hash_t h = XXH3_128bits(data, len);
    return (struct nl_sum){.lo = h.low64, .hi = h.high64};
}

#define PACED_PIECE ((size_t)1 << 20)

struct nl_sum nl_hash_paced(const void *data, size_t len, struct nl_pace *pace) {
    XXH3_state_t hash;
    XXH3_128bits_reset(&hash);
    for (size_t at = 0; at < len; at += PACED_PIECE) {
        size_t n = len - at < PACED_PIECE ? len - at : PACED_PIECE;
        XXH3_128bits_update(&hash, (const uint8_t *)data + at, n);
        nl_pace_step(pace, 1024);
    }
    XXH128_hash_t h = XXH3_128bits_digest(&hash);
    return (struct nl_sum){.lo = h.low64, .hi = h.high64};
}

struct nl_sum nl_hash_record(const struct nl_table *table, const struct nl_rec *rec) {
    const struct nl_record_type *type = table->type;
    if (type->hash_tag == ITEM_RUN) {  // in two parts, because only the small one changes
        const struct nl_run *run = &NL_CONTAINER(rec, struct nl_run_rec, head)->run;
        return nl_hash_run(run, nl_hash_run_plan(run));
    }
    struct nl_record_message message;
    return hash_message((enum item)type->hash_tag, type->message(rec, &message));
}

struct nl_sum nl_hash_run_plan(const struct nl_run *run) {
    Nodelink__V1__RunRecord record;
    Nodelink__V1__RunProgress progress;
    nl_run_to_message(run, &record, &progress);
    record.progress = NULL;
    return hash_message(ITEM_RUN, &record.base);
}

static struct nl_sum hash_run_progress(const struct nl_run *run) {
    Nodelink__V1__RunRecord record;
    Nodelink__V1__RunProgress progress;
    nl_run_to_message(run, &record, &progress);
    record.plan = NULL;
    return hash_message(ITEM_PROGRESS, &record.base);
}

// The progress of an open run has two bytes for each host and changes with every result. It is
// therefore hashed only when the state's hash is asked for.
struct nl_sum nl_hash_run(const struct nl_run *run, struct nl_sum plan_hash) {
    if (run->finished_ms != 0) {
        nl_sum_add(&plan_hash, hash_run_progress(run));
    }
    return plan_hash;
}

struct nl_sum nl_hash_task(const struct nl_task *task) {
    Nodelink__V1__TaskRecord record;
    nl_task_to_message(task, &record);
    return hash_message(ITEM_TASK, &record.base);
}

struct nl_sum nl_hash_task_bytes(const uint8_t *data, size_t len) {
    struct feed feed;
    feed_begin(&feed, ITEM_TASK);
    feed_append(&feed.buffer, len, data);
    return feed_end(&feed);
}

struct nl_sum nl_hash_event(const struct nl_event *event) {
    Nodelink__V1__EventRecord record;
    nl_event_to_message(event, &record);
    return hash_message(ITEM_EVENT, &record.base);
}

struct nl_sum nl_hash_done(const struct nl_proposer_rec *proposer, const struct nl_done *done) {
    Nodelink__V1__OutcomeRecord outcome;
    Nodelink__V1__OutcomeRecord *outcomes[1] = {&outcome};
    struct nl_record_message m;
    nl_done_to_message(done, &outcome);
    nl_proposer_message(proposer, &m);
    m.proposer.done_below = 0;  // it moves with every acknowledgement, the outcome doesn't
    m.proposer.n_outcomes = 1;
    m.proposer.outcomes = outcomes;
    return hash_message(ITEM_OUTCOME, &m.proposer.base);
}

struct nl_sum nl_hash_final(const struct nl_state *state) {
    struct nl_sum sum = state->sum;
    Nodelink__V1__SnapshotHeader header = NODELINK__V1__SNAPSHOT_HEADER__INIT;
    header.clock_ms = state->clock_ms;
    nl_globals_to_message(&state->globals, &header);
    nl_sum_add(&sum, hash_message(ITEM_STATE, &header.base));
    const struct nl_run *run = NULL;
    while ((run = nl_state_run_open_next(state, run)) != NULL) {
        nl_sum_add(&sum, hash_run_progress(run));
    }
    return sum;
}

void nl_sum_add(struct nl_sum *sum, struct nl_sum item) {
    sum->lo += item.lo;
    sum->hi += item.hi + (sum->lo < item.lo);
}

void nl_sum_sub(struct nl_sum *sum, struct nl_sum item) {
    sum->hi -= item.hi + (sum->lo < item.lo);
    sum->lo -= item.lo;
}

bool nl_sum_equal(struct nl_sum a, struct nl_sum b) {
    return a.lo == b.lo && a.hi == b.hi;
}

void nl_sum_bytes(struct nl_sum sum, uint8_t out[NL_STATE_HASH_LEN]) {
    for (int i = 0; i < 8; i++) {
        out[i] = (uint8_t)(sum.hi >> (56 - 8 * i));
        out[8 + i] = (uint8_t)(sum.lo >> (56 - 8 * i));
    }
}

void nl_rehash(struct nl_state *state, struct nl_rec *rec, struct nl_sum hash) {
    nl_sum_sub(&state->sum, rec->hash);
    nl_sum_add(&state->sum, hash);
    rec->hash = hash;
}

void nl_rehash_record(struct nl_state *state, const struct nl_table *table, struct nl_rec *rec) {
    nl_rehash(state, rec, nl_hash_record(table, rec));
}
