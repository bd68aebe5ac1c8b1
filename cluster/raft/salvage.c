#include "cluster/raft/salvage.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cluster/raft/backend.h"
#include "cluster/raft/frame.h"
#include "cluster/raft/mark.h"
#include "cluster/raft/segments.h"
#include "cluster/raft/servers.h"
#include "common/base/err.h"
#include "common/base/lz4.h"

enum { BLOCK = 4096 };

struct work {
    struct nl_state *state;
    struct nl_raft_salvage *ret;
    uint64_t stored;  // the last entry that was known to be on the disk
    struct raft_snapshot *snapshot;
    struct raft_entry *entries;
    size_t n;
    raft_index first;
    struct raft_configuration conf;
    uint64_t conf_index;
    char why[200];  // describes an error in the log's content; "": use libraft's message
    int result;     // the code for `why`
};

// ---- the scratch directory -------------------------------------------------------

static bool is_immutable_file(const char *name) {
    unsigned long long first, last;
    int end = 0;
    return strncmp(name, "snapshot-", 9) == 0 ||
           (sscanf(name, "%16llu-%16llu%n", &first, &last, &end) == 2 && name[end] == '\0');
}

// Makes a sparse copy, because an open segment consists mostly of zeros.
static bool copy_sparse(int from, int to, off_t size) {
    static const char zeros[BLOCK];
    char block[BLOCK];
    ssize_t n = 0;
    for (off_t at = 0; at < size; at += n) {
        n = pread(from, block, sizeof block, at);
        if (n <= 0 ||
            (memcmp(block, zeros, (size_t)n) != 0 && pwrite(to, block, (size_t)n, at) != n)) {
            return false;
        }
    }
    return ftruncate(to, size) == 0;
}

static int copy_file(int dir_fd, int scratch_fd, const char *name) {
    struct stat st;
    int from = openat(dir_fd, name, O_RDONLY | O_CLOEXEC);
    int to = openat(scratch_fd, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    bool ok = from >= 0 && to >= 0 && fstat(from, &st) == 0 && copy_sparse(from, to, st.st_size);
    if (from >= 0) {
        close(from);
    }
    if (to >= 0) {
        close(to);
    }
    return ok ? NL_OK : NL_EIO;
}

static int link_or_copy_file(const char *dir, int dir_fd, int scratch_fd, const char *name) {
    char path[PATH_MAX];
    int n = snprintf(path, sizeof path, "%s/%s", dir, name);
    if (name[0] == '.' || strncmp(name, "tmp-", 4) == 0) {
        return NL_OK;
    }
    if (!is_immutable_file(name)) {
        return copy_file(dir_fd, scratch_fd, name);
    }
    return n < (int)sizeof path && symlinkat(path, scratch_fd, name) == 0 ? NL_OK : NL_EIO;
}

// Fills the scratch directory with links to, or copies of, the files in `dir`. `dir` must be
// absolute, because the links point into it.
static int mirror_directory(const char *dir, const char *scratch) {
    DIR *from = opendir(dir);
    int to = open(scratch, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int rv = from != NULL && to >= 0 ? NL_OK : NL_EIO;
    for (struct dirent *e; rv == NL_OK && (e = readdir(from)) != NULL;) {
        rv = link_or_copy_file(dir, dirfd(from), to, e->d_name);
    }
    int saved = errno;
    if (from != NULL) {
        closedir(from);
    }
    if (to >= 0) {
        close(to);
    }
    errno = saved;
    return rv;
}

static void remove_scratch(const char *scratch) {
    DIR *dir = opendir(scratch);
    for (struct dirent *e; dir != NULL && (e = readdir(dir)) != NULL;) {
        (void)unlinkat(dirfd(dir), e->d_name, 0);  // fails harmlessly for "." and ".."
    }
    if (dir != NULL) {
        closedir(dir);
    }
    (void)rmdir(scratch);
}

// ---- loading, as in node.c ---------------------------------------------------------

// Completes work that a crash interrupted, and detects damage that libraft would mistake for the
// end of the log.
static int repair_and_check_log(const char *scratch, uint64_t *ret_stored, char *text,
                                size_t size) {
    struct nl_mark mark;
    uint64_t last = 0;
    int rv = nl_mark_open(&mark, scratch);
    if (rv != NL_OK) {
        snprintf(text, size, "file \"stored\": %s", nl_strerror(rv));
        return rv;
    }
    if (mark.install_index != 0) {
        rv = nl_segments_finish_install(scratch, mark.install_index, mark.install_term, text, size);
    }
    if (rv == NL_OK && mark.cut_index != 0) {
        rv = nl_segments_finish_cut(scratch, text, size);
    }
    rv = rv == NL_OK ? nl_segments_last(scratch, &last, text, size) : rv;
    *ret_stored = mark.index;
    nl_mark_close(&mark);
    return rv;
}

static int record_content_error(struct work *w, int rv, const char *what, uint64_t index) {
    w->result = rv;
    snprintf(w->why, sizeof w->why, "%s %llu: %s", what, (unsigned long long)index,
             rv == NL_EVERSION ? "written by a later version of this program: install that version"
                               : nl_strerror(rv));
    return RAFT_CORRUPT;
}

static int apply_command_entry(struct work *w, uint64_t index, const struct raft_entry *entry) {
    struct nl_frame_reader reader;
    const uint8_t *command;
    size_t len;
    int rv = nl_frame_open(&reader, entry->buf.base, entry->buf.len);
    while (rv == NL_OK && nl_frame_next(&reader, &command, &len)) {
        rv = nl_state_apply(w->state, index, command, len, NULL, NULL);
    }
    return rv == NL_OK ? 0 : record_content_error(w, rv, "entry", index);
}

static int apply_config_entry(struct work *w, uint64_t index, const struct raft_entry *entry) {
    raft_configuration_close(&w->conf);
    raft_configuration_init(&w->conf);
    w->conf_index = index;
    return raft_configuration_decode(&entry->buf, &w->conf);
}

static int apply_snapshot(struct work *w) {
    const struct raft_snapshot *s = w->snapshot;
    const struct raft_buffer *buf = &s->bufs[0];
    struct raft_buffer conf;
    int rv = nl_state_restore(w->state, buf->base, buf->len);
    if (rv != NL_OK) {
        return record_content_error(w, rv, "the snapshot of entry", s->index);
    }
    w->ret->index = w->ret->committed = s->index;
    w->ret->term = s->term;
    rv = raft_configuration_encode(&s->configuration, &conf);
    if (rv == 0) {
        rv = apply_config_entry(w, s->configuration_index, &(struct raft_entry){.buf = conf});
        raft_free(conf.base);
    }
    return rv;
}

static int apply_snapshot_and_log(struct work *w) {
    int rv = w->snapshot != NULL ? apply_snapshot(w) : 0;
    for (size_t i = 0; rv == 0 && i < w->n; i++) {
        const struct raft_entry *entry = &w->entries[i];
        uint64_t index = w->first + i;
        if (index <= w->ret->index) {
            continue;  // the snapshot already includes this entry
        }
        rv = entry->type == RAFT_COMMAND  ? apply_command_entry(w, index, entry)
             : entry->type == RAFT_CHANGE ? apply_config_entry(w, index, entry)
                                          : 0;
        w->ret->index = index;
        w->ret->term = entry->term;
    }
    nl_state_set_index(w->state, w->ret->index);
    if (rv == 0 && w->ret->index < w->stored) {
        snprintf(w->why, sizeof w->why,
                 "the newest segment is damaged: the log ends at entry %llu, but entry %llu was "
                 "stored",
                 (unsigned long long)w->ret->index, (unsigned long long)w->stored);
        w->result = NL_ECORRUPT;
        rv = RAFT_CORRUPT;
    }
    return rv;
}

// nl_servers_read takes a Raft instance but uses only its configuration.
static int read_servers(struct work *w) {
    struct raft *raft = calloc(1, sizeof *raft);
    int rv = NL_ENOMEM;
    if (raft != NULL) {
        raft->configuration = w->conf;
        raft->configuration_committed_index = w->conf_index;
        rv = nl_servers_read(raft, &w->ret->servers);
    }
    free(raft);
    return rv == NL_OK ? 0 : RAFT_NOMEM;
}

static void free_loaded(struct work *w) {
    void *batch = NULL;
    for (size_t i = 0; i < w->n; i++) {
        if (w->entries[i].batch != batch) {
            batch = w->entries[i].batch;
            raft_free(batch);
        }
    }
    raft_free(w->entries);
    if (w->snapshot != NULL) {
        raft_configuration_close(&w->snapshot->configuration);
        raft_free(w->snapshot->bufs[0].base);
        raft_free(w->snapshot->bufs);
        raft_free(w->snapshot);
    }
    raft_configuration_close(&w->conf);
}

static int load_and_apply_log(struct nl_backend *backend, void *user) {
    struct work *w = user;
    raft_term term = 0;
    raft_id voted_for;
    int rv = backend->io.load(&backend->io, &term, &voted_for, &w->snapshot, &w->first, &w->entries,
                              &w->n);
    if (rv != 0) {
        return rv;
    }
    w->ret->current_term = term;
    raft_configuration_init(&w->conf);
    rv = apply_snapshot_and_log(w);
    rv = rv == 0 ? read_servers(w) : rv;
    free_loaded(w);
    return rv;
}

// ---- entry point -------------------------------------------------------------------

static int read_scratch(const char *scratch, uint64_t id, struct work *w, char *text, size_t size) {
    int rv = repair_and_check_log(scratch, &w->stored, text, size);
    rv = rv == NL_OK ? nl_backend_use(scratch, id, load_and_apply_log, w, text, size) : rv;
    if (w->result != NL_OK) {
        snprintf(text, size, "%s", w->why);
    }
    return w->result != NL_OK ? w->result : rv;
}

int nl_raft_salvage(const char *dir, uint64_t id, struct nl_state *state,
                    struct nl_raft_salvage *ret, char *error_text, size_t error_size) {
    const char *tmp = getenv("TMPDIR");
    char scratch[PATH_MAX], text[400], whole[PATH_MAX];
    struct nl_raft_salvage found = {0};
    struct work w = {.state = state, .ret = &found};
    snprintf(scratch, sizeof scratch, "%s/nodelinkd-recover-XXXXXX", tmp != NULL ? tmp : "/tmp");
    if (realpath(dir, whole) == NULL) {
        snprintf(error_text, error_size, "%s: %s", dir, strerror(errno));
        return NL_EIO;
    }
    if (mkdtemp(scratch) == NULL) {
        snprintf(error_text, error_size, "%s: %s: set TMPDIR to a folder with some room", scratch,
                 strerror(errno));
        return NL_EIO;
    }
    int rv = mirror_directory(whole, scratch);
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "%s can't be read, or copied to %s: %s", dir, scratch,
                 strerror(errno));
    } else if ((rv = read_scratch(scratch, id, &w, text, sizeof text)) != NL_OK) {
        snprintf(error_text, error_size, "%s: %s", dir, text);
    } else {
        *ret = found;
    }
    remove_scratch(scratch);
    return rv;
}
