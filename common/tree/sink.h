// Creates files and directories from a stream. README.md lists the guarantees.
#ifndef NODELINK_COMMON_TREE_SINK_H
#define NODELINK_COMMON_TREE_SINK_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/base/crypto.h"
#include "common/tree/cause.h"
#include "common/tree/exclude.h"
#include "common/tree/place.h"

struct nl_tree_sink;

struct nl_tree_sink_options {
    // The destination path (borrowed). If it is an existing directory, or ends with '/' and is
    // created, entries are written into it. Otherwise the single top-level entry gets this name.
    // It also gets the name if an earlier copy of it has created the directory (origin.h).
    const char *target;
    // The paths that were requested from the sender (borrowed). Nothing else is written (see
    // request.h). If NULL, the sender decides what is written.
    const char *const *requested;
    size_t n_requested;
    const struct nl_tree_excludes *excludes;  // borrowed, or NULL; the sender must leave these out
    bool many;      // there are several sources, so the target must be a directory
    bool preserve;  // copy the mode (including setuid), owner and times
    bool set_mode;  // give files `mode`
    bool dry_run;   // count and report the changes, but write nothing
    mode_t mode;
    uid_t uid;  // (uid_t)-1: not set
    gid_t gid;
    int out_fd;  // if not -1, write the single file's bytes to this fd and create nothing
    // If not NULL, 26 letters or digits that identify this copy (borrowed). If this process is
    // killed, the next sink with the same key resumes the copy.
    const char *key;
    // Borrowed, or NULL. Names the sender of a download, because hosts have the same paths.
    const char *copy_id;
    bool never_nests;   // for a download; an upload has NL_TREE_NEVER_NESTS in its stream
    bool never_misses;  // fail at a requested name that a pattern misses (exclude.h)
    bool take_over;     // stop another process that holds this key
    // Optional. Receives the cause of each error or warning, unless that is NL_TREE_CAUSE_OTHER.
    enum nl_tree_cause *cause;
    // Receives a warning when an entry was skipped or one of its attributes could not be set.
    void (*on_note)(void *user, const char *text);
    // Optional. Receives the sender's warnings instead of on_note.
    void (*on_sender_note)(void *user, const char *text);
    // Optional. Called when a file is complete. `name` is its name in the stream.
    void (*on_file)(void *user, const char *name, const uint8_t sha256[NL_SHA256_LEN]);
    // Optional. Called for each path that is created or changed. A directory's path ends with '/'.
    void (*on_change)(void *user, const char *path);
    // Optional. Called repeatedly while an existing file is read. Return false to stop the copy.
    bool (*on_busy)(void *user);
    // Optional. Receives the answer to a round of queries, which must be passed to the sender (see
    // compare.h).
    void (*on_answer)(void *user, const char *answer);
    size_t answer_max;  // the answer's size limit; 0: NL_TREE_ANSWER_MAX
    void *user;
};

struct nl_tree_totals {
    uint64_t files, folders, links, bytes;  // including those that were unchanged
    uint64_t unchanged;                     // files and links that were left as they were
    uint64_t changed_folders;               // created, or given another mode or owner
    uint64_t resumed;                       // bytes that an interrupted copy had written
    uint64_t notes;
    uint8_t sha256[NL_SHA256_LEN];  // the digest of the last file
};

// Creates a sink. On failure, returns NULL and writes the reason to `error`.
struct nl_tree_sink *nl_tree_sink_new(const struct nl_tree_sink_options *options, char *error,
                                      size_t error_size);
// After an error the sink accepts nothing more, and nl_tree_sink_error has the reason.
int nl_tree_sink_write(struct nl_tree_sink *s, const void *data, size_t len);
// Returns the position that an earlier copy with this key reached, or NULL if there is nothing to
// resume. The stream may resume there or start again.
const struct nl_tree_place *nl_tree_sink_place(const struct nl_tree_sink *s);
// Returns whether a file with a requested name may already exist in the target. If so, the sender
// should compare files before it sends them.
bool nl_tree_sink_has_files(const struct nl_tree_sink *s);
// Whether the sink failed because the earlier copy's data was modified. That data is deleted, so
// the next attempt starts from the beginning.
bool nl_tree_sink_is_stale(const struct nl_tree_sink *s);
// The total size that the sender announced, or 0.
uint64_t nl_tree_sink_size(const struct nl_tree_sink *s);
// Call it at the end of the input. NL_EIO: the stream is incomplete, or a sync failed.
int nl_tree_sink_end(struct nl_tree_sink *s, struct nl_tree_totals *ret);
const char *nl_tree_sink_error(const struct nl_tree_sink *s);
void nl_tree_sink_totals(const struct nl_tree_sink *s, struct nl_tree_totals *ret);
// Call it before nl_tree_sink_free to keep an incomplete file for the next copy with this key.
void nl_tree_sink_leave(struct nl_tree_sink *s);
// Deletes incomplete files. NULL is allowed.
void nl_tree_sink_free(struct nl_tree_sink *s);

#endif
