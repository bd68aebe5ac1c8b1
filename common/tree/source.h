// Reads files and folders into a stream.
#ifndef NODELINK_COMMON_TREE_SOURCE_H
#define NODELINK_COMMON_TREE_SOURCE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/tree/compare.h"
#include "common/tree/place.h"

struct nl_tree_source;

enum { NL_TREE_READ_MIN = 16640 };  // room that a read needs; more is faster

// What each of the paths names comes under its last part. "-": standard input, as a file called
// "stdin". NL_ENOMEM. The paths are borrowed.
int nl_tree_source_new(const char *const *paths, size_t n, struct nl_tree_source **ret);

// The following four are called before the first read.

enum nl_tree_pass {
    NL_TREE_PASS_CONTENT,  // the files, without the content of those that `comparison` matched
    NL_TREE_PASS_SIZES,    // the first round of queries
    NL_TREE_PASS_DIGESTS,  // the second round, for the files that still match
    NL_TREE_PASS_DRY_RUN,  // every file with its digest and without its content
};
// `comparison` is borrowed. It may be NULL unless the pass is a round of queries.
void nl_tree_source_set_pass(struct nl_tree_source *s, enum nl_tree_pass pass,
                             struct nl_tree_comparison *comparison);
// Sends the queries and then the content in one stream. After each round, a read blocks in
// `await_answer`. If that returns NULL, the stream is cut off.
void nl_tree_source_compare(struct nl_tree_source *s, const char *(*await_answer)(void *user),
                            void *user);
// The other side has all up to `place`: it isn't sent, only what is there of the last file is read.
// false: the files are others by now, so the stream is whole.
bool nl_tree_source_go_on(struct nl_tree_source *s, const struct nl_tree_place *place);
// For the other side to know; 0: nobody does.
void nl_tree_source_tell_size(struct nl_tree_source *s, uint64_t bytes);

// The next bytes; 0: the end. What can't be read is left out, with a note.
size_t nl_tree_source_read(struct nl_tree_source *s, uint8_t *out, size_t size);

struct nl_tree_progress {
    uint64_t bytes;  // of files, done with; not those of holes
    uint64_t sent;   // of them, in this stream
    uint64_t notes;  // about what was left out
    bool hashing;    // what isn't sent: a hole, or what the other side has
    bool comparing;  // a round of queries is under way
};
void nl_tree_source_progress(const struct nl_tree_source *s, struct nl_tree_progress *ret);
void nl_tree_source_free(struct nl_tree_source *s);  // NULL is allowed

// What the files of these paths have in all. false: it can't be counted within `ms`.
bool nl_tree_count(const char *const *paths, size_t n, uint64_t ms, uint64_t *ret);

#endif
