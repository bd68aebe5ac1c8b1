// Decides the leader's next step in a membership change. No I/O, clock or libraft.
//
// Each step is derived from the current configuration. The leader performs it and asks again. A new
// leader therefore resumes where the old one stopped, and asking twice is harmless.
//
// Operator requests (nl_members_next):
//   add     the node becomes a spare: a member without log or vote
//   move    the member gets new addresses
//   remove  the member is removed at once, in any role; a leader first transfers leadership
//   lead    the member becomes the leader
//
// Automatic steps (nl_members_tend): a spare that is running and waiting becomes a stand-by, which
// receives the log. A stand-by that has nearly caught up becomes a voter. The member that it
// replaces is then removed, or earlier if that member is dead.
//
// For the reasons, see "Members" in design.md and fixes 11 to 16 in scripts/raft/README.md.
#ifndef NODELINK_CLUSTER_RAFT_MEMBERS_H
#define NODELINK_CLUSTER_RAFT_MEMBERS_H

#include <stddef.h>
#include <stdint.h>

// A stand-by that is more entries behind than this is not promoted to voter.
#define NL_MEMBERS_BEHIND_MAX 1000u
// The value of `behind` if the leader has no confirmation that the member has stored anything.
#define NL_MEMBERS_BEHIND_ALL (UINT64_MAX - 1)
// The maximum number of members, which is the same as in the configuration file.
#define NL_MEMBERS_MAX 9u

enum nl_members_role { NL_MEMBERS_SPARE, NL_MEMBERS_STANDBY, NL_MEMBERS_VOTER };

struct nl_members_one {
    uint64_t id;  // not 0
    const char *name, *raft_address, *grpc_address;
    enum nl_members_role role;
    uint64_t replaces;  // the member to remove once this one is a voter; 0: none
    // The highest member id ever assigned. Only one member in the list stores it, and only if it
    // exceeds the index of the configuration's log entry. Otherwise 0.
    uint64_t last_id;
    bool has_run;  // it has reported a start
    bool answers;  // it is the leader, or the leader heard from it recently
    // The member has not replied since the change was requested, so it may just have died.
    bool unsure;
    bool joins;       // it is running and ready to receive the log
    uint64_t behind;  // entries that aren't on its disk yet
    // Without this member, broken links would keep every other voter from reaching a majority.
    bool connects_others;
};

// The leader's view of the members.
struct nl_members {
    const struct nl_members_one *list;  // the current configuration, committed or not
    size_t n;
    uint64_t leader;
    bool changing;         // the current configuration is not committed yet
    uint64_t last_id;      // the highest id ever assigned
    bool entry_committed;  // an entry of the leader's own term is committed
};

enum nl_members_verb { NL_MEMBERS_ADD, NL_MEMBERS_REMOVE, NL_MEMBERS_MOVE, NL_MEMBERS_LEAD };

struct nl_members_wish {
    enum nl_members_verb verb;
    // Add uses the name, addresses and `replaces`. Move uses the id and addresses. The other verbs
    // use only the id.
    struct nl_members_one member;
    bool arrived;  // move: the member already runs at the new addresses
};

enum nl_members_action {
    NL_MEMBERS_REFUSE,  // see `reason`
    NL_MEMBERS_DONE,
    NL_MEMBERS_WAIT,  // until `reason` no longer applies
    // Steps to perform:
    NL_MEMBERS_DO_TRANSFER,  // transfer leadership to `id`, which continues the change
    NL_MEMBERS_DO_SPARE,     // add the requested member with this id
    NL_MEMBERS_DO_STANDBY,
    NL_MEMBERS_DO_VOTER,
    NL_MEMBERS_DO_MOVE,
    NL_MEMBERS_DO_REMOVE,
};

enum nl_members_reason {
    NL_MEMBERS_FINE,
    NL_MEMBERS_LAST_VOTER,
    NL_MEMBERS_NO_MAJORITY,
    NL_MEMBERS_SILENT,
    NL_MEMBERS_KNOWN_NAME,
    NL_MEMBERS_KNOWN_ADDRESS,
    NL_MEMBERS_TOO_MANY,
    NL_MEMBERS_UNKNOWN,
    NL_MEMBERS_NO_VOTE,
    NL_MEMBERS_UNCOMMITTED,
    NL_MEMBERS_NEW_LEADER,
    NL_MEMBERS_ABSENT,
    NL_MEMBERS_BEHIND,
    NL_MEMBERS_NEVER_THERE,
    NL_MEMBERS_UNSURE,
    NL_MEMBERS_BROKEN_LINKS,
};

struct nl_members_step {
    enum nl_members_action action;
    enum nl_members_reason reason;
    uint64_t id;  // the member that the action or reason refers to
    // Warning: the change leaves an even number of voters, which tolerates no more failures than
    // one voter fewer.
    bool even;
    bool arrived;  // as in the wish
};

struct nl_members_step nl_members_next(const struct nl_members *now,
                                       const struct nl_members_wish *wish);
// Returns the next automatic step. NL_MEMBERS_DONE means that there is nothing to do. With
// NL_MEMBERS_WAIT, `reason` is why the first joining member cannot advance.
struct nl_members_step nl_members_tend(const struct nl_members *now);

// Describes the problem with the step's member and the remedy. The text continues a sentence that
// starts with the member's name.
const char *nl_members_reason_text(enum nl_members_reason reason);

#endif
