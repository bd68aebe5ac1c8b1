// The state that the sink*.c files share.
#ifndef NODELINK_COMMON_TREE_SINK_INTERNAL_H
#define NODELINK_COMMON_TREE_SINK_INTERNAL_H

#include <sys/stat.h>

#include "common/tree/batch.h"
#include "common/tree/compare.h"
#include "common/tree/digests.h"
#include "common/tree/entry.h"
#include "common/tree/folders.h"
#include "common/tree/metadata.h"
#include "common/tree/part.h"
#include "common/tree/sink.h"
#include "common/tree/target.h"

// The regular file that is being received, from its entry record to its end record.
struct nl_sink_file {
    bool open;
    bool skipped;  // it cannot be created, so the rest of its records are ignored
    // The file's destination. at.dir is NULL if the content is written to options.out_fd, or if a
    // dry run finds the directory missing.
    struct nl_tree_location at;
    struct stat old;  // the existing entry with this name; st_mode 0: none
    struct nl_tree_attributes source;
    uint64_t room;
    int fd;  // the temporary file, which is created for the first content; or -1
    char temporary[NL_TREE_COMPONENT_SIZE];
    struct nl_sha256 *hash;  // owned
    uint64_t offset;         // the end of what was written
};

struct nl_sink_queries {
    struct nl_tree_answer answer;
    unsigned rounds;  // the number of rounds answered so far
    bool awaits_digest, matches;
    uint8_t sha256[NL_SHA256_LEN];  // the digest of the existing file
};

struct nl_tree_sink {
    struct nl_tree_sink_options options;
    struct nl_tree_target target;
    struct nl_tree_policy policy;
    struct nl_tree_request *request;        // owned; NULL: any name is accepted
    char name[NL_TREE_NAME_MAX + 1];        // of the current entry
    char failed_dir[NL_TREE_NAME_MAX + 1];  // the last directory that could not be created, or ""
    size_t n_top_level;
    bool has_chosen_target;
    // The mark of the directory that gets the target's own name, if there is one.
    struct nl_tree_origin origin;
    bool has_plain_source, has_slash_source;  // the forms of the requested paths
    struct nl_sink_file file;
    struct nl_tree_batch batch;
    struct nl_tree_folders folders;   // used only with options.preserve
    struct nl_tree_digests existing;  // digests of existing files, by file version
    struct nl_sink_queries queries;
    uint8_t *piece;  // owned; a buffer for reading existing files
    // Resuming.
    struct nl_tree_part part;
    struct nl_tree_place place;  // the position in this stream
    uint64_t checkpoint_at;      // the file offset at which the next checkpoint is due
    uint64_t known;              // upcoming entries that the interrupted copy already wrote
    bool incomplete;             // an entry was skipped, so progress is no longer recorded
    bool stale, left;
    // Parsing.
    uint8_t record[NL_TREE_ENTRY_MAX + 1];  // the header or payload received so far
    size_t have, need;
    enum nl_tree_type type;
    uint64_t rest;  // content bytes left in the current record
    uint64_t size;  // the total size that the sender announced
    struct nl_tree_totals totals;
    bool began, in_record, in_bytes, done;
    char error[600];
};

// ---- sink.c ----

// Reports the cause of an error or warning in options.cause, and returns strerror(error).
const char *nl_sink_describe(struct nl_tree_sink *s, int error);
void nl_sink_set_cause(struct nl_tree_sink *s, enum nl_tree_cause cause);
// These record a fatal error, after which the sink cannot continue. They return NL_EIO.
int nl_sink_fail(struct nl_tree_sink *s, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
int nl_sink_fail_entry(struct nl_tree_sink *s, const char *cause);  // "PATH: cause"
int nl_sink_fail_damaged(struct nl_tree_sink *s);
// Reports a problem with the current entry as "PATH: ...". The copy continues.
void nl_sink_note(struct nl_tree_sink *s, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// Warns that the current entry cannot be created. `other` describes what already has its name. If
// `other` is NULL, errno is the cause.
void nl_sink_note_not_created(struct nl_tree_sink *s, const char *other);
void nl_sink_note_not_set(struct nl_tree_sink *s, const char *what);  // the cause is in errno
// Reports that the current file or link has changed, or else counts it in totals.unchanged.
void nl_sink_report(struct nl_tree_sink *s, bool changed);
// For a dry run: returns whether an entry can be created in this directory, and warns if not.
bool nl_sink_could_write(struct nl_tree_sink *s, const struct nl_tree_dir *dir);
// Returns whether a new entry in this directory can get the owner and group that the options name,
// and warns if not.
bool nl_sink_could_own(struct nl_tree_sink *s, const struct nl_tree_dir *dir);
// Warns that the attribute `what` of a new entry cannot be set, for the cause in errno. Returns
// true if the options name that attribute. The caller must then discard the entry.
bool nl_sink_rejects_new_entry(struct nl_tree_sink *s, const char *what);
// Renames the batch's complete files to their final names, and sets the attributes of completed
// directories.
int nl_sink_commit(struct nl_tree_sink *s);

// ---- sink_file.c ----

void nl_sink_temporary_name(const struct nl_tree_sink *s, const char *name,
                            char out[NL_TREE_COMPONENT_SIZE]);
int nl_sink_begin_file(struct nl_tree_sink *s, const struct nl_tree_entry *e);
int nl_sink_seek(struct nl_tree_sink *s, uint64_t offset);  // skipped bytes become a hole
int nl_sink_write_bytes(struct nl_tree_sink *s, const uint8_t *data, size_t len);
// Completes the current file. `expected` is the digest that its content must have, or NULL.
int nl_sink_end_file(struct nl_tree_sink *s, uint64_t size, const uint8_t *expected);
// Completes a file whose content the sender omitted because the receiver should already have it.
int nl_sink_keep_file(struct nl_tree_sink *s, uint64_t size, const uint8_t sha256[NL_SHA256_LEN]);
// Completes the current file by copying the content of another local file. `sha256` may be NULL.
int nl_sink_copy_file(struct nl_tree_sink *s, const struct nl_tree_location *from,
                      const uint8_t *sha256);
void nl_sink_close_file(struct nl_tree_sink *s, bool keep_temporary);
// Hashes the first `len` bytes of a file. Returns NL_ENOTFOUND if the file is shorter or
// unreadable, and NL_EIO if the sink has failed.
int nl_sink_hash(struct nl_tree_sink *s, int fd, uint64_t len, struct nl_sha256 *hash);
// Like nl_sink_hash, for the whole regular file at `at`, whose status is `st`. The digest is
// cached, so each file is read only once.
int nl_sink_digest(struct nl_tree_sink *s, const struct nl_tree_location *at, const struct stat *st,
                   uint8_t out[NL_SHA256_LEN]);
// For a dry run: whether an earlier entry would have replaced this file.
bool nl_sink_would_be_replaced(const struct nl_tree_sink *s, const struct stat *st);

// ---- sink_links.c ----

int nl_sink_make_symlink(struct nl_tree_sink *s, const struct nl_tree_entry *e);
int nl_sink_make_hard_link(struct nl_tree_sink *s, const struct nl_tree_entry *e);

// ---- sink_resume.c ----

void nl_sink_find_interrupted(struct nl_tree_sink *s);
void nl_sink_forget_interrupted(struct nl_tree_sink *s);
// Commits the batch of complete files and records the position, so that the next copy with the same
// key can resume there.
int nl_sink_checkpoint(struct nl_tree_sink *s);
int nl_sink_fail_stale(struct nl_tree_sink *s);
int nl_sink_take_resume(struct nl_tree_sink *s);
int nl_sink_take_known_file(struct nl_tree_sink *s, const struct nl_tree_entry *e);
int nl_sink_take_check(struct nl_tree_sink *s);

#endif
