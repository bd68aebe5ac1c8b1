#include "server/control/authenticate.h"

#include "common/base/err.h"
#include "server/auth/auth.h"
#include "server/auth/jwks.h"
#include "server/control/control.h"

static void reauthenticate_call(struct nl_server *server, struct nl_rpc_call *call) {
    struct nl_who who;
    nl_auth_caller(server, call, &who);
    if (who.kind > NL_WHO_UNSURE) {
        nl_rpc_call_admit(call);
        return;
    }
    const char *why =
        nl_auth_client_unknown(server, &who, nl_rpc_call_peer(call), nl_rpc_call_method(call));
    nl_rpc_call_finish(call, nl_jwks_cannot_tell(why) ? NL_RPC_UNAVAILABLE : NL_RPC_UNAUTHENTICATED,
                       why);
}

static void on_caught_up(struct nl_server *server, void *call, int result) {
    if (result != NL_OK) {
        nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, nl_catch_up_failure(result));
    } else if (!nl_rpc_call_is_closed(call)) {
        reauthenticate_call(server, call);
    }
    nl_rpc_call_unref(call);
}

bool nl_control_authenticate(struct nl_rpc_call *call, struct nl_server *server) {
    bool unsure = false;
    bool comes = nl_auth_client(call, server, &unsure);
    if (comes && unsure) {
        int rv = nl_catch_up(server, nl_rpc_call_reads_ahead(call), nl_control_timeout_ms(call),
                             on_caught_up, call);
        if (rv == NL_OK) {
            nl_rpc_call_ref(call);
        } else {
            nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, nl_catch_up_failure(rv));
        }
    }
    return comes && !unsure;
}
