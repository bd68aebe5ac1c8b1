#include "server/http/door.h"

#include <stdlib.h>

#include "common/base/err.h"
#include "server/base/auth.h"
#include "server/base/login.h"
#include "server/control/control.h"
#include "server/http/call.h"

enum { CATCH_UP_MS = 10000 };

// A request whose token this node doesn't know, or not yet.
struct unsure {
    struct nl_server *server;
    struct nl_http_request *request;  // a reference
};

static void cannot_tell(struct nl_http_request *request, const char *why) {
    nl_http_fail(request, 503, "UNAVAILABLE", "ask again, or another node", "%s", why);
}

static void refuse(struct nl_http_request *request, const char *why) {
    if (nl_login_cannot_tell(why)) {
        cannot_tell(request, why);
        return;
    }
    nl_http_set_header(request, "WWW-Authenticate", "Bearer");
    nl_http_fail(request, 401, "UNAUTHENTICATED", "send the header Authorization: Bearer TOKEN",
                 "%s", why);
}

static void judge_again(struct nl_server *server, struct nl_http_request *request) {
    struct nl_who who;
    nl_auth_who(server, nl_http_token(request), &who);
    if (who.kind > NL_WHO_UNSURE) {
        nl_http_admit(request);
    } else {
        refuse(request,
               nl_auth_client_unknown(server, &who, nl_http_request_peer(request), "http"));
    }
}

static void on_caught_up(void *user, int result, uint64_t index, uint64_t term) {
    struct unsure *u = user;
    (void)index;
    (void)term;
    u->server->control->operations--;
    result = u->server->cluster != NULL ? result : NL_ECANCELED;
    if (result != NL_OK) {
        cannot_tell(u->request, nl_catch_up_failure(result));
    } else if (!nl_http_request_is_closed(u->request)) {
        judge_again(u->server, u->request);
    }
    nl_http_request_unref(u->request);
    free(u);
}

static void judge_later(struct nl_server *server, struct nl_http_request *request) {
    struct unsure *u = malloc(sizeof *u);
    int rv = u != NULL ? nl_catch_up(server, 0, CATCH_UP_MS, on_caught_up, u) : NL_ENOMEM;
    if (rv != NL_OK) {
        cannot_tell(request, nl_catch_up_failure(rv));
        free(u);
        return;
    }
    *u = (struct unsure){server, request};
    nl_http_request_ref(request);
    server->control->operations++;
}

bool nl_http_door(struct nl_http_request *request, void *user) {
    struct nl_server *server = user;
    struct nl_who who;
    if (server->cluster == NULL) {
        nl_http_fail(request, 503, "UNAVAILABLE", "ask another node", "this node is not running");
        return false;
    }
    const char *why = nl_auth_client_token(server, nl_http_token(request),
                                           nl_http_request_peer(request), "http", &who);
    if (why != NULL) {
        refuse(request, why);
    } else if (who.kind == NL_WHO_UNSURE) {
        judge_later(server, request);
    }
    return why == NULL && who.kind > NL_WHO_UNSURE;
}
