// Incarnations. Each restore or recovery starts a new incarnation of a cluster, and abandons the
// nodes of the one before it. Those nodes still have valid certificates and tokens, so agents and
// clients record which incarnations they have left, and refuse them.
//
// An incarnation that a record does not know is always accepted, because it may be a later restore.
// The exception is a node with an older or unknown incarnation whose name or address the current
// incarnation has listed as abandoned.
#ifndef NODELINK_COMMON_PROTO_INCARNATION_H
#define NODELINK_COMMON_PROTO_INCARNATION_H

#include <stddef.h>
#include <stdint.h>

// From a node: its incarnation. From a caller: the result of nl_incarnations_header.
#define NL_METADATA_INCARNATION "nodelink-incarnation"
// From a node: the names and addresses of abandoned nodes, separated by spaces. Absent: not known.
#define NL_METADATA_ABANDONED "nodelink-abandoned"
// Clients of 0.5.0 send this instead of "Bearer " to an address that may be abandoned, and with a
// call for another node.
#define NL_INCARNATION_SCHEME "Bearer-Checked "
// A stream's early status has no reason, so clients recognize the refusal by these words.
#define NL_INCARNATION_LEFT_TEXT "was abandoned when the cluster was restored or recovered"

// These values are not valid IDs.
#define NL_INCARNATION_FIRST "-"      // the cluster was never restored or recovered
#define NL_INCARNATION_UNSETTLED "?"  // the node has no quorum, so callers must not follow it

#define NL_INCARNATION_FILE "incarnation"  // in an agent's state directory, or in a context

enum {
    NL_INCARNATION_ID_SIZE = 27,
    NL_INCARNATIONS_LEFT_MAX = 16,
    NL_INCARNATIONS_ABANDONED_SIZE = 2048,
    NL_INCARNATIONS_HEADER_SIZE = (NL_INCARNATIONS_LEFT_MAX + 1) * NL_INCARNATION_ID_SIZE,
};

// Creates an ID whose first 10 characters hold its creation time. The time is later than that of
// `parent`, whatever the clock says.
void nl_incarnation_create(const char *parent, char ret[NL_INCARNATION_ID_SIZE]);
// Orders incarnations. The first one ("" or NL_INCARNATION_FIRST) has rank 0, undated IDs have
// rank 1, and the others have their creation time.
uint64_t nl_incarnation_rank(const char *id);

// What an agent or client remembers. A zeroed record belongs to the first incarnation.
struct nl_incarnations {
    char current[NL_INCARNATION_ID_SIZE];
    char left[NL_INCARNATIONS_LEFT_MAX][NL_INCARNATION_ID_SIZE];  // newest first; "": unused
    char abandoned[NL_INCARNATIONS_ABANDONED_SIZE];
    char owner[NL_INCARNATION_ID_SIZE];  // identifies the credential that the record is for; or ""
};

// What is known about one node. Each member may be NULL.
struct nl_incarnation_claim {
    const char *id, *abandoned;  // from its metadata
    const char *name, *address;
};

bool nl_incarnations_refuse(const struct nl_incarnations *record,
                            const struct nl_incarnation_claim *node);
// Follows a node that was not refused. Returns true if the record has changed.
bool nl_incarnations_follow(struct nl_incarnations *record,
                            const struct nl_incarnation_claim *node);

// Lets a node make the decision for a caller, before it executes the call.
void nl_incarnations_header(const struct nl_incarnations *record,
                            char ret[NL_INCARNATIONS_HEADER_SIZE]);
bool nl_incarnations_header_refuses(const char *header, const char *id);

// These two block. A file that is missing or belongs to another owner gives an empty record.
void nl_incarnations_load(const char *dir, const char *owner, struct nl_incarnations *ret);
int nl_incarnations_save(const char *dir, const struct nl_incarnations *record);

#endif
