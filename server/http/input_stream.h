// Somebody who types into a task over HTTP: he follows the task's events, which tell him how far he
// got, and each piece of what he types is a request of its own to the same node.
//
// Loop thread. Beneath is a SendInput of ControlService, opened again when the agent has moved. It
// ends with the stream of events.
#ifndef NODELINK_SERVER_HTTP_INPUT_STREAM_H
#define NODELINK_SERVER_HTTP_INPUT_STREAM_H

#include "common/base/buf.h"
#include "common/http/http.h"
#include "server/auth/rbac.h"
#include "server/base/parts.h"

struct nl_input_stream;

// `request` is the stream's, and stays valid as long as the typist. on_news: there is something new
// for nl_input_stream_notify; maybe from inside of this call. NL_EINVAL: the request was refused;
// NL_ENOMEM.
int nl_input_stream_open(struct nl_server *server, struct nl_http_request *request,
                         const struct nl_who *who, void (*on_news)(void *user), void *user,
                         struct nl_input_stream **ret);
void nl_input_stream_close(struct nl_input_stream *typist);  // NULL is allowed
// Where it stands, as the data of an event `input`.
int nl_input_stream_notify(const struct nl_input_stream *typist, struct nl_buf *out);

// POST /v1/tasks/{id}/input
void nl_http_task_input(struct nl_http_request *request, void *user);

#endif
