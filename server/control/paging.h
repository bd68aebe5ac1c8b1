// Pages for the lists whose request has `page_size` and `page_token`, and whose reply has
// `next_page_token`. A handler builds the whole list as an array of pointers, and this module
// narrows it to the requested page.
//
// Pages are sorted by a key that never changes, usually the name. A record that exists during the
// whole listing is therefore on exactly one page. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_PAGING_H
#define NODELINK_SERVER_CONTROL_PAGING_H

#include "server/control/control.h"

enum {
    NL_PAGE_RECORDS_MAX = 1000,
    NL_PAGE_BYTES = 1 << 20,  // a page ends with the record that reaches this size
    NL_PAGE_TOKEN_SIZE = 512,
};

struct nl_page {
    // Optional. Returns the message to send for a record. It is only called for records that are
    // needed for the page.
    const void *(*view)(void *user, const void *record);
    void *user;
    size_t first;  // not 0: the list has only this many records, the first ones in sorted order
    char next[NL_PAGE_TOKEN_SIZE];  // the reply points to it
};

// Starts the read for a list request. `read_done` runs in a turn of its own.
void nl_list_read(struct nl_control_op *op, nl_read_done read_done);

// Narrows the lists of `reply` to the page, and sets its next_page_token. Reorders the arrays, and
// with page->view also overwrites their elements. Returns false after ending the call.
bool nl_page_cut(const struct nl_control_op *op, ProtobufCMessage *reply, struct nl_page *page);
// Calls nl_page_cut without a view, and ends the call in every case.
void nl_page_reply(const struct nl_control_op *op, ProtobufCMessage *reply);

// Returns the number of the reply's field with which the token continues, or 0 for an empty token.
uint64_t nl_page_field(const char *token);
// Makes a token that skips the lists before this field of the method's reply.
void nl_page_first_token(char out[NL_PAGE_TOKEN_SIZE], const char *method, const char *field);
// Returns the name of the last record of the previous page, or "" for the first page.
const char *nl_page_last_name(const char *token);

#endif
