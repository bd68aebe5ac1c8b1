// The query parameters of a route, as a table that both validates and parses them.
//
//     const struct nl_query params[] = {NL_QUERY("limit", &m.limit), {0}};
//     if (nl_http_query(request, params)) { ... }
//
// Empty values are refused. A boolean without "=" is true. The functions that return bool send an
// error response before they return false. Loop thread.
#ifndef NODELINK_SERVER_HTTP_QUERY_H
#define NODELINK_SERVER_HTTP_QUERY_H

#include <protobuf-c/protobuf-c.h>

#include "common/http/http.h"
#include "common/proto/labels.h"

enum nl_query_type {
    NL_QUERY_TEXT,  // borrowed from the request
    NL_QUERY_BOOL,
    NL_QUERY_PROTOBUF_BOOL,
    NL_QUERY_U32,  // larger values become UINT32_MAX
    NL_QUERY_U64,
    NL_QUERY_UNPARSED,
    NL_QUERY_REPEATED,
};

struct nl_query {
    const char *name;  // NULL ends the table
    enum nl_query_type type;
    void *value;           // keeps its contents if the parameter is absent
    const char *if_empty;  // replaces the usual advice for an empty value; or NULL
};

// clang-format off
#define NL_QUERY_TYPE(value) \
    _Generic((value), char **: NL_QUERY_TEXT, const char **: NL_QUERY_TEXT, bool *: NL_QUERY_BOOL, \
             protobuf_c_boolean *: NL_QUERY_PROTOBUF_BOOL, uint32_t *: NL_QUERY_U32, \
             uint64_t *: NL_QUERY_U64)
#define NL_QUERY(name, value) NL_QUERY_NOT_EMPTY(name, value, NULL)
#define NL_QUERY_NOT_EMPTY(name, value, advice) \
    {name, NL_QUERY_TYPE(value), (void *)(value), advice}
// A parameter that other code reads with nl_http_request_query.
#define NL_QUERY_OTHER(name) {name, NL_QUERY_UNPARSED, NULL, NULL}
// A parameter that may be repeated. Read it with nl_http_query_next.
#define NL_QUERY_MANY(name) {name, NL_QUERY_REPEATED, NULL, NULL}
// The rows for a pointer to ReadOptions, or to another message with these two fields.
#define NL_QUERY_READ(read) \
    NL_QUERY("stale", &(read)->stale), NL_QUERY("min-index", &(read)->min_index)
#define NL_QUERY_IF_PLAN(value) \
    NL_QUERY_NOT_EMPTY("if-plan", value, "give the plan_digest of a dry run")
// clang-format on

// Stores the request's parameters. Refuses those that are unknown, repeated or malformed. `params`
// is NULL for a route without parameters.
bool nl_http_query(struct nl_http_request *request, const struct nl_query *params);
// The same for the rows of two tables. Either may be NULL.
bool nl_http_query_both(struct nl_http_request *request, const struct nl_query *params,
                        const struct nl_query *more);

// Returns the next value of a repeated parameter, or NULL. *position starts at 0.
const char *nl_http_query_next(const struct nl_http_request *request, const char *name,
                               size_t *position);
// Checks that each ?agent= is a name. A selector would silently match nothing.
bool nl_http_query_agent_names(struct nl_http_request *request);
// Parses every ?label=KEY=VALUE. Close *ret in every case.
bool nl_http_query_labels(struct nl_http_request *request, struct nl_labels *ret);

#endif
