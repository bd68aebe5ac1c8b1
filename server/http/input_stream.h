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

struct nl_typist;

// `request` is the stream's, and stays valid as long as the typist. on_news: there is something new
// for nl_typist_tell; maybe from inside of this call. NL_EINVAL: the request was refused;
// NL_ENOMEM.
int nl_typist_open(struct nl_server *server, struct nl_http_request *request,
                   const struct nl_who *who, void (*on_news)(void *user), void *user,
                   struct nl_typist **ret);
void nl_typist_close(struct nl_typist *typist);  // NULL is allowed
// Where it stands, as the data of an event `input`.
int nl_typist_tell(const struct nl_typist *typist, struct nl_buf *out);

// POST /v1/tasks/{id}/input
void nl_http_task_input(struct nl_http_request *request, void *user);

#endif
