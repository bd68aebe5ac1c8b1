#include "common/rpc/first_reply.h"

#include <stdio.h>
#include <uv.h>

#include "common/base/err.h"
#include "common/base/text.h"

enum { TRY_MS = 15000 };

struct asking {
    const char *server;
    struct nl_rpc_answer *answer;
    bool done;
};

// Returns false if the next server should be tried. UNIMPLEMENTED may come from a proxy or a
// stock server, and another server may know the method.
static bool is_final_status(enum nl_rpc_code code) {
    return code != NL_RPC_UNAVAILABLE && code != NL_RPC_DEADLINE_EXCEEDED &&
           code != NL_RPC_UNIMPLEMENTED;
}

static void on_reply(void *user, const struct nl_rpc_status *status, ProtobufCMessage *reply) {
    struct asking *a = user;
    a->answer->reply = reply;
    a->answer->code = status->code;
    bool refused = is_final_status(status->code);
    nl_text_format(a->answer->text, sizeof a->answer->text, "%.280s%s%.700s",
                   refused ? "" : a->server, refused ? "" : ": ", status->message);
    a->done = true;
}

static void call_one_server(uv_loop_t *loop, struct nl_rpc *rpc,
                            const struct nl_rpc_first_reply *ask, const char *server,
                            struct nl_rpc_answer *answer) {
    const struct nl_rpc_channel_options options = {.tls = ask->tls};
    const struct nl_rpc_call_options call = {.metadata = ask->metadata, .timeout_ms = TRY_MS};
    struct nl_rpc_channel *channel = NULL;
    struct asking a = {.server = server, .answer = answer};
    int rv = nl_rpc_channel_new(rpc, server, &options, &channel);
    if (rv == NL_OK) {
        rv = nl_rpc_unary(channel, ask->service, ask->method, &call, ask->request, on_reply, &a,
                          NULL);
    }
    while (rv == NL_OK && !a.done) {
        uv_run(loop, UV_RUN_ONCE);
    }
    if (rv != NL_OK) {
        answer->code = NL_RPC_UNAVAILABLE;
        snprintf(answer->text, sizeof answer->text, "%s", nl_strerror(rv));
    }
    nl_rpc_channel_free(channel);
}

static void on_closed(void *user) {
    *(bool *)user = true;
}

bool nl_rpc_first_reply(const struct nl_rpc_first_reply *ask, struct nl_rpc_answer *ret) {
    uv_loop_t loop;
    struct nl_rpc *rpc = NULL;
    *ret = (struct nl_rpc_answer){.code = NL_RPC_UNAVAILABLE};
    snprintf(ret->text, sizeof ret->text, "no memory");
    if (uv_loop_init(&loop) != 0) {
        return false;
    }
    if (nl_rpc_new(&loop, &rpc) == NL_OK) {
        for (size_t i = 0; i < ask->n_servers && !is_final_status(ret->code); i++) {
            call_one_server(&loop, rpc, ask, ask->servers[i], ret);
        }
        bool closed = false;
        nl_rpc_close(rpc, on_closed, &closed);
        while (!closed) {
            uv_run(&loop, UV_RUN_ONCE);
        }
    }
    uv_run(&loop, UV_RUN_DEFAULT);
    uv_loop_close(&loop);
    return ret->code == NL_RPC_OK;
}
