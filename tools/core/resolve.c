#include "tools/core/resolve.h"

#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <string.h>

enum { RANDOM_LEN = 26, PAGE = 1000, SHOWN_MAX = 3, EXACT_CHECK_MS = 2000 };

#define ID_LETTERS "abcdefghijklmnopqrstuvwxyz0123456789"
#define KEY_PREFIX "key-"  // starts the IDs that are derived from an idempotency key

struct search {
    struct nl_client *client;
    uint64_t timeout_ms;
    Nodelink__V1__ReadOptions read;
    const char *typed;
    bool exact;
    size_t n_found;
    char found[SHOWN_MAX][NL_ID_SIZE];
};

unsigned nl_id_kinds(const char *placeholder) {
    static const struct {
        const char *placeholder;
        unsigned kinds;
    } KINDS[] = {
        {"TASK", NL_ID_TASK}, {"SESSION", NL_ID_TASK}, {"TASK|RUN", NL_ID_TASK | NL_ID_RUN},
        {"RUN", NL_ID_RUN},   {"TOKEN", NL_ID_TOKEN},  {"JOIN-TOKEN", NL_ID_JOIN_TOKEN},
    };
    for (size_t i = 0; placeholder != NULL && i < sizeof KINDS / sizeof KINDS[0]; i++) {
        size_t len = strcspn(placeholder, " ");
        if (strlen(KINDS[i].placeholder) == len &&
            strncmp(KINDS[i].placeholder, placeholder, len) == 0) {
            return KINDS[i].kinds;
        }
    }
    return 0;
}

static size_t id_prefix_len(const char *id) {
    return strncmp(id, KEY_PREFIX, strlen(KEY_PREFIX)) == 0 ? strlen(KEY_PREFIX) : 0;
}

static size_t id_random_part_len(const char *id) {
    return strspn(id + id_prefix_len(id), ID_LETTERS);
}

bool nl_id_abbreviates(const char *typed, const char *id) {
    size_t fixed = id_prefix_len(id), given = id_random_part_len(typed),
           whole = id_random_part_len(id);
    return id_prefix_len(typed) == fixed && given >= NL_PREFIX_MIN && given < RANDOM_LEN &&
           whole >= RANDOM_LEN && strncmp(typed, id, fixed + given) == 0 &&
           strcmp(typed + fixed + given, id + fixed + whole) == 0;
}

static void record_if_match(struct search *s, const char *id) {
    s->exact = s->exact || strcmp(id, s->typed) == 0;
    if (nl_id_abbreviates(s->typed, id) && s->n_found++ < SHOWN_MAX) {
        snprintf(s->found[s->n_found - 1], NL_ID_SIZE, "%s", id);
    }
}

static ProtobufCMessage *call_list_method(struct search *s, const char *method,
                                          const ProtobufCMessage *request) {
    const struct nl_client_call call = {.method = method,
                                        .request = request,
                                        .min_index = &s->read.min_index,
                                        .repeat = NL_CLIENT_READ,
                                        .timeout_ms = s->timeout_ms};
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    return nl_client_wait(s->client, &call, &reply, &error) ? reply : NULL;
}

// Returns true if no task has exactly the typed ID. This check avoids a search in the common case
// of a short ID that the user chose.
static bool task_is_missing(struct search *s) {
    Nodelink__V1__GetTaskRequest request = NODELINK__V1__GET_TASK_REQUEST__INIT;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    read.stale = true;
    request.read = &read;
    request.task_id = (char *)(uintptr_t)s->typed;
    const struct nl_client_call call = {
        .method = "GetTask",
        .request = &request.base,
        .repeat = NL_CLIENT_READ,
        .timeout_ms = s->timeout_ms != 0 ? s->timeout_ms : EXACT_CHECK_MS};
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    if (nl_client_wait(s->client, &call, &reply, &error)) {
        nl_rpc_message_free(reply);
        return false;
    }
    return error.code == NL_RPC_NOT_FOUND;
}

// The search functions return false if they could not read the whole list, because a single match
// might then not be unique.

static bool search_tasks(struct search *s) {
    Nodelink__V1__ListTasksRequest request = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    char prefix[NL_ID_SIZE];
    snprintf(prefix, sizeof prefix, "%.*s",
             (int)(id_prefix_len(s->typed) + id_random_part_len(s->typed)), s->typed);
    request.id_prefix = prefix;  // older nodes ignore it and list every task
    request.read = &s->read;
    request.brief = true;
    request.limit = PAGE;
    ProtobufCMessage *previous = NULL;
    const Nodelink__V1__ListTasksReply *page = NULL;
    do {
        ProtobufCMessage *reply = call_list_method(s, "ListTasks", &request.base);
        nl_rpc_message_free(previous);
        previous = reply;
        page = (const Nodelink__V1__ListTasksReply *)reply;
        for (size_t i = 0; page != NULL && i < page->n_tasks; i++) {
            record_if_match(s, page->tasks[i]->id);
        }
        request.page_token = page != NULL ? page->next_page_token : NULL;
    } while (page != NULL && request.page_token[0] != '\0');
    bool complete = page != NULL;
    nl_rpc_message_free(previous);
    return complete;
}

static bool search_runs(struct search *s) {
    Nodelink__V1__ListRunsRequest request = NODELINK__V1__LIST_RUNS_REQUEST__INIT;
    request.read = &s->read;
    request.limit = PAGE;
    ProtobufCMessage *previous = NULL;
    const Nodelink__V1__ListRunsReply *page = NULL;
    do {
        ProtobufCMessage *reply = call_list_method(s, "ListRuns", &request.base);
        nl_rpc_message_free(previous);
        previous = reply;
        page = (const Nodelink__V1__ListRunsReply *)reply;
        for (size_t i = 0; page != NULL && i < page->n_runs; i++) {
            record_if_match(s, page->runs[i]->id);
        }
        request.page_token = page != NULL ? page->next_page_token : NULL;
    } while (page != NULL && request.page_token[0] != '\0');
    bool complete = page != NULL;
    nl_rpc_message_free(previous);
    return complete;
}

static bool search_tokens(struct search *s) {
    Nodelink__V1__ListAccessRequest request = NODELINK__V1__LIST_ACCESS_REQUEST__INIT;
    request.read = &s->read;
    ProtobufCMessage *reply = call_list_method(s, "ListAccess", &request.base);
    const Nodelink__V1__ListAccessReply *list = (const Nodelink__V1__ListAccessReply *)reply;
    bool complete = list != NULL;
    for (size_t i = 0; complete && i < list->n_tokens; i++) {
        record_if_match(s, list->tokens[i]->id);
    }
    nl_rpc_message_free(reply);
    return complete;
}

static bool search_join_tokens(struct search *s) {
    Nodelink__V1__ListJoinTokensRequest request = NODELINK__V1__LIST_JOIN_TOKENS_REQUEST__INIT;
    request.read = &s->read;
    ProtobufCMessage *reply = call_list_method(s, "ListJoinTokens", &request.base);
    const Nodelink__V1__ListJoinTokensReply *list = (const void *)reply;
    bool complete = list != NULL;
    for (size_t i = 0; complete && i < list->n_tokens; i++) {
        record_if_match(s, list->tokens[i]->id);
    }
    nl_rpc_message_free(reply);
    return complete;
}

static bool search_ids(struct search *s, unsigned kinds) {
    return ((kinds & NL_ID_TASK) == 0 || (task_is_missing(s) && search_tasks(s))) &&
           ((kinds & NL_ID_RUN) == 0 || search_runs(s)) &&
           ((kinds & NL_ID_TOKEN) == 0 || search_tokens(s)) &&
           ((kinds & NL_ID_JOIN_TOKEN) == 0 || search_join_tokens(s));
}

// Returns how many IDs `typed` abbreviates. Returns 0 if `typed` is itself a complete ID, or if the
// search failed.
static size_t find_matches(const struct nl_cli *cli, unsigned kinds, bool stale, const char *typed,
                           struct search *s) {
    size_t given = id_random_part_len(typed);
    if (kinds == 0 || given < NL_PREFIX_MIN || given >= RANDOM_LEN) {
        return 0;
    }
    *s = (struct search){.client = nl_client_new(&cli->target),
                         .timeout_ms = cli->timeout_ms,
                         .read = NODELINK__V1__READ_OPTIONS__INIT,
                         .typed = typed};
    s->read.stale = stale;
    bool complete = s->client != NULL && search_ids(s, kinds);
    nl_client_free(s->client);
    return complete && !s->exact ? s->n_found : 0;
}

int nl_resolve_id(const struct nl_cli *cli, unsigned kinds, bool stale, const char **id,
                  char out[NL_ID_SIZE]) {
    struct search s;
    size_t n = find_matches(cli, kinds, stale, *id, &s);
    if (n > 1) {
        return nl_cli_usage(cli, "'%s' is ambiguous: it matches %zu ids (%s, %s%s%s%s)", s.typed,
                            s.n_found, s.found[0], s.found[1], s.n_found > 2 ? ", " : "",
                            s.found[2], s.n_found > SHOWN_MAX ? ", ..." : "");
    }
    if (n == 1) {
        *id = memcpy(out, s.found[0], NL_ID_SIZE);
    }
    return NL_EXIT_OK;
}

void nl_expand_id(const struct nl_cli *cli, unsigned kinds, const char **id, char out[NL_ID_SIZE]) {
    struct search s;
    if (find_matches(cli, kinds, false, *id, &s) == 1) {
        *id = memcpy(out, s.found[0], NL_ID_SIZE);
    }
}
