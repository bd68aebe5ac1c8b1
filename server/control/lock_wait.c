#include "server/control/lock_wait.h"

#include <string.h>

#include "cluster/state/runs/lock_queue.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "server/auth/auth.h"

#define VERB(name) NODELINK__V1__LOCK_WAIT__VERB__##name

typedef Nodelink__V1__CreateRunRequest Request;

static enum nl_outcome_code find_obstacle(const struct nl_control_op *op,
                                          char why[NL_RUN_OBSTACLE_WHY]) {
    const Request *request = (const void *)op->request;
    char key[NL_LOCK_WAITER_KEY_SIZE];
    enum nl_outcome_code code;
    nl_lock_waiter_key(request->run_id, op->who.user, key);
    int rv = nl_run_obstacle_of_waiter(nl_control_state(op), request->plan, key, &code, why);
    return rv == NL_OK ? code : NL_OUTCOME_OK;
}

char *nl_lock_describe_obstacle(const struct nl_control_op *op, const char *fallback,
                                char why[NL_RUN_OBSTACLE_WHY]) {
    return find_obstacle(op, why) != NL_OUTCOME_OK ? why : nl_message_text(fallback);
}

static bool claims_place(const Request *request) {
    return strcmp(request->waiter, request->run_id) == 0;
}

static bool has_queue(const struct nl_control_op *op) {
    const Request *request = (const void *)op->request;
    return request->plan->lock[0] != '\0';
}

bool nl_lock_must_wait(const struct nl_control_op *op) {
    const Request *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    char why[NL_RUN_OBSTACLE_WHY], key[NL_LOCK_WAITER_KEY_SIZE];
    if (!request->wait_for_lock || nl_state_run(state, request->run_id) != NULL) {
        return false;
    }
    nl_lock_waiter_key(request->run_id, op->who.user, key);
    bool lost_place =
        has_queue(op) && claims_place(request) && nl_state_lock_waiter(state, key) == NULL;
    return lost_place || find_obstacle(op, why) == NL_OUTCOME_LOCKED;
}

static void reply_locked(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Request *request = (const void *)op->request;
    Nodelink__V1__CreateRunReply reply = NODELINK__V1__CREATE_RUN_REPLY__INIT;
    char why[NL_RUN_OBSTACLE_WHY], key[NL_LOCK_WAITER_KEY_SIZE];
    nl_lock_waiter_key(request->run_id, op->who.user, key);
    reply.header = header;
    reply.obstacle = nl_lock_describe_obstacle(op, "another run held the lock", why);
    if (nl_state_lock_waiter(nl_control_state(op), key) != NULL) {
        reply.waiter = request->run_id;
    }
    nl_rpc_call_reply(op->call, &reply.base);
}

static void on_waiting(struct nl_control_op *op, struct nl_outcome outcome,
                       Nodelink__V1__ReplyHeader *header) {
    const Request *request = (const void *)op->request;
    // If the run exists, an earlier try has created it, and the next one finds it.
    if (outcome.code == NL_OUTCOME_STALE &&
        nl_state_run(nl_control_state(op), request->run_id) == NULL) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: nothing was started: this client did not answer while it waited "
                        "for lock %s, and a later run has overtaken it; check that this run would "
                        "not undo that one, and start it again",
                        request->plan->lock);
    } else if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: nothing was started: %d runs already wait for locks, which is the "
                        "limit; try again when some of them have started",
                        NL_LOCK_WAITERS_MAX);
    } else {
        reply_locked(op, header);
    }
}

static void propose(struct nl_control_op *op, const char *run_id, Nodelink__V1__LockWait m) {
    char key[NL_LOCK_WAITER_KEY_SIZE];
    nl_lock_waiter_key(run_id, op->who.user, key);
    m.key = key;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

void nl_lock_wait(struct nl_control_op *op) {
    const Request *request = (const void *)op->request;
    Nodelink__V1__LockWait m = NODELINK__V1__LOCK_WAIT__INIT;
    if (!has_queue(op)) {
        nl_control_read(op, NULL, reply_locked);
        return;
    }
    m.verb = claims_place(request) ? VERB(RENEW) : VERB(JOIN);
    m.lock = request->plan->lock;
    // A program that uses a new run ID for each try would otherwise wait behind its own tries.
    m.tentative = request->client_version < NL_PLAN_QUEUE_VERSION;
    op->write_done = on_waiting;
    propose(op, request->run_id, m);
}

static void on_stopped(struct nl_control_op *op, struct nl_outcome outcome,
                       Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__CreateRunReply reply = NODELINK__V1__CREATE_RUN_REPLY__INIT;
    (void)outcome;
    reply.header = header;
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_lock_stop_waiting(struct nl_control_op *op) {
    const Request *request = (const void *)op->request;
    Nodelink__V1__LockWait m = NODELINK__V1__LOCK_WAIT__INIT;
    if (request->waiter[0] == '\0' || strlen(request->waiter) > NL_STATE_ID_MAX) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "stop_waiting needs the waiter of an earlier reply");
        return;
    }
    nl_auth_caller(op->control->server, op->call, &op->who);
    nl_control_op_name(op, "the end of the wait for a lock");
    m.verb = VERB(SUSPEND);
    op->write_done = on_stopped;
    propose(op, request->waiter, m);
}
