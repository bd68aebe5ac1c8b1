// Uses libraft's own backend, so the files have the format that libraft expects.
#include "cluster/raft/seed.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <raft.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "cluster/raft/backend.h"
#include "common/base/err.h"
#include "common/base/lz4.h"

enum { MORE_BYTES = 256 * 1024 };  // disk space for libraft's other files

struct work {
    const struct nl_raft_seed *plant;
    uv_loop_t *loop;
    struct raft_io_snapshot_put put;
    struct raft_snapshot snapshot;
    struct raft_buffer buf;
    int status;
};

static int compare_member_ids(const void *a, const void *b) {
    uint64_t x = ((const struct nl_raft_member *)a)->id, y = ((const struct nl_raft_member *)b)->id;
    return (x > y) - (x < y);
}

// Builds the Raft configuration. The members are sorted so that every node gets the same order.
static int build_configuration(struct work *w) {
    const struct nl_raft_seed *p = w->plant;
    struct nl_raft_member *members = calloc(p->n_members, sizeof *members);
    int rv = members != NULL ? 0 : RAFT_NOMEM;
    raft_configuration_init(&w->snapshot.configuration);
    if (rv == 0) {
        memcpy(members, p->members, p->n_members * sizeof *members);
        qsort(members, p->n_members, sizeof *members, compare_member_ids);
    }
    for (size_t i = 0; rv == 0 && i < p->n_members; i++) {
        bool votes = p->only_voter == 0 || p->only_voter == members[i].id;
        rv = raft_configuration_add(&w->snapshot.configuration, members[i].id, members[i].address,
                                    votes ? RAFT_VOTER : RAFT_SPARE);
    }
    free(members);
    return rv;
}

static void on_snapshot_stored(struct raft_io_snapshot_put *put, int status) {
    struct work *w = put->data;
    w->status = status;
    uv_stop(w->loop);
}

static int store_snapshot(struct nl_backend *backend, void *user) {
    struct work *w = user;
    struct raft_io *io = &backend->io;
    const struct nl_raft_seed *p = w->plant;
    raft_term term;
    raft_id voted_for;
    struct raft_snapshot *snapshot;
    raft_index start;
    struct raft_entry *entries;
    size_t n;
    int rv = io->load(io, &term, &voted_for, &snapshot, &start, &entries, &n);
    rv = rv == 0 ? io->set_term(io, p->current_term) : rv;
    rv = rv == 0 ? io->set_vote(io, p->id) : rv;
    w->buf = (struct raft_buffer){.base = (void *)(uintptr_t)p->data, .len = p->len};
    w->snapshot.index = p->index;
    w->snapshot.term = p->term;
    w->snapshot.configuration_index = p->members_index > 0 ? p->members_index : 1;
    w->snapshot.bufs = &w->buf;
    w->snapshot.n_bufs = 1;
    w->put.data = w;
    w->loop = &backend->loop;
    // Pass 1 as the number of trailing log entries to keep. With 0, libraft would replace the log,
    // which is needless because the log is empty.
    rv = rv == 0 ? io->snapshot_put(io, 1, &w->put, &w->snapshot, on_snapshot_stored) : rv;
    if (rv == 0) {
        uv_run(w->loop, UV_RUN_DEFAULT);
        rv = w->status;
    }
    return rv;
}

static void ignore_progress(void *user) {
    (void)user;
}

int nl_raft_seed_pack(struct nl_state *state, uint8_t **ret, size_t *ret_len) {
    struct nl_state_snapshot *snapshot;
    uint8_t *data = NULL;
    size_t len = 0;
    int rv = nl_state_snapshot_begin(state, &snapshot);
    if (rv != NL_OK) {
        return rv;
    }
    rv = nl_state_snapshot_write(snapshot, &data, &len);
    nl_state_snapshot_end(state, snapshot);
    rv = rv == NL_OK ? nl_lz4_frame_pack(data, len, ignore_progress, NULL, ret, ret_len) : rv;
    free(data);
    return rv;
}

// Checks that the snapshot fits on the disk, because libraft would wait silently forever on a full
// disk.
static int check_disk_space(const struct nl_raft_seed *plant) {
    char path[PATH_MAX];
    int n = snprintf(path, sizeof path, "%s/tmp-room", plant->dir);
    int fd = n < (int)sizeof path ? open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600) : -1;
    int rv = fd >= 0 ? posix_fallocate(fd, 0, (off_t)plant->len + MORE_BYTES) : errno;
    if (fd >= 0) {
        close(fd);
        unlink(path);
    }
    return rv;
}

int nl_raft_seed(const struct nl_raft_seed *plant, char *error_text, size_t error_size) {
    char text[400];
    struct work w = {.plant = plant};
    int rv = check_disk_space(plant);
    if (rv != 0) {
        snprintf(error_text, error_size, "%s: no room for %zu KB: %s", plant->dir,
                 plant->len / 1024 + 1, strerror(rv));
        return NL_EIO;
    }
    rv = build_configuration(&w);
    if (rv != 0) {
        snprintf(text, sizeof text, "%s", raft_strerror(rv));
        rv = rv == RAFT_NOMEM ? NL_ENOMEM : NL_EIO;
    } else {
        rv = nl_backend_use(plant->dir, plant->id, store_snapshot, &w, text, sizeof text);
    }
    raft_configuration_close(&w.snapshot.configuration);
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "%s: %s", plant->dir, text);
    }
    return rv;
}
