// Describes this machine to the cluster, which uses that to tell it from its copies
// (cluster/state/machines.md). It keeps two files in the state directory:
//   machine  the machine that the cluster last accepted, for `join` (agent/join/origin.h)
//   copied   the mark of a refused copy; it belongs to the agent's token, so a new `join` ends it
//
// Blocking calls of bounded size.
#ifndef NODELINK_AGENT_LINK_MACHINE_H
#define NODELINK_AGENT_LINK_MACHINE_H

#include "common/proto/incarnation.h"
#include "common/proto/machine.h"

// A zeroed struct is ready for use. `owner` below is the result of nl_link_incarnation_owner.
struct nl_link_machine {
    Nodelink__V1__Machine message;  // points into this struct
    char hostname[NL_MACHINE_HOSTNAME_MAX + 1];
    uint8_t interfaces[NL_MACHINE_LIST_SIZE], nonces[NL_MACHINE_LIST_SIZE];
    char owner[NL_INCARNATION_ID_SIZE];  // of the mark
    uint64_t saved_hash;                 // of the file `machine`
    bool logged_refusal;
};

// Returns the description for a new Hello, with a new nonce. It is valid until the next call.
// `has_stream`: as in the message.
Nodelink__V1__Machine *nl_link_machine_hello(struct nl_link_machine *machine, const char *state_dir,
                                             const char *owner, bool has_stream);
// Call these when the Hello with this nonce got a Welcome, or was refused as a copy.
void nl_link_machine_welcomed(struct nl_link_machine *machine, const char *state_dir,
                              uint64_t nonce);
void nl_link_machine_refused(struct nl_link_machine *machine, const char *state_dir, uint64_t nonce,
                             const char *reason);
// Call this when the cluster has ended the stream of this Hello with ABORTED.
void nl_link_machine_evicted(struct nl_link_machine *machine, uint64_t nonce);

// Returns a hash that differs in a copy of the directory, or 0 if the directory is missing.
uint64_t nl_link_machine_storage(const char *dir);
// Returns the description for a call of JoinService with this token. Not for the link process,
// which would lose its lock.
Nodelink__V1__Machine *nl_link_machine_describe(struct nl_link_machine *machine,
                                                const char *state_dir, const char *token);
// Returns the machine that the cluster last accepted, or NULL. Free it with free_unpacked.
Nodelink__V1__Machine *nl_link_machine_load_accepted(const char *state_dir);
// Judges, without the cluster, whether `machine` is a copy of `original`. Changes `machine`.
// `other_name`: the user asks for another agent name.
bool nl_link_machine_is_copy_of(Nodelink__V1__Machine *original, Nodelink__V1__Machine *machine,
                                bool other_name);
// The same for this machine and the one that the cluster last accepted. Returns false if it has
// accepted none. Not for a link process that holds its lock.
bool nl_link_machine_is_copy(const char *state_dir);

#endif
