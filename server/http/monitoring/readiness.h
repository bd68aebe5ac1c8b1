// Whether this node can do its work: its own ports answer, gRPC's with a call, the cluster takes
// writes, the disk can be written. Ports and disk are tried in uv's pool, never on the loop;
// whoever asks meanwhile, or within a second after, shares the result.
//
// Loop thread.
#ifndef NODELINK_SERVER_HTTP_MONITORING_READINESS_H
#define NODELINK_SERVER_HTTP_MONITORING_READINESS_H

#include "server/base/parts.h"

struct nl_http_request;
struct nl_readiness;

struct nl_readiness *nl_readiness_new(struct nl_server *server);  // NULL: no memory
// Who waits gets no answer any more. Frees it when nothing is under way. NULL is allowed.
void nl_readiness_close(struct nl_readiness *readiness);

// Answers 200, or 503 with what fails, as JSON.
void nl_readiness_answer(struct nl_readiness *readiness, struct nl_http_request *request);

#endif
