// Simulated servers, three unless it says otherwise, whose state machine remembers the sum of what
// was applied and, of one marked value, whether it ever was.
#ifndef NODELINK_TESTS_RAFT_CLUSTER_H
#define NODELINK_TESTS_RAFT_CLUSTER_H

#include <stdint.h>

#include <raft.h>
#include <raft/fixture.h>

#define CLUSTER_SERVERS 3
#define CLUSTER_SERVERS_MAX 5
// Proposed only where it can never be committed.
#define CLUSTER_MARKED 0xbadULL

struct cluster_machine {
    struct raft_fsm fsm;
    uint64_t sum;
    bool marked_applied;
};

struct cluster {
    struct raft_fixture fixture;
    struct cluster_machine machines[CLUSTER_SERVERS_MAX];
};

// Three that have a configuration and are not started.
void cluster_boot(struct cluster *c);
// Server 0 leads, and all have applied its first entry.
void cluster_start(struct cluster *c);
// The same with so many servers. Those behind the voters are stand-bys, and all ask before they
// stand (pre-vote), as nodes do.
void cluster_start_with(struct cluster *c, unsigned servers, unsigned voters);
void cluster_close(struct cluster *c);

struct raft *cluster_raft(struct cluster *c, unsigned server);

// Proposes on a leader; nobody waits for it.
void cluster_propose(struct cluster *c, unsigned server, uint64_t value);
// Proposes and steps until it is committed; milliseconds of virtual time.
unsigned cluster_commit(struct cluster *c, unsigned server, uint64_t value);

// Cuts one server off, in both directions, and joins it again.
void cluster_cut(struct cluster *c, unsigned server);
void cluster_join(struct cluster *c, unsigned server);
// Only servers with the same letter hear each other: "ABB" cuts off the first of three.
void cluster_split(struct cluster *c, const char *groups);

// What a server writes to its log from now on doesn't get to its disk. One server at a time.
void cluster_hold_writes(struct cluster *c, unsigned server);
// Kills a server and starts it again, with what its disk has.
void cluster_restart(struct cluster *c, unsigned server);

#endif
