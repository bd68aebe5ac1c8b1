// Maps the names in a stream to locations under the target of a copy.
#ifndef NODELINK_COMMON_TREE_TARGET_H
#define NODELINK_COMMON_TREE_TARGET_H

#include <sys/types.h>

#include "common/tree/beneath.h"
#include "common/tree/entry.h"
#include "common/tree/origin.h"
#include "common/tree/sink.h"

enum { NL_TREE_PATH_SIZE = 2 * (NL_TREE_NAME_MAX + 1), NL_TREE_COMPONENT_SIZE = 256 };

// An open directory, shared by the files in it.
struct nl_tree_dir {
    int fd;
    unsigned references;
    bool knows_allowed;
    mode_t allowed;  // caches nl_tree_allowed_mode
};

struct nl_tree_dir *nl_tree_dir_ref(struct nl_tree_dir *dir);
void nl_tree_dir_unref(struct nl_tree_dir *dir);  // NULL is allowed; keeps errno

struct nl_tree_location {
    struct nl_tree_dir *dir;  // holds a reference
    char name[NL_TREE_COMPONENT_SIZE];
};

struct nl_tree_target {
    const char *path;  // borrowed; as the user wrote it
    int root;          // the base directory; -1 in a dry run if it would be created
    bool created;      // the root was created, or would be
    const char *as;    // replaces the first component of each name; NULL: the target is a directory
    nl_tree_opener open_folder;
    bool follows_links;  // top-level files are written through symbolic links
    bool is_fetch;
    bool may_take_name;            // a single source becomes the target if that is missing
    const char *copy_id;           // borrowed
    struct nl_tree_origin origin;  // of the directory at `path`, if the copy may take its name
    // The directory of the previous entry, which is usually that of the next one.
    char recent_path[NL_TREE_PATH_SIZE];
    struct nl_tree_dir *recent;
};

// Returns false with errno on failure. The target must be closed in either case.
bool nl_tree_target_open(struct nl_tree_target *t, const struct nl_tree_sink_options *options);
// Decides from the stream's first entry whether a marked directory is this copy's own target, or a
// directory to copy into. Returns whether `root` and `as` have changed. Then `root` is -1 with
// errno after a failure.
bool nl_tree_target_choose(struct nl_tree_target *t, const struct nl_tree_entry *first);
// Call it after nl_tree_target_choose. Returns whether the directory `first` would be copied into
// a directory that it was probably meant to update: one that has its name, or that a copy created.
bool nl_tree_target_would_nest(const struct nl_tree_target *t, const struct nl_tree_entry *first);
void nl_tree_target_close(struct nl_tree_target *t);

// The path of an entry relative to the root.
void nl_tree_target_path(const struct nl_tree_target *t, const char *name,
                         char out[NL_TREE_PATH_SIZE]);
// The path of an entry for messages. Returns `out`, and keeps errno.
const char *nl_tree_target_show(const struct nl_tree_target *t, const char *name,
                                char out[NL_TREE_PATH_SIZE]);

// Returns whether the parent of `path` exists and is writable. Sets errno if not.
bool nl_tree_could_create_dir(const char *path);

// Opens the directory of an entry. Returns false with errno on failure.
bool nl_tree_target_locate(struct nl_tree_target *t, const char *name,
                           struct nl_tree_location *ret);
// Like nl_tree_target_locate, for a regular file. If the user named a symbolic link, returns the
// location that the link points to.
bool nl_tree_target_locate_file(struct nl_tree_target *t, const char *name,
                                struct nl_tree_location *ret);

#endif
