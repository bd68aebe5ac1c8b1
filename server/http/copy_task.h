// The task of a copy that a request over HTTP stands for: submitted, then followed to its end,
// wherever its agent goes.
//
// Loop thread. The events may come from inside of nl_copy_task_new and nl_copy_task_submit, and any
// of them may call nl_copy_task_leave: behind these two a caller touches nothing of its own.
#ifndef NODELINK_SERVER_HTTP_COPY_TASK_H
#define NODELINK_SERVER_HTTP_COPY_TASK_H

#include <nodelink/v1/control.pb-c.h>

#include "common/http/http.h"
#include "server/base/parts.h"

struct nl_copy_task;

struct nl_copy_task_events {
    // Its agent is there, or it was submitted before.
    void (*on_ready)(void *user);
    // The next bytes of its standard output. NL_OK: all were taken; NL_EFULL: *ret_taken of them,
    // the rest comes again after nl_copy_task_writable.
    int (*on_output)(void *user, const uint8_t *data, size_t len, size_t *ret_taken);
    // The last one. OK: the task has ended, and all of its output was told. Else it was not
    // submitted, or can't be followed any more.
    void (*on_end)(void *user, const struct nl_rpc_status *status);
};

// Looks for the agent first. `request` is kept; id: NULL: one is made. NL_ENOMEM: no event came.
int nl_copy_task_new(struct nl_server *server, struct nl_http_request *request, const char *agent,
                     const char *id, const struct nl_copy_task_events *events, void *user,
                     struct nl_copy_task **ret);
// When it is ready. `spec` needs builtin, argv and cmd. attend: the task ends when nobody follows
// it any more, also when this node dies.
void nl_copy_task_submit(struct nl_copy_task *task, const Nodelink__V1__TaskSpec *spec,
                         bool attend);
void nl_copy_task_writable(struct nl_copy_task *task);
// Frees it. cancel: the task is ended, too. NULL is allowed.
void nl_copy_task_leave(struct nl_copy_task *task, bool cancel);

// format=file (false; so it is without) or tree. false: it was refused.
bool nl_http_take_format(struct nl_http_request *request, bool *ret_tree);
// A path is absolute or starts with ~. false: the request was refused.
bool nl_http_check_path(struct nl_http_request *request, const char *path);
// For lists: "(send) -- /etc/hosts". Owned by the caller; NULL: no memory.
char *nl_copy_task_command(const char *builtin, char *const *argv, size_t n);

const char *nl_copy_task_id(const struct nl_copy_task *task);
// As the cluster has it; NULL: it doesn't.
const struct nl_task *nl_copy_task_record(const struct nl_copy_task *task);
bool nl_copy_task_existed(const struct nl_copy_task *task);  // before this submit

// Refuses the request with what was said about a file: `text` decides the status.
void nl_copy_task_refuse(const struct nl_copy_task *task, struct nl_http_request *request,
                         const char *text);
// After on_end: if the task has not ended well the request is refused with the reason.
bool nl_copy_task_succeeded(const struct nl_copy_task *task, struct nl_http_request *request,
                            const struct nl_rpc_status *status);

#endif
