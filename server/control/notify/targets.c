// ControlService: notification targets. Administrators change them, and every user may list them.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "server/auth/auth.h"
#include "server/control/config/edit.h"
#include "server/control/control.h"
#include "server/control/paging.h"
#include "server/notify/notifier.h"
#include "server/notify/targets.h"

#define VERB(name) NODELINK__V1__NOTIFY_TARGET_CHANGE__VERB__##name

typedef Nodelink__V1__NotifyTargetRecord Record;

// ---- set ---------------------------------------------------------------------

static void reply_set_target(const struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__SetNotifyTargetReply reply = NODELINK__V1__SET_NOTIFY_TARGET_REPLY__INIT;
    reply.header = header;
    reply.report = nl_edit_report(op);
    reply.existed = reply.report->existed;
    reply.changed = reply.report->n_changes > 0;
    for (size_t i = 0; i < reply.report->n_changes; i++) {
        const Nodelink__V1__FieldChange *change = reply.report->changes[i];
        reply.url_changed |= change->secret && strcmp(change->field, "url") == 0;
        reply.key_changed |= change->secret && strcmp(change->field, "key") == 0;
    }
    nl_rpc_call_reply(op->call, &reply.base);
}

static void on_target_written(struct nl_control_op *op, struct nl_outcome outcome,
                              Nodelink__V1__ReplyHeader *header) {
    if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: %s: the limit of %d targets is reached; remove one", op->what,
                        NL_NOTIFY_TARGETS_MAX);
    } else if (outcome.code != NL_OUTCOME_OK) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s is not valid, or larger than 64 KiB",
                        op->what);
    } else {
        reply_set_target(op, header);
    }
}

static void preview_or_save_target(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                                   struct nl_target_change *change) {
    const char *new_secrets[3] = {0};
    size_t n = 0;
    if (change->url_changed) {
        new_secrets[n++] = "url";
    }
    if (change->key_changed) {
        new_secrets[n] = "key";
    }
    change->target.set_by = op->who.user;
    Nodelink__V1__Command command = nl_control_command(&change->set.base);
    if (!nl_edit_compare(op, &command, new_secrets)) {
        return;
    }
    if (nl_message_has(op->request, "dry_run") || !change->changed) {
        reply_set_target(op, header);
        return;
    }
    struct nl_control_op *write = nl_edit_begin(op, header, &command, on_target_written);
    if (write != NULL) {
        nl_control_op_name(write, "target %s", change->target.name);
        nl_edit_write(write, &command);
    }
}

static void prepare_and_set_target(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetNotifyTargetRequest *request = (const void *)op->request;
    struct nl_target_change change;
    char why[NL_NOTIFY_WHY];
    int rv = nl_notify_prepare(nl_control_state(op), nl_notifier_key(op->control->server->notifier),
                               request, &change, why);
    if (rv == NL_EINVAL) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s", why);
    } else if (rv != NL_OK) {
        nl_control_no_memory(op->call);
    } else {
        preview_or_save_target(op, header, &change);
    }
    nl_target_change_close(&change);
}

void nl_control_set_notify_target(struct nl_control_op *op) {
    nl_auth_caller(op->control->server, op->call, &op->who);
    nl_control_read(op, NULL, prepare_and_set_target);
}

// ---- remove, test, retry, clear ----------------------------------------------

static void on_change_written(struct nl_control_op *op, struct nl_outcome outcome,
                              Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeNotifyTargetRequest *request = (const void *)op->request;
    Nodelink__V1__ChangeNotifyTargetReply reply = NODELINK__V1__CHANGE_NOTIFY_TARGET_REPLY__INIT;
    reply.header = header;
    reply.existed = outcome.code == NL_OUTCOME_OK;
    reply.count = (uint32_t)outcome.value;
    reply.id = op->kept;
    if (outcome.code == NL_OUTCOME_CONFLICT) {
        const char *kind, *user = nl_state_target_user(nl_control_state(op), request->name, &kind);
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: %s is used by %s %s; change or remove the %s first", op->what,
                        kind, user != NULL ? user : "(since changed)", kind);
    } else if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: %s already has %d test messages waiting; try again later",
                        op->what, NL_NOTIFY_TESTS_MAX);
    } else if (!reply.existed && request->verb != VERB(REMOVE)) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no notification target is called %s",
                        request->name);
    } else {
        nl_rpc_call_reply(op->call, &reply.base);
    }
}

void nl_control_change_notify_target(struct nl_control_op *op) {
    static const char PREFIX[] = "msg_";
    const Nodelink__V1__ChangeNotifyTargetRequest *request = (const void *)op->request;
    Nodelink__V1__NotifyTargetChange m = NODELINK__V1__NOTIFY_TARGET_CHANGE__INIT;
    bool known = request->verb >= VERB(REMOVE) && request->verb <= VERB(CLEAR);
    if (!known) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "verb must be REMOVE, TEST, RETRY or CLEAR");
        return;
    }
    if (!nl_control_id_ok(op, "name", request->name)) {
        return;
    }
    op->kept = m.test_id = calloc(1, sizeof PREFIX + 26);  // the reply needs the id
    op->drop = free;
    if (op->kept == NULL) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return;
    }
    if (request->verb == VERB(TEST)) {
        memcpy(m.test_id, PREFIX, sizeof PREFIX);
        nl_random_id(m.test_id + strlen(PREFIX));
    }
    m.name = request->name;
    m.verb = request->verb;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    op->write_done = on_change_written;
    nl_control_op_name(op, "target %s", request->name);
    nl_control_write(op, &command);
}

// ---- list --------------------------------------------------------------------

static void reply_target_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListNotifyTargetsRequest *request = (const void *)op->request;
    Nodelink__V1__ListNotifyTargetsReply reply = NODELINK__V1__LIST_NOTIFY_TARGETS_REPLY__INIT;
    Record copies[NL_NOTIFY_TARGETS_MAX], *list[NL_NOTIFY_TARGETS_MAX];
    const Record *record = nl_state_target_next(nl_control_state(op), NULL);
    for (; record != NULL && reply.n_targets < NL_NOTIFY_TARGETS_MAX;
         record = nl_state_target_next(nl_control_state(op), record->name)) {
        if (request->name[0] == '\0' || strcmp(request->name, record->name) == 0) {
            Record *copy = list[reply.n_targets] = &copies[reply.n_targets];
            *copy = *record;
            copy->sealed = (ProtobufCBinaryData){0};
            copy->salt = 0;
            reply.n_targets++;
        }
    }
    if (request->name[0] != '\0' && reply.n_targets == 0) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no notification target is called %s",
                        request->name);
        return;
    }
    reply.header = header;
    reply.targets = list;
    nl_page_reply(op, &reply.base);
}

void nl_control_list_notify_targets(struct nl_control_op *op) {
    nl_list_read(op, reply_target_list);
}
