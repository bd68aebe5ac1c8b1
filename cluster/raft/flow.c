#include "cluster/raft/flow.h"

#include <stdlib.h>

#include "cluster/raft/libraft.h"
#include "cluster/raft/side.h"

enum { PIECE_BYTES = 64 * 1024 };  // Sending one piece takes one heartbeat interval at 10 Mbit/s.

// A message that is sent in pieces. libraft keeps the message's entries until `cb` is called.
struct split {
    struct raft_io_send *req;
    raft_io_send_cb cb;
    unsigned references;
    int status;
    struct raft_io_send pieces[];
};

// Returns how many entries fit into the next piece. This is at least one, unless none is left.
static unsigned count_piece_entries(const struct raft_append_entries *args) {
    size_t bytes = 0;
    for (unsigned n = 0; n < args->n_entries; n++) {
        bytes += args->entries[n].buf.len;
        if (n > 0 && bytes > PIECE_BYTES) {
            return n;
        }
    }
    return args->n_entries;
}

// Removes the entries up to `index` from the message. If none is left, the message becomes a
// heartbeat that follows the removed entries.
static void skip_entries_through(struct raft_append_entries *args, raft_index index) {
    while (args->n_entries > 0 && args->prev_log_index < index) {
        args->prev_log_index++;
        args->prev_log_term = args->entries->term;
        args->entries++;
        args->n_entries--;
    }
}

static void release_split(struct split *split) {
    if (--split->references == 0) {
        split->cb(split->req, split->status);
        free(split);
    }
}

static void on_piece_sent(struct raft_io_send *piece, int status) {
    struct split *split = piece->data;
    split->status = status != 0 ? status : split->status;
    release_split(split);
}

static int send_pieces(struct raft_io *io, struct raft_io_send *req, struct raft_message rest,
                       raft_io_send_cb cb, nl_flow_sender send) {
    struct raft_append_entries *args = &rest.append_entries;
    struct split *split = count_piece_entries(args) < args->n_entries
                              ? calloc(1, sizeof *split + args->n_entries * sizeof *split->pieces)
                              : NULL;
    if (split == NULL) {
        return send(io, req, &rest, cb);
    }
    *split = (struct split){.req = req, .cb = cb, .references = 1};
    for (unsigned i = 0; args->n_entries > 0 && split->status == 0; i++) {
        struct raft_message piece = rest;
        piece.append_entries.n_entries = count_piece_entries(args);
        skip_entries_through(args, args->prev_log_index + piece.append_entries.n_entries);
        split->pieces[i].data = split;
        split->references++;
        send(io, &split->pieces[i], &piece, on_piece_sent);
    }
    release_split(split);
    return 0;
}

static bool is_probing_follower(struct raft *raft, raft_id id) {
    unsigned i = configurationIndexOf(&raft->configuration, id);
    return raft->state == RAFT_LEADER && i < raft->configuration.n &&
           progressState(raft, i) == PROGRESS__PROBE;
}

int nl_flow_send(struct nl_guard *guard, struct raft_io_send *req,
                 const struct raft_message *message, raft_io_send_cb cb, nl_flow_sender send) {
    struct nl_guard_peer *peer = nl_guard_peer(guard, message->server_id);
    if (guard->closing || peer == NULL || message->type != RAFT_APPEND_ENTRIES ||
        message->append_entries.n_entries == 0 || nl_side_is(message)) {
        return send(&guard->io, req, message, cb);
    }
    struct raft_message rest = *message;
    struct raft_append_entries *args = &rest.append_entries;
    if (peer->sent_term != args->term) {
        peer->sent_term = args->term;
        peer->sent_index = 0;
    }
    if (is_probing_follower(guard->io.data, peer->id)) {
        // Send only one piece, because a follower that is being probed may reject it.
        args->n_entries = count_piece_entries(args);
    }
    skip_entries_through(args, peer->sent_index);
    if (args->n_entries > 0) {
        peer->sent_index = args->prev_log_index + args->n_entries;
    }
    return send_pieces(&guard->io, req, rest, cb, send);
}

void nl_flow_received(struct nl_guard_peer *peer, const struct raft_message *message) {
    if (peer != NULL && message->type == RAFT_APPEND_ENTRIES_RESULT &&
        message->append_entries_result.rejected != 0) {
        peer->sent_index = 0;
    }
}
