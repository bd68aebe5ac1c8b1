// Sends a response that lists every host of a run. The hosts are rendered over many turns of the
// loop, so that a large run does not delay other work. Each function copies the reply, and answers
// the request in every case. Loop thread.
#ifndef NODELINK_SERVER_HTTP_RUN_HOSTS_H
#define NODELINK_SERVER_HTTP_RUN_HOSTS_H

#include "server/http/call.h"

// The run with its `hosts`.
void nl_http_reply_run(struct nl_http_request *request, struct nl_server *server,
                       const Nodelink__V1__GetRunReply *reply);
// The hosts by batch, with the tasks that `who` may see.
void nl_http_reply_batches(struct nl_http_request *request, struct nl_server *server,
                           const struct nl_who *who, const Nodelink__V1__GetRunReply *reply);
// The reply to a dry run.
void nl_http_reply_preview(struct nl_http_request *request, struct nl_server *server,
                           const Nodelink__V1__ReplyHeader *header,
                           const Nodelink__V1__CreateRunReply *reply);

#endif
