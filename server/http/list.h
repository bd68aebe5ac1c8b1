// Answers a request for a list whose method has `page_size`. The list is read in pages and
// rendered over many turns of the loop, so that a long list does not delay other work. Loop thread.
#ifndef NODELINK_SERVER_HTTP_LIST_H
#define NODELINK_SERVER_HTTP_LIST_H

#include "server/http/call.h"

enum { NL_HTTP_ARRAYS_MAX = 2 };

struct nl_http_array {
    const char *field;  // of the reply; NULL: unused
    const char *key;    // in the response
    json_t *(*render)(const void *record, const void *reply);
};

struct nl_http_list {
    const char *method;
    struct nl_http_array arrays[NL_HTTP_ARRAYS_MAX];  // in the order of their field numbers
    // The rest is optional.
    json_t *(*summary)(const void *reply);  // the other fields of the response
    uint64_t (*order)(const void *record);  // sorts a response without ?limit= and ?page=
    uint32_t default_limit;                 // 0: the whole list
};

// Accepts ?limit=, ?page=, ?stale=, ?min-index= and `params`, which may point into `message`.
// Copies `list` and `message`, and answers the request in every case.
void nl_http_list(struct nl_http_request *request, struct nl_server *server,
                  const struct nl_http_list *list, ProtobufCMessage *message,
                  const struct nl_query *params);
// Renders one reply of a method that has its own paging. Takes `summary`, the other fields of the
// response, and answers the request in every case.
void nl_http_list_reply(struct nl_http_request *request, struct nl_server *server,
                        const struct nl_http_list *list, const ProtobufCMessage *reply,
                        json_t *summary);

#endif
