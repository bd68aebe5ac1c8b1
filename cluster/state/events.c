// What happened lately, for readers that come back: a ring of the last changes of tasks and agents,
// replicated like everything else, so that each node tells the same ones from any position on.
//
// An event is immutable; a snapshot shares it. Recorded from rules 3 on: logs of earlier versions
// come to the state they came to then.

#include "cluster/state/internal.h"

enum { RULES_WITH_EVENTS = 3 };

#define FIRST_CAP 256u
#define BLOCK_BYTES_PER_SLOT 4  // a block then holds about 3% of a full ring

// Events outlive nearly everything that is allocated around them, so separate allocations would
// fragment the heap. They are stored in order in large blocks, each freed with its last event.
struct nl_event_block {
    struct nl_event_block *next;
    size_t size, used;
    uint32_t events;  // that are still in the ring
    alignas(struct nl_event_rec) unsigned char data[];
};

static const struct nl_event_rec *at(const struct nl_events *events, uint32_t i) {
    return events->ring[(events->first + i) % events->cap];
}

// Moves the ring into twice the room. NL_ENOMEM.
static int grow(struct nl_events *events, uint32_t max) {
    uint32_t cap = events->cap == 0 ? FIRST_CAP : 2 * events->cap;
    cap = cap < max ? cap : max;
    const struct nl_event_rec **ring = malloc(cap * sizeof *ring);
    if (ring == NULL) {
        return NL_ENOMEM;
    }
    for (uint32_t i = 0; i < events->count; i++) {
        ring[i] = at(events, i);
    }
    free((void *)(uintptr_t)events->ring);
    events->ring = ring;
    events->first = 0;
    events->cap = cap;
    return NL_OK;
}

static size_t text_size(const char *text) {
    return text != NULL && text[0] != '\0' ? strlen(text) + 1 : 0;
}

static const char *put_text(char **to, const char *text) {
    size_t size = text_size(text);
    if (size == 0) {
        return NULL;
    }
    char *copy = *to;
    memcpy(copy, text, size);
    *to += size;
    return copy;
}

static int add_block(struct nl_events *events, size_t size_min) {
    size_t size = (size_t)events->cap * BLOCK_BYTES_PER_SLOT;
    if (size < size_min) {
        size = size_min;
    }
    struct nl_event_block *block = malloc(sizeof *block + size);
    if (block == NULL) {
        return NL_ENOMEM;
    }
    *block = (struct nl_event_block){.size = size};
    if (events->newest == NULL) {
        events->oldest = block;
    } else {
        events->newest->next = block;
    }
    events->newest = block;
    return NL_OK;
}

static struct nl_event_rec *allocate_record(struct nl_events *events, size_t text_bytes) {
    const size_t unit = alignof(struct nl_event_rec);
    size_t size = (sizeof(struct nl_event_rec) + text_bytes + unit - 1) / unit * unit;
    bool fits = events->newest != NULL && size <= events->newest->size - events->newest->used;
    if (!fits && add_block(events, size) != NL_OK) {
        return NULL;
    }
    struct nl_event_block *block = events->newest;
    void *rec = block->data + block->used;
    block->used += size;
    block->events++;
    return rec;
}

static struct nl_event_rec *rec_new(struct nl_events *events, const struct nl_event *event) {
    struct nl_event_rec *rec = allocate_record(
        events, text_size(event->id) + text_size(event->agent_id) + text_size(event->reason));
    if (rec == NULL) {
        return NULL;
    }
    char *text = rec->text;
    rec->event = *event;
    rec->event.id = put_text(&text, event->id);
    rec->event.agent_id = put_text(&text, event->agent_id);
    rec->event.reason = put_text(&text, event->reason);
    rec->hash = nl_hash_event(&rec->event);
    return rec;
}

static void drop_oldest(struct nl_state *state) {
    struct nl_events *events = &state->events;
    assert(events->count > 0);
    const struct nl_event_rec *rec = at(events, 0);
    nl_sum_sub(&state->sum, rec->hash);
    events->first = (events->first + 1) % events->cap;
    events->count--;
    struct nl_event_block *block = events->oldest;
    if (--block->events == 0) {
        assert(block != events->newest);  // the event that replaces this one is already stored
        events->oldest = block->next;
        nl_release(state, block);
    }
}

int nl_event_add(struct nl_state *state, const struct nl_event *event) {
    struct nl_events *events = &state->events;
    uint32_t max = state->limits.events_max;
    int rv = nl_grave_reserve(state);
    if (rv == NL_OK && events->count == events->cap && events->cap < max) {
        rv = grow(events, max);
    }
    struct nl_event_rec *rec = rv == NL_OK ? rec_new(events, event) : NULL;
    if (rec == NULL) {
        return NL_ENOMEM;
    }
    if (events->count == max) {
        drop_oldest(state);
    }
    events->ring[(events->first + events->count) % events->cap] = rec;
    events->count++;
    nl_sum_add(&state->sum, rec->hash);
    return NL_OK;
}

void nl_events_close(struct nl_events *events) {
    while (events->oldest != NULL) {
        struct nl_event_block *block = events->oldest;
        events->oldest = block->next;
        free(block);
    }
    free((void *)(uintptr_t)events->ring);
    *events = (struct nl_events){0};
}

// ---- recording -------------------------------------------------------------

// In the middle of a change nothing can fail any more: apply asks for a->failed at its end.
static void record(struct nl_apply *a, struct nl_event *event) {
    const struct nl_events *events = &a->state->events;
    const struct nl_event *last = events->count > 0 ? &at(events, events->count - 1)->event : NULL;
    event->index = a->index;
    event->sequence = last != NULL && last->index == a->index ? last->sequence + 1 : 1;
    event->time_ms = a->state->clock_ms;
    if (nl_event_add(a->state, event) != NL_OK) {
        a->failed = NL_ENOMEM;
    }
}

void nl_event_of_task(struct nl_apply *a, const struct nl_task *task, enum nl_task_state old) {
    // What an ended task still changes (a late result, its tail) is nobody's news.
    if (a->command->rules < RULES_WITH_EVENTS || (task->state == old && nl_task_is_terminal(old))) {
        return;
    }
    record(a, &(struct nl_event){.kind = NL_EVENT_TASK,
                                 .id = task->id,
                                 .agent_id = task->spec->agent_id,
                                 .reason = task->reason,
                                 .state = (uint32_t)task->state,
                                 .old_state = (uint32_t)old,
                                 .attempt = task->attempt,
                                 .version = task->version});
}

void nl_event_of_agent(struct nl_apply *a, const struct nl_agent *agent,
                       enum nl_agent_connection old) {
    bool registered = a->registered;
    a->registered = false;
    if (a->command->rules < RULES_WITH_EVENTS || (agent->connection == old && !registered)) {
        return;
    }
    bool away = agent->connection != NL_AGENT_CONNECTED;
    record(a, &(struct nl_event){.kind = NL_EVENT_AGENT,
                                 .id = agent->id,
                                 .reason = away ? agent->disconnect_reason : NULL,
                                 .state = (uint32_t)agent->connection,
                                 .old_state = (uint32_t)old,
                                 .node = agent->owner,
                                 .version = agent->epoch});
}

// ---- queries ---------------------------------------------------------------

static bool is_after(const struct nl_event *event, uint64_t index, uint32_t sequence) {
    return event->index > index || (event->index == index && event->sequence > sequence);
}

uint32_t nl_state_event_first(const struct nl_state *state, uint64_t index, uint32_t sequence) {
    const struct nl_events *events = &state->events;
    uint32_t low = 0, high = events->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (is_after(&at(events, middle)->event, index, sequence)) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return low;
}

const struct nl_event *nl_state_event(const struct nl_state *state, uint32_t n) {
    return n < state->events.count ? &at(&state->events, n)->event : NULL;
}

bool nl_state_events_complete(const struct nl_state *state, uint64_t index, uint32_t sequence) {
    const struct nl_events *events = &state->events;
    if (events->count < state->limits.events_max) {
        return true;
    }
    // Those of one entry are numbered without holes, so nothing is between n and n + 1.
    const struct nl_event *oldest = &at(events, 0)->event;
    bool next = oldest->index == index && oldest->sequence == sequence + 1;
    return next || !is_after(oldest, index, sequence);
}

// ---- snapshots, check ------------------------------------------------------

int nl_events_freeze(const struct nl_events *events, struct nl_frozen_events *ret) {
    ret->list = malloc(events->count * sizeof *ret->list + 1);
    if (ret->list == NULL) {
        return NL_ENOMEM;
    }
    for (uint32_t i = 0; i < events->count; i++) {
        ret->list[i] = at(events, i);
    }
    ret->count = events->count;
    return NL_OK;
}

bool nl_events_check(const struct nl_state *state, struct nl_sum *sum) {
    const struct nl_events *events = &state->events;
    uint64_t index = 0;
    uint32_t sequence = 0;
    if (events->count > state->limits.events_max) {
        return false;
    }
    for (uint32_t i = 0; i < events->count; i++) {
        const struct nl_event_rec *rec = at(events, i);
        const struct nl_event *event = &rec->event;
        bool next = event->index == index ? event->sequence == sequence + 1
                                          : i == 0 || event->sequence == 1;
        if (!is_after(event, index, sequence) || !next || event->sequence == 0 ||
            event->id == NULL || event->time_ms > nl_state_peak_ms(state) ||
            !nl_sum_equal(rec->hash, nl_hash_event(event))) {
            return false;
        }
        nl_sum_add(sum, rec->hash);
        index = event->index;
        sequence = event->sequence;
    }
    return true;
}
