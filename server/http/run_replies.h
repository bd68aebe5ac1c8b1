// Sends the responses about runs that have a long array. The array is rendered over many turns of
// the loop, so that it does not delay other work. Each function copies the reply, and answers the
// request in every case. Loop thread.
#ifndef NODELINK_SERVER_HTTP_RUN_REPLIES_H
#define NODELINK_SERVER_HTTP_RUN_REPLIES_H

#include "server/http/call.h"

// The response has the members of `others`, which this takes, and the array `key`.
void nl_http_reply_array(struct nl_http_request *request, struct nl_server *server,
                         const ProtobufCMessage *reply, json_t *others, const char *key,
                         size_t count, json_t *(*render)(const void *reply, size_t i));
// The run with its `hosts`.
void nl_http_reply_run(struct nl_http_request *request, struct nl_server *server,
                       const Nodelink__V1__GetRunReply *reply);
// The hosts by batch, with the tasks that `who` may see.
void nl_http_reply_batches(struct nl_http_request *request, struct nl_server *server,
                           const struct nl_who *who, const Nodelink__V1__GetRunReply *reply);
// The run with its hosts grouped by result.
void nl_http_reply_results(struct nl_http_request *request, struct nl_server *server,
                           const struct nl_who *who, const Nodelink__V1__GetRunReply *reply);
// The reply to a dry run.
void nl_http_reply_preview(struct nl_http_request *request, struct nl_server *server,
                           const Nodelink__V1__ReplyHeader *header,
                           const Nodelink__V1__CreateRunReply *reply);

#endif
