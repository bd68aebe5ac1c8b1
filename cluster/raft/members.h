// What a leader does next to change the members: rules over what it sees, without I/O, clock or
// libraft.
//
// A change is a row of steps, and each is found anew in the configuration that is in force: the
// leader does what it is told here, and asks again. So the next leader goes on where one has
// stopped, and to ask once more does no harm.
//
// What an operator wishes (nl_members_next):
//   add      it becomes a spare: known, without log or vote
//   move     it gets other addresses
//   remove   it goes at once, whatever it is; a leader hands over first
//   lead     it takes the lead
// What the leader does by itself (nl_members_tend):
//   a spare whose machine is there and waits becomes a stand-by, which gets the log; one that has
//   nearly all of it becomes a voter; the one that it replaces goes, before that if it is dead.
//
// Behind the rules are design.md, "Members", and the fixes 11 to 16 of scripts/raft/README.md.
#ifndef NODELINK_CLUSTER_RAFT_MEMBERS_H
#define NODELINK_CLUSTER_RAFT_MEMBERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// A stand-by that lacks more entries waits before it gets a vote.
#define NL_MEMBERS_BEHIND_MAX 1000u
// Behind by all: the leader has not heard that anything is on its disk.
#define NL_MEMBERS_BEHIND_ALL (UINT64_MAX - 1)
// As many as the settings may list.
#define NL_MEMBERS_MAX 9u

enum nl_members_role { NL_MEMBERS_SPARE, NL_MEMBERS_STANDBY, NL_MEMBERS_VOTER };

struct nl_members_one {
    uint64_t id;  // not 0
    const char *name, *raft_address, *grpc_address;
    enum nl_members_role role;
    uint64_t replaces;  // the member that goes when this one has a vote; 0: none
    // No higher id was ever given, if the index of the log entry is below it; 0: it isn't, or
    // another member has this.
    uint64_t last_id;
    uint32_t rules;   // that its program knows (NL_STATE_RULES); 0: it was never up
    bool answers;     // the leader has heard it lately, or is it
    bool unsure;      // but not since it wants a change: it may have died just now
    bool joins;       // its machine is there, and takes the log
    uint64_t behind;  // entries that aren't on its disk yet
};

// What the leader sees.
struct nl_members {
    const struct nl_members_one *list;  // the configuration in force, committed or not
    size_t n;
    uint64_t leader;
    bool changing;         // the configuration in force isn't committed yet
    uint64_t last_id;      // no higher id was ever given
    uint32_t rules;        // that each program must know
    bool entry_committed;  // one of the leader's own term is
};

enum nl_members_verb { NL_MEMBERS_ADD, NL_MEMBERS_REMOVE, NL_MEMBERS_MOVE, NL_MEMBERS_LEAD };

struct nl_members_wish {
    enum nl_members_verb verb;
    // To add one: name, addresses, and whom it replaces; to move one: id and addresses; else the id
    // alone.
    struct nl_members_one member;
};

enum nl_members_action {
    NL_MEMBERS_REFUSE,  // for `reason`
    NL_MEMBERS_DONE,
    NL_MEMBERS_WAIT,  // for `reason` to go away
    // To do:
    NL_MEMBERS_DO_TRANSFER,  // let `id` lead, which then goes on
    NL_MEMBERS_DO_SPARE,     // add the wish's member under this id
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
    NL_MEMBERS_OLD_PROGRAM,
    NL_MEMBERS_UNKNOWN,
    NL_MEMBERS_NO_VOTE,
    NL_MEMBERS_UNCOMMITTED,
    NL_MEMBERS_NEW_LEADER,
    NL_MEMBERS_ABSENT,
    NL_MEMBERS_BEHIND,
    NL_MEMBERS_NEVER_THERE,
    NL_MEMBERS_UNSURE,
};

struct nl_members_step {
    enum nl_members_action action;
    enum nl_members_reason reason;
    uint64_t id;  // whom the action or the reason is about
    // A warning: the change leaves two voters, or four. As many may fail as with one less.
    bool even;
};

struct nl_members_step nl_members_next(const struct nl_members *now,
                                       const struct nl_members_wish *wish);
// Done: there is nothing to do. Wait: why the first that joins doesn't get on.
struct nl_members_step nl_members_tend(const struct nl_members *now);

// What is the matter with the member `id` of the step, and what to do about it: the rest of a
// sentence that begins with its name.
const char *nl_members_reason_text(enum nl_members_reason reason);

#endif
