// ControlService: work that a restore or recovery put on hold.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/agents/sessions.h"
#include "server/control/control.h"
#include "server/control/paging.h"

enum { LISTED_MAX = 10000, COMMAND_MAX = 200 };

struct listing {
    Nodelink__V1__HoldReply reply;
    Nodelink__V1__HeldWork held[LISTED_MAX], *held_list[LISTED_MAX];
    Nodelink__V1__UntrackedTask untracked[LISTED_MAX], *untracked_list[LISTED_MAX];
    char commands[LISTED_MAX][COMMAND_MAX];
};

static void add_held_item(void *user, const char *kind, const char *id, const char *agents,
                          const Nodelink__V1__TaskSpec *spec) {
    struct listing *l = user;
    size_t n = l->reply.n_held;
    if (n == LISTED_MAX) {
        return;
    }
    Nodelink__V1__HeldWork *work = l->held_list[l->reply.n_held++] = &l->held[n];
    nodelink__v1__held_work__init(work);
    work->kind = nl_message_text(kind);
    work->id = nl_message_text(id);
    work->agents = nl_message_text(agents);
    work->cmd = l->commands[n];
    if (nl_text_format(work->cmd, COMMAND_MAX - 3, "%s", spec->cmd) >= COMMAND_MAX - 3) {
        memcpy(work->cmd + strlen(work->cmd), "...", 4);
    }
}

static void add_untracked_task(void *user, const char *task_id, const char *agent_id) {
    struct listing *l = user;
    size_t n = l->reply.n_untracked;
    if (n == LISTED_MAX) {
        l->reply.untracked_omitted++;
        return;
    }
    Nodelink__V1__UntrackedTask *task = l->untracked_list[l->reply.n_untracked++] =
        &l->untracked[n];
    nodelink__v1__untracked_task__init(task);
    task->id = nl_message_text(task_id);
    task->agent_id = nl_message_text(agent_id);
}

static void reply_hold_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    struct nl_server *server = op->control->server;
    struct listing *l = calloc(1, sizeof *l);
    if (l == NULL) {
        nl_control_no_memory(op->call);
        return;
    }
    nodelink__v1__hold_reply__init(&l->reply);
    l->reply.header = header;
    l->reply.held = l->held_list;
    l->reply.untracked = l->untracked_list;
    l->reply.count = nl_state_held(nl_cluster_state(server->cluster), add_held_item, l);
    nl_sessions_untracked(server->sessions, add_untracked_task, l);
    nl_page_reply(op, &l->reply.base);
    free(l);
}

void nl_control_list_hold(struct nl_control_op *op) {
    nl_list_read(op, reply_hold_list);
}

static void on_hold_released(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__HoldReply reply = NODELINK__V1__HOLD_REPLY__INIT;
    reply.header = header;
    reply.count = outcome.value;
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_release_hold(struct nl_control_op *op) {
    Nodelink__V1__HoldRelease m = NODELINK__V1__HOLD_RELEASE__INIT;
    nl_control_op_name(op, "the release of the hold");
    op->write_done = on_hold_released;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}
