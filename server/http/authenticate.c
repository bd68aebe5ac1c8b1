#include "server/http/authenticate.h"

#include "common/base/err.h"
#include "server/auth/auth.h"
#include "server/auth/jwks.h"
#include "server/http/call.h"

enum { CATCH_UP_MS = 10000 };

static void fail_unavailable(struct nl_http_request *request, const char *why) {
    nl_http_fail(request, 503, "UNAVAILABLE", "try again, or ask another node", "%s", why);
}

static void refuse_token(struct nl_http_request *request, const char *why) {
    if (nl_jwks_cannot_tell(why)) {
        fail_unavailable(request, why);
        return;
    }
    nl_http_set_header(request, "WWW-Authenticate", "Bearer");
    nl_http_fail(request, 401, "UNAUTHENTICATED", "send the header Authorization: Bearer TOKEN",
                 "%s", why);
}

static void recheck_token(struct nl_server *server, struct nl_http_request *request) {
    struct nl_who who;
    nl_auth_who(server, nl_http_token(request), &who);
    if (who.kind > NL_WHO_UNSURE) {
        nl_http_admit(request);
    } else {
        refuse_token(request,
                     nl_auth_client_unknown(server, &who, nl_http_request_peer(request), "http"));
    }
}

static void on_caught_up(struct nl_server *server, void *request, int result) {
    if (result != NL_OK) {
        fail_unavailable(request, nl_catch_up_failure(result));
    } else if (!nl_http_request_is_closed(request)) {
        recheck_token(server, request);
    }
    nl_http_request_unref(request);
}

static void recheck_after_catch_up(struct nl_server *server, struct nl_http_request *request) {
    int rv = nl_catch_up(server, false, CATCH_UP_MS, on_caught_up, request);
    if (rv == NL_OK) {
        nl_http_request_ref(request);
    } else {
        fail_unavailable(request, nl_catch_up_failure(rv));
    }
}

bool nl_http_authenticate(struct nl_http_request *request, void *user) {
    struct nl_server *server = user;
    struct nl_who who;
    if (server->cluster == NULL) {
        nl_http_fail(request, 503, "UNAVAILABLE", "ask another node", "this node is not running");
        return false;
    }
    const char *why = nl_auth_client_token(server, nl_http_token(request),
                                           nl_http_request_peer(request), "http", &who);
    if (why != NULL) {
        refuse_token(request, why);
    } else if (who.kind == NL_WHO_UNSURE) {
        recheck_after_catch_up(server, request);
    }
    return why == NULL && who.kind > NL_WHO_UNSURE;
}
