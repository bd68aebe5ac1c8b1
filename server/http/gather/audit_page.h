// One page of the audit log as JSON, merged from the replies of one or more nodes. No I/O.
#ifndef NODELINK_SERVER_HTTP_GATHER_AUDIT_PAGE_H
#define NODELINK_SERVER_HTTP_GATHER_AUDIT_PAGE_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

#include "server/auth/audit.h"

// Start with all members zero.
struct nl_audit_page {
    json_t *lines;            // an array
    json_t *seen;             // the position in `lines` of each line, by its id
    json_t *gaps;             // for each reply, the array of its gaps
    struct nl_audit_key cut;  // older lines may be missing from a truncated reply
    bool truncated, failed;
};

void nl_audit_page_add(struct nl_audit_page *page, const Nodelink__V1__ReadAuditReply *reply);
// Returns an object with the newest `limit` lines, oldest first, and with `gaps`, `truncated` and
// `next_page`. Returns NULL if memory ran out. Call this after at least one nl_audit_page_add.
json_t *nl_audit_page_to_json(const struct nl_audit_page *page, size_t limit);
void nl_audit_page_close(struct nl_audit_page *page);

#endif
