// Reads files and folders into a stream.
#ifndef NODELINK_COMMON_TREE_SOURCE_H
#define NODELINK_COMMON_TREE_SOURCE_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/tree/compare.h"
#include "common/tree/entry.h"
#include "common/tree/exclude.h"
#include "common/tree/place.h"

struct nl_tree_source;

enum { NL_TREE_READ_MIN = 16640 };  // minimum buffer size for a read; more is faster

// Creates a source for these paths, which are borrowed. Each path is sent under its last component.
// "-" sends standard input as a file named "stdin". `excludes` is borrowed too, and may be NULL.
// Can fail with NL_ENOMEM.
int nl_tree_source_new(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                       struct nl_tree_source **ret);

// Call the next six functions only before the first nl_tree_source_read.

enum nl_tree_pass {
    NL_TREE_PASS_CONTENT,  // sends the files, but omits content that the receivers already have
    NL_TREE_PASS_SIZES,    // the first round of queries: names and sizes
    NL_TREE_PASS_DIGESTS,  // the second round: digests of the files whose sizes match
    NL_TREE_PASS_DRY_RUN,  // every file with its digest and without its content
};
// `comparison` is borrowed. It may be NULL unless the pass is a round of queries.
void nl_tree_source_set_pass(struct nl_tree_source *s, enum nl_tree_pass pass,
                             struct nl_tree_comparison *comparison);
// Sends the queries and then the content in one stream. After each round, a read blocks in
// `await_answer`. If that returns NULL, the stream is cut off.
void nl_tree_source_compare(struct nl_tree_source *s, const char *(*await_answer)(void *user),
                            void *user);
// Resumes the stream after the position `place`. Earlier data is not sent again, and is read only
// to hash the received part of the last file. Returns false if the files have changed, in which
// case everything is sent.
bool nl_tree_source_go_on(struct nl_tree_source *s, const struct nl_tree_place *place);
// The default is NL_TREE_MAY_NEST.
void nl_tree_source_set_scope(struct nl_tree_source *s, enum nl_tree_scope scope);
// Announces the total size to the receiver. 0: unknown.
void nl_tree_source_tell_size(struct nl_tree_source *s, uint64_t bytes);
// While standard input is silent, the source calls `gives_up` regularly. If that returns true, the
// file is left out. Without this, a read waits for as long as the writer does.
void nl_tree_source_limit_wait(struct nl_tree_source *s, bool (*gives_up)(void *user), void *user);

// Writes the next part of the stream to `out`. Returns the number of bytes written, or 0 at the
// end. A file that is unreadable, or that changes while it is read, is left out with a warning in
// the stream (README.md).
size_t nl_tree_source_read(struct nl_tree_source *s, uint8_t *out, size_t size);

struct nl_tree_progress {
    uint64_t bytes;  // file bytes processed, excluding holes
    uint64_t sent;   // the part of `bytes` that this stream sent
    uint64_t notes;  // warnings about skipped entries
    bool hashing;    // reading unsent data: a hole, what the receiver has, or a second read
    bool comparing;  // a round of queries is under way
};
void nl_tree_source_progress(const struct nl_tree_source *s, struct nl_tree_progress *ret);
void nl_tree_source_free(struct nl_tree_source *s);  // NULL is allowed

// Sums the sizes of the files under these paths. Returns false if that takes longer than `ms`.
bool nl_tree_count(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                   uint64_t ms, uint64_t *ret);

#endif
