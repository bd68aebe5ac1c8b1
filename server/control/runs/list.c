// ControlService: the list of runs.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/config.h"
#include "server/control/control.h"
#include "server/control/paging.h"
#include "server/control/records.h"
#include "server/jobs/run_records.h"
#include "server/jobs/work_access.h"

enum { LIST_DEFAULT = 100, LIST_MAX = 1000 };

static bool find_page_start(const struct nl_state *state, const char *token,
                            const struct nl_run **ret) {
    char digits[24] = "";
    const char *dot = strchr(token, '.');
    uint64_t ms;
    if (token[0] == '\0') {
        *ret = nl_state_run_next_older(state, NULL);
        return true;
    }
    if (dot == NULL || (size_t)(dot - token) >= sizeof digits) {
        return false;
    }
    memcpy(digits, token, (size_t)(dot - token));
    bool ok = nl_parse_u64(digits, &ms) == NL_OK;
    *ret = ok ? nl_state_run_older(state, ms, dot + 1) : NULL;
    return ok;
}

static void reply_run_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListRunsRequest *request = (const void *)op->request;
    const struct nl_server *server = op->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    size_t limit = request->limit == 0 ? LIST_DEFAULT : request->limit, n = 0;
    const struct nl_run *run = NULL, *last = NULL;
    if (!find_page_start(state, request->page_token, &run)) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "page_token is not valid; use the one from the previous reply");
        return;
    }
    const struct nl_listing *listing = nl_listing_begin(op);
    if (listing == NULL) {
        return;
    }
    limit = limit < LIST_MAX ? limit : LIST_MAX;
    struct nl_run_filter filter = {.state = state, .request = request};
    struct nl_run_summary *records = calloc(limit, sizeof *records);
    Nodelink__V1__Run **pointers = calloc(limit, sizeof(Nodelink__V1__Run *));
    // Each summary has its whole command. Only a reply over gRPC has a size limit.
    size_t bytes = 0, bytes_max = nl_rpc_call_is_local(op->call) ? SIZE_MAX : 3 * NL_PAGE_BYTES;
    for (; records != NULL && pointers != NULL && run != NULL && n < limit && bytes < bytes_max;
         run = nl_state_run_next_older(state, run)) {
        if (nl_run_filter_matches(&filter, run) && nl_viewer_sees_run(listing->viewer, run)) {
            nl_run_filter_note_listed(&filter, run);
            nl_run_summarize(state, run, &records[n]);
            pointers[n] = &records[n].run;
            bytes += nodelink__v1__run__get_packed_size(pointers[n++]);
        }
        last = run;
    }
    nl_run_filter_close(&filter);
    char next[NL_STATE_ID_MAX + 32] = "";
    if (run != NULL && last != NULL) {
        snprintf(next, sizeof next, "%" PRIu64 ".%s", last->created_ms, last->id);
    }
    Nodelink__V1__ListRunsReply reply = NODELINK__V1__LIST_RUNS_REPLY__INIT;
    reply.header = header;
    reply.n_runs = n;
    reply.runs = pointers;
    reply.next_page_token = next;
    if (records == NULL || pointers == NULL) {
        nl_control_no_memory(op->call);
    } else if (nl_listing_end(op)) {
        nl_rpc_call_reply(op->call, &reply.base);
    }
    free(records);
    free(pointers);
}

void nl_control_list_runs(struct nl_control_op *op) {
    nl_list_read(op, reply_run_list);
}
