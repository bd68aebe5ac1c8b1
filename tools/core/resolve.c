#include "tools/core/resolve.h"

#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <string.h>

#include "common/proto/messages.h"

enum { RANDOM_LEN = 26, PAGE = 1000, SHOWN_MAX = 3, EXACT_CHECK_MS = 2000 };

#define ID_LETTERS "abcdefghijklmnopqrstuvwxyz0123456789"
#define KEY_PREFIX "key-"  // starts the IDs that are derived from an idempotency key

struct search {
    const struct nl_cli *cli;
    bool stale;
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

// Returns true if no task has exactly the typed ID. This check avoids a search in the common case
// of a short ID that the user chose.
static bool task_is_missing(struct search *s) {
    Nodelink__V1__GetTaskRequest request = NODELINK__V1__GET_TASK_REQUEST__INIT;
    request.task_id = (char *)(uintptr_t)s->typed;
    const struct nl_client_call call = {
        .method = "GetTask",
        .request = &request.base,
        .stale = true,
        .timeout_ms = s->cli->timeout_ms != 0 ? s->cli->timeout_ms : EXACT_CHECK_MS};
    struct nl_client_error error;
    ProtobufCMessage *reply = nl_cli_try(s->cli, NULL, &call, &error);
    bool is_missing = reply == NULL && error.code == NL_RPC_NOT_FOUND;
    nl_rpc_message_free(reply);
    return is_missing;
}

// Compares the IDs of the items in a field of the replies. Like the functions below, returns false
// if it could not read the whole list, because a single match might then not be unique.
static bool search_list(struct search *s, const char *method, const ProtobufCMessage *request,
                        const char *field) {
    struct nl_pages pages = {.call = {.method = method, .request = request, .stale = s->stale}};
    const ProtobufCMessage *page;
    while ((page = nl_cli_next_page(s->cli, &pages)) != NULL) {
        size_t n;
        ProtobufCMessage *const *items = nl_message_values(
            page, protobuf_c_message_descriptor_get_field_by_name(page->descriptor, field), &n);
        for (size_t i = 0; i < n; i++) {
            record_if_match(s, *(char **)nl_message_field(items[i], "id"));
        }
    }
    return nl_cli_end_pages(s->cli, &pages, NULL) == NL_EXIT_OK;
}

static bool search_tasks(struct search *s) {
    Nodelink__V1__ListTasksRequest request = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    char prefix[NL_ID_SIZE];
    snprintf(prefix, sizeof prefix, "%.*s",
             (int)(id_prefix_len(s->typed) + id_random_part_len(s->typed)), s->typed);
    request.id_prefix = prefix;
    request.brief = true;
    request.limit = PAGE;
    return search_list(s, "ListTasks", &request.base, "tasks");
}

static bool search_ids(struct search *s, unsigned kinds) {
    Nodelink__V1__ListRunsRequest runs = NODELINK__V1__LIST_RUNS_REQUEST__INIT;
    Nodelink__V1__ListAccessRequest access = NODELINK__V1__LIST_ACCESS_REQUEST__INIT;
    Nodelink__V1__ListJoinTokensRequest join = NODELINK__V1__LIST_JOIN_TOKENS_REQUEST__INIT;
    runs.limit = PAGE;
    return ((kinds & NL_ID_TASK) == 0 || (task_is_missing(s) && search_tasks(s))) &&
           ((kinds & NL_ID_RUN) == 0 || search_list(s, "ListRuns", &runs.base, "runs")) &&
           ((kinds & NL_ID_TOKEN) == 0 || search_list(s, "ListAccess", &access.base, "tokens")) &&
           ((kinds & NL_ID_JOIN_TOKEN) == 0 ||
            search_list(s, "ListJoinTokens", &join.base, "tokens"));
}

// Returns how many IDs `typed` abbreviates. Returns 0 if `typed` is itself a complete ID, or if the
// search failed.
static size_t find_matches(const struct nl_cli *cli, unsigned kinds, bool stale, const char *typed,
                           struct search *s) {
    size_t given = id_random_part_len(typed);
    if (kinds == 0 || given < NL_PREFIX_MIN || given >= RANDOM_LEN) {
        return 0;
    }
    *s = (struct search){.cli = cli, .stale = stale, .typed = typed};
    return search_ids(s, kinds) && !s->exact ? s->n_found : 0;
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
