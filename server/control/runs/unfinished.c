// ControlService: lists and clears unfinished hosts.
#include "cluster/state/runs/unfinished.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/auth/auth.h"
#include "server/control/authorize.h"
#include "server/control/control.h"
#include "server/control/paging.h"
#include "server/control/runs.h"
#include "server/jobs/selection.h"
#include "server/jobs/unfinished_list.h"

typedef Nodelink__V1__UnfinishedHost Record;
typedef Nodelink__V1__UnfinishedReply Reply;

enum { LISTED_MAX = 10000, CLEARED_MAX = 1000 };

// Returns false after ending the call. Close *ret in every case.
static bool open_list(struct nl_control_op *op, size_t max, struct nl_unfinished_list *ret) {
    if (nl_unfinished_list_open(nl_control_state(op), &op->who, max, ret) != NL_OK) {
        nl_control_no_memory(op->call);
        return false;
    }
    return true;
}

static void reply_with(const struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                       const struct nl_unfinished_list *list) {
    Reply reply = NODELINK__V1__UNFINISHED_REPLY__INIT;
    reply.header = header;
    reply.hosts = list->hosts;
    reply.n_hosts = list->n;
    reply.count = list->count;
    if (op->request->descriptor == &nodelink__v1__list_unfinished_request__descriptor) {
        nl_page_reply(op, &reply.base);
    } else {
        nl_rpc_call_reply(op->call, &reply.base);
    }
}

// ---- listing -----------------------------------------------------------------

// Returns false after ending the call.
static bool add_hosts_of_run(const struct nl_control_op *op, const char *id,
                             struct nl_unfinished_list *list) {
    const struct nl_run *run = nl_run_find_permitted(op, id, "view");
    if (run == NULL) {
        return false;
    }
    if (!run->rules.tracks_unfinished) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: run %s does not record unfinished hosts, because it started "
                        "before all nodes were upgraded",
                        id);
        return false;
    }
    json_t *listed = json_object();  // a job may be several steps
    for (uint32_t i = 0; i < run->plan->n_agents; i++) {
        const Record *record = nl_run_unfinished(nl_control_state(op), run, i);
        if (record != NULL && json_object_get(listed, record->key) == NULL) {
            json_object_set_new(listed, record->key, json_true());
            nl_unfinished_list_add(list, record);
        }
    }
    json_decref(listed);
    return true;
}

static void reply_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListUnfinishedRequest *request = (const void *)op->request;
    uint64_t total = nl_state_unfinished_count(nl_control_state(op));
    struct nl_unfinished_list list;
    nl_auth_caller(op->control->server, op->call, &op->who);
    bool ok = open_list(op, total < LISTED_MAX ? (size_t)total : LISTED_MAX, &list);
    if (ok && request->run_id[0] != '\0') {
        ok = add_hosts_of_run(op, request->run_id, &list);
    } else if (ok) {
        nl_unfinished_list_add_all(&list);
    }
    if (ok) {
        reply_with(op, header, &list);
    }
    nl_unfinished_list_close(&list);
}

void nl_control_list_unfinished(struct nl_control_op *op) {
    nl_list_read(op, reply_list);
}

// ---- clearing ----------------------------------------------------------------

struct choice {
    struct nl_unfinished_merge candidates;  // the records of the selected agents
    Record *records[CLEARED_MAX];
    char *keys[CLEARED_MAX];
    size_t n;
};

static bool is_selected(const struct nl_control_op *op, struct nl_selector *selector,
                        const struct nl_agent *agent) {
    return nl_access_shows(nl_control_state(op), &op->who, agent->id, NULL) &&
           nl_selection_takes(selector, agent);
}

static void add_candidates(const struct nl_control_op *op, struct nl_selector *selector,
                           struct nl_unfinished_merge *ret) {
    const Nodelink__V1__ClearUnfinishedRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    struct nl_service service = {.hook_host = "", .lock = ""};
    const char *unknown;
    nl_text_format(service.name, sizeof service.name, "%s", request->service);
    struct nl_unfinished_cursor cursor = nl_unfinished_owned(&service, NULL);
    while (nl_unfinished_next_agent(state, &cursor)) {
        if (is_selected(op, selector, nl_state_agent(state, cursor.agent))) {
            nl_unfinished_merge_add(ret, cursor);
        }
    }
    // The selector may also name agents without records, and it must see them to know them.
    const struct nl_agent *agent =
        nl_selector_unknown(selector, &unknown) > 0 ? nl_state_agent_next(state, NULL) : NULL;
    for (; agent != NULL; agent = nl_state_agent_after(state, agent)) {
        (void)is_selected(op, selector, agent);
    }
}

// Each of the next three functions returns false after ending the call.
static bool select_agents(const struct nl_control_op *op, struct nl_unfinished_merge *ret) {
    const Nodelink__V1__ClearUnfinishedRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    struct nl_selector *selector;
    const char *unknown;
    char error[512] = "";
    int rv = nl_selection_read(state, request->selection, &selector, error, sizeof error);
    if (rv == NL_OK) {
        nl_selector_include_gone(selector);
        add_candidates(op, selector, ret);
    }
    bool ok = rv == NL_OK && nl_selector_unknown(selector, &unknown) == 0;
    if (rv == NL_OK && !ok) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "agent %s is not known; nothing was cleared",
                        unknown);
    } else if (rv == NL_EINVAL) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s", error);
    } else if (!ok) {
        nl_control_no_memory(op->call);
    }
    nl_selector_free(selector);
    return ok;
}

// A user who may run the job on the host could also finish the host by running it.
static bool authorize_record(struct nl_control_op *op, const Record *record) {
    const struct nl_wish wish = {.verb = "admin", .agent = record->agent};
    const char *role = NULL;
    if (!nl_access_allows(nl_control_state(op), &op->who, &wish, &role, NULL) &&
        !nl_unfinished_may_run(nl_control_state(op), &op->who, record, &role)) {
        return nl_authorize(op->control->server, op->call, &op->who, &wish);
    }
    snprintf(op->role, sizeof op->role, "%s", nl_message_text(role));
    return true;
}

static bool choose_records(struct nl_control_op *op, struct nl_unfinished_list *list,
                           struct choice *c) {
    const Nodelink__V1__ClearUnfinishedRequest *request = (const void *)op->request;
    const Record *record;
    while ((record = nl_unfinished_merge_next(&c->candidates)) != NULL) {
        if (request->service[0] != '\0' && (strcmp(request->service, record->service) != 0 ||
                                            !nl_unfinished_list_shows_service(list, record))) {
            continue;
        }
        if (!authorize_record(op, record)) {
            return false;
        }
        if (c->n == CLEARED_MAX) {
            nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                            "more than %d records match; nothing was cleared. Select fewer agents",
                            CLEARED_MAX);
            return false;
        }
        c->keys[c->n] = record->key;
        c->records[c->n++] = (Record *)(uintptr_t)record;
    }
    if (c->n == 0) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND,
                        "no unfinished host matches '%.200s'%s%.200s; nothing was cleared. See "
                        "nodelink unfinished list",
                        request->selection, request->service[0] != '\0' ? " for " : "",
                        request->service);
    }
    return c->n > 0;
}

// Reports only the records that no longer exist, because a run may have rewritten the others.
static void on_cleared(struct nl_control_op *op, struct nl_outcome outcome,
                       Nodelink__V1__ReplyHeader *header) {
    const Reply *chosen = op->kept;
    struct nl_unfinished_list list;
    if (outcome.value == 0) {
        nl_control_fail(op->call, NL_RPC_ABORTED,
                        "failed: the records changed in the meantime; nothing was cleared. See "
                        "nodelink unfinished list");
        return;
    }
    if (open_list(op, chosen->n_hosts, &list)) {
        for (size_t i = 0; i < chosen->n_hosts; i++) {
            const Record *record = chosen->hosts[i];
            if (outcome.value == chosen->n_hosts ||
                nl_state_unfinished(nl_control_state(op), record->key) == NULL) {
                nl_unfinished_list_add(&list, record);
            }
        }
        reply_with(op, header, &list);
    }
    nl_unfinished_list_close(&list);
}

static void drop_chosen(void *kept) {
    protobuf_c_message_free_unpacked(kept, NULL);
}

static void propose_clear(const struct nl_control_op *read, struct choice *c) {
    Nodelink__V1__UnfinishedClear m = NODELINK__V1__UNFINISHED_CLEAR__INIT;
    Reply chosen = NODELINK__V1__UNFINISHED_REPLY__INIT;
    struct nl_control_op *op = nl_control_op_again(read);
    if (op == NULL) {
        return;
    }
    chosen.hosts = c->records;
    chosen.n_hosts = c->n;
    op->kept = nl_message_clone(&chosen.base);
    op->drop = drop_chosen;
    if (op->kept == NULL) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return;
    }
    nl_control_op_name(op, "the clearing of unfinished hosts");
    op->write_done = on_cleared;
    m.keys = c->keys;
    m.n_keys = c->n;
    m.until_ms = nl_state_clock_ms(nl_control_state(op));
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

static void clear_after_catch_up(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    struct choice c = {.candidates.state = nl_control_state(op)};
    struct nl_unfinished_list list;
    (void)header;
    nl_auth_caller(op->control->server, op->call, &op->who);
    if (open_list(op, 0, &list) && select_agents(op, &c.candidates) &&
        choose_records(op, &list, &c)) {
        propose_clear(op, &c);
    }
    nl_unfinished_list_close(&list);
    nl_unfinished_merge_close(&c.candidates);
}

void nl_control_clear_unfinished(struct nl_control_op *op) {
    const Nodelink__V1__ClearUnfinishedRequest *request = (const void *)op->request;
    if (request->selection[0] == '\0') {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "selection is missing; '*' selects all");
        return;
    }
    op->is_scan = true;
    nl_control_read(op, NULL, clear_after_catch_up);
}
