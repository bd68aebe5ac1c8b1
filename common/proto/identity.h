// Decides whether a machine may use an agent's name. Pure.
//
// The state machine asks for each registration, a node for each call of `join`, `renew` and
// `leave`, and `join` itself if no cluster can answer. docs/reference/identity.md has the table,
// and cluster/state/machines.md the reasons. The verdicts on registrations are replicated behavior.
#ifndef NODELINK_COMMON_PROTO_IDENTITY_H
#define NODELINK_COMMON_PROTO_IDENTITY_H

#include <stdint.h>

#include <nodelink/v1/machine.pb-c.h>

// The longest time for which a machine waits, once the holder is unreachable. Also the time for
// which a machine counts as recently seen.
enum { NL_MACHINES_WAIT_MS = 600000 };

enum nl_holder_state { NL_HOLDER_CONNECTED, NL_HOLDER_AWAY, NL_HOLDER_LOST, NL_HOLDER_STATES };

// What is known about an agent's name.
struct nl_identity {
    const Nodelink__V1__AgentMachines *machines;  // or NULL
    enum nl_holder_state holder;
    uint64_t epoch, now_ms, disconnected_ms;
    // From the last registration. Each is NULL if it is not known.
    const char *hostname, *address, *supervisor, *boot_id;
    // The host judges itself, from a description of the holder among its own files. It can't learn
    // whether the original is running, so a perfect copy shows only in its new names.
    bool is_own_record;
};

enum nl_machine_call {
    NL_MACHINE_CONNECT,
    NL_MACHINE_CHECK,  // `join` asks whether the machine keeps the identity
    NL_MACHINE_RENEW,
    NL_MACHINE_LEAVE,
    NL_MACHINE_CALLS,
};

// A machine that has a valid token and wants to act in the agent's name.
struct nl_identity_claim {
    enum nl_machine_call call;
    const Nodelink__V1__Machine *machine;  // NULL: version 0.2.0 reports none
    bool has_newer_token;                  // the agent's newest, which the holder has never used
    // Only for NL_MACHINE_CONNECT. Each text is NULL or empty if it is not known.
    const char *hostname, *address, *supervisor, *boot_id;
    uint64_t last_epoch;
};

enum nl_machine_verdict {
    NL_MACHINE_SAME,       // the holder, or a machine that can't be told from it; any allowed call
    NL_MACHINE_SUCCESSOR,  // another machine, which takes the name
    NL_MACHINE_RETURNS,    // an accepted machine, or a holder that a copy of its memory evicted
    NL_MACHINE_WAITS,      // refused for now
    NL_MACHINE_COPY,       // refused until an administrator accepts it
    NL_MACHINE_OUTDATED,   // an earlier Hello of the holder that arrived late
};

// Why a machine waits. The numbers are values of replicated outcomes.
enum nl_machine_wait {
    NL_WAIT_FOR_LOSS,      // until the holder is lost
    NL_WAIT_FOR_ACCEPT,    // until an administrator accepts it
    NL_WAIT_FOR_STREAM,    // it looks like the holder after a reboot, whose stream is still open
    NL_WAIT_UNIDENTIFIED,  // it reports no machine, and the holder is connected
    NL_WAIT_REPLACED,      // it had the name earlier
    NL_WAIT_RENAMED,       // it has moved and has a new host name, so it may be a clone
};

struct nl_identity_verdict {
    enum nl_machine_verdict verdict;
    enum nl_machine_wait why;
    bool held_earlier;  // running beside the holder does not make this machine a copy
    // An admitted machine's journal may lack tasks that were started under the agent's name.
    bool may_lack_tasks;
};

struct nl_identity_verdict nl_identity_judge(const struct nl_identity *name,
                                             const struct nl_identity_claim *claim);

// ---- queries; `machines` may be NULL ----

// Returns the holder's machine, or NULL if the agent's last registration did not describe one.
const Nodelink__V1__Machine *nl_identity_holder(const Nodelink__V1__AgentMachines *machines);
// Returns the record of `machine` among the refused machines, or NULL. Feature version 17 uses it
// too.
const Nodelink__V1__MachineRecord *nl_identity_find_refused(
    const Nodelink__V1__AgentMachines *machines, const Nodelink__V1__Machine *machine);
// Returns the record of `machine` among the earlier holders in other places, or NULL.
const Nodelink__V1__MachineRecord *nl_identity_find_earlier(
    const Nodelink__V1__AgentMachines *machines, const Nodelink__V1__Machine *machine);
const Nodelink__V1__EarlierBoot *nl_identity_find_boot(const Nodelink__V1__AgentMachines *machines,
                                                       const char *boot_id);

// Returns the hash of a host name and a machine ID for AgentMachines.host_keys.
uint64_t nl_identity_host_key(const char *hostname, uint64_t machine_id);
// Returns the hash for EarlierBoot.id.
uint64_t nl_identity_boot_key(const char *boot_id);

#endif
