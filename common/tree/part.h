// What tells the next copy how far one got that was cut off: a small file in the folder that it
// goes to. Who has it open is alone at that copy.
//
// Calls wait for the disk.
#ifndef NODELINK_COMMON_TREE_PART_H
#define NODELINK_COMMON_TREE_PART_H

#include <stdbool.h>
#include <sys/stat.h>

#include "common/tree/entry.h"
#include "common/tree/place.h"

// In the name of each file that is not whole yet: ".NAME.nodelink-KEY".
#define NL_TREE_TEMPORARY ".nodelink-"

enum { NL_TREE_KEY_LEN = 26 };

struct nl_tree_part {
    int dir, fd;  // dir is borrowed; fd -1: closed
    char name[sizeof NL_TREE_TEMPORARY + 1 + NL_TREE_KEY_LEN];
    // As it was found, or written last.
    struct nl_tree_place place;            // entries 0: nothing is there
    char under_way[NL_TREE_NAME_MAX + 1];  // the last one, if it isn't whole; else ""
    uint64_t inode;                        // its file; 0: none
    uint8_t sha256[NL_SHA256_LEN];         // of the last whole file
    struct timespec written;
};

// NL_EBUSY: another process is at it. With `take_over` that one is asked to leave first (SIGUSR1).
// NL_EIO, NL_EPERM: there can be none.
int nl_tree_part_open(struct nl_tree_part *p, int dir, const char *key, bool take_over);
// Whether an interrupted copy with this key has recorded its progress in the folder.
bool nl_tree_part_exists(const char *folder, const char *key);
// Of what `p` says now.
void nl_tree_part_write(struct nl_tree_part *p);
// `remove`: nothing can be gone on with.
void nl_tree_part_close(struct nl_tree_part *p, bool remove);
// Deletes the files that copies left in this directory when they were killed over a day ago.
void nl_tree_part_sweep(int parent, const char *name);
// A file that this user made, and nobody else may write to: what is in it can be gone on with.
bool nl_tree_part_is_ours(const struct stat *st);

#endif
