#include "tools/upload/upload.h"

#include <errno.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/temporary.h"
#include "tools/core/interrupt.h"
#include "tools/core/progress.h"
#include "tools/upload/upload_source.h"

enum {
    BACKOFF_MS = 200,
    ID_SIZE = 65,
    KEY_BYTES = 13,
};

struct nl_uploaded {
    struct nl_cli *cli;
    struct nl_client *client;
    uint32_t token_version;
    struct nl_upload_source *supply;
    struct nl_rpc_call *call;  // NULL between calls
    char address[NL_CLIENT_ADDRESS_SIZE];
    struct nl_upload_input source;
    uint64_t moved, until_ms, patience_ms;
    char id[ID_SIZE];
    uint64_t furthest;  // the highest offset sent
    uint64_t limit;     // the offset up to which the node allows sending on this call; 0: no limit
    uint64_t most;      // The size of the stored data, as reported by the last node that had any.
    size_t without;     // The number of nodes asked since that report that had none of the data.
    size_t too_large;   // how often a node has refused the upload for its size alone
    uv_timer_t retry, seek, reread;
    struct nl_copy_progress progress;
    bool asked;  // waiting for the offset at which to resume
    bool anew;   // start over, because the node's data is from different files
    bool same;   // use the same node for the next call
    bool over, failed, interrupted;
    int read_error;  // errno
    struct nl_client_error error;
};

const char *nl_uploaded_id(const struct nl_uploaded *g) {
    return g->id;
}

// ---- sending ---------------------------------------------------------------

static void send_pending_data(struct nl_uploaded *g);

static void on_reread(uv_timer_t *timer) {
    send_pending_data(timer->data);
}

// After a read error the call is never half-closed, so the node does not complete the upload.
static void handle_read_error(struct nl_uploaded *g, int error) {
    if (error == EAGAIN) {
        g->until_ms = nl_clock_mono_ms() + g->patience_ms;
        uv_timer_start(&g->reread, on_reread, 1, 0);
    } else if (error != 0) {
        g->read_error = error;
        g->over = true;
        uv_stop(nl_client_loop(g->client));
    }
}

static void send_pending_data(struct nl_uploaded *g) {
    while (g->call != NULL && !g->asked && !g->over) {
        size_t len;
        bool end;
        const uint8_t *data = nl_upload_source_next(g->supply, &len, &end);
        handle_read_error(g, nl_upload_source_error(g->supply));
        if (end) {
            nl_rpc_call_half_close(g->call);
        }
        if (data == NULL || (g->limit != 0 && nl_upload_source_at(g->supply) >= g->limit)) {
            return;
        }
        Nodelink__V1__UploadRequest request = NODELINK__V1__UPLOAD_REQUEST__INIT;
        request.data = (ProtobufCBinaryData){len, (uint8_t *)(uintptr_t)data};
        request.obeys_limit = true;
        if (nl_rpc_call_send(g->call, &request.base) != NL_OK) {
            return;  // continue when the call has room again, or retry when it ends
        }
        nl_upload_source_sent(g->supply, len);
        g->moved += len;
        if (nl_upload_source_at(g->supply) > g->furthest) {
            g->furthest = nl_upload_source_at(g->supply);
            g->until_ms = nl_clock_mono_ms() + g->patience_ms;
        }
    }
}

static void on_writable(struct nl_rpc_call *call, void *user) {
    (void)call;
    send_pending_data(user);
}

// ---- where to resume -------------------------------------------------------

static size_t count_nodes(const struct nl_uploaded *g) {
    size_t n = 0;
    while (nl_client_node(g->client, n) != NULL) {
        n++;
    }
    return n;
}

static void restart_upload(struct nl_uploaded *g) {
    g->anew = g->same = true;
    g->most = 0;
    nl_rpc_call_cancel(g->call);
}

static void on_seek(uv_timer_t *timer);

static void handle_seek_result(struct nl_uploaded *g, int rv) {
    if (rv == NL_EAGAIN) {
        uv_timer_start(&g->seek, on_seek, 0, 0);
    } else if (rv == NL_OK) {
        g->asked = false;
        send_pending_data(g);
    } else {
        restart_upload(g);
    }
}

static void on_seek(uv_timer_t *timer) {
    struct nl_uploaded *g = timer->data;
    if (g->call != NULL && g->asked && !g->over) {
        handle_seek_result(g, nl_upload_source_seek_on(g->supply));
    }
}

// Returns true if this node cannot resume the upload and another node should be tried. If the node
// that received the data has failed, another node may have a copy.
static bool should_try_other_node(struct nl_uploaded *g, const Nodelink__V1__UploadReply *reply) {
    bool nothing = reply->bytes == 0 && g->most > 0;
    return (nothing && ++g->without < count_nodes(g)) ||
           (g->source.supply.once &&
            nl_upload_source_seek(g->supply, reply->bytes, reply->sum) != NL_OK);
}

static void on_resume_offset(struct nl_uploaded *g, const Nodelink__V1__UploadReply *reply) {
    if (should_try_other_node(g, reply)) {
        nl_rpc_call_cancel(g->call);
        return;
    }
    snprintf(g->id, sizeof g->id, "%s", reply->id);
    g->anew = false;
    g->without = 0;
    g->most = reply->bytes;
    handle_seek_result(g, nl_upload_source_seek(g->supply, reply->bytes, reply->sum));
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct nl_uploaded *g = user;
    const Nodelink__V1__UploadReply *reply = (const void *)message;
    g->limit = reply->limit > g->limit ? reply->limit : g->limit;
    if (reply->whole) {
        snprintf(g->id, sizeof g->id, "%s", reply->id);
        g->over = true;
    } else if (reply->kept > 0) {  // may also arrive during a seek
        g->most = reply->bytes;
        nl_upload_source_kept(g->supply, reply->kept);
        send_pending_data(g);
    } else if (g->asked) {
        on_resume_offset(g, reply);
    } else {
        send_pending_data(g);
    }
    nl_rpc_message_free(message);
}

// ---- choosing a node -------------------------------------------------------

// Stores the call's error. If the client itself cancelled the call to skip a node without the data,
// keeps the previous node's error instead.
static void store_call_error(struct nl_uploaded *g, const struct nl_client_error *error) {
    bool left = error->code == NL_RPC_CANCELLED && g->error.text[0] != '\0';
    if (left && (!g->source.supply.once || g->error.code == NL_RPC_RESOURCE_EXHAUSTED)) {
        return;
    }
    g->error = *error;
    if (error->code == NL_RPC_CANCELLED && g->source.supply.once) {
        snprintf(g->error.text, sizeof g->error.text,
                 "the nodes that held the upload are unavailable, and standard input can't be read "
                 "again");
    }
}

static void on_retry(uv_timer_t *timer);

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_uploaded *g = user;
    g->call = NULL;
    uv_timer_stop(&g->seek);
    if (g->over) {
        return;
    }
    struct nl_client_error error;
    enum nl_retry retry =
        nl_client_stream_failed(g->client, call, status, g->address, g->token_version, &error);
    if (retry == NL_RETRY_NEW_TOKEN) {
        uv_timer_start(&g->retry, on_retry, 0, 0);
        return;
    }
    store_call_error(g, &error);
    bool full = g->source.fails_when_full && status->code == NL_RPC_RESOURCE_EXHAUSTED &&
                error.retry_ms == 0 && !g->asked;
    // Each node has its own uploads-max, so all are asked before the client gives up.
    g->too_large +=
        strstr(error.text, "(uploads-max)") != NULL && !nl_refusal_is_temporary(error.text);
    if (!full && g->too_large < count_nodes(g) && retry != NL_RETRY_STOP &&
        nl_clock_mono_ms() < g->until_ms) {
        if (!g->same && retry == NL_RETRY_NEXT_NODE) {
            nl_client_next(g->client, g->address);
        }
        uv_timer_start(&g->retry, on_retry, g->same ? 0 : BACKOFF_MS + error.retry_ms, 0);
        g->same = false;
    } else {
        g->over = g->failed = true;
    }
}

static bool request_resume_offset(struct nl_uploaded *g) {
    Nodelink__V1__UploadRequest request = NODELINK__V1__UPLOAD_REQUEST__INIT;
    request.key = g->source.key;
    request.id = g->id;
    request.anew = g->anew;
    request.obeys_limit = true;
    g->limit = 0;
    g->asked = g->source.key[0] != '\0';
    return g->asked ? nl_rpc_call_send(g->call, &request.base) == NL_OK
                    : nl_upload_source_seek(g->supply, 0, 0) == NL_OK;
}

static void start_upload_call(struct nl_uploaded *g) {
    static const struct nl_rpc_handler handler = {
        .on_message = on_message, .on_writable = on_writable, .on_closed = on_closed};
    const struct nl_client_stream stream = {.method = "Upload", .handler = &handler, .user = g};
    g->token_version = nl_client_token_version(g->client);
    if (nl_client_start_stream(g->client, &stream, &g->call) != NL_OK) {
        g->call = NULL;
    }
    snprintf(g->address, sizeof g->address, "%s", nl_client_address(g->client));
    if (g->call == NULL || !request_resume_offset(g)) {
        snprintf(g->error.text, sizeof g->error.text, "out of memory");
        g->over = g->failed = true;
        return;
    }
    send_pending_data(g);
}

static void on_retry(uv_timer_t *timer) {
    struct nl_uploaded *g = timer->data;
    if (!g->over) {
        start_upload_call(g);
    }
}

// ---- progress --------------------------------------------------------------

static void get_progress_state(void *user, struct nl_copy_state *ret) {
    const struct nl_uploaded *g = user;
    ret->bytes = nl_upload_source_at(g->supply);
    ret->moved = g->moved;
    ret->size = g->source.size;
    ret->phase = uv_is_active((const uv_handle_t *)&g->seek) ? "hashing the uploaded part"
                 : g->call == NULL || g->asked               ? "waiting for a node"
                                                             : "";
}

static void on_interrupt(void *user, unsigned count) {
    struct nl_uploaded *g = user;
    (void)count;
    g->interrupted = g->over = true;
}

// ---- the whole upload ------------------------------------------------------

static int report_upload_result(struct nl_uploaded *g) {
    // Ctrl-C also ends the writer of a pipe, which looks like the end of the data. The loop may
    // have finished before it handled that signal.
    if (g->interrupted || nl_interrupt_count() > 0) {
        fputs("nodelink: cancelled; nothing was done\n", stderr);
        return 130;
    }
    if (g->read_error != 0) {
        return nl_cli_error(g->cli, "FAILED_PRECONDITION", NULL, "cannot %s: %s; nothing was done",
                            g->source.what, strerror(g->read_error));
    }
    if (g->failed) {
        return nl_cli_fail_call(g->cli, &g->error, g->source.what);
    }
    return NL_EXIT_OK;
}

static int run_upload_loop(struct nl_uploaded *g) {
    uv_loop_t *loop = nl_client_loop(g->client);
    bool watching = nl_interrupt_watch(loop, on_interrupt, g) == NL_OK;
    uv_timer_init(loop, &g->retry);
    uv_timer_init(loop, &g->seek);
    uv_timer_init(loop, &g->reread);
    g->retry.data = g->seek.data = g->reread.data = g;
    uv_timer_start(&g->retry, on_retry, 0, 0);
    g->progress.title = "to the cluster";
    g->progress.look = get_progress_state;
    g->progress.user = g;
    if (nl_output_is_text(g->cli) && !(g->source.supply.once && isatty(STDIN_FILENO) == 1)) {
        nl_copy_progress_open(&g->progress, loop);
    }
    while (!g->over) {
        uv_run(loop, UV_RUN_ONCE);
    }
    uv_close((uv_handle_t *)&g->retry, NULL);
    uv_close((uv_handle_t *)&g->seek, NULL);
    uv_close((uv_handle_t *)&g->reread, NULL);
    nl_copy_progress_close(&g->progress);
    if (watching) {
        nl_interrupt_close();
    }
    uv_run(loop, UV_RUN_NOWAIT);
    return report_upload_result(g);
}

// Hashes the caller's token into the upload's key. Otherwise anyone who knows the key could use the
// upload in their own task.
static void bind_key_to_token(struct nl_uploaded *g) {
    const char *token = nl_client_target(g->client)->token;
    uint8_t digest[NL_SHA256_LEN];
    struct nl_sha256 *h = nl_sha256_new();
    if (h == NULL) {
        abort();
    }
    nl_sha256_update(h, g->source.key, strlen(g->source.key) + 1);
    nl_sha256_update(h, token != NULL ? token : "", token != NULL ? strlen(token) : 0);
    nl_sha256_peek(h, digest);
    nl_sha256_free(h);
    nl_hex_encode(digest, KEY_BYTES, g->source.key);
}

int nl_upload_send(struct nl_cli *cli, const struct nl_upload_input *source, uint64_t patience_ms,
                   struct nl_uploaded **ret) {
    struct nl_uploaded *g = calloc(1, sizeof *g);
    struct nl_client *client = g != NULL ? nl_cli_client(cli) : NULL;
    if (client == NULL) {
        free(g);
        return NL_EXIT_FAILED;
    }
    *g = (struct nl_uploaded){.cli = cli,
                              .client = client,
                              .source = *source,
                              .until_ms = nl_clock_mono_ms() + patience_ms,
                              .patience_ms = patience_ms};
    if (source->key[0] != '\0') {
        bind_key_to_token(g);
    }
    int rv = nl_upload_source_new(&source->supply, &g->supply);
    int rc = rv == NL_OK ? run_upload_loop(g) : NL_EXIT_FAILED;
    if (rc != NL_EXIT_OK) {
        nl_uploaded_free(g);
        return rc;
    }
    *ret = g;
    return rc;
}

void nl_uploaded_free(struct nl_uploaded *g) {
    if (g != NULL) {
        g->over = true;
        nl_client_free(g->client);  // ends the call
        nl_upload_source_free(g->supply);
        free(g);
    }
}

struct memory {
    const uint8_t *data;
    size_t len, at;
};

static int rewind_memory(void *user) {
    ((struct memory *)user)->at = 0;
    return NL_OK;
}

static size_t read_memory(void *user, uint8_t *data, size_t size) {
    struct memory *m = user;
    size_t left = m->len - m->at, n = left < size ? left : size;
    if (n > 0) {
        memcpy(data, m->data + m->at, n);
    }
    m->at += n;
    return n;
}

int nl_upload_bytes(struct nl_cli *cli, const char *what, const void *data, size_t len,
                    uint64_t patience_ms, struct nl_uploaded **ret) {
    struct memory memory = {.data = data, .len = len};
    const struct nl_upload_input input = {
        .what = what, .supply = {.begin = rewind_memory, .read = read_memory, .user = &memory}};
    return nl_upload_send(cli, &input, patience_ms, ret);
}
