#include "cluster/raft/members.h"

#include <string.h>

static struct nl_members_step refuse(enum nl_members_reason reason, uint64_t id) {
    return (struct nl_members_step){.action = NL_MEMBERS_REFUSE, .reason = reason, .id = id};
}

static struct nl_members_step wait_while(enum nl_members_reason reason, uint64_t id) {
    return (struct nl_members_step){.action = NL_MEMBERS_WAIT, .reason = reason, .id = id};
}

static struct nl_members_step act(enum nl_members_action action, uint64_t id) {
    return (struct nl_members_step){.action = action, .id = id};
}

static const struct nl_members_one *find(const struct nl_members *now, uint64_t id) {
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

static struct voters voters_without(const struct nl_members *now, uint64_t id) {
    struct voters voters = {0};
    for (size_t i = 0; i < now->n; i++) {
        if (now->list[i].role == NL_MEMBERS_VOTER && now->list[i].id != id) {
            voters.n++;
            voters.answering += now->list[i].answers;
        }
    }
    return voters;
}

static bool is_majority(struct voters voters) {
    return voters.answering > voters.n / 2;
}

// Returns a member whose feature version is too old for a change, or a voter that has never run and
// so may be too old. A joining member reports its version later.
static const struct nl_members_one *old_program(const struct nl_members *now, uint64_t except) {
    for (size_t i = 0; i < now->n; i++) {
        const struct nl_members_one *m = &now->list[i];
        if (m->id != except && m->rules < now->rules &&
            (m->rules != 0 || m->role == NL_MEMBERS_VOTER)) {
            return m;
        }
    }
    return NULL;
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
static const struct nl_members_one *neighbour(const struct nl_members *now,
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

// A spare that never started, for example because its address was wrong. It has no data to keep.
static bool never_there(const struct nl_members_one *member) {
    return member->role == NL_MEMBERS_SPARE && member->rules == 0 && !member->joins;
}

// ---- add ---------------------------------------------------------------------

// Finds the member that an identical earlier request added. A member that has already run does not
// count, because a new machine cannot take its identity.
static const struct nl_members_one *added(const struct nl_members *now,
                                          const struct nl_members_one *wished) {
    for (size_t i = 0; i < now->n; i++) {
        const struct nl_members_one *m = &now->list[i];
        if (strcmp(m->name, wished->name) == 0 && same_addresses(m, wished) &&
            m->replaces == wished->replaces && m->id != wished->replaces && m->rules == 0) {
            return m;
        }
    }
    return NULL;
}

static const struct nl_members_one *namesake(const struct nl_members *now,
                                             const struct nl_members_one *wished) {
    for (size_t i = 0; i < now->n; i++) {
        if (now->list[i].id != wished->replaces && strcmp(now->list[i].name, wished->name) == 0) {
            return &now->list[i];
        }
    }
    return NULL;
}

static struct nl_members_step add(const struct nl_members *now,
                                  const struct nl_members_one *wished) {
    const struct nl_members_one *m = added(now, wished);
    if (m != NULL) {
        return act(NL_MEMBERS_DONE, m->id);
    }
    if (wished->replaces != 0 && find(now, wished->replaces) == NULL) {
        return refuse(NL_MEMBERS_UNKNOWN, wished->replaces);
    }
    if ((m = namesake(now, wished)) != NULL) {
        return refuse(never_there(m) ? NL_MEMBERS_NEVER_THERE : NL_MEMBERS_KNOWN_NAME, m->id);
    }
    if ((m = neighbour(now, wished, wished->replaces)) != NULL) {
        return refuse(NL_MEMBERS_KNOWN_ADDRESS, m->id);
    }
    if (now->n >= NL_MEMBERS_MAX) {
        return refuse(NL_MEMBERS_TOO_MANY, now->list[now->n - 1].id);
    }
    if (!is_majority(voters_without(now, 0))) {
        return refuse(NL_MEMBERS_NO_MAJORITY, now->leader);
    }
    struct nl_members_step step = act(NL_MEMBERS_DO_SPARE, now->last_id + 1);
    step.even = wished->replaces == 0 && voters_without(now, 0).n % 2 == 1;
    return step;
}

// ---- remove ------------------------------------------------------------------

// Returns the most up-to-date responding voter other than the leader, or 0.
static uint64_t successor(const struct nl_members *now) {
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

static struct nl_members_step take_away(const struct nl_members *now,
                                        const struct nl_members_one *member) {
    struct voters left = voters_without(now, member->id);
    if (left.n == 0) {
        return refuse(NL_MEMBERS_LAST_VOTER, member->id);
    }
    if (!is_majority(left)) {
        return refuse(NL_MEMBERS_NO_MAJORITY, member->id);
    }
    struct nl_members_step step = member->id == now->leader
                                      ? act(NL_MEMBERS_DO_TRANSFER, successor(now))
                                      : act(NL_MEMBERS_DO_REMOVE, member->id);
    step.even = member->role == NL_MEMBERS_VOTER && left.n % 2 == 0;
    return step;
}

// ---- move, lead --------------------------------------------------------------

// The others cannot reach a moved member until it restarts with its new addresses.
static struct nl_members_step move(const struct nl_members *now,
                                   const struct nl_members_one *member,
                                   const struct nl_members_one *wished) {
    if (same_addresses(member, wished)) {
        return act(NL_MEMBERS_DONE, member->id);
    }
    if (never_there(member)) {
        return refuse(NL_MEMBERS_NEVER_THERE, member->id);
    }
    const struct nl_members_one *other = neighbour(now, wished, member->id);
    if (other != NULL) {
        return refuse(NL_MEMBERS_KNOWN_ADDRESS, other->id);
    }
    struct voters others = voters_without(now, member->id);
    size_t voters = others.n + (member->role == NL_MEMBERS_VOTER);
    if (others.n > 0 && others.answering <= voters / 2) {
        return refuse(NL_MEMBERS_NO_MAJORITY, member->id);
    }
    return member->id == now->leader && others.n > 0 ? act(NL_MEMBERS_DO_TRANSFER, successor(now))
                                                     : act(NL_MEMBERS_DO_MOVE, member->id);
}

static struct nl_members_step lead(const struct nl_members *now,
                                   const struct nl_members_one *member) {
    return member->id == now->leader          ? act(NL_MEMBERS_DONE, member->id)
           : member->role != NL_MEMBERS_VOTER ? refuse(NL_MEMBERS_NO_VOTE, member->id)
           : !member->answers                 ? refuse(NL_MEMBERS_SILENT, member->id)
                                              : act(NL_MEMBERS_DO_TRANSFER, member->id);
}

// ---- checks for every step ---------------------------------------------------

// A change takes effect even if no majority can store it, and then it cannot be undone. So a
// majority of the new voters must have responded since the change was requested.
static bool majority_is_sure(const struct nl_members *now, const struct nl_members_step *step) {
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

// Whether the step can be done now.
static struct nl_members_step when_ready(const struct nl_members *now,
                                         struct nl_members_step step) {
    if (step.action < NL_MEMBERS_DO_TRANSFER) {
        return step;
    }
    if (now->changing) {
        return wait_while(NL_MEMBERS_UNCOMMITTED, now->leader);
    }
    const struct nl_members_one *old =
        old_program(now, step.action == NL_MEMBERS_DO_REMOVE ? step.id : 0);
    if (old != NULL && step.action != NL_MEMBERS_DO_TRANSFER) {
        return refuse(old->rules == 0 ? NL_MEMBERS_SILENT : NL_MEMBERS_OLD_PROGRAM, old->id);
    }
    return !now->entry_committed ? wait_while(NL_MEMBERS_NEW_LEADER, now->leader)
           : step.action != NL_MEMBERS_DO_TRANSFER && !majority_is_sure(now, &step)
               ? wait_while(NL_MEMBERS_UNSURE, now->leader)
               : step;
}

struct nl_members_step nl_members_next(const struct nl_members *now,
                                       const struct nl_members_wish *wish) {
    uint64_t id = wish->member.id;
    if (wish->verb == NL_MEMBERS_ADD) {
        return when_ready(now, add(now, &wish->member));
    }
    const struct nl_members_one *member = find(now, id);
    if (member == NULL) {
        // A repeated request. The removal is done only once it is committed.
        return wish->verb != NL_MEMBERS_REMOVE || id > now->last_id ? refuse(NL_MEMBERS_UNKNOWN, id)
               : now->changing ? wait_while(NL_MEMBERS_UNCOMMITTED, now->leader)
                               : act(NL_MEMBERS_DONE, id);
    }
    return when_ready(now, wish->verb == NL_MEMBERS_REMOVE ? take_away(now, member)
                           : wish->verb == NL_MEMBERS_MOVE ? move(now, member, &wish->member)
                                                           : lead(now, member));
}

// ---- automatic steps -----------------------------------------------------------

static struct nl_members_step promote(const struct nl_members *now,
                                      const struct nl_members_one *member) {
    if (!member->answers || member->rules == 0) {
        return wait_while(NL_MEMBERS_SILENT, member->id);
    }
    if (member->behind > NL_MEMBERS_BEHIND_MAX) {
        return wait_while(NL_MEMBERS_BEHIND, member->id);
    }
    const struct nl_members_one *replaced = find(now, member->replaces);
    // Remove a dead voter first. Otherwise two of four voters could be unavailable.
    if (replaced != NULL && !replaced->answers) {
        return take_away(now, replaced);
    }
    struct voters voters = voters_without(now, 0);
    voters.n++;
    voters.answering++;
    return is_majority(voters) ? act(NL_MEMBERS_DO_VOTER, member->id)
                               : wait_while(NL_MEMBERS_NO_MAJORITY, member->id);
}

static struct nl_members_step tend_one(const struct nl_members *now,
                                       const struct nl_members_one *member) {
    const struct nl_members_one *replaced = find(now, member->replaces);
    switch (member->role) {
        case NL_MEMBERS_SPARE:
            return member->joins ? act(NL_MEMBERS_DO_STANDBY, member->id)
                                 : wait_while(NL_MEMBERS_ABSENT, member->id);
        case NL_MEMBERS_STANDBY:
            // A stand-by that restarted before it received anything asks for admission again. Only
            // a leader with a committed entry of its own term can grant it.
            return member->joins && !now->entry_committed
                       ? wait_while(NL_MEMBERS_NEW_LEADER, now->leader)
                       : promote(now, member);
        case NL_MEMBERS_VOTER:
            break;
    }
    return replaced != NULL ? take_away(now, replaced) : act(NL_MEMBERS_DONE, member->id);
}

struct nl_members_step nl_members_tend(const struct nl_members *now) {
    struct nl_members_step first = act(NL_MEMBERS_DONE, 0);
    for (size_t i = 0; i < now->n; i++) {
        struct nl_members_step step = when_ready(now, tend_one(now, &now->list[i]));
        // The leader must act on these steps, even if other members are waiting.
        if (step.action >= NL_MEMBERS_DO_TRANSFER || step.reason == NL_MEMBERS_NEW_LEADER ||
            step.reason == NL_MEMBERS_UNSURE) {
            return step;
        }
        if (step.action != NL_MEMBERS_DONE && first.action == NL_MEMBERS_DONE) {
            first = wait_while(step.reason, step.id);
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
        [NL_MEMBERS_TOO_MANY] = "would exceed the maximum number of members; remove one first",
        [NL_MEMBERS_OLD_PROGRAM] = "runs a program that is too old; upgrade it first",
        [NL_MEMBERS_UNKNOWN] = "is not a member",
        [NL_MEMBERS_NO_VOTE] = "has no vote yet; wait until it has caught up",
        [NL_MEMBERS_UNCOMMITTED] = "is waiting for a majority to store the last change",
        [NL_MEMBERS_NEW_LEADER] = "has only just become the leader",
        [NL_MEMBERS_ABSENT] = "has not been started yet",
        [NL_MEMBERS_BEHIND] = "is catching up with the log",
        [NL_MEMBERS_NEVER_THERE] =
            "was added with different addresses and never started; remove it, then add it again",
        [NL_MEMBERS_UNSURE] = "is waiting for the other voters to answer",
    };
    return texts[reason];
}
