// Snapshots: freezing a view on the owner's thread, writing it on any.

#include "cluster/state/frame.h"
#include "cluster/state/internal.h"
#include "cluster/state/planted.h"
#include "common/base/buf.h"

// ---- begin, end ----

static int freeze(const struct nl_table *table, struct nl_frozen *ret) {
    size_t size = table->pages_used * sizeof(struct nl_page *);
    ret->pages = malloc(size + 1);
    if (ret->pages == NULL) {
        return NL_ENOMEM;
    }
    if (size > 0) {
        memcpy(ret->pages, table->pages, size);
    }
    ret->pages_used = table->pages_used;
    ret->count = table->count;
    return NL_OK;
}

void nl_state_snapshot_free(struct nl_state_snapshot *snapshot) {
    nl_graves_free(snapshot->graves, &snapshot->pace);
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        free(snapshot->tables[i].pages);
    }
    free((void *)(uintptr_t)snapshot->events.list);
    free(snapshot);
}

int nl_state_snapshot_begin(struct nl_state *state, struct nl_state_snapshot **ret) {
    assert(state->snapshot == NULL);
    struct nl_state_snapshot *snapshot = calloc(1, sizeof *snapshot);
    if (snapshot == NULL) {
        return NL_ENOMEM;
    }
    snapshot->index = state->index;
    snapshot->clock_ms = state->clock_ms;
    snapshot->globals = state->globals;
    snapshot->hash = nl_hash_final(state);
    int rv = nl_events_freeze(&state->events, &snapshot->events);
    for (size_t i = 0; rv == NL_OK && i < NL_RECORD_TYPE_COUNT; i++) {
        rv = freeze(&state->tables[i], &snapshot->tables[i]);
    }
    if (rv != NL_OK) {
        nl_state_snapshot_free(snapshot);
        return NL_ENOMEM;
    }
    // Everything made so far is of an older generation from here on: frozen.
    state->generation++;
    state->snapshot = snapshot;
    *ret = snapshot;
    return NL_OK;
}

void nl_state_snapshot_detach(struct nl_state *state, struct nl_state_snapshot *snapshot) {
    assert(state->snapshot == snapshot);
    state->snapshot = NULL;
    snapshot->graves = state->graves;
    state->graves = NULL;
}

void nl_state_snapshot_end(struct nl_state *state, struct nl_state_snapshot *snapshot) {
    nl_state_snapshot_detach(state, snapshot);
    nl_state_snapshot_free(snapshot);
}

void nl_state_snapshot_pace(struct nl_state_snapshot *snapshot, void (*pause)(void *user),
                            void *user) {
    snapshot->pace = (struct nl_pace){.pause = pause, .user = user};
}

// ---- sorting ----

// What one step of the pace stands for is a comparison; these take some of them.
#define STEPS_OF_PAGE 256u
#define STEPS_OF_RECORD 8u

struct key {
    uint64_t first;    // number, or the first 8 bytes of the id: most comparisons end here
    const char *rest;  // the rest of a longer id, or NULL
    const struct nl_rec *rec;
};

static int compare_keys(const void *x, const void *y, void *pace) {
    const struct key *a = x, *b = y;
    nl_pace_step(pace, 1);
    if (a->first != b->first) {
        return a->first < b->first ? -1 : 1;
    }
    return strcmp(a->rest, b->rest);
}

static struct key key_of_id(const struct nl_rec *rec, const char *id) {
    struct key key = {.rest = id, .rec = rec};
    for (int shift = 56; shift >= 0; shift -= 8) {
        key.first |= (uint64_t)(uint8_t)*key.rest << shift;
        key.rest += *key.rest != '\0';
    }
    return key;
}

static struct key key_of(const struct nl_record_type *type, const struct nl_rec *rec) {
    const void *key = (const char *)rec + type->key_at;
    return type->descriptor->fields[0].type == PROTOBUF_C_TYPE_STRING
               ? key_of_id(rec, *(char *const *)key)
               : (struct key){*(const uint64_t *)key, "", rec};
}

// All records of the view, sorted; owned. NULL: no memory.
static struct key *sorted(const struct nl_frozen *view, const struct nl_record_type *type,
                          struct nl_pace *pace) {
    struct key *keys = malloc(view->count * sizeof *keys + 1);
    if (keys == NULL) {
        return NULL;
    }
    uint32_t n = 0;
    for (uint32_t p = 0; p < view->pages_used; p++) {
        nl_pace_step(pace, STEPS_OF_PAGE);
        for (uint32_t i = 0; i < NL_PAGE_SLOTS; i++) {
            const struct nl_rec *rec = view->pages[p]->slots[i];
            if (rec != NULL) {
                keys[n++] = key_of(type, rec);
            }
        }
    }
    assert(n == view->count);
    qsort_r(keys, n, sizeof *keys, compare_keys, pace);
    return keys;
}

// ---- writing ----

struct out {
    uint8_t *data;
    size_t len, cap;
};

static int out_reserve(struct out *out, size_t extra) {
    if (out->cap - out->len >= extra) {
        return NL_OK;
    }
    size_t cap = out->cap + out->cap / 2 + extra + 4096;
    uint8_t *data = realloc(out->data, cap);
    if (data == NULL) {
        return NL_ENOMEM;
    }
    out->data = data;
    out->cap = cap;
    return NL_OK;
}

// Room for one frame's payload is reserved and its head written.
static int put_head(struct out *out, enum nl_frame_type type, size_t len) {
    assert(len <= UINT32_MAX);
    if (out_reserve(out, NL_FRAME_HEAD + len) != NL_OK) {
        return NL_ENOMEM;
    }
    uint8_t *head = out->data + out->len;
    nl_put_little_endian(head, len, 4);
    head[4] = (uint8_t)type;
    out->len += NL_FRAME_HEAD;
    return NL_OK;
}

static int put(struct out *out, enum nl_frame_type type, const ProtobufCMessage *message) {
    size_t len = protobuf_c_message_get_packed_size(message);
    int rv = put_head(out, type, len);
    if (rv == NL_OK) {
        out->len += protobuf_c_message_pack(message, out->data + out->len);
    }
    return rv;
}

static int put_proposer(struct out *out, const struct nl_proposer_rec *rec) {
    struct nl_record_message message;
    nl_proposer_message(rec, &message);
    Nodelink__V1__ProposerRecord record = message.proposer;
    Nodelink__V1__OutcomeRecord *outcomes = malloc(rec->count * sizeof *outcomes + 1);
    record.outcomes = malloc(rec->count * sizeof *record.outcomes + 1);
    int rv = NL_ENOMEM;
    if (outcomes != NULL && record.outcomes != NULL) {
        for (uint32_t i = 0; i < rec->count; i++) {
            nl_done_to_message(&rec->done[rec->first + i], &outcomes[i]);
            record.outcomes[i] = &outcomes[i];
        }
        record.n_outcomes = NL_PLANTED_DEFECT("no-dedup-in-snapshot") ? 0 : rec->count;
        rv = put(out, NL_FRAME_PROPOSER, &record.base);
    }
    free(outcomes);
    free(record.outcomes);
    return rv;
}

static int put_record(struct out *out, const struct nl_record_type *type,
                      const struct nl_rec *rec) {
    struct nl_record_message message;
    return type->frame == NL_FRAME_PROPOSER
               ? put_proposer(out, NL_CONTAINER(rec, struct nl_proposer_rec, head))
               : put(out, (enum nl_frame_type)type->frame, type->message(rec, &message));
}

// After this many records the size of the others is foreseen.
#define SAMPLE 1024u

// Room for the rest, which will be about like what was written so far: a buffer that grows by
// halves moves hundreds of megabytes, and whoever maps memory meanwhile has to wait.
static int reserve_rest(struct out *out, size_t sample, uint32_t rest) {
    return out_reserve(out, sample / SAMPLE * 17 / 16 * rest);
}

static int put_all(struct out *out, const struct nl_record_type *type, const struct nl_frozen *view,
                   struct nl_pace *pace) {
    struct key *keys = sorted(view, type, pace);
    int rv = keys == NULL ? NL_ENOMEM : NL_OK;
    size_t begin = out->len;
    for (uint32_t i = 0; rv == NL_OK && i < view->count; i++) {
        if (i == SAMPLE && (rv = reserve_rest(out, out->len - begin, view->count - i)) != NL_OK) {
            break;
        }
        rv = put_record(out, type, keys[i].rec);
        nl_pace_step(pace, STEPS_OF_RECORD);
    }
    free(keys);
    return rv;
}

static int put_events(struct out *out, const struct nl_frozen_events *events,
                      struct nl_pace *pace) {
    int rv = NL_OK;
    for (uint32_t i = 0; rv == NL_OK && i < events->count; i++) {
        Nodelink__V1__EventRecord record;
        nl_event_to_message(&events->list[i]->event, &record);
        rv = put(out, NL_FRAME_EVENT, &record.base);
        nl_pace_step(pace, STEPS_OF_RECORD);
    }
    return rv;
}

static int put_header(struct out *out, const struct nl_state_snapshot *snapshot) {
    Nodelink__V1__SnapshotHeader header = NODELINK__V1__SNAPSHOT_HEADER__INIT;
    header.version = NL_SNAPSHOT_VERSION;
    header.index = snapshot->index;
    header.clock_ms = snapshot->clock_ms;
    nl_globals_to_message(&snapshot->globals, &header);
    header.events = snapshot->events.count;
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        const uint64_t count = snapshot->tables[i].count;
        memcpy((char *)&header + nl_record_types[i].count_at, &count, sizeof count);
    }
    return put(out, NL_FRAME_HEADER, &header.base);
}

static int put_end(struct out *out, struct nl_state_snapshot *snapshot) {
    uint8_t hash[NL_STATE_HASH_LEN];
    nl_sum_bytes(snapshot->hash, hash);
    Nodelink__V1__SnapshotFooter footer = NODELINK__V1__SNAPSHOT_FOOTER__INIT;
    footer.state_hash.data = hash;
    footer.state_hash.len = sizeof hash;
    footer.records = snapshot->events.count;
    for (size_t i = 0; i < NL_RECORD_TYPE_COUNT; i++) {
        footer.records += snapshot->tables[i].count;
    }
    int rv = put(out, NL_FRAME_FOOTER, &footer.base);
    if (rv != NL_OK) {
        return rv;
    }
    // The state's hash doesn't cover the index, so the bytes have a sum of their own.
    struct nl_sum checksum = nl_hash_paced(out->data, out->len, &snapshot->pace);
    rv = put_head(out, NL_FRAME_CHECKSUM, NL_STATE_HASH_LEN);
    if (rv == NL_OK) {
        nl_sum_bytes(checksum, out->data + out->len);
        out->len += NL_STATE_HASH_LEN;
    }
    return rv;
}

int nl_state_snapshot_write(struct nl_state_snapshot *snapshot, uint8_t **ret, size_t *ret_len) {
    struct out out = {0};
    int rv = put_header(&out, snapshot);
    for (size_t i = 0; rv == NL_OK && i < NL_RECORD_TYPE_COUNT; i++) {
        rv = put_all(&out, &nl_record_types[i], &snapshot->tables[i], &snapshot->pace);
    }
    if (rv != NL_OK || (rv = put_events(&out, &snapshot->events, &snapshot->pace)) != NL_OK ||
        (rv = put_end(&out, snapshot)) != NL_OK) {
        free(out.data);
        return rv;
    }
    *ret = out.data;
    *ret_len = out.len;
    return NL_OK;
}
