#include "tools/select/agents.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/definition.h"
#include "common/mistakes/exclusion.h"
#include "tools/core/hints.h"

enum { PAGE = 1000, SUGGEST_MS = 2000 };

static bool take_page(const Nodelink__V1__ListAgentsReply *reply, uint64_t *left,
                      int (*each)(void *user, const Nodelink__V1__Agent *agent), void *user) {
    for (size_t i = 0; i<reply->n_agents && * left> 0; i++, --*left) {
        if (each(user, reply->agents[i]) != NL_OK) {
            return false;
        }
    }
    return true;
}

bool nl_agents_each(struct nl_client *client, const struct nl_agents_query *query,
                    int (*each)(void *user, const Nodelink__V1__Agent *agent), void *user,
                    struct nl_client_error *ret_error) {
    Nodelink__V1__ListAgentsRequest request = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    const struct nl_client_call call = {.method = "ListAgents",
                                        .request = &request.base,
                                        .stale = query->stale,
                                        .timeout_ms = query->timeout_ms};
    uint64_t left = query->limit > 0 ? query->limit : UINT64_MAX;
    Nodelink__V1__ListAgentsReply *reply = NULL;
    bool ok = true;
    request.selector = query->selector;
    if (query->labels != NULL) {
        request.labels = query->labels->pointers;
        request.n_labels = query->labels->count;
    }
    do {
        ProtobufCMessage *next = NULL;
        request.limit = left < PAGE ? (uint32_t)left : PAGE;
        ok = nl_client_wait(client, &call, &next, ret_error);
        nl_rpc_message_free((ProtobufCMessage *)reply);
        if (!ok) {
            return false;
        }
        reply = (void *)next;
        request.page_token = reply->next_page_token;
        if (query->on_page != NULL) {
            query->on_page(user, reply);
        }
        ok = take_page(reply, &left, each, user);
    } while (ok && left > 0 && request.page_token[0] != '\0');
    nl_rpc_message_free(&reply->base);
    if (!ok) {
        *ret_error = (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
    }
    return ok;
}

static int compare(void *user, const Nodelink__V1__Agent *agent) {
    nl_name_guess_add(user, agent->id, agent->labels, agent->n_labels);
    return NL_OK;
}

static bool has_group(struct nl_client *client, const char *name) {
    Nodelink__V1__ListGroupsRequest request = NODELINK__V1__LIST_GROUPS_REQUEST__INIT;
    const struct nl_client_call call = {
        .method = "ListGroups", .request = &request.base, .stale = true, .timeout_ms = SUGGEST_MS};
    struct nl_client_error ignored;
    ProtobufCMessage *message = NULL;
    if (!nl_client_wait(client, &call, &message, &ignored)) {
        return false;
    }
    bool found = nl_definition_find(NL_KIND_GROUP, message, name) != NULL;
    nl_rpc_message_free(message);
    return found;
}

void nl_agents_suggest(struct nl_client *client, const char *name) {
    struct nl_name_guess guess = {.name = name};
    struct nl_client_error error;
    const struct nl_agents_query query = {.timeout_ms = SUGGEST_MS, .stale = true};
    if (strcmp(name, "all") == 0) {
        fputs("nodelink: to select every agent, use --all or the selector '*'\n", stderr);
        return;
    }
    if (has_group(client, name)) {
        fprintf(stderr, "nodelink: to select the group, write @%s\n", name);
        return;
    }
    char hint[NL_HINT_SIZE];
    (void)nl_agents_each(client, &query, compare, &guess, &error);
    if (guess.label[0] != '\0') {
        fprintf(stderr, "nodelink: to select agents by label, write %s\n", guess.label);
    } else if (guess.nearest[0] != '\0') {
        fprintf(stderr, "nodelink: did you mean %s?\n", guess.nearest);
    } else if (nl_hint_for_agent_name(name, hint)) {
        fprintf(stderr, "nodelink: %s; separate several agents with commas\n", hint);
    }
}
