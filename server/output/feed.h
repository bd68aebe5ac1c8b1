// One task's output for many readers: a watch (ControlService.WatchTask) whose pieces go to all who
// are at the same place, so that the agent sends each byte once and not once per reader.
//
// A reader begins at its own place. If the task's shared feed still holds what comes after that
// place it joins it; otherwise it has a feed of its own until it has caught up. A reader that has
// no room leaves the shared feed and comes back from where it is.
//
// Loop thread.
#ifndef NODELINK_SERVER_OUTPUT_FEED_H
#define NODELINK_SERVER_OUTPUT_FEED_H

#include <nodelink/v1/control.pb-c.h>

#include "server/base/parts.h"

struct nl_feed;

// How far a reader has got.
struct nl_output_place {
    uint32_t attempt;
    uint64_t offset[2];  // 0 stdout, 1 stderr
};

// Bytes of one stream, or a gap in it.
struct nl_feed_piece {
    uint32_t attempt;
    unsigned stream;  // 0 stdout, 1 stderr
    uint64_t offset, len;
    const uint8_t *data;  // NULL: a gap, the bytes are gone; with len 0 all that followed
    const char *why;      // of a gap
    // The same as JSON, made once for all who take it whole; NULL: no memory.
    const char *json;
    size_t json_len;
};

// Embedded in a reader. Callbacks may leave or join, and free the reader.
struct nl_feed_reader {
    struct nl_feed *feed;        // NULL: none
    struct nl_output_place *at;  // the reader's place; advanced by the reader
    bool reads_secrets;          // as in OutputOpen; only readers who agree in this share a feed
    // NL_OK: taken, `at` is behind it. NL_EFULL: later (nl_feed_resume).
    int (*on_piece)(struct nl_feed_reader *reader, const struct nl_feed_piece *piece);
    // The task's state may have changed.
    void (*on_task)(struct nl_feed_reader *reader);
    // The last callback; the reader has left. ok: all of the output was delivered.
    void (*on_end)(struct nl_feed_reader *reader, bool ok, const char *why);
    struct nl_feed_reader *prev, *next;
};

struct nl_feeds *nl_feeds_new(struct nl_server *server);  // NULL: no memory
void nl_feeds_free(struct nl_feeds *feeds);               // no feeds; NULL is allowed
bool nl_feeds_idle(const struct nl_feeds *feeds);

// From the reader's place on. NL_ENOMEM.
int nl_feed_join(struct nl_feeds *feeds, const char *task_id, struct nl_feed_reader *reader);
// There is room again: goes on. NL_ENOMEM.
int nl_feed_resume(struct nl_feeds *feeds, const char *task_id, struct nl_feed_reader *reader);
void nl_feed_leave(struct nl_feed_reader *reader);  // also without a feed

// {"stream":...,"offset":...,"attempt":...,"data":...}. Errors as nl_buf_append.
struct nl_buf;
int nl_feed_piece_json(struct nl_buf *out, const struct nl_feed_piece *piece);

#endif
