// ControlService: lists the stored notifications. They can mention any user's runs and any agent,
// so the caller must be allowed to view everything. Their output is included only for a caller who
// may read the output of every task.
#include <stdlib.h>
#include <string.h>

#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "server/auth/auth.h"
#include "server/control/authorize.h"
#include "server/control/control.h"
#include "server/control/paging.h"

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__ListNotificationsRequest Request;

enum { LIST_DEFAULT = 100, LIST_MAX = NL_PAGE_RECORDS_MAX };

// Returns the number of matching notifications. `ret` has room for all notifications.
static size_t search_notifications(const struct nl_state *state, const Request *request,
                                   const Notification **ret) {
    size_t n = 0, total = nl_state_notifications(state, ret);
    for (size_t i = 0; i < total; i++) {
        ret[n] = ret[i];
        n += (request->target[0] == '\0' || strcmp(request->target, ret[n]->target) == 0) &&
             (request->id[0] == '\0' || strcmp(request->id, ret[n]->id) == 0) &&
             (request->state == 0 || request->state == ret[n]->state);
    }
    return n;
}

// Returns a copy without output, and advances *user to the next free copy.
static const void *view_without_output(void *user, const void *record) {
    Notification **next = user, *copy = (*next)++;
    *copy = *(const Notification *)record;
    copy->n_outputs = 0;
    return copy;
}

static void reply_notification_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    static const Nodelink__V1__TaskSpec NOBODYS = NODELINK__V1__TASK_SPEC__INIT;
    const struct nl_wish wish = {.verb = "view", .agent = "", .about = &NOBODYS};
    const Request *request = (const void *)op->request;
    struct nl_server *server = op->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    Nodelink__V1__ListNotificationsReply reply = NODELINK__V1__LIST_NOTIFICATIONS_REPLY__INIT;
    nl_auth_caller(server, op->call, &op->who);
    if (!nl_authorize(server, op->call, &op->who, &wish)) {
        return;
    }
    if (request->target[0] != '\0' && nl_state_target(state, request->target) == NULL) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no notification target is called %s",
                        request->target);
        return;
    }
    const struct nl_wish output = {.verb = "output", .agent = "", .about = &NOBODYS};
    const Notification **found =
        calloc(nl_state_notifications(state, NULL) + 1, sizeof(Notification *));
    Notification *copies = calloc(LIST_MAX + 1, sizeof *copies), *next_copy = copies;
    struct nl_page page = {.user = (void *)&next_copy};
    if (copies == NULL || found == NULL) {
        nl_control_no_memory(op->call);
        goto done;
    }
    uint32_t limit = request->limit == 0 ? LIST_DEFAULT : request->limit;
    if (request->page_size == 0 && limit > LIST_MAX) {
        limit = LIST_MAX;
    }
    reply.header = header;
    reply.notifications = (Notification **)(uintptr_t)found;
    reply.n_notifications = search_notifications(state, request, found);
    reply.total = (uint32_t)reply.n_notifications;
    page.first = limit;
    if (!nl_access_allows(state, &op->who, &output, NULL, NULL)) {
        page.view = view_without_output;
    }
    if (nl_page_cut(op, &reply.base, &page)) {
        nl_rpc_call_reply(op->call, &reply.base);
    }
done:
    free((void *)found);
    free(copies);
}

void nl_control_list_notifications(struct nl_control_op *op) {
    nl_list_read(op, reply_notification_list);
}
