// A node's directory: who it belongs to, its lock, its boot counter.
//
//   lock      held while a process uses the directory
//   identity  cluster, node id, format, and
//             state: bootstrapping until the first log is complete, joining until the log has come
//             from the others, then ready; removed: no member any more
//             incarnation: of a cluster that was restored
//             called: which id the settings say, if that is another one: the node took that one's
//             place
//   boot      how often the node was started and had the cluster's word that it may go on
//   directories  the ids of this and the other nodes' data directories (directories.h)
//   former    after a restore or recovery: the abandoned nodes (former.h)
//   raft/     libraft's files
//
// Blocking; used at open, and in a worker.
#ifndef NODELINK_CLUSTER_STORAGE_DATA_DIR_H
#define NODELINK_CLUSTER_STORAGE_DATA_DIR_H

#include <stddef.h>
#include <stdint.h>

enum { NL_INCARNATION_SIZE = 27 };  // includes the terminating NUL

enum { NL_CLUSTER_MEMBERS_MAX = 16 };

struct nl_cluster_member {
    uint64_t id;
    const char *name;
    const char *raft_address;
    const char *grpc_address;
};

enum nl_data_dir_state { NL_DIR_READY, NL_DIR_BOOTSTRAPPING, NL_DIR_JOINING, NL_DIR_REMOVED };

struct nl_data_dir {
    char *path;
    char *raft_path;
    int lock_fd;                            // -1: not locked
    uint64_t id;                            // the node's
    uint64_t called;                        // by the settings; 0: the same
    bool is_new;                            // the first log must be written, then nl_data_dir_ready
    bool joins;                             // the log must come, then nl_data_dir_ready
    char incarnation[NL_INCARNATION_SIZE];  // of a restored cluster (restore.c); "": of none
};

// Locks the directory (making it 0700 if missing) and checks that it belongs to this node of this
// cluster: `id` is what the settings say. Changes nothing else but, with `bootstrap` in an empty
// directory, the identity and an empty raft/. NL_EBUSY, NL_EINVAL, NL_EVERSION, NL_ECORRUPT,
// NL_EIO, NL_ENOMEM with a sentence in error_text.
int nl_data_dir_open(const char *path, const char *cluster_name, uint64_t id, bool bootstrap,
                     struct nl_data_dir *ret, char *error_text, size_t error_size);
// Returns true, with a sentence in error_text, if the directory belongs to another cluster or node.
// Takes no lock, so it also works while a node runs. nl_data_dir_open reports all other problems.
bool nl_data_dir_is_foreign(const char *path, const char *cluster_name, uint64_t id,
                            char *error_text, size_t error_size);
// For a restore: the directory, with an empty raft/. It has no identity until nl_data_dir_ready,
// and may hold nothing but what an earlier restore left that was cut off. Errors as above.
int nl_data_dir_restore(const char *path, struct nl_data_dir *ret, char *error_text,
                        size_t error_size);
// An empty directory is to be that of a node that joins. With one that is a node's already:
// nothing. Errors as above; the directory is closed again.
int nl_data_dir_join(const char *path, const char *cluster_name, uint64_t id, uint64_t called,
                     const char *incarnation, char *error_text, size_t error_size);
// The node is no member any more: its directory is of no use. NL_EIO.
int nl_data_dir_removed(struct nl_data_dir *dir, const char *cluster_name);
// The first log is complete. NL_EIO.
int nl_data_dir_ready(struct nl_data_dir *dir, const char *cluster_name, uint64_t id);
// The number of the latest start that was counted; 0: none. NL_EIO, NL_ECORRUPT.
int nl_data_dir_boot(const struct nl_data_dir *dir, uint64_t *ret);
// Counts a start, durably. NL_EIO, NL_ENOMEM.
int nl_data_dir_count_boot(const struct nl_data_dir *dir, uint64_t boot);
void nl_data_dir_close(struct nl_data_dir *dir);  // also of a zeroed or failed one

#endif
