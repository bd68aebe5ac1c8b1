// Server-sent events: subscribers, how they begin, and what is written to them. The two kinds are
// events.c (everything) and task_events.c (one task).
//
// Loop thread. A subscriber lives until its stream is closed.
#ifndef NODELINK_SERVER_HTTP_SSE_H
#define NODELINK_SERVER_HTTP_SSE_H

#include "common/base/buf.h"
#include "common/http/http.h"
#include "server/base/parts.h"
#include "server/http/cursor.h"
#include "server/http/query.h"
#include "server/node/reach.h"

struct nl_sse_sub {
    struct nl_sse *sse;
    struct nl_http_request *request;  // a reference
    const struct nl_sse_kind *kind;
    struct nl_cursor at;  // what was told
    bool resumed;         // began with a cursor
    bool restored;        // that cursor is from another incarnation of the cluster
    bool live;            // the stream has begun
    bool blocked;         // the stream is full; on_writable comes
    bool said;            // something was written since the last keepalive
    bool stale;           // the client accepts a node that has no leader
    struct nl_reach_listener on_reach;
    struct nl_sse_sub *prev, *next;
};

struct nl_sse_kind {
    // May answer (an error); otherwise begins the stream with nl_sse_begin.
    void (*ready)(struct nl_sse_sub *sub);
    void (*changed)(struct nl_sse_sub *sub);   // the state may hold new events; NULL: not wanted
    void (*writable)(struct nl_sse_sub *sub);  // there is room again
    void (*keep_up)(struct nl_sse_sub *sub);   // before each keepalive; NULL: changed does it
    void (*free)(struct nl_sse_sub *sub);      // the stream is over (or never began); frees
};

struct nl_sse *nl_sse_new(struct nl_server *server);  // NULL: no memory
void nl_sse_free(struct nl_sse *sse);                 // NULL is allowed; no subscribers
// Closes its timer and ends the streams of /v1/events; before nl_sse_free by a turn of the loop.
void nl_sse_stop(struct nl_sse *sse);
bool nl_sse_idle(const struct nl_sse *sse);  // stopped, and nothing holds it any more
struct nl_server *nl_sse_server(const struct nl_sse *sse);
void nl_sse_wake(struct nl_sse *sse);  // from effects
// Users' roles have changed: who follows a task that he may not any more is cut off.
void nl_sse_recheck(struct nl_sse *sse);

// Reads cursor and ?stale=, waits until this node has what the cursor saw (or, without one, is up
// to date), then calls ready. Takes `sub`, which is zeroed behind its first part: calls free in
// every case. `params` are the further parameters of the route.
void nl_sse_start(struct nl_sse_sub *sub, struct nl_server *server, struct nl_http_request *request,
                  const struct nl_sse_kind *kind, const struct nl_query *params);
void nl_sse_begin(struct nl_sse_sub *sub);
// Sends `why`, a single line, as a comment, and ends the response so that it is visibly incomplete.
void nl_sse_break(struct nl_sse_sub *sub, const char *why);

#define NL_SSE_RESTORED_TEXT "the cluster was restored or recovered"

// Formats a position in this cluster's events.
void nl_sse_format_cursor(const struct nl_sse_sub *sub, const struct nl_cursor *at,
                          char out[NL_CURSOR_TEXT]);
// One event with the cursor as its id; data without newlines. NL_OK, NL_EFULL (nothing was
// written; blocked is set), NL_ECLOSED, NL_ENOMEM.
int nl_sse_write(struct nl_sse_sub *sub, const char *event, const struct nl_cursor *at,
                 const void *data, size_t len);
// The same of a JSON text made by printf.
int nl_sse_printf(struct nl_sse_sub *sub, const char *event, const struct nl_cursor *at,
                  const char *fmt, ...) __attribute__((format(printf, 4, 5)));
// The same with a remembered change as its data.
struct nl_event;
int nl_sse_write_change(struct nl_sse_sub *sub, const char *name, const struct nl_cursor *at,
                        const struct nl_event *event);

#endif
