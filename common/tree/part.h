// A small file in the target directory that records the progress of a copy, so that an interrupted
// one can resume. It is locked while open, so only one process works on a copy.
//
// All calls block.
#ifndef NODELINK_COMMON_TREE_PART_H
#define NODELINK_COMMON_TREE_PART_H

#include <sys/stat.h>

#include "common/tree/entry.h"
#include "common/tree/place.h"

// Part of the name of each incomplete file: ".NAME.nodelink-KEY".
#define NL_TREE_TEMPORARY ".nodelink-"

enum { NL_TREE_KEY_LEN = 26 };

struct nl_tree_part {
    int dir, fd;  // dir is borrowed; fd -1: closed
    char name[sizeof NL_TREE_TEMPORARY + 1 + NL_TREE_KEY_LEN];
    // The values that were read from the file or last written to it.
    struct nl_tree_place place;            // the position in the stream; entries 0: no progress
    char under_way[NL_TREE_NAME_MAX + 1];  // the last entry, if it is incomplete; else ""
    uint64_t inode;                        // the inode of that entry's file, or 0
    uint8_t sha256[NL_SHA256_LEN];         // of the last complete file
    struct timespec written;
};

// Opens and locks the progress file of the copy `key`. Returns NL_EBUSY if another process holds
// the lock. With `take_over`, that process is first asked to exit (SIGUSR1). Returns NL_EIO or
// NL_EPERM if the file cannot be used.
int nl_tree_part_open(struct nl_tree_part *p, int dir, const char *key, bool take_over);
// Whether an interrupted copy with this key has recorded its progress in the folder.
bool nl_tree_part_exists(const char *folder, const char *key);
// Saves the current fields of `p`.
void nl_tree_part_write(struct nl_tree_part *p);
// Closes the progress file. Pass `remove` to delete it when there is nothing to resume.
void nl_tree_part_close(struct nl_tree_part *p, bool remove);
// Deletes the files that copies left in this directory when they were killed over a day ago.
void nl_tree_part_sweep(int parent, const char *name);
// Whether this user owns the file and nobody else may write it, so that it is safe to resume from.
bool nl_tree_part_is_ours(const struct stat *st);

#endif
