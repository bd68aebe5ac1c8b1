// What the drills share: the cluster that is broken, ways to wait while tasks go through it, and
// the drills themselves.
//
// Everything runs on the client's loop, which turns while something is waited for.
#ifndef NODELINK_TOOLS_DRILL_DRILL_H
#define NODELINK_TOOLS_DRILL_DRILL_H

#include <stddef.h>
#include <stdint.h>

#include "tools/local/local.h"

struct nl_drill {
    struct nl_cli *cli;
    struct nl_local local;
    struct nl_client *client;
    struct nl_client_target members;  // whom to ask how they are; the client keeps its own
    uint64_t within_ms;               // what is waited for has to come about in this time
    uint64_t link_epoch;              // the first agent's, before its link was killed; 0: it wasn't
    const char *about;                // the node that a condition is about
    bool interrupted;
};

// A drill breaks something, waits until all agents are connected, and mends it; then all nodes have
// to be well. `victim` is whom it is about. harm and mend return an exit code.
struct nl_drill_scenario {
    const char *name, *what;
    bool (*choose)(struct nl_drill *d, char victim[NL_LOCAL_NAME]);
    int (*harm)(struct nl_drill *d, char victim[NL_LOCAL_NAME]);
    int (*mend)(struct nl_drill *d, char victim[NL_LOCAL_NAME]);
};
extern const struct nl_drill_scenario NL_DRILL_FAULTS[];   // faults.c; a row of zeros ends it
extern const struct nl_drill_scenario NL_DRILL_MEMBERS[];  // members.c

// ---- waiting (observe.c) -----------------------------------------------------

void nl_drill_pause_ms(struct nl_drill *d, uint64_t ms);
// The leader's name, "" if there is none; or NULL. Whether all nodes are well.
bool nl_drill_look(struct nl_drill *d, char leader[NL_LOCAL_NAME]);
// How many agents are connected to each node, in the order of d->local. false: not known.
bool nl_drill_count_agents(struct nl_drill *d, size_t ret[NL_LOCAL_NODES_MAX]);
bool nl_drill_all_agents(struct nl_drill *d);
bool nl_drill_all_healthy(struct nl_drill *d);
// How long it took, UINT64_MAX: not in time.
uint64_t nl_drill_wait_until(struct nl_drill *d, bool (*condition)(struct nl_drill *d));
// After Ctrl-C, too: the one that is started next needs its ports. False: not in time.
bool nl_drill_wait_gone(struct nl_drill *d, const struct nl_process *process);
// After nodes were added or removed. An exit code.
int nl_drill_follow(struct nl_drill *d);

// ---- parts of several drills (faults.c) ----------------------------------------

bool nl_drill_choose_leader(struct nl_drill *d, char victim[NL_LOCAL_NAME]);
int nl_drill_kill_node(struct nl_drill *d, char name[NL_LOCAL_NAME]);
int nl_drill_start_node(struct nl_drill *d, char name[NL_LOCAL_NAME]);
int nl_drill_nothing(struct nl_drill *d, char name[NL_LOCAL_NAME]);

#endif
