#include "cluster/raft/elect.h"

enum {
    COOLDOWN_TIMEOUTS = 200,  // a minute with the default election timeout
    ROUND_TRIP_TIMEOUTS_MAX = 2,
    ROUND_TRIP_VALID_MS = 3000,
    ROUND_TRIP_RISE_DIVISOR = 4,
    SAMPLE_MS_MAX = 60000,
};

// ---- the plan ----------------------------------------------------------------

// What libraft adds to the start of its election timer; NULL: it leads.
static unsigned *timeout_of(struct raft *raft) {
    return raft->state == RAFT_FOLLOWER    ? &raft->follower_state.randomized_election_timeout
           : raft->state == RAFT_CANDIDATE ? &raft->candidate_state.randomized_election_timeout
                                           : NULL;
}

// How many voters are between the leader and this node, in the order of the configuration.
static unsigned place_behind(const struct raft *raft, raft_id leader) {
    const struct raft_configuration *conf = &raft->configuration;
    unsigned at = 0, voters = 0;
    while (at < conf->n && conf->servers[at].id != leader) {
        at++;
    }
    for (unsigned i = 1; i < conf->n; i++) {
        const struct raft_server *server = &conf->servers[(at + i) % conf->n];
        if (server->id == raft->id) {
            break;
        }
        voters += server->role == RAFT_VOTER;
    }
    return voters;
}

static unsigned count_voters(const struct raft *raft) {
    unsigned voters = 0;
    for (unsigned i = 0; i < raft->configuration.n; i++) {
        voters += raft->configuration.servers[i].role == RAFT_VOTER;
    }
    return voters;
}

// The time between two candidates. The request of the first must reach the second before that one
// stands. It travels for half a round trip, and the two may learn of the leader's end up to one and
// a half round trips apart.
static unsigned stagger_ms(const struct nl_elect *elect, const struct raft *raft) {
    return raft->election_timeout / 8 + 2 * elect->round_trip_ms;
}

static unsigned silence_ms(const struct raft *raft) {
    return raft->election_timeout * 5 / 3;
}

static unsigned late_ms(const struct nl_elect *elect, const struct raft *raft) {
    return elect->late ? raft->election_timeout : 0;
}

// How much later than the first candidate this node stands.
static unsigned turn_ms(const struct nl_elect *elect, const struct raft *raft, raft_id leader) {
    return place_behind(raft, leader) * stagger_ms(elect, raft) + late_ms(elect, raft);
}

static bool is_pre_candidate(const struct raft *raft) {
    return raft->state == RAFT_CANDIDATE && raft->candidate_state.in_pre_vote;
}

// The timeout of a node without a leader, for which libraft drew `drawn_ms`.
static unsigned leaderless_ms(const struct nl_elect *elect, const struct raft *raft,
                              unsigned drawn_ms) {
    unsigned late = late_ms(elect, raft);
    if (!is_pre_candidate(raft)) {
        return drawn_ms + elect->round_trip_ms + late;
    }
    // A voter may have refused because it had not yet seen the connection close. Ask again when
    // every other follower has had its turn.
    if (elect->contact == NL_ELECT_REFUSED && raft->now < elect->early_from + silence_ms(raft)) {
        return (count_voters(raft) - 1) * stagger_ms(elect, raft) + late;
    }
    return drawn_ms / 2 + elect->round_trip_ms + late;  // asking again costs no term
}

// When this follower stands in an early election; UINT64_MAX if it does not. libraft lets no node
// stand while it writes to its log. Followers that finish the same write together would then stand
// together, so the order starts again after the write.
static raft_time early_time(struct nl_elect *elect, struct raft *raft) {
    if (elect->contact != NL_ELECT_REFUSED || raft->state != RAFT_FOLLOWER ||
        raft_role(raft) != RAFT_VOTER) {
        return UINT64_MAX;
    }
    bool writing = raft->snapshot.installing || raft->last_stored < raft_last_index(raft);
    if (elect->was_writing && raft->now > elect->early_from) {
        elect->early_from = raft->now;
    }
    elect->was_writing = writing;
    // T/30 lets the other followers notice that their connections closed.
    return writing ? UINT64_MAX
                   : elect->early_from + raft->election_timeout / 30 +
                         turn_ms(elect, raft, elect->leader);
}

void nl_elect_plan(struct nl_elect *elect, struct raft *raft) {
    unsigned *timeout = timeout_of(raft);
    raft_id leader = raft->state == RAFT_FOLLOWER ? raft->follower_state.current_leader.id : 0;
    if (raft->current_term != elect->leader_term) {
        elect->contact = NL_ELECT_CONNECTED;
    }
    if (timeout == NULL) {
        return;
    }
    if (leader != 0) {
        elect->regular_ms = silence_ms(raft) + turn_ms(elect, raft, leader);
    } else if (*timeout != elect->timeout_ms) {
        elect->regular_ms = leaderless_ms(elect, raft, *timeout);
    }
    raft_time start = raft->election_timer_start, early = early_time(elect, raft);
    raft_time at = early < start + elect->regular_ms ? early : start + elect->regular_ms;
    at = at > elect->promised_until ? at : elect->promised_until;
    *timeout = elect->timeout_ms = at > start ? (unsigned)(at - start) : 0;
}

uint64_t nl_elect_left_ms(struct raft *raft, raft_time now) {
    const unsigned *timeout = timeout_of(raft);
    if (timeout == NULL) {
        return UINT64_MAX;
    }
    raft_time at = raft->election_timer_start + *timeout;
    return at > now ? at - now : 0;
}

// `heard` is where libraft has set its timer; from there on we move it along.
void nl_elect_keep_lead(struct nl_elect *elect, struct raft *raft, raft_time now) {
    unsigned t = raft->election_timeout;
    if (raft->state != RAFT_LEADER) {
        return;
    }
    if (raft->election_timer_start != elect->shown) {
        elect->heard = raft->election_timer_start;
    }
    if (now >= raft->election_timer_start + t && now < elect->heard + (raft_time)3 * t) {
        raft->election_timer_start = now - t + 1;
    }
    elect->shown = raft->election_timer_start;
}

// ---- votes -------------------------------------------------------------------

// The candidate asks for the real vote once its disk has the new term. If this node stood
// meanwhile, both would vote for themselves. Only the first promise includes the round trip: a
// candidate that can never win repeats its request, and must not hold this node back forever.
void nl_elect_promised(struct nl_elect *elect, struct raft *raft, raft_time now) {
    raft_time until = now + raft->election_timeout / 2;
    if (raft->state != RAFT_FOLLOWER && !is_pre_candidate(raft)) {
        return;
    }
    until += elect->promised ? 0 : elect->round_trip_ms;
    elect->promised = true;
    elect->promised_until = until > elect->promised_until ? until : elect->promised_until;
    nl_elect_plan(elect, raft);
}

static bool follows(const struct raft *raft) {
    return raft->state == RAFT_FOLLOWER && raft->follower_state.current_leader.id != 0;
}

// Does the same as libraft's convertClearFollower.
static void forget_leader(struct raft *raft) {
    raft_free(raft->follower_state.current_leader.address);
    raft->follower_state.current_leader.address = NULL;
    raft->follower_state.current_leader.id = 0;
}

// Ongaro's thesis, 9.6: a voter refuses as long as it has heard from a leader within an election
// timeout. libraft refuses until it stands itself.
void nl_elect_forget_silent_leader(struct raft *raft, raft_time now) {
    if (follows(raft) && now >= raft->election_timer_start + raft->election_timeout * 4 / 3) {
        forget_leader(raft);
    }
}

// ---- early elections ---------------------------------------------------------

static void start_cooldown(struct nl_elect *elect, const struct raft *raft, raft_time now) {
    elect->suspect = elect->leader;
    elect->cooldown_until = now + (raft_time)COOLDOWN_TIMEOUTS * raft->election_timeout;
}

void nl_elect_forget_disconnected_leader(struct nl_elect *elect, struct raft *raft, raft_time now) {
    if (follows(raft) && elect->contact != NL_ELECT_CONNECTED) {
        start_cooldown(elect, raft, now);
        forget_leader(raft);
    }
}

void nl_elect_heard_leader(struct nl_elect *elect, const struct raft *raft, raft_id id,
                           raft_term term) {
    if (term >= raft->current_term) {
        elect->leader = id;
        elect->leader_term = term;
        elect->contact = NL_ELECT_CONNECTED;
        elect->promised = false;
    }
}

// After a vote in a leadership transfer, libraft still names the leader of the previous term.
static bool is_leader(const struct nl_elect *elect, const struct raft *raft, raft_id id) {
    return raft->state == RAFT_FOLLOWER && id == elect->leader &&
           raft->current_term == elect->leader_term;
}

bool nl_elect_disconnected(struct nl_elect *elect, const struct raft *raft, raft_id id,
                           raft_time now) {
    if (!is_leader(elect, raft, id) || now < elect->cooldown_until) {
        return false;
    }
    elect->contact = NL_ELECT_DISCONNECTED;
    return true;
}

bool nl_elect_refused(struct nl_elect *elect, const struct raft *raft, raft_id id, raft_time now) {
    if (!is_leader(elect, raft, id) || elect->contact != NL_ELECT_DISCONNECTED) {
        return false;
    }
    start_cooldown(elect, raft, now);
    elect->contact = NL_ELECT_REFUSED;
    elect->early_from = now;
    elect->was_writing = false;
    return true;
}

// ---- round trips -------------------------------------------------------------

static bool is_measured(const struct nl_elect_peer *peer, raft_time now) {
    return peer->measured_at != 0 && now < peer->measured_at + ROUND_TRIP_VALID_MS;
}

// A busy process makes single answers late, but nothing makes one early. The estimate therefore
// falls at once and rises gradually.
void nl_elect_ping_answered(struct nl_elect *elect, struct nl_elect_peer *peer, raft_id id,
                            uint64_t boot, uint64_t trip_ms, raft_time now) {
    unsigned sample = trip_ms < SAMPLE_MS_MAX ? (unsigned)trip_ms : SAMPLE_MS_MAX;
    if (!is_measured(peer, now) || sample < peer->round_trip_ms) {
        peer->round_trip_ms = sample;
    } else {
        peer->round_trip_ms += (sample - peer->round_trip_ms) / ROUND_TRIP_RISE_DIVISOR;
    }
    peer->measured_at = now;
    if (id == elect->suspect && peer->boot != 0 && boot > peer->boot) {
        elect->cooldown_until = 0;  // it really had stopped, so the early election was justified
    }
    peer->boot = boot != 0 ? boot : peer->boot;
}

unsigned nl_elect_round_trip_ms(const struct nl_elect_peer *peer, const struct raft *raft,
                                raft_time now) {
    unsigned max = ROUND_TRIP_TIMEOUTS_MAX * raft->election_timeout;
    if (!is_measured(peer, now)) {
        return 0;
    }
    return peer->round_trip_ms < max ? peer->round_trip_ms : max;
}
