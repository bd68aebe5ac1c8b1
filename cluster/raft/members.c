#include "cluster/raft/members.h"

#include <string.h>

static struct nl_members_step refusal_step(enum nl_members_reason reason, uint64_t id) {
    return (struct nl_members_step){.action = NL_MEMBERS_REFUSE, .reason = reason, .id = id};
}

static struct nl_members_step wait_step(enum nl_members_reason reason, uint64_t id) {
    return (struct nl_members_step){.action = NL_MEMBERS_WAIT, .reason = reason, .id = id};
}

static struct nl_members_step action_step(enum nl_members_action action, uint64_t id) {
    return (struct nl_members_step){.action = action, .id = id};
}

static const struct nl_members_one *find_member(const struct nl_members *now, uint64_t id) {
    for (size_t i = 0; i < now->n; i++) {
        if (now->list[i].id == id) {
            return &now->list[i];
        }
    }
    return NULL;
}

// ---- voters after the change -------------------------------------------------

struct voters {
    size_t n, answering;
};

static struct voters count_voters_except(const struct nl_members *now, uint64_t id) {
    struct voters voters = {0};
    for (size_t i = 0; i < now->n; i++) {
        if (now->list[i].role == NL_MEMBERS_VOTER && now->list[i].id != id) {
            voters.n++;
            voters.answering += now->list[i].answers;
        }
    }
    return voters;
}

static bool has_responding_majority(struct voters voters) {
    return voters.answering > voters.n / 2;
}

// ---- addresses ----------------------------------------------------------------

static bool has_address(const struct nl_members_one *member, const char *address) {
    return strcmp(member->raft_address, address) == 0 || strcmp(member->grpc_address, address) == 0;
}

static bool same_addresses(const struct nl_members_one *a, const struct nl_members_one *b) {
    return strcmp(a->raft_address, b->raft_address) == 0 &&
           strcmp(a->grpc_address, b->grpc_address) == 0;
}

// Returns a member other than `except` that uses one of the addresses, or NULL.
static const struct nl_members_one *find_address_conflict(const struct nl_members *now,
                                                          const struct nl_members_one *wished,
                                                          uint64_t except) {
    for (size_t i = 0; i < now->n; i++) {
        const struct nl_members_one *m = &now->list[i];
        if (m->id != except &&
            (has_address(m, wished->raft_address) || has_address(m, wished->grpc_address))) {
            return m;
        }
    }
    return NULL;
}

// Returns true for a spare (a member without log or vote) that never started, for example because
// its address was wrong. Such a member has no data to keep.
static bool has_never_started(const struct nl_members_one *member) {
    return member->role == NL_MEMBERS_SPARE && !member->has_run && !member->joins;
}

// ---- add ---------------------------------------------------------------------

// Finds the member that an identical earlier request added. A member that has already run does not
// count, because a new machine cannot take its identity.
static const struct nl_members_one *find_already_added(const struct nl_members *now,
                                                       const struct nl_members_one *wished) {
    for (size_t i = 0; i < now->n; i++) {
        const struct nl_members_one *m = &now->list[i];
        if (strcmp(m->name, wished->name) == 0 && same_addresses(m, wished) &&
            m->replaces == wished->replaces && m->id != wished->replaces && !m->has_run) {
            return m;
        }
    }
    return NULL;
}

static const struct nl_members_one *find_name_conflict(const struct nl_members *now,
                                                       const struct nl_members_one *wished) {
    for (size_t i = 0; i < now->n; i++) {
        if (now->list[i].id != wished->replaces && strcmp(now->list[i].name, wished->name) == 0) {
            return &now->list[i];
        }
    }
    return NULL;
}

static struct nl_members_step plan_addition(const struct nl_members *now,
                                            const struct nl_members_one *wished) {
    const struct nl_members_one *m = find_already_added(now, wished);
    if (m != NULL) {
        return action_step(NL_MEMBERS_DONE, m->id);
    }
    if (wished->replaces != 0 && find_member(now, wished->replaces) == NULL) {
        return refusal_step(NL_MEMBERS_UNKNOWN, wished->replaces);
    }
    if ((m = find_name_conflict(now, wished)) != NULL) {
        return refusal_step(has_never_started(m) ? NL_MEMBERS_NEVER_THERE : NL_MEMBERS_KNOWN_NAME,
                            m->id);
    }
    if ((m = find_address_conflict(now, wished, wished->replaces)) != NULL) {
        return refusal_step(NL_MEMBERS_KNOWN_ADDRESS, m->id);
    }
    if (now->n >= NL_MEMBERS_MAX) {
        return refusal_step(NL_MEMBERS_TOO_MANY, now->list[now->n - 1].id);
    }
    if (!has_responding_majority(count_voters_except(now, 0))) {
        return refusal_step(NL_MEMBERS_NO_MAJORITY, now->leader);
    }
    struct nl_members_step step = action_step(NL_MEMBERS_DO_SPARE, now->last_id + 1);
    step.even = wished->replaces == 0 && count_voters_except(now, 0).n % 2 == 1;
    return step;
}

// ---- remove ------------------------------------------------------------------

// Returns the most up-to-date responding voter other than the leader, or 0.
static uint64_t choose_successor(const struct nl_members *now) {
    uint64_t id = 0, behind = UINT64_MAX;
    for (size_t i = 0; i < now->n; i++) {
        const struct nl_members_one *m = &now->list[i];
        if (m->role == NL_MEMBERS_VOTER && m->answers && m->id != now->leader &&
            m->behind < behind) {
            id = m->id;
            behind = m->behind;
        }
    }
    return id;
}

static struct nl_members_step plan_removal(const struct nl_members *now,
                                           const struct nl_members_one *member) {
    struct voters left = count_voters_except(now, member->id);
    if (left.n == 0) {
        return refusal_step(NL_MEMBERS_LAST_VOTER, member->id);
    }
    if (!has_responding_majority(left)) {
        return refusal_step(NL_MEMBERS_NO_MAJORITY, member->id);
    }
    if (member->connects_others) {
        return refusal_step(NL_MEMBERS_BROKEN_LINKS, member->id);
    }
    struct nl_members_step step = member->id == now->leader
                                      ? action_step(NL_MEMBERS_DO_TRANSFER, choose_successor(now))
                                      : action_step(NL_MEMBERS_DO_REMOVE, member->id);
    step.even = member->role == NL_MEMBERS_VOTER && left.n % 2 == 0;
    return step;
}

// ---- move, lead --------------------------------------------------------------

// Plans an address change. The other nodes cannot reach the moved member until it restarts with its
// new addresses, unless it has already done so.
static struct nl_members_step plan_move(const struct nl_members *now,
                                        const struct nl_members_one *member,
                                        const struct nl_members_wish *wish) {
    const struct nl_members_one *wished = &wish->member;
    if (same_addresses(member, wished)) {
        return action_step(NL_MEMBERS_DONE, member->id);
    }
    if (has_never_started(member)) {
        return refusal_step(NL_MEMBERS_NEVER_THERE, member->id);
    }
    const struct nl_members_one *other = find_address_conflict(now, wished, member->id);
    if (other != NULL) {
        return refusal_step(NL_MEMBERS_KNOWN_ADDRESS, other->id);
    }
    if (wish->arrived) {
        struct nl_members_step step = action_step(NL_MEMBERS_DO_MOVE, member->id);
        step.arrived = true;
        return step;
    }
    struct voters others = count_voters_except(now, member->id);
    size_t voters = others.n + (member->role == NL_MEMBERS_VOTER);
    if (others.n > 0 && others.answering <= voters / 2) {
        return refusal_step(NL_MEMBERS_NO_MAJORITY, member->id);
    }
    return member->id == now->leader && others.n > 0
               ? action_step(NL_MEMBERS_DO_TRANSFER, choose_successor(now))
               : action_step(NL_MEMBERS_DO_MOVE, member->id);
}

static struct nl_members_step plan_leader_transfer(const struct nl_members *now,
                                                   const struct nl_members_one *member) {
    return member->id == now->leader          ? action_step(NL_MEMBERS_DONE, member->id)
           : member->role != NL_MEMBERS_VOTER ? refusal_step(NL_MEMBERS_NO_VOTE, member->id)
           : !member->answers                 ? refusal_step(NL_MEMBERS_SILENT, member->id)
                                              : action_step(NL_MEMBERS_DO_TRANSFER, member->id);
}

// ---- checks for every step ---------------------------------------------------

// Returns true if a majority of the new voters have responded since the change was requested. This
// is required because a change takes effect even if no majority can store it, and then it cannot be
// undone.
static bool is_majority_confirmed(const struct nl_members *now,
                                  const struct nl_members_step *step) {
    size_t voters = 0, sure = 0;
    for (size_t i = 0; i < now->n; i++) {
        const struct nl_members_one *m = &now->list[i];
        bool is_it = m->id == step->id;
        bool votes = m->role == NL_MEMBERS_VOTER || (is_it && step->action == NL_MEMBERS_DO_VOTER);
        if (!votes || (is_it && step->action == NL_MEMBERS_DO_REMOVE)) {
            continue;
        }
        voters++;
        sure += m->answers && !m->unsure;
    }
    return sure > voters / 2;
}

// Returns `step` if it can be performed now, and otherwise a step that waits.
static struct nl_members_step defer_until_ready(const struct nl_members *now,
                                                struct nl_members_step step) {
    if (step.action < NL_MEMBERS_DO_TRANSFER) {
        return step;
    }
    if (now->changing) {
        return wait_step(NL_MEMBERS_UNCOMMITTED, now->leader);
    }
    return !now->entry_committed ? wait_step(NL_MEMBERS_NEW_LEADER, now->leader)
           : step.action != NL_MEMBERS_DO_TRANSFER && !is_majority_confirmed(now, &step)
               ? wait_step(NL_MEMBERS_UNSURE, now->leader)
               : step;
}

struct nl_members_step nl_members_next(const struct nl_members *now,
                                       const struct nl_members_wish *wish) {
    uint64_t id = wish->member.id;
    if (wish->verb == NL_MEMBERS_ADD) {
        return defer_until_ready(now, plan_addition(now, &wish->member));
    }
    const struct nl_members_one *member = find_member(now, id);
    if (member == NULL) {
        // Removing a member that is already gone is a repeated request. It counts as done only once
        // the removal is committed.
        return wish->verb != NL_MEMBERS_REMOVE || id > now->last_id
                   ? refusal_step(NL_MEMBERS_UNKNOWN, id)
               : now->changing ? wait_step(NL_MEMBERS_UNCOMMITTED, now->leader)
                               : action_step(NL_MEMBERS_DONE, id);
    }
    return defer_until_ready(now, wish->verb == NL_MEMBERS_REMOVE ? plan_removal(now, member)
                                  : wish->verb == NL_MEMBERS_MOVE
                                      ? plan_move(now, member, wish)
                                      : plan_leader_transfer(now, member));
}

// ---- automatic steps -----------------------------------------------------------

static struct nl_members_step plan_promotion(const struct nl_members *now,
                                             const struct nl_members_one *member) {
    if (!member->answers || !member->has_run) {
        return wait_step(NL_MEMBERS_SILENT, member->id);
    }
    if (member->behind > NL_MEMBERS_BEHIND_MAX) {
        return wait_step(NL_MEMBERS_BEHIND, member->id);
    }
    const struct nl_members_one *replaced = find_member(now, member->replaces);
    // Remove a dead voter before promoting its replacement. Otherwise two of four voters could be
    // unavailable.
    if (replaced != NULL && !replaced->answers) {
        return plan_removal(now, replaced);
    }
    struct voters voters = count_voters_except(now, 0);
    voters.n++;
    voters.answering++;
    return has_responding_majority(voters) ? action_step(NL_MEMBERS_DO_VOTER, member->id)
                                           : wait_step(NL_MEMBERS_NO_MAJORITY, member->id);
}

static struct nl_members_step plan_automatic_step(const struct nl_members *now,
                                                  const struct nl_members_one *member) {
    const struct nl_members_one *replaced = find_member(now, member->replaces);
    switch (member->role) {
        case NL_MEMBERS_SPARE:
            return member->joins ? action_step(NL_MEMBERS_DO_STANDBY, member->id)
                                 : wait_step(NL_MEMBERS_ABSENT, member->id);
        case NL_MEMBERS_STANDBY:
            // A stand-by that restarted before it received anything asks for admission again. Only
            // a leader with a committed entry of its own term can grant it.
            return member->joins && !now->entry_committed
                       ? wait_step(NL_MEMBERS_NEW_LEADER, now->leader)
                       : plan_promotion(now, member);
        case NL_MEMBERS_VOTER:
            break;
    }
    return replaced != NULL ? plan_removal(now, replaced)
                            : action_step(NL_MEMBERS_DONE, member->id);
}

struct nl_members_step nl_members_tend(const struct nl_members *now) {
    struct nl_members_step first = action_step(NL_MEMBERS_DONE, 0);
    for (size_t i = 0; i < now->n; i++) {
        struct nl_members_step step =
            defer_until_ready(now, plan_automatic_step(now, &now->list[i]));
        // Return at once a step that the leader can perform, or a wait that only the leader can
        // end, even if an earlier member in the list is waiting.
        if (step.action >= NL_MEMBERS_DO_TRANSFER || step.reason == NL_MEMBERS_NEW_LEADER ||
            step.reason == NL_MEMBERS_UNSURE) {
            return step;
        }
        if (step.action != NL_MEMBERS_DONE && first.action == NL_MEMBERS_DONE) {
            first = wait_step(step.reason, step.id);
        }
    }
    return first;
}

const char *nl_members_reason_text(enum nl_members_reason reason) {
    static const char *const texts[] = {
        [NL_MEMBERS_FINE] = "is fine",
        [NL_MEMBERS_LAST_VOTER] =
            "is the only voter, so the cluster can't work without it; add another node first",
        [NL_MEMBERS_NO_MAJORITY] =
            "can't be changed: too few of the remaining voters are responding; start them first",
        [NL_MEMBERS_SILENT] = "doesn't answer; start it first",
        [NL_MEMBERS_KNOWN_NAME] = "is a member already; choose another name",
        [NL_MEMBERS_KNOWN_ADDRESS] =
            "already uses one of these addresses; choose others, or remove it first",
        [NL_MEMBERS_TOO_MANY] = "would exceed the maximum number of members (9); remove one first",
        [NL_MEMBERS_UNKNOWN] = "is not a member",
        [NL_MEMBERS_NO_VOTE] = "has no vote yet; wait until it has caught up",
        [NL_MEMBERS_UNCOMMITTED] = "is waiting for a majority to store the last change",
        [NL_MEMBERS_NEW_LEADER] = "has only just become the leader",
        [NL_MEMBERS_ABSENT] = "has not been started yet",
        [NL_MEMBERS_BEHIND] = "is catching up with the log",
        [NL_MEMBERS_NEVER_THERE] =
            "was added with different addresses and never started; remove it, then add it again",
        [NL_MEMBERS_UNSURE] = "is waiting for the other voters to answer",
        [NL_MEMBERS_BROKEN_LINKS] =
            "can't be removed: the other voters can't reach each other; see nodelink status",
    };
    return texts[reason];
}
