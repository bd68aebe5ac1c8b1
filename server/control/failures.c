// ControlService: the failure records.
#include "cluster/state/failures.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "cluster/state/orphans.h"
#include "common/base/err.h"
#include "common/config/config.h"
#include "common/proto/messages.h"
#include "common/proto/run_marks.h"
#include "server/control/control.h"
#include "server/control/paging.h"
#include "server/control/records.h"

typedef Nodelink__V1__Failure Failure;

enum { LIST_DEFAULT = 100, LIST_MAX = 1000 };

// Sends the reply with copies of its records, which have their late results and the given agents.
static void reply_with_copies(struct nl_control_op *op, const struct nl_state *state,
                              const char *const *agents, Nodelink__V1__ListFailuresReply *reply) {
    Failure *copies = calloc(reply->n_failures + 1, sizeof *copies);
    if (copies == NULL) {
        nl_control_no_memory(op->call);
        return;
    }
    for (size_t i = 0; i < reply->n_failures; i++) {
        const struct nl_task *task = nl_failure_lost_task(state, reply->failures[i]);
        enum nl_run_mark late = task != NULL ? nl_task_late_mark(state, task) : NL_RUN_WAITING;
        copies[i] = *reply->failures[i];
        if (task != NULL && nl_task_late_cause(task) != NULL) {
            copies[i].reason = nl_message_text(nl_task_late_cause(task));
        }
        copies[i].agents = nl_message_text(agents[i]);
        copies[i].late_result = nl_message_text(nl_run_late_name((Nodelink__V1__RunMark)late));
        reply->failures[i] = &copies[i];
    }
    nl_rpc_call_reply(op->call, &reply->base);
    free(copies);
}

// Collects the sequence numbers of the page's records, and of one more. Returns false if memory runs
// out.
static bool search_slice(const struct nl_control_op *op, size_t limit, struct nl_listing *listing) {
    const Nodelink__V1__ListFailuresRequest *request = (const void *)op->request;
    for (int i = 0; i < NL_LISTING_SLICE && !listing->has_all; i++) {
        const Failure *failure = nl_state_failure_before(nl_control_state(op), listing->sequence);
        if (failure == NULL) {
            listing->has_all = true;
            break;
        }
        // Do not stop at the first record that is too old, because times are out of order if the
        // clock was set back.
        bool in_period = failure->time_ms >= request->since_ms &&
                         (request->until_ms == 0 || failure->time_ms < request->until_ms);
        bool wanted = in_period && nl_viewer_failure_agents(listing->viewer, failure) != NULL;
        if (nl_viewer_status(listing->viewer) != NL_OK) {
            break;
        }
        listing->sequence = failure->sequence;
        if (wanted && nl_buf_append(&listing->found, &failure->sequence, sizeof(uint64_t)) != NL_OK) {
            return false;
        }
        listing->has_all = listing->found.len / sizeof(uint64_t) > limit;
    }
    return true;
}

static void reply_found(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header, size_t limit,
                        const struct nl_listing *listing) {
    const struct nl_state *state = nl_control_state(op);
    const uint64_t *found = (const void *)listing->found.data;
    size_t n = listing->found.len / sizeof *found;
    Nodelink__V1__ListFailuresReply reply = NODELINK__V1__LIST_FAILURES_REPLY__INIT;
    const Failure *list[LIST_MAX];
    const char *agents[LIST_MAX];
    char next[24] = "";
    uint64_t wall_ms = nl_cluster_wall_ms(op->control->server->cluster);
    uint64_t state_ms = nl_state_clock_ms(state);
    nl_state_failure_coverage(state, wall_ms > state_ms ? wall_ms : state_ms, &reply);
    reply.n_failures = 0;
    for (size_t i = 0; i < n && i < limit; i++) {
        const Failure *failure = nl_state_failure_before(state, found[i] + 1);
        if (failure != NULL && failure->sequence == found[i]) {
            list[reply.n_failures] = failure;
            agents[reply.n_failures] = nl_viewer_failure_agents(listing->viewer, failure);
            reply.n_failures += agents[reply.n_failures] != NULL;
        }
    }
    if (n > limit) {
        snprintf(next, sizeof next, "%" PRIu64, found[limit] + 1);
    }
    reply.header = header;
    reply.failures = (Failure **)(uintptr_t)list;
    reply.next_page_token = next;
    if (nl_listing_end(op)) {
        reply_with_copies(op, state, agents, &reply);
    }
}

static void reply_failure_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListFailuresRequest *request = (const void *)op->request;
    size_t limit = request->limit != 0 ? request->limit : LIST_DEFAULT;
    uint64_t before = UINT64_MAX;
    bool is_first_pass = op->kept == NULL;
    if (request->page_token[0] != '\0' && nl_parse_u64(request->page_token, &before) != NL_OK) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "page_token is not valid; use the one from the previous reply");
        return;
    }
    struct nl_listing *listing = nl_listing_begin(op);
    if (listing == NULL) {
        return;
    }
    if (is_first_pass) {
        listing->sequence = before;
    }
    limit = limit < LIST_MAX ? limit : LIST_MAX;
    if (!search_slice(op, limit, listing)) {
        nl_control_no_memory(op->call);
    } else if (listing->has_all) {
        reply_found(op, header, limit, listing);
    } else {
        nl_listing_pause(op);
    }
}

void nl_control_list_failures(struct nl_control_op *op) {
    nl_list_read(op, reply_failure_list);
}
