// Stores uploads: input that a client has sent for tasks, such as a long script or a stream of
// files (common/tree/README.md). A node stores each upload once, and a complete upload survives a
// restart. A second node copies the upload before the client gets its reply. Every node copies it
// as soon as an open run, a schedule or a pending task refers to it, and keeps it for as long as
// any of them does (references.h).
//
// Loop thread. Disk I/O runs in libuv's thread pool, with only two jobs at a time, because Raft's
// writes share the pool.
#ifndef NODELINK_SERVER_UPLOADS_UPLOADS_H
#define NODELINK_SERVER_UPLOADS_UPLOADS_H

#include <stddef.h>
#include <stdint.h>

struct nl_server;
struct nl_task;
struct nl_uploads;
struct nl_upload;
struct nl_upload_reader;

enum { NL_UPLOAD_ID_SIZE = 65, NL_UPLOAD_KEY_LEN = 26, NL_UPLOAD_PIECE_MAX = 256 * 1024 };

struct nl_uploads *nl_uploads_new(struct nl_server *server);  // NULL: no memory
// Call this when a task has changed.
void nl_uploads_on_task(struct nl_uploads *uploads, const struct nl_task *task);
void nl_uploads_on_restored(struct nl_uploads *uploads);  // the state was replaced
// Stops starting new work. Call it before the cluster closes. NULL is allowed.
void nl_uploads_stop(struct nl_uploads *uploads);
bool nl_uploads_idle(const struct nl_uploads *uploads);  // no upload is in use or in progress
// Closes the module. Its timer handle is freed in the next loop iteration. NULL is allowed.
void nl_uploads_close(struct nl_uploads *uploads);

// ---- writing ---------------------------------------------------------------

// Called when a write ends. `rv` is NL_OK, NL_EIO, or NL_EFULL if the disk is full or `uploads-max`
// is reached. nl_upload_error() returns the error message.
typedef void (*nl_upload_written)(void *user, int rv);

// Starts an upload for `user` ("" for an admin token) and gives the caller a reference. May return
// NL_ENOMEM, or NL_EIO with a message in `error`. `key` is NULL, or NL_UPLOAD_KEY_LEN characters
// that identify the upload for resuming. An incomplete upload with a key is kept for some minutes
// after its writer disconnects.
int nl_upload_begin(struct nl_uploads *uploads, const char *user, const char *key,
                    struct nl_upload **ret, char *error, size_t size);
// Whether `user` owns the upload. Task records show upload ids, so an id alone must not grant
// access; the id therefore encodes its owner.
bool nl_upload_is_of(const char *id, const char *user);
// Resumes an upload whose writer disconnected from this node or another. Selects the upload named
// `id` or, if `id` is "", the last one with this key. The upload's ID may change. If the upload is
// already finished, the caller must not write to it. Returns NL_ENOTFOUND if there is no such
// upload, or NL_EBUSY if the caller should try again soon.
int nl_upload_take_over(struct nl_uploads *uploads, const char *user, const char *key,
                        const char *id, struct nl_upload **ret);
bool nl_upload_is_finished(const struct nl_upload *upload);
uint64_t nl_upload_sum(const struct nl_upload *upload);  // XXH3 of the data so far
// Copies and writes at most NL_UPLOAD_PIECE_MAX bytes, one write at a time. `done` is called later,
// never from this call, and not at all after an error such as NL_ENOMEM.
int nl_upload_write(struct nl_upload *upload, const void *data, size_t len, nl_upload_written done,
                    void *user);
// Marks the upload as complete. A task's spec may then name it (TaskSpec.upload), and the agent's
// node delivers it.
void nl_upload_finish(struct nl_upload *upload);
const char *nl_upload_id(const struct nl_upload *upload);
uint64_t nl_upload_size(const struct nl_upload *upload);
const char *nl_upload_error(const struct nl_upload *upload);
// Drops the writer's reference. An unfinished upload without a key is removed. Any other is kept
// while tasks read it, and for some minutes more. If a write is in progress, its `done` is not
// called. NULL is allowed.
void nl_upload_unref(struct nl_upload *upload);

// ---- reading ---------------------------------------------------------------

struct nl_upload_events {
    // Delivers some or all of the requested bytes. `data` is valid only during the call. `end` is
    // true if these are the last bytes of the upload.
    void (*on_data)(void *user, const uint8_t *data, size_t len, bool end);
    void (*on_broken)(void *user, const char *why);  // the final callback
};
// Opens a reader, and fetches the upload from another node if necessary. With `only_original`,
// returns NL_ENOTFOUND unless a client uploaded it to this node or it is complete here, and
// NL_EBUSY while it is being verified after a restart. May return NL_ENOMEM. No callback runs
// before this function returns.
int nl_upload_open(struct nl_uploads *uploads, const char *id, bool only_original,
                   const struct nl_upload_events *events, void *user,
                   struct nl_upload_reader **ret);
// Whether all data of the upload is on this node.
bool nl_upload_is_complete(const struct nl_upload_reader *reader);
// Requests `len` bytes at `offset`. Only one read may be in progress. A read beyond the data
// received so far waits for more.
void nl_upload_read(struct nl_upload_reader *reader, uint64_t offset, size_t len);
// Closes the reader, which gets no further callbacks. May be called from a callback. NULL is
// allowed.
void nl_upload_close(struct nl_upload_reader *reader);

#endif
