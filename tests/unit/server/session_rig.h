// A session core on a real state: what it proposes is applied when the test says so, and each thing
// it does becomes a word of a transcript that a person can read.
#ifndef NODELINK_TESTS_UNIT_SERVER_SESSION_RIG_H
#define NODELINK_TESTS_UNIT_SERVER_SESSION_RIG_H

#include "server/agents/session_core.h"
#include "tests/unit/state/fixture.h"

#define RIG_TEXT_MAX 16384
#define RIG_PENDING_MAX 128

struct rig_pending {
    enum nl_session_purpose purpose;
    uint32_t attempt;
    char task_id[NL_STATE_ID_MAX + 1];
    Nodelink__V1__Command *command;  // owned
};

struct rig {
    struct fx fx;
    struct nl_session_core *core;
    uint64_t now;
    char text[RIG_TEXT_MAX];           // "register; welcome; run t1; finish t1#2; ..."
    uint32_t attempt;                  // of the agent's frames; 1
    uint64_t last_epoch;               // the highest that the agent says to have seen
    bool extended;                     // for rig_again
    bool standby;                      // for rig_again
    bool leave_orphans;                // for rig_again
    const char *version;               // of the agent; or NULL
    bool beats, input, hosts, shells;  // the agent takes them
    bool slow_beats;                   // the same
    uint64_t slow_beat_ms;             // what the node offers to idle agents
    bool standbys_scarce;
    const bool *record_sessions;                 // for rig_again
    uint64_t start_within_ms, finish_within_ms;  // of the last run
    uint64_t asked;                              // nonce of the last ping that asks
    Nodelink__V1__TaskRequest *last;             // the last frame to the agent; owned
    int send_result;                             // of the next sends
    int propose_result;
    const char *with_registration;  // or NULL; this task changes in the same turn
    void (*own)(bool begins);       // or NULL; around what the rig itself does in a step
    size_t sends_before_full;       // then NL_EFULL
    struct rig_pending pending[RIG_PENDING_MAX];
    size_t n_pending;
};

// Node 1 is up, agent "a1" has token 1 (32 bytes of 1).
void rig_open(struct rig *rig, bool extended);
void rig_close(struct rig *rig);
// For the next row of a table: all anew.
void rig_reopen(struct rig *rig, bool extended);
// Another stream of the same agent, on the same state.
void rig_again(struct rig *rig);

// Gives the core an event, then does what is due.
void rig_event(struct rig *rig, const struct nl_session_event *event);
void rig_kind(struct rig *rig, enum nl_session_event_kind kind);
// The clock goes on; the deadline's tick comes when it is due, and one before it finds nothing to
// do.
void rig_wait(struct rig *rig, uint64_t ms);
// The same, with an agent that is heard of in time.
void rig_wait_alive(struct rig *rig, uint64_t ms);
// Everything proposed is applied and reported / lost with this result.
void rig_commit(struct rig *rig);
void rig_lose(struct rig *rig, int result);
// Changes of others: applied to the state, and the core hears of them.
void rig_submit(struct rig *rig, const char *task);
void rig_submit_spec(struct rig *rig, const char *task, Nodelink__V1__TaskSpec spec);
void rig_cancel(struct rig *rig, const char *task);
void rig_tell_task(struct rig *rig, const char *task);

// Frames of the agent, of the core's epoch and the rig's attempt.
void rig_hello(struct rig *rig, uint32_t capacity, const char *running, const char *finished);
void rig_started(struct rig *rig, const char *task);
void rig_uncertain(struct rig *rig, const char *task);
void rig_result(struct rig *rig, const char *task, int exit_code);
// A stock agent's end, with what the driver made of it. tail may be NULL.
void rig_final(struct rig *rig, const char *task, Nodelink__V1__TaskResult__Kind kind,
               const Nodelink__V1__OutputTail *tail);
Nodelink__V1__TaskResponse rig_response(const struct rig *rig, const char *task);  // to be filled
void rig_frame(struct rig *rig, Nodelink__V1__TaskResponse *frame);
void rig_pong(struct rig *rig);  // to the ping that asks: all that the agent has, it has said
// AUTHORIZED, for an agent with extensions also an empty Hello, and the registration.
void rig_active(struct rig *rig, uint32_t capacity);

// What was done since the last call, and forgets it.
#define rig_expect(rig, expected)                     \
    do {                                              \
        assert_string_equal((rig)->text, (expected)); \
        (rig)->text[0] = '\0';                        \
    } while (0)

#endif
