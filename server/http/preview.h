// Shared by the routes that preview or start a run (runs.c). Loop thread.
#ifndef NODELINK_SERVER_HTTP_PREVIEW_H
#define NODELINK_SERVER_HTTP_PREVIEW_H

#include "server/http/call.h"

// Sends a copy of the reply to a dry run. Answers the request in every case.
void nl_http_reply_preview(struct nl_http_request *request, struct nl_server *server,
                           const Nodelink__V1__ReplyHeader *header,
                           const Nodelink__V1__CreateRunReply *reply);

#endif
