// ControlService: agents.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/labels.h"
#include "common/proto/messages.h"
#include "server/auth/auth.h"
#include "server/auth/refused_report.h"
#include "server/control/control.h"
#include "server/jobs/selection.h"

// What one call looks at and sends takes a few milliseconds of the loop's time; the rest is on the
// next page.
enum {
    LIST_DEFAULT = 1000,
    LIST_MAX = 2000,
    SCAN_MAX = 4000,
    SCAN_US = 5000,  // for selectors with many terms
    LIST_BYTES_MAX = 1024 * 1024,
    LABEL_TEXT_MAX = 64 + 256 + 2,
};

// A task that waits for it wants to know how long that may take. Judging is the leader's, whose
// clocks begin anew with it: this is what they say as a rule.
static void fill_absence(const struct nl_server *server, const struct nl_agent *agent,
                         Nodelink__V1__Agent *ret) {
    uint64_t now = nl_cluster_wall_ms(server->cluster),
             grace = server->settings->disconnect_grace_ms;
    uint64_t away = now > agent->disconnected_ms ? now - agent->disconnected_ms : 1;
    bool expected =
        agent->connection == NL_AGENT_DISCONNECTED || agent->connection == NL_AGENT_UNREACHABLE;
    ret->away_ms = agent->disconnected_ms != 0 ? away : 0;
    ret->lost_in_ms = !expected ? 0 : grace > away ? grace - away : 1;
}

static void get_done(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__GetAgentRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    const struct nl_agent *agent = nl_state_agent(state, request->agent_id);
    if (agent == NULL || agent->connection == NL_AGENT_DELETED) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "agent %s is not known", request->agent_id);
        return;
    }
    Nodelink__V1__Agent record;
    Nodelink__V1__GetAgentReply reply = NODELINK__V1__GET_AGENT_REPLY__INIT;
    nl_control_fill_agent(op->control->server, agent, &record);
    fill_absence(op->control->server, agent, &record);
    record.sealing_certificate = nl_message_text(agent->sealing_certificate);
    reply.header = header;
    reply.agent = &record;
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_get_agent(struct nl_control_op *op) {
    const Nodelink__V1__GetAgentRequest *request = (const void *)op->request;
    if (nl_control_id_ok(op, "agent_id", request->agent_id)) {
        nl_control_read(op, request->read, get_done);
    }
}

// What was found until now, over several turns of the loop.
struct found {
    struct nl_selector *choose;    // NULL: no selection
    struct nl_selector *selector;  // of the client; NULL: it gets all agents
    uint32_t total;
    bool more;                     // than the page has
    char at[NL_STATE_ID_MAX + 1];  // the agent that was looked at last
    size_t n, limit;
    char ids[][NL_STATE_ID_MAX + 1];  // of the page
};

static void drop_found(void *kept) {
    struct found *found = kept;
    nl_selector_free(found->choose);
    nl_selector_free(found->selector);
    free(found);
}

static bool scans_all(const Nodelink__V1__ListAgentsRequest *request) {
    return request->count || request->natural_order;
}

static struct found *new_found(const Nodelink__V1__ListAgentsRequest *request) {
    size_t limit = request->limit == 0         ? LIST_DEFAULT
                   : request->limit < LIST_MAX ? request->limit
                                               : LIST_MAX;
    struct found *found = malloc(sizeof *found + limit * sizeof *found->ids);
    if (found != NULL) {
        *found = (struct found){.limit = limit};
        if (!scans_all(request)) {
            snprintf(found->at, sizeof found->at, "%s", request->page_token);
        }
    }
    return found;
}

static bool has_text(const struct nl_agent *agent, const char *text) {
    size_t n;
    Nodelink__V1__Label **labels = nl_agent_labels(agent, &n);
    char label[LABEL_TEXT_MAX];
    bool has = strcasestr(agent->id, text) != NULL ||
               strcasestr(nl_message_text(agent->hostname), text) != NULL ||
               strcasestr(nl_message_text(agent->address), text) != NULL;
    for (size_t i = 0; !has && i < n; i++) {
        snprintf(label, sizeof label, "%s=%s", labels[i]->key, labels[i]->value);
        has = strcasestr(label, text) != NULL;
    }
    return has;
}

static bool wanted(const Nodelink__V1__ListAgentsRequest *request, struct nl_selector *choose,
                   const struct nl_agent *agent) {
    size_t n_labels;
    Nodelink__V1__Label **labels = nl_agent_labels(agent, &n_labels);
    bool state = request->n_states == 0;
    for (size_t i = 0; !state && i < request->n_states; i++) {
        state = (int)request->states[i] == (int)agent->connection;
    }
    return state && nl_labels_match(labels, n_labels, request->labels, request->n_labels) &&
           (choose == NULL || nl_selection_takes(choose, agent)) &&
           (request->search[0] == '\0' || has_text(agent, request->search));
}

// Moves `at` to the next candidate; false: there is none. *ret is NULL if no agent has that name.
static bool advance(const struct nl_state *state, struct found *found,
                    const struct nl_agent **ret) {
    const char *id;
    if (found->selector != NULL && nl_selector_only_names(found->selector)) {
        id = nl_selector_next_name(found->selector, found->at);
        *ret = id != NULL ? nl_state_agent(state, id) : NULL;
    } else {
        *ret = nl_state_agent_next(state, found->at);
        id = *ret != NULL ? (*ret)->id : NULL;
    }
    if (id != NULL) {
        memcpy(found->at, id, strlen(id) + 1);
    }
    return id != NULL;
}

// Inserts the agent found->at if it is among the first ones after the previous page.
static void add_to_page(struct found *found, const Nodelink__V1__ListAgentsRequest *request) {
    int (*compare)(const char *, const char *) =
        request->natural_order ? nl_selector_order : strcmp;
    size_t place = found->n;
    if (compare(found->at, request->page_token) <= 0) {
        return;
    }
    if (place > 0 && compare(found->at, found->ids[place - 1]) < 0) {
        size_t from = 0;
        for (place--; from < place;) {
            size_t middle = from + (place - from) / 2;
            if (compare(found->at, found->ids[middle]) < 0) {
                place = middle;
            } else {
                from = middle + 1;
            }
        }
    }
    found->more = found->n == found->limit;
    if (place < found->limit) {
        found->n += !found->more;
        memmove(found->ids + place + 1, found->ids + place,
                (found->n - 1 - place) * sizeof found->at);
        memcpy(found->ids[place], found->at, sizeof found->at);
    }
}

// Goes on with the search; false: there is more to look at.
static bool look(struct nl_control_op *op, struct found *found) {
    const Nodelink__V1__ListAgentsRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    uint64_t end_us = nl_clock_mono_us() + SCAN_US;
    for (int scanned = 1; scanned <= SCAN_MAX; scanned++) {
        const struct nl_agent *agent;
        if (scanned % 64 == 0 && nl_clock_mono_us() > end_us) {
            break;
        }
        if ((found->more && !scans_all(request)) || !advance(state, found, &agent)) {
            return true;
        }
        // The selector comes last: a term must not count as matched by an agent that is not listed.
        if (agent == NULL || agent->connection == NL_AGENT_DELETED ||
            !wanted(request, found->choose, agent) ||
            !nl_access_shows(state, &op->who, agent->id, NULL) ||
            (found->selector != NULL && !nl_selection_needs(found->selector, agent))) {
            continue;
        }
        found->total++;
        add_to_page(found, request);
    }
    return false;
}

static void reply_page(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                       const struct found *found) {
    const struct nl_server *server = op->control->server;
    Nodelink__V1__Agent *records = calloc(found->n + 1, sizeof *records);
    Nodelink__V1__Agent **pointers = calloc(found->n + 1, sizeof(Nodelink__V1__Agent *));
    Nodelink__V1__ListAgentsReply reply = NODELINK__V1__LIST_AGENTS_REPLY__INIT;
    size_t i = 0, bytes = 0;
    for (; records != NULL && pointers != NULL && i < found->n && bytes < LIST_BYTES_MAX; i++) {
        const struct nl_agent *agent =
            nl_state_agent(nl_cluster_state(server->cluster), found->ids[i]);
        if (agent != NULL && agent->connection != NL_AGENT_DELETED) {
            pointers[reply.n_agents] = &records[reply.n_agents];
            nl_control_fill_agent(server, agent, pointers[reply.n_agents]);
            bytes += protobuf_c_message_get_packed_size(&pointers[reply.n_agents]->base);
            reply.n_agents++;
        }
    }
    reply.header = header;
    reply.agents = pointers;
    reply.total = found->total;
    const Nodelink__V1__ListAgentsRequest *request = (const void *)op->request;
    struct nl_refused_report refused;
    if (request->page_token[0] == '\0' && request->selector == NULL) {
        reply.n_refused_agents = nl_refused_report_fill(server, op->call, &refused);
        reply.refused_agents = refused.pointers;
    }
    reply.next_page_token =
        nl_message_text(i > 0 && (found->more || i < found->n) ? found->ids[i - 1] : NULL);
    if (records != NULL && pointers != NULL) {
        nl_rpc_call_reply(op->call, &reply.base);
    } else {
        nl_control_no_memory(op->call);
    }
    free(records);
    free(pointers);
}

// False: the call is ended.
static bool begin_list(struct nl_control_op *op) {
    const Nodelink__V1__ListAgentsRequest *request = (const void *)op->request;
    struct found *found = new_found(request);
    char error[512];
    int rv = found == NULL ? NL_ENOMEM : NL_OK;
    op->kept = found;
    op->drop = drop_found;
    if (rv == NL_OK && request->selector != NULL) {
        found->selector = nl_selector_import(request->selector);
    }
    if (rv == NL_OK && request->selection[0] != '\0') {
        rv = nl_selection_read(nl_control_state(op), request->selection, &found->choose, error,
                               sizeof error);
    }
    if (rv == NL_EINVAL) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s", error);
    } else if (rv != NL_OK) {
        nl_control_no_memory(op->call);
    }
    return rv == NL_OK;
}

static void list_done(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    if (op->kept == NULL && !begin_list(op)) {
        return;
    }
    nl_auth_caller(op->control->server, op->call, &op->who);
    op->again = !look(op, op->kept);
    if (!op->again) {
        reply_page(op, header, op->kept);
    }
}

void nl_control_list_agents(struct nl_control_op *op) {
    const Nodelink__V1__ListAgentsRequest *request = (const void *)op->request;
    if (request->page_token[0] != '\0' &&
        !nl_control_id_ok(op, "page_token", request->page_token)) {
        return;
    }
    op->is_scan = true;
    nl_control_read(op, request->read, list_done);
}
