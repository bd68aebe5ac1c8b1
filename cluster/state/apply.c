// One command from its bytes to its effects.

#include "cluster/state/edits.h"
#include "cluster/state/internal.h"
#include "cluster/state/notify_internal.h"
#include "cluster/state/runs/ownerless.h"
#include "cluster/state/turns.h"

int nl_apply_done(struct nl_apply *a, enum nl_outcome_code code, uint64_t value) {
    a->outcome = (struct nl_outcome){code, value};
    return NL_OK;
}

static void emit(struct nl_apply *a, struct nl_effect *effect) {
    if (a->effect != NULL) {
        effect->command = a->command;
        a->effect(a->user, effect);
    }
}

void nl_emit_task(struct nl_apply *a, enum nl_effect_kind kind, const struct nl_task *task,
                  enum nl_task_state old) {
    if (kind == NL_EFFECT_TASK) {
        nl_event_of_task(a, task, old);
    }
    emit(a, &(struct nl_effect){.kind = kind, .index = a->index, .task = task, .old_state = old});
}

void nl_emit_agent(struct nl_apply *a, const struct nl_agent *agent, enum nl_agent_connection old) {
    bool other_instance = a->other_instance;
    bool registered = a->registered;  // the event takes it
    uint64_t old_owner = a->old_owner;
    a->other_instance = false;
    a->old_owner = 0;
    nl_event_of_agent(a, agent, old);
    emit(a, &(struct nl_effect){.kind = NL_EFFECT_AGENT,
                                .index = a->index,
                                .agent = agent,
                                .old_connection = old,
                                .other_instance = other_instance,
                                .registered = registered,
                                .old_owner = old_owner});
}

void nl_emit_node(struct nl_apply *a, const struct nl_node *node) {
    emit(a, &(struct nl_effect){.kind = NL_EFFECT_NODE, .index = a->index, .node = node});
}

void nl_emit_run(struct nl_apply *a, const struct nl_run *run) {
    emit(a, &(struct nl_effect){.kind = NL_EFFECT_RUN, .index = a->index, .run = run});
}

static void emit_outcome(struct nl_apply *a, bool duplicate) {
    emit(a, &(struct nl_effect){.kind = NL_EFFECT_OUTCOME,
                                .index = a->index,
                                .proposer = a->command->proposer,
                                .boot = a->command->boot,
                                .sequence = a->command->sequence,
                                .outcome = a->outcome,
                                .duplicate = duplicate});
}

int nl_apply_dispatch(struct nl_apply *a) {
    const Nodelink__V1__Command *c = a->command;
    if (!nl_state_revision_ok(a->state, c)) {
        return nl_apply_done(a, NL_OUTCOME_STALE, 0);
    }
    switch (c->body_case) {
        case NODELINK__V1__COMMAND__BODY_NOOP:
            return nl_apply_done(a, NL_OUTCOME_OK, 0);
#define CASE(ID, member, message, function) \
    case NODELINK__V1__COMMAND__BODY_##ID:  \
        return function(a, c->member);
            NL_STATE_COMMANDS(CASE)
#undef CASE
        default:
            return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
}

// Advances the state's time and feature version to those of the command.
static int advance_state(struct nl_state *state, const Nodelink__V1__Command *command) {
    bool reported_stops = nl_state_has(state, NL_FEATURE_NOTIFY_STOPS);
    bool first_after_hold = state->globals.failures_complete_ms == UINT64_MAX;
    if (command->time_ms > state->clock_ms) {
        state->clock_ms = command->time_ms;
    }
    nl_state_raise_rules(state, command->rules);
    if (state->globals.failures_complete_ms > state->clock_ms) {  // after a restore or a rewind
        state->globals.failures_complete_ms = state->clock_ms;
    }
    // A restore is reported here because the restored state has the time and the feature version of
    // its backup.
    return first_after_hold || !reported_stops ? nl_notify_restored(state) : NL_OK;
}

static bool has_gained(const struct nl_state *state, uint32_t old_rules, enum nl_feature feature) {
    return old_rules < feature && nl_state_has(state, feature);
}

// Derives what the features that have just taken effect would have recorded earlier.
static int migrate(struct nl_apply *a, uint32_t old_rules) {
    int rv = has_gained(a->state, old_rules, NL_FEATURE_TURNS) ? nl_turns_migrate(a) : NL_OK;
    if (rv == NL_OK && has_gained(a->state, old_rules, NL_FEATURE_HOST_PHASES)) {
        rv = nl_runs_upgrade(a);
    }
    if (rv == NL_OK && has_gained(a->state, old_rules, NL_FEATURE_KNOWN_GOOD)) {
        rv = nl_unfinished_upgrade(a->state);
    }
    if (rv == NL_OK && has_gained(a->state, old_rules, NL_FEATURE_OWNERLESS_RUNS)) {
        rv = nl_runs_stop_ownerless(a);
    }
    return rv;
}

static int apply_new(struct nl_apply *a) {
    struct nl_state *state = a->state;
    uint32_t old_rules = state->globals.rules;
    state->scopes.no_memory = false;
    int rv = advance_state(state, a->command);
    rv = rv == NL_OK ? migrate(a, old_rules) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    // Text that isn't UTF-8 could not be sent to a client in a string field.
    rv = nl_message_utf8_ok(&a->command->base) ? nl_apply_dispatch(a)
                                               : nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    rv = rv == NL_OK ? nl_runs_go_on(a) : rv;
    rv = rv == NL_OK ? a->failed : rv;
    rv = state->scopes.no_memory ? NL_ENOMEM : rv;
    return rv == NL_OK ? nl_dedup_end(a) : rv;
}

static int apply_command(struct nl_apply *a) {
    enum nl_dedup_verdict verdict;
    int rv = nl_dedup_begin(a, &verdict, &a->outcome);
    if (rv == NL_OK && verdict == NL_DEDUP_APPLY) {
        rv = apply_new(a);
    }
    if (rv == NL_OK) {
        emit_outcome(a, verdict == NL_DEDUP_DUPLICATE);
    }
    return rv;
}

// A command that is decoded. The parts of a large one share a few blocks, because allocating and
// freeing each of them would take a long time.
struct decoded {
    Nodelink__V1__Command *command;
    struct nl_arena *arena;  // or NULL
};

// Call close_decoded afterwards, whatever the result.
static int decode_command(const uint8_t *data, size_t len, struct decoded *ret) {
    enum { LARGE_BYTES = 64 << 10 };
    const ProtobufCMessageDescriptor *type = &nodelink__v1__command__descriptor;
    int rv = NL_ENOMEM;
    ProtobufCMessage *message = NULL;
    ret->arena = len >= LARGE_BYTES ? calloc(1, sizeof *ret->arena) : NULL;
    if (len < LARGE_BYTES) {
        message = nl_message_decode(type, data, len, NL_DECODE_MAX, &rv);
    } else if (ret->arena != NULL) {
        message = nl_arena_decode(ret->arena, type, data, len, NL_DECODE_MAX, &rv);
    }
    ret->command = (Nodelink__V1__Command *)(void *)message;
    if (message == NULL) {
        return rv;
    }
    return ret->command->rules > NL_STATE_RULES ? NL_EVERSION : NL_OK;
}

static void close_decoded(struct decoded *decoded) {
    if (decoded->arena == NULL) {
        nl_message_free((ProtobufCMessage *)decoded->command);
        return;
    }
    nl_arena_reset(decoded->arena);
    free(decoded->arena);
}

int nl_state_apply(struct nl_state *state, uint64_t index, const uint8_t *command, size_t len,
                   nl_effect_cb effect, void *user) {
    struct decoded decoded;
    int rv = decode_command(command, len, &decoded);
    struct nl_apply a = {
        .state = state, .index = index, .command = decoded.command, .effect = effect, .user = user};
    rv = rv == NL_OK ? apply_command(&a) : rv;
    close_decoded(&decoded);
    if (rv == NL_OK) {
        nl_state_set_index(state, index);
    }
    return rv;
}

int nl_state_command_check(const uint8_t *command, size_t len, bool *ret_numbered) {
    struct decoded decoded;
    int rv = decode_command(command, len, &decoded);
    const Nodelink__V1__Command *c = decoded.command;
    if (ret_numbered != NULL) {
        *ret_numbered = c != NULL && c->proposer != 0 && c->boot != 0 && c->sequence != 0;
    }
    close_decoded(&decoded);
    return rv;
}
