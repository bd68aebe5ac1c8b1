// Copies an upload to this node from the node that received it from the client, or else from any
// node that has a copy. If the first node is unreachable, another one is asked to make a copy.
#include <inttypes.h>
#include <nodelink/v1/peer.pb-c.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "server/node/node_life.h"
#include "server/uploads/internal.h"

enum { PATIENCE_MS = 20000, AGAIN_MS = 300, SOON_MS = 5 };

struct nl_upload_fetch {
    struct nl_upload *upload;   // NULL: the fetch was stopped
    struct nl_rpc_call *call;   // NULL between calls
    struct nl_rpc_call *relay;  // KeepUpload at a node that copies the upload for this one, or NULL
    uint64_t relay_node;        // the last node that was asked to do that; 0: none
    struct nl_reach_listener on_reach;
    uv_timer_t timer;
    uint64_t origin;  // the node that received the upload from the client
    uint64_t at;      // the node being asked; 0: none yet
    // Unreachable nodes are retried until this time. Each received piece extends the deadline.
    uint64_t until_ms;
    bool unreached;           // a node was unreachable in this pass over the nodes
    bool last;                // the piece being written is the last one
    struct nl_window window;  // flow control for `call`
    uint64_t limit_told;
};

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

static void free_if_idle(struct nl_upload_fetch *f) {
    if (f->upload == NULL && f->call == NULL && f->relay == NULL &&
        !uv_is_closing((uv_handle_t *)&f->timer)) {
        uv_close((uv_handle_t *)&f->timer, on_timer_closed);
    }
}

void nl_upload_fetch_stop(struct nl_upload *upload) {
    struct nl_upload_fetch *f = upload->fetch;
    if (f != NULL) {
        upload->fetch = NULL;
        upload->writing = false;
        f->upload = NULL;
        nl_window_close(&f->window);
        nl_reach_leave(&f->on_reach);
        if (f->call != NULL) {
            nl_rpc_call_cancel(f->call);
        }
        if (f->relay != NULL) {
            nl_rpc_call_cancel(f->relay);
        }
        free_if_idle(f);
    }
}

// ---- receiving pieces ------------------------------------------------------

static void on_timer(uv_timer_t *timer);

static void raise_receive_limit(struct nl_upload_fetch *f) {
    Nodelink__V1__UploadRange range = NODELINK__V1__UPLOAD_RANGE__INIT;
    range.limit = nl_window_advance(&f->window, f->upload->size, nl_clock_mono_ms());
    if (range.limit - f->limit_told >= NL_WINDOW_STEP &&
        nl_rpc_call_send(f->call, &range.base) == NL_OK) {
        f->limit_told = range.limit;
    }
}

static void on_written(void *user, int rv) {
    struct nl_upload_fetch *f = user;
    struct nl_upload *u = f->upload;
    f->until_ms = nl_clock_mono_ms() + PATIENCE_MS;
    if (rv != NL_OK) {
        nl_upload_fetch_stop(u);
        nl_upload_break(u, u->error);
    } else if (f->last) {
        nl_upload_fetch_stop(u);
        nl_upload_finish(u);
    } else if (f->call != NULL) {
        raise_receive_limit(f);
        nl_rpc_call_resume(f->call);
    } else {
        uv_timer_start(&f->timer, on_timer, 0, 0);
    }
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_upload_fetch *f = user;
    struct nl_upload *u = f->upload;
    const Nodelink__V1__UploadPiece *piece = (const void *)message;
    if (u != NULL) {
        f->last = piece->end;
        nl_rpc_call_pause(call);
        if (piece->data.len == 0) {
            on_written(f, NL_OK);
        } else if (nl_upload_write(u, piece->data.data, piece->data.len, on_written, f) != NL_OK) {
            nl_upload_fetch_stop(u);
            nl_upload_break(u, "out of memory");
        }
    }
    nl_rpc_message_free(message);
}

// ---- copying through a third node ------------------------------------------

static bool is_reachable(const struct nl_upload_fetch *f, uint64_t node) {
    return nl_reach_check(f->on_reach.reach, node) == NL_REACH_OK;
}

static void on_relay_progress(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct nl_upload_fetch *f = user;
    f->until_ms = nl_clock_mono_ms() + PATIENCE_MS;
    nl_rpc_message_free(message);
}

static void on_relay_closed(struct nl_rpc_call *call, void *user,
                            const struct nl_rpc_status *status) {
    (void)call;
    (void)status;
    struct nl_upload_fetch *f = user;
    f->relay = NULL;
    free_if_idle(f);
}

// Asks the next reachable node to copy the upload. A later pass over the nodes finds that copy.
// Each node is asked only once, so two nodes that ask each other still give up.
static void request_relay(struct nl_upload_fetch *f, struct nl_cluster *cluster) {
    static const struct nl_rpc_handler handler = {.on_message = on_relay_progress,
                                                  .on_closed = on_relay_closed};
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(cluster, f->relay_node);
    while (peer != NULL && (peer->id == nl_cluster_id(cluster) || !is_reachable(f, peer->id))) {
        peer = nl_cluster_peer_next(cluster, peer->id);
    }
    if (peer == NULL) {
        return;
    }
    f->relay_node = peer->id;
    struct nl_rpc_channel *channel = nl_cluster_peer_channel(cluster, f->relay_node);
    struct nl_rpc_call_options options = {.metadata = nl_cluster_peer_metadata(cluster)};
    Nodelink__V1__UploadRange range = NODELINK__V1__UPLOAD_RANGE__INIT;
    range.id = f->upload->id;
    if (channel == NULL ||
        nl_rpc_call_start(channel, &nodelink__v1__peer_service__descriptor, "KeepUpload", &options,
                          &handler, f, &f->relay) != NL_OK) {
        f->relay = NULL;
        return;
    }
    nl_rpc_call_send(f->relay, &range.base);
    nl_rpc_call_half_close(f->relay);
}

// A call to a silent node would stay open for many seconds.
static void on_reach_changed(struct nl_reach_listener *listener) {
    struct nl_upload_fetch *f = NL_CONTAINER(listener, struct nl_upload_fetch, on_reach);
    if (f->call != NULL && !is_reachable(f, f->at)) {
        f->until_ms = nl_clock_mono_ms() + PATIENCE_MS;  // the call may have been idle for long
        nl_rpc_call_cancel(f->call);
    }
    if (f->relay != NULL && nl_reach_check(listener->reach, f->relay_node) == NL_REACH_BLOCKED) {
        nl_rpc_call_cancel(f->relay);
    }
}

// ---- choosing a node -------------------------------------------------------

static void try_next_node(struct nl_upload_fetch *f);

static void on_timer(uv_timer_t *timer) {
    struct nl_upload_fetch *f = timer->data;
    if (f->upload != NULL && f->upload->written_to) {  // the previous fetch is still writing
        uv_timer_start(&f->timer, on_timer, SOON_MS, 0);
    } else if (f->upload != NULL) {
        try_next_node(f);
    }
}

static void on_call_closed(struct nl_rpc_call *call, void *user,
                           const struct nl_rpc_status *status) {
    (void)call;
    struct nl_upload_fetch *f = user;
    f->call = NULL;
    nl_window_close(&f->window);
    if (f->upload == NULL) {
        free_if_idle(f);
        return;
    }
    f->unreached = f->unreached || status->code != NL_RPC_NOT_FOUND;
    // If a disk write is in progress, the next node is tried only after that write ends.
    if (!f->upload->writing) {
        uv_timer_start(&f->timer, on_timer, 0, 0);
    }
}

static bool request_from_node(struct nl_upload_fetch *f, struct nl_cluster *cluster) {
    static const struct nl_rpc_handler handler = {.on_message = on_message,
                                                  .on_closed = on_call_closed};
    struct nl_rpc_channel *channel = nl_cluster_peer_channel(cluster, f->at);
    struct nl_rpc_call_options options = {.metadata = nl_cluster_peer_metadata(cluster)};
    Nodelink__V1__UploadRange range = NODELINK__V1__UPLOAD_RANGE__INIT;
    if (channel == NULL ||
        nl_rpc_call_start(channel, &nodelink__v1__peer_service__descriptor, "ReadUpload", &options,
                          &handler, f, &f->call) != NL_OK) {
        f->call = NULL;
        return false;
    }
    range.id = f->upload->id;
    range.offset = f->upload->size;
    nl_window_open(&f->window, &nl_uploads_server(f->upload->uploads)->windows, range.offset,
                   NL_WINDOW_MIN);
    range.limit = f->limit_told = f->window.limit;
    nl_rpc_call_send(f->call, &range.base);
    return true;
}

// Returns the next node to ask: the origin first, then the others in id order. Returns 0 when all
// have been asked.
static uint64_t next_source_node(const struct nl_upload_fetch *f, struct nl_cluster *cluster) {
    uint64_t self = nl_cluster_id(cluster);
    if (f->at == 0 && f->origin != self) {
        return f->origin;
    }
    uint64_t after = f->at == f->origin ? 0 : f->at;
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(cluster, after);
    while (peer != NULL && (peer->id == self || peer->id == f->origin)) {
        peer = nl_cluster_peer_next(cluster, peer->id);
    }
    return peer != NULL ? peer->id : 0;
}

static void try_next_node(struct nl_upload_fetch *f) {
    struct nl_upload *u = f->upload;
    struct nl_cluster *cluster = nl_uploads_server(u->uploads)->cluster;
    while (cluster != NULL && (f->at = next_source_node(f, cluster)) != 0) {
        if (is_reachable(f, f->at) && request_from_node(f, cluster)) {
            return;
        }
        f->unreached = true;
    }
    if (cluster != NULL && f->unreached && nl_clock_mono_ms() < f->until_ms) {
        f->unreached = false;
        if (f->relay == NULL && nl_reach_check(f->on_reach.reach, f->origin) == NL_REACH_BLOCKED) {
            request_relay(f, cluster);
        }
        uv_timer_start(&f->timer, on_timer, AGAIN_MS, 0);
        return;
    }
    char why[200];
    snprintf(why, sizeof why,
             "no reachable node has the uploaded script, input or files (uploaded to node %" PRIu64
             "); run the original command again to upload them",
             f->origin);
    nl_upload_fetch_stop(u);
    nl_upload_break(u, why);
}

int nl_upload_fetch_start(struct nl_upload *upload) {
    struct nl_upload_fetch *f = calloc(1, sizeof *f);
    if (f == NULL) {
        return NL_ENOMEM;
    }
    *f = (struct nl_upload_fetch){.upload = upload,
                                  .origin = strtoull(upload->id, NULL, 10),
                                  .until_ms = nl_clock_mono_ms() + PATIENCE_MS};
    struct nl_server *server = nl_uploads_server(upload->uploads);
    nl_reach_listen(nl_node_life_reach(server->life), &f->on_reach, on_reach_changed);
    uv_timer_init(server->loop, &f->timer);
    f->timer.data = f;
    uv_timer_start(&f->timer, on_timer, 0, 0);
    upload->fetch = f;
    return NL_OK;
}
