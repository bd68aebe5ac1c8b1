// Input that a client has uploaded for tasks: a long script, or a stream of files
// (common/tree/README.md). A node stores each upload once, and a complete one survives a restart.
// A second node copies it before the client gets its answer. Every node copies it as soon as an
// open run, a schedule or a pending task refers to it, and keeps it for as long as that lasts
// (upload_needs.h).
//
// Loop thread. The disk is left to uv's pool, two pieces at a time: Raft's writes need it, too.
#ifndef NODELINK_SERVER_UPLOADS_UPLOADS_H
#define NODELINK_SERVER_UPLOADS_UPLOADS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct nl_server;
struct nl_task;
struct nl_uploads;
struct nl_upload;
struct nl_upload_reader;

enum { NL_UPLOAD_ID_SIZE = 65, NL_UPLOAD_KEY_LEN = 26, NL_UPLOAD_PIECE_MAX = 256 * 1024 };

struct nl_uploads *nl_uploads_new(struct nl_server *server);                      // NULL: no memory
void nl_uploads_on_task(struct nl_uploads *uploads, const struct nl_task *task);  // it has changed
void nl_uploads_on_restored(struct nl_uploads *uploads);  // the state was replaced
// Nothing is begun any more; before the cluster closes. NULL is allowed.
void nl_uploads_stop(struct nl_uploads *uploads);
bool nl_uploads_idle(const struct nl_uploads *uploads);  // nobody holds one, nothing is under way
// The timer handle is gone when the loop has turned. NULL is allowed.
void nl_uploads_close(struct nl_uploads *uploads);

// ---- writing ---------------------------------------------------------------

// rv: NL_OK, or NL_EIO or NL_EFULL (`uploads-max`, a full disk) with a sentence in
// nl_upload_error().
typedef void (*nl_upload_written)(void *user, int rv);

// A new one of this user ("": of the settings), with a reference for the caller. NL_ENOMEM, or
// NL_EIO with a sentence. With a key (NL_UPLOAD_KEY_LEN; or NULL) it stays for some minutes if its
// writer goes before all was written.
int nl_upload_begin(struct nl_uploads *uploads, const char *user, const char *key,
                    struct nl_upload **ret, char *error, size_t size);
// Records of tasks show the ids, so an id alone gives nobody what was uploaded: whose it is, it
// says itself.
bool nl_upload_is_of(const char *id, const char *user);
// Goes on with one that has lost its writer, or whose other copy has: the one that was called `id`,
// or if that is "" the last one with this key. Its id may change. If it is whole nothing may be
// written. NL_ENOTFOUND; NL_EBUSY: soon.
int nl_upload_take_over(struct nl_uploads *uploads, const char *user, const char *key,
                        const char *id, struct nl_upload **ret);
bool nl_upload_is_finished(const struct nl_upload *upload);
uint64_t nl_upload_sum(const struct nl_upload *upload);  // XXH3 of what is there
// One write at a time, of at most NL_UPLOAD_PIECE_MAX; `done` comes later, never from inside. Else
// NL_ENOMEM. Copies the data.
int nl_upload_write(struct nl_upload *upload, const void *data, size_t len, nl_upload_written done,
                    void *user);
// All was written: from now on the spec of a task may name it (TaskSpec.upload), and its agent's
// node brings it there.
void nl_upload_finish(struct nl_upload *upload);
const char *nl_upload_id(const struct nl_upload *upload);
uint64_t nl_upload_size(const struct nl_upload *upload);
const char *nl_upload_error(const struct nl_upload *upload);
// One that isn't finished is removed, unless it has a key; another one stays while tasks read it,
// and some minutes more.
// Also while a write is under way: its `done` doesn't come then. NULL is allowed.
void nl_upload_unref(struct nl_upload *upload);

// ---- reading ---------------------------------------------------------------

struct nl_upload_events {
    // The bytes that were asked for, or some of them; borrowed. `end`: nothing is behind them.
    void (*on_data)(void *user, const uint8_t *data, size_t len, bool end);
    void (*on_broken)(void *user, const char *why);  // the last word
};
// Brings it here from another node if need be. `only_original`: NL_ENOTFOUND unless a client gave
// it to this node, or it is here whole. NL_EBUSY with it: the copy is
// being verified after a restart. Else NL_ENOMEM. No callback comes from inside.
int nl_upload_open(struct nl_uploads *uploads, const char *id, bool only_original,
                   const struct nl_upload_events *events, void *user,
                   struct nl_upload_reader **ret);
// One read at a time. Behind what is there so far it waits for more.
void nl_upload_read(struct nl_upload_reader *reader, uint64_t offset, size_t len);
// No callback comes after it; allowed inside of one. NULL is allowed.
void nl_upload_close(struct nl_upload_reader *reader);

#endif
