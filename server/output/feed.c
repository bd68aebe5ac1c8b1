#include "server/output/feed.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>
#include <utlist.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "common/proto/gap.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"

enum {
    WINDOW_BYTES = 256 * 1024,  // of pieces that a shared feed keeps for those who come a bit later
    PIECE_MAX = 24 * 1024,  // as JSON at most six times that: it has to fit into a stream's queue
};

struct kept {
    struct nl_feed_piece piece;
    char *json;  // owned; NULL: not made yet
    struct kept *next;
    uint8_t data[];
};

// The first bytes of a character. They wait for the rest, so that text is not sent as Base64.
struct cut {
    uint64_t offset;
    size_t len;
    uint8_t data[3];
};

struct nl_feed {
    struct nl_feeds *feeds;
    char *task_id;
    struct nl_rpc_call *call;  // a reference; NULL: over
    bool shared;               // in the table
    unsigned in_callback;      // depth: a watch may end inside of its own start
    bool doomed;
    bool reads_secrets;  // as its readers
    uint32_t attempt;
    uint64_t base[2], next[2];  // what is kept, and where it goes on
    bool rest_told[2];          // that the rest of the attempt is gone
    struct cut cut[2];
    struct kept *head, **tail;
    size_t kept_bytes;
    struct nl_feed_reader *readers;
    UT_hash_handle hh;
};

struct nl_feeds {
    struct nl_server *server;
    struct nl_feed *tables[2];  // shared ones, by reads_secrets and task id
    uint64_t count;             // of all
};

struct nl_feeds *nl_feeds_new(struct nl_server *server) {
    struct nl_feeds *feeds = calloc(1, sizeof *feeds);
    if (feeds != NULL) {
        feeds->server = server;
    }
    return feeds;
}

void nl_feeds_free(struct nl_feeds *feeds) {
    assert(feeds == NULL || feeds->count == 0);
    free(feeds);
}

bool nl_feeds_idle(const struct nl_feeds *feeds) {
    return feeds->count == 0;
}

// ---- pieces ----------------------------------------------------------------

int nl_feed_piece_json(struct nl_buf *out, const struct nl_feed_piece *piece) {
    int rv =
        nl_buf_printf(out, "{\"stream\":\"%s\",\"offset\":%" PRIu64 ",\"attempt\":%" PRIu32 ",",
                      piece->stream == 0 ? "stdout" : "stderr", piece->offset, piece->attempt);
    if (rv != NL_OK) {
        return rv;
    }
    if (nl_text_utf8_ok((const char *)piece->data, piece->len)) {
        rv = nl_buf_append(out, "\"data\":", 7);
        rv = rv == NL_OK ? nl_json_append_bytes(out, piece->data, piece->len) : rv;
    } else {
        rv = nl_buf_append(out, "\"data_base64\":", 14);
        rv = rv == NL_OK ? nl_json_append_base64(out, piece->data, piece->len) : rv;
    }
    return rv == NL_OK ? nl_buf_append(out, "}", 1) : rv;
}

static void kept_free(struct kept *kept) {
    free(kept->json);
    free(kept);
}

static void drop_first(struct nl_feed *feed) {
    struct kept *kept = feed->head;
    feed->base[kept->piece.stream] = kept->piece.offset + kept->piece.len;
    feed->kept_bytes -= kept->piece.len;
    feed->head = kept->next;
    if (feed->head == NULL) {
        feed->tail = &feed->head;
    }
    kept_free(kept);
}

static void drop_all(struct nl_feed *feed) {
    while (feed->head != NULL) {
        drop_first(feed);
    }
}

static void make_json(struct kept *kept) {
    struct nl_buf json;
    nl_buf_init(&json, 0);
    if (nl_feed_piece_json(&json, &kept->piece) != NL_OK) {
        nl_buf_close(&json);
        return;
    }
    kept->json = (char *)json.data;
    kept->piece.json = kept->json;
    kept->piece.json_len = json.len;
}

static struct kept *keep(struct nl_feed *feed, const struct nl_feed_piece *piece) {
    struct kept *kept = malloc(sizeof *kept + piece->len);
    if (kept == NULL) {
        return NULL;
    }
    kept->piece = *piece;
    kept->json = NULL;
    kept->next = NULL;
    memcpy(kept->data, piece->data, piece->len);
    kept->piece.data = kept->data;
    make_json(kept);
    *feed->tail = kept;
    feed->tail = &kept->next;
    feed->kept_bytes += piece->len;
    return kept;
}

// What of the piece the reader has not: NL_OK also for nothing.
static int give(struct nl_feed_reader *reader, const struct nl_feed_piece *piece) {
    struct nl_output_place *at = reader->at;
    uint64_t have = at->attempt == piece->attempt ? at->offset[piece->stream] : 0;
    bool is_rest = piece->data == NULL && piece->len == 0;
    if (piece->attempt < at->attempt || (!is_rest && piece->offset + piece->len <= have)) {
        return NL_OK;
    }
    if (is_rest || piece->offset >= have) {
        return reader->on_piece(reader, piece);
    }
    struct nl_feed_piece rest = *piece;
    rest.offset = have;
    rest.len -= have - piece->offset;
    rest.data = piece->data != NULL ? piece->data + (have - piece->offset) : NULL;
    rest.json = NULL;
    return reader->on_piece(reader, &rest);
}

// ---- readers ---------------------------------------------------------------

static void feed_free(struct nl_feed *feed) {
    if (feed->in_callback > 0) {
        feed->doomed = true;
        return;
    }
    if (feed->shared) {
        HASH_DEL(feed->feeds->tables[feed->reads_secrets], feed);
    }
    if (feed->call != NULL) {
        nl_rpc_call_cancel(feed->call);
        nl_rpc_call_unref(feed->call);
    }
    drop_all(feed);
    feed->feeds->count--;
    free(feed->task_id);
    free(feed);
}

static void leave(struct nl_feed_reader *reader, bool free_empty) {
    struct nl_feed *feed = reader->feed;
    if (feed == NULL) {
        return;
    }
    DL_DELETE(feed->readers, reader);
    reader->feed = NULL;
    if (free_empty && feed->readers == NULL) {
        feed_free(feed);
    }
}

void nl_feed_leave(struct nl_feed_reader *reader) {
    leave(reader, true);
}

static struct nl_feed *find(struct nl_feeds *feeds, const char *task_id, bool reads_secrets) {
    struct nl_feed *feed = NULL;
    HASH_FIND_STR(feeds->tables[reads_secrets], task_id, feed);
    return feed;
}

static void share(struct nl_feed *feed) {
    feed->shared = true;
    HASH_ADD_KEYPTR(hh, feed->feeds->tables[feed->reads_secrets], feed->task_id,
                    strlen(feed->task_id), feed);
}

// A feed does not keep gaps, so a reader who joined after a gap without an end would not get it.
static bool covers(const struct nl_feed *feed, const struct nl_output_place *at) {
    return feed->call != NULL && !feed->doomed && !feed->rest_told[0] &&
           at->attempt == feed->attempt && at->offset[0] >= feed->base[0] &&
           at->offset[0] <= feed->next[0] && at->offset[1] >= feed->base[1] &&
           at->offset[1] <= feed->next[1];
}

// Into the shared feed, with what it keeps. false: there is no room; the reader is outside.
static bool enter(struct nl_feed *feed, struct nl_feed_reader *reader) {
    for (struct kept *kept = feed->head; kept != NULL; kept = kept->next) {
        if (give(reader, &kept->piece) != NL_OK) {
            return false;
        }
    }
    DL_APPEND(feed->readers, reader);
    reader->feed = feed;
    return true;
}

// ---- the watch -------------------------------------------------------------

// In the shared feed nobody waits for one that is full: it leaves, and comes back by
// nl_feed_resume.
static int spread(struct nl_feed *feed, const struct nl_feed_piece *piece) {
    struct nl_feed_reader *reader, *next;
    int rv = NL_OK;
    DL_FOREACH_SAFE (feed->readers, reader, next) {
        rv = give(reader, piece);
        if (rv != NL_OK && feed->shared) {
            leave(reader, false);
        }
    }
    return feed->shared ? NL_OK : rv;
}

static int take_piece(struct nl_feed *feed, unsigned stream, uint64_t offset, const uint8_t *data,
                      size_t len) {
    struct nl_feed_piece piece = {
        .attempt = feed->attempt, .stream = stream, .offset = offset, .len = len, .data = data};
    struct kept *kept = feed->shared ? keep(feed, &piece) : NULL;
    if (feed->shared && kept == NULL) {
        return NL_ENOMEM;
    }
    // One of its own that is full gets the whole message again, and skips what it has.
    int rv = spread(feed, kept != NULL ? &kept->piece : &piece);
    if (rv != NL_OK) {
        return rv;
    }
    feed->next[stream] = offset + len;
    while (feed->kept_bytes > WINDOW_BYTES) {
        drop_first(feed);
    }
    return NL_OK;
}

static int take_pieces(struct nl_feed *feed, unsigned stream, uint64_t offset, const uint8_t *data,
                       size_t len) {
    while (nl_text_whole_len((const char *)data, len) > 0) {
        size_t n = nl_text_piece_len((const char *)data, len < PIECE_MAX ? len : PIECE_MAX);
        int rv = take_piece(feed, stream, offset, data, n);
        if (rv != NL_OK) {
            return rv;
        }
        offset += n;
        data += n;
        len -= n;
    }
    feed->cut[stream] = (struct cut){.offset = offset, .len = len};
    memcpy(feed->cut[stream].data, data, len);
    return NL_OK;
}

static int take_bytes(struct nl_feed *feed, unsigned stream, uint64_t offset,
                      const ProtobufCBinaryData *bytes) {
    const struct cut *cut = &feed->cut[stream];
    if (bytes->len == 0 || (cut->len > 0 && offset < cut->offset + cut->len)) {
        return NL_OK;  // nothing, or a repeated message whose other stream found the reader full
    }
    if (cut->len == 0) {
        return take_pieces(feed, stream, offset, bytes->data, bytes->len);
    }
    uint8_t *joined = malloc(cut->len + bytes->len);
    if (joined == NULL) {
        return NL_ENOMEM;
    }
    memcpy(joined, cut->data, cut->len);
    memcpy(joined + cut->len, bytes->data, bytes->len);
    int rv = take_pieces(feed, stream, offset - cut->len, joined, cut->len + bytes->len);
    free(joined);
    return rv;
}

// Sends the cut characters as they are, because their rest will not follow.
static int flush_cuts(struct nl_feed *feed) {
    for (unsigned s = 0; s < 2; s++) {
        struct cut *cut = &feed->cut[s];
        int rv = cut->len > 0 ? take_piece(feed, s, cut->offset, cut->data, cut->len) : NL_OK;
        if (rv != NL_OK) {
            return rv;
        }
        cut->len = 0;
    }
    return NL_OK;
}

static int take_gap(struct nl_feed *feed, const Nodelink__V1__WatchGap *gap) {
    const uint64_t from[2] = {gap->stdout_from, gap->stderr_from};
    const uint64_t to[2] = {gap->stdout_to, gap->stderr_to};
    bool is_rest = nl_gap_is_rest(gap);
    drop_all(feed);
    for (unsigned s = 0; s < 2; s++) {
        struct nl_feed_piece piece = {.attempt = feed->attempt,
                                      .stream = s,
                                      .offset = from[s],
                                      .len = to[s] - from[s],
                                      .why = gap->reason};
        bool due = is_rest ? !feed->rest_told[s] : to[s] > from[s];
        int rv = due ? spread(feed, &piece) : NL_OK;
        if (rv != NL_OK) {
            return rv;
        }
        feed->rest_told[s] = is_rest;
        if (to[s] > from[s]) {
            feed->base[s] = feed->next[s] = to[s];
        }
    }
    return NL_OK;
}

static void tell_task(struct nl_feed *feed) {
    struct nl_feed_reader *reader, *next;
    DL_FOREACH_SAFE (feed->readers, reader, next) {
        reader->on_task(reader);
    }
}

static void end_all(struct nl_feed *feed, bool ok, const char *why) {
    while (feed->readers != NULL) {
        struct nl_feed_reader *reader = feed->readers;
        leave(reader, false);
        reader->on_end(reader, ok, why);
    }
}

static void set_attempt(struct nl_feed *feed, uint32_t attempt) {
    if (attempt > feed->attempt) {
        drop_all(feed);
        feed->attempt = attempt;
        memset(feed->base, 0, sizeof feed->base);
        memset(feed->next, 0, sizeof feed->next);
        memset(feed->rest_told, 0, sizeof feed->rest_told);
    }
}

// One that has caught up moves to the shared feed, or becomes it.
static void try_share(struct nl_feed *feed) {
    struct nl_feed *shared =
        feed->shared ? NULL : find(feed->feeds, feed->task_id, feed->reads_secrets);
    struct nl_feed_reader *reader = feed->readers;
    if (feed->shared || reader == NULL) {
        return;
    }
    if (shared == NULL) {
        memcpy(feed->base, feed->next, sizeof feed->base);
        share(feed);
    } else if (covers(shared, reader->at)) {
        DL_DELETE(feed->readers, reader);
        reader->feed = NULL;
        if (enter(shared, reader)) {
            feed->doomed = true;
        } else {  // no room: it stays, and is given the rest by its own
            DL_APPEND(feed->readers, reader);
            reader->feed = feed;
        }
    }
}

static int take_event(struct nl_feed *feed, const Nodelink__V1__WatchTaskEvent *event) {
    int rv = NL_OK;
    if (event->task != NULL) {
        tell_task(feed);
    }
    bool output = event->stdout.len > 0 || event->stderr.len > 0 || event->gap != NULL;
    if (event->gap != NULL || (output && event->attempt > feed->attempt)) {
        rv = flush_cuts(feed);
    }
    if (rv == NL_OK && output) {
        set_attempt(feed, event->attempt);
    }
    if (rv == NL_OK && event->gap != NULL) {
        rv = take_gap(feed, event->gap);
    }
    if (rv == NL_OK) {
        rv = take_bytes(feed, 0, event->stdout_offset, &event->stdout);
    }
    if (rv == NL_OK) {
        rv = take_bytes(feed, 1, event->stderr_offset, &event->stderr);
    }
    if (rv == NL_OK && event->end) {
        rv = flush_cuts(feed);
    }
    if (rv == NL_OK && event->end) {
        end_all(feed, true, "");
    } else if (rv == NL_OK && output) {
        try_share(feed);
    }
    return rv;
}

static void leave_callback(struct nl_feed *feed) {
    feed->in_callback--;
    if (feed->in_callback == 0 && (feed->doomed || feed->readers == NULL)) {
        feed_free(feed);
    }
}

static int on_message(void *user, const ProtobufCMessage *message) {
    struct nl_feed *feed = user;
    feed->in_callback++;
    int rv = take_event(feed, (const void *)message);
    leave_callback(feed);
    return rv;
}

static void on_end(void *user, const struct nl_rpc_status *status) {
    struct nl_feed *feed = user;
    nl_rpc_call_unref(feed->call);
    feed->call = NULL;
    feed->in_callback++;
    end_all(feed, false, status->message);
    leave_callback(feed);
}

static int start(struct nl_feed *feed, const struct nl_output_place *at) {
    static const struct nl_rpc_local_events events = {on_message, on_end};
    struct nl_server *server = feed->feeds->server;
    static const struct nl_rpc_metadata NO_SECRETS[] = {{NL_METADATA_NO_SECRETS, "1"}, {0}};
    struct nl_rpc_local_options options = {.metadata = feed->reads_secrets ? NULL : NO_SECRETS,
                                           .service = server->control_service,
                                           .method = "WatchTask",
                                           .peer = "http"};
    Nodelink__V1__WatchTaskRequest m = NODELINK__V1__WATCH_TASK_REQUEST__INIT;
    m.task_id = feed->task_id;
    m.output = true;
    m.stale = true;  // the reader has seen to it that this node is up to date
    m.attempt = at->attempt;
    m.stdout_offset = at->offset[0];
    m.stderr_offset = at->offset[1];
    ProtobufCMessage *copy = nl_message_clone(&m.base);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    return nl_rpc_local_start(server->rpc, &options, copy, &events, feed, &feed->call);
}

static int open_own(struct nl_feeds *feeds, const char *task_id, struct nl_feed_reader *reader,
                    bool shared) {
    struct nl_feed *feed = calloc(1, sizeof *feed);
    if (feed == NULL || (feed->task_id = strdup(task_id)) == NULL) {
        free(feed);
        return NL_ENOMEM;
    }
    feed->feeds = feeds;
    feed->reads_secrets = reader->reads_secrets;
    feed->tail = &feed->head;
    feed->attempt = reader->at->attempt;
    memcpy(feed->base, reader->at->offset, sizeof feed->base);
    memcpy(feed->next, reader->at->offset, sizeof feed->next);
    feeds->count++;
    if (shared) {
        share(feed);
    }
    DL_APPEND(feed->readers, reader);
    reader->feed = feed;
    feed->in_callback++;  // the first callbacks may come from inside
    int rv = start(feed, reader->at);
    if (rv != NL_OK) {
        leave(reader, false);
        feed->doomed = true;
    }
    leave_callback(feed);
    return rv;
}

int nl_feed_join(struct nl_feeds *feeds, const char *task_id, struct nl_feed_reader *reader) {
    struct nl_feed *shared = find(feeds, task_id, reader->reads_secrets);
    if (shared == NULL) {
        return open_own(feeds, task_id, reader, true);
    }
    if (!covers(shared, reader->at)) {
        return open_own(feeds, task_id, reader, false);
    }
    enter(shared, reader);  // without room it is outside until it resumes
    return NL_OK;
}

int nl_feed_resume(struct nl_feeds *feeds, const char *task_id, struct nl_feed_reader *reader) {
    if (reader->feed == NULL) {
        return nl_feed_join(feeds, task_id, reader);
    }
    if (!reader->feed->shared) {
        nl_rpc_local_writable(reader->feed->call);
    }
    return NL_OK;
}
