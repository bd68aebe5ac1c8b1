// Merges the nodes' copies of the audit log, for `nodelink audit` and the HTTP API. No I/O.
#ifndef NODELINK_COMMON_JSON_AUDIT_H
#define NODELINK_COMMON_JSON_AUDIT_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

// The position of a line in the log. It is the same on every node.
struct nl_audit_key {
    uint64_t time_ms, index;
    char id[72];
};
// Orders positions from oldest to newest, with a result like that of strcmp.
int nl_audit_key_compare(const struct nl_audit_key *a, const struct nl_audit_key *b);

enum { NL_AUDIT_MERGED_GAPS_MAX = 256 };

struct nl_audit_merged_gap {
    uint64_t from_ms, to_ms;
    uint32_t kind;  // as in AuditGap; 0 affects all kinds of lines
    char reason[128];
};

// Start with all members zero.
struct nl_audit_merge {
    size_t copies;                                              // the number of replies
    struct nl_audit_merged_gap gaps[NL_AUDIT_MERGED_GAPS_MAX];  // missing from all of those replies
    size_t n_gaps;
    bool truncated;  // older lines match too
    // Private.
    json_t *lines, *places;   // `places` maps a line's ID to its index in `lines`
    struct nl_audit_key cut;  // older lines may be missing from a truncated reply
    bool failed;
};

void nl_audit_merge_add(struct nl_audit_merge *m, const Nodelink__V1__ReadAuditReply *reply);
void nl_audit_merge_close(struct nl_audit_merge *m);

// Both functions update m->truncated, and return NULL if memory has run out.
// Returns the newest `limit` lines, oldest first.
json_t *nl_audit_merge_lines(struct nl_audit_merge *m, size_t limit);
// Returns an object with `lines`, `gaps`, `truncated` and `next_page`. The lines start where every
// reply is complete, so that the next page skips nothing.
json_t *nl_audit_merge_page(struct nl_audit_merge *m, size_t limit);

#endif
