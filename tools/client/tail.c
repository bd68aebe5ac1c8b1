#include "tools/client/tail.h"

#include <stdio.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"

enum {
    // size of the first read; the cluster stores this much of a finished task's output
    PIECE_BYTES = 60 << 10,
    PIECE_BYTES_MAX = 4 << 20,
    PIECE_GROWS = 8,
};
static const uint64_t BEYOND = (uint64_t)1 << 62;  // an offset past any output

// The state of one read of a task's existing output. The read does not wait for new output.
struct tail_read {
    struct nl_follow *stream;
    bool over, failed;
    struct nl_client_error error;
    uint32_t attempt;
    bool counted;
    uint64_t total[NL_N_STREAMS];
    // The stream to read, and the byte range [at, to) that is still to be read.
    enum nl_stream which;
    uint64_t at, to;
    bool gap;   // the start of the piece is no longer available
    bool lost;  // the rest of the output is lost, and its size is unknown
    struct nl_buf piece;
};

static void on_output(void *user, enum nl_stream stream, const uint8_t *data, size_t len) {
    struct tail_read *l = user;
    if (stream != l->which || l->at >= l->to) {
        return;
    }
    uint64_t left = l->to - l->at;
    len = len < left ? len : (size_t)left;
    if (nl_buf_append(&l->piece, data, len) == NL_OK) {
        l->at += len;
    }
    if (l->at == l->to) {
        nl_follow_stop(l->stream);
    }
}

static void on_gap(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason) {
    struct tail_read *l = user;
    (void)reason;
    l->lost = l->lost || to == from;
    if (stream == l->which && l->at < l->to) {
        l->gap = true;
        l->at = to;
        nl_buf_clear(&l->piece);
    }
}

static void on_totals(void *user, uint32_t attempt, const uint64_t bytes[NL_N_STREAMS]) {
    struct tail_read *l = user;
    l->counted = true;
    l->attempt = attempt;
    memcpy(l->total, bytes, sizeof l->total);
}

static void on_end(void *user, const struct nl_client_error *error,
                   const Nodelink__V1__Task *task) {
    struct tail_read *l = user;
    (void)task;
    // The read is stopped on purpose once the whole range has arrived, so an error is then ignored.
    bool have_it = l->to > 0 && l->at >= l->to;
    l->over = true;
    l->failed = error != NULL && !have_it;
    if (l->failed) {
        l->error = *error;
    }
}

static bool read_output_range(struct nl_client *client, const struct nl_follow_options *options,
                              struct tail_read *l) {
    static const struct nl_follow_events EVENTS = {
        .on_output = on_output, .on_gap = on_gap, .on_totals = on_totals, .on_end = on_end};
    l->over = l->failed = l->gap = false;
    if (nl_follow_start(client, options, &EVENTS, l, &l->stream) != NL_OK) {
        l->failed = true;
        l->error = (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
        return false;
    }
    while (!l->over) {
        uv_run(nl_client_loop(client), UV_RUN_ONCE);
    }
    return !l->failed;
}

// Returns the index at which the last *lines lines of `piece` start. If it has too few lines,
// returns -1 and subtracts their number from *lines. `last` means that the piece ends the output.
static ptrdiff_t find_last_lines(const struct nl_buf *piece, bool last, uint64_t *lines) {
    size_t end = piece->len;
    if (last && end > 0 && piece->data[end - 1] == '\n') {
        end--;  // a final newline does not start another line
    }
    const uint8_t *newline;
    while (end > 0 && (newline = memrchr(piece->data, '\n', end)) != NULL) {
        if (--*lines == 0) {
            return newline + 1 - piece->data;
        }
        end = (size_t)(newline - piece->data);
    }
    return -1;
}

static bool find_tail_offset(struct nl_client *client, const struct nl_follow_options *how,
                             struct tail_read *l, uint64_t lines, uint64_t *ret_offset) {
    struct nl_follow_options options = *how;
    uint64_t end = l->total[l->which], size = PIECE_BYTES;
    options.offset[NL_STDOUT] = options.offset[NL_STDERR] = BEYOND;
    *ret_offset = end;
    while (lines > 0 && *ret_offset > 0) {
        uint64_t to = *ret_offset, from = to > size ? to - size : 0;
        options.offset[l->which] = l->at = from;
        l->to = to;
        nl_buf_clear(&l->piece);
        if (!read_output_range(client, &options, l)) {
            return false;
        }
        ptrdiff_t begin = find_last_lines(&l->piece, to == end, &lines);
        *ret_offset = begin >= 0 ? to - l->piece.len + (uint64_t)begin : from;
        if (begin >= 0 || l->gap || l->at < to) {
            return true;  // the caller's read from this offset reports any gap
        }
        size = size * PIECE_GROWS < PIECE_BYTES_MAX ? size * PIECE_GROWS : PIECE_BYTES_MAX;
    }
    return true;
}

bool nl_tail_find(struct nl_client *client, struct nl_follow_options *options, uint64_t lines,
                  struct nl_client_error *ret_error) {
    struct tail_read l = {.which = NL_N_STREAMS};
    struct nl_follow_options how = *options;
    how.no_follow = how.only_attempt = true;
    how.offset[NL_STDOUT] = how.offset[NL_STDERR] = BEYOND;
    nl_buf_init(&l.piece, PIECE_BYTES_MAX);
    bool ok = read_output_range(client, &how, &l);
    if (ok && l.lost && !l.counted) {
        return true;  // the caller reads from the start, which reports the lost output
    }
    if (ok && !l.counted) {
        ok = false;
        l.error = (struct nl_client_error){
            .code = NL_RPC_UNIMPLEMENTED, .text = "the node did not report the size of the output"};
    }
    options->attempt = how.attempt = ok ? l.attempt : options->attempt;
    for (int i = 0; ok && i < NL_N_STREAMS; i++) {
        l.which = (enum nl_stream)i;
        ok = find_tail_offset(client, &how, &l, lines, &options->offset[i]);
    }
    nl_buf_close(&l.piece);
    if (!ok) {
        *ret_error = l.error;
    }
    return ok;
}
