#include "common/tree/source.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <poll.h>
#include <pwd.h>
#include <search.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/tree/cause.h"
#include "common/tree/change.h"
#include "common/tree/clash.h"
#include "common/tree/entry.h"
#include "common/tree/origin.h"
#include "common/tree/path.h"

enum {
    DEPTH_MAX = 512,
    LINKS_MAX = 1000000,
    FIRST_LEN = NL_TREE_HEAD_LEN + 8,
    // While hashing data that is not sent, the sender writes a record after this many bytes, so
    // that the receiver can hash in parallel.
    HASHED_MAX = 64 << 20,
    // A read call returns after processing about this many bytes even if it produced little output,
    // so that the receiver can work in parallel.
    WORK_MAX = 2 << 20,
    WORK_OF_ENTRY = 1024,
    END_LEN = NL_TREE_HEAD_LEN + 8 + NL_SHA256_LEN,
};

static const char CHANGED[] =
    "it was changed while it was read; copy it again when nothing is writing to it";

// A file with several hard links. It is remembered so that its other names are sent as links.
struct seen {
    dev_t device;
    ino_t number;
    char *name;
    // A file that differs in these has changed, or is a new file that reuses the inode number.
    off_t size;
    struct timespec modified;
    bool withdrawn;  // the receiver has not installed the file under `name`
};

// The stages of reading one file. An unchanged file needs only the first.
enum stage {
    STAGE_CONTENT,  // reads up to the size at open
    STAGE_GROWTH,   // reads what was added during the first stage
    STAGE_VERIFY,   // reads everything again, and sends nothing
};

struct folder {
    DIR *dir;
    size_t name_len;  // length of the directory's path in `name`
};

struct nl_tree_source {
    const char *const *paths;
    size_t n_paths, next_path;
    const struct nl_tree_excludes *excludes;
    enum nl_tree_scope scope;
    uint64_t top_stamp;  // of the current top-level directory
    struct nl_tree_clashes clashes;
    struct folder stack[DEPTH_MAX];
    size_t depth;
    char name[NL_TREE_NAME_MAX + 300];  // the current entry's name in the stream
    int file;                           // the file being read; -1: none
    bool is_pipe;
    bool (*gives_up)(void *user);
    void *gives_up_user;
    struct stat before;
    bool recent;  // see nl_tree_stat_before_read
    enum stage stage;
    uint8_t digest[NL_SHA256_LEN];  // in STAGE_VERIFY: the result of the first read
    struct seen *link;              // the file's record in `seen`, or NULL
    struct nl_sha256 *hash;
    uint64_t offset;
    struct nl_tree_progress progress;
    struct nl_tree_place place;  // the current position
    struct nl_tree_place from;   // what the receiver has; entries 0: nothing
    uint64_t known;              // bytes of the current file that the receiver has
    uint64_t size;               // the total size to announce
    uint64_t end;                // the offset at which the current stage ends
    uint64_t data_end;           // end of the data range that contains `offset`
    // Caches the previous entry's owner. The next entry usually has the same owner, and a lookup
    // takes longer than reading a small file.
    uid_t uid;
    gid_t gid;
    char owner[256], group[256];
    void *seen;  // a tree of struct seen (search.h)
    size_t n_seen;
    char note[NL_TREE_NAME_MAX + 500];  // the next note to send; "": none
    enum nl_tree_cause note_cause;
    bool began, done;
    enum nl_tree_pass pass;
    struct nl_tree_comparison *comparison;  // borrowed, or &own_comparison; may be NULL
    struct nl_tree_comparison own_comparison;
    struct nl_tree_digest *queried;  // the file that is hashed for a query
    const char *(*await_answer)(void *user);
    void *user;
    uint64_t work;  // bytes of work done in the current read call
};

static bool is_querying(const struct nl_tree_source *s) {
    return s->pass == NL_TREE_PASS_SIZES || s->pass == NL_TREE_PASS_DIGESTS;
}

static void free_hard_link_record(void *node) {
    struct seen *seen = node;
    free(seen->name);
    free(seen);
}

int nl_tree_source_new(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                       struct nl_tree_source **ret) {
    struct nl_tree_source *s = calloc(1, sizeof *s);
    if (s == NULL) {
        return NL_ENOMEM;
    }
    s->paths = paths;
    s->n_paths = n;
    s->excludes = excludes;
    nl_tree_find_clashes(paths, n, excludes, true, &s->clashes);
    s->file = -1;
    *ret = s;
    return NL_OK;
}

static void close_file(struct nl_tree_source *s) {
    if (s->file > STDERR_FILENO) {
        close(s->file);
    }
    nl_sha256_free(s->hash);
    s->hash = NULL;
    s->link = NULL;
    s->file = -1;
}

void nl_tree_source_free(struct nl_tree_source *s) {
    if (s == NULL) {
        return;
    }
    close_file(s);
    while (s->depth > 0) {
        closedir(s->stack[--s->depth].dir);
    }
    tdestroy(s->seen, free_hard_link_record);
    nl_tree_comparison_close(&s->own_comparison);
    nl_tree_items_close(&s->clashes.overridden);
    free(s);
}

void nl_tree_source_progress(const struct nl_tree_source *s, struct nl_tree_progress *ret) {
    *ret = s->progress;
    ret->comparing = is_querying(s);
}

void nl_tree_source_set_pass(struct nl_tree_source *s, enum nl_tree_pass pass,
                             struct nl_tree_comparison *comparison) {
    s->pass = pass;
    s->comparison = comparison;
    if (is_querying(s)) {
        nl_tree_comparison_start_round(comparison);
    }
}

void nl_tree_source_compare(struct nl_tree_source *s, const char *(*await_answer)(void *user),
                            void *user) {
    s->await_answer = await_answer;
    s->user = user;
    nl_tree_source_set_pass(s, NL_TREE_PASS_SIZES, &s->own_comparison);
}

void nl_tree_source_set_scope(struct nl_tree_source *s, enum nl_tree_scope scope) {
    s->scope = scope;
}

void nl_tree_source_tell_size(struct nl_tree_source *s, uint64_t bytes) {
    s->size = bytes;
}

// Queues a warning about the current entry, with its local path. The passes that only send queries
// skip the warning, so that it appears once.
static void warn_entry_skipped(struct nl_tree_source *s, const char *why) {
    const char *path = s->paths[s->next_path - 1], *rest = s->name + strcspn(s->name, "/");
    size_t len = strlen(path);
    if (!is_querying(s)) {
        snprintf(s->note, sizeof s->note, "%.2000s%.2200s: %s",
                 strcmp(path, "-") == 0 ? "standard input" : path,
                 len > 0 && path[len - 1] == '/' && *rest == '/' ? rest + 1 : rest, why);
    }
    s->note_cause = NL_TREE_CAUSE_OTHER;
}

static void warn_entry_failed(struct nl_tree_source *s, int error) {
    warn_entry_skipped(s, strerror(error));
    s->note_cause = nl_tree_cause_of_errno(error);
}

// Returns a file's allocated size, which is less than its size if it has holes.
static uint64_t allocated_size(const struct stat *st) {
    uint64_t taken = (uint64_t)st->st_blocks * 512;
    return taken < (uint64_t)st->st_size ? taken : (uint64_t)st->st_size;
}

// Returns a value that differs between files and changes when a file is written.
static uint64_t compute_change_stamp(const struct stat *st) {
    uint64_t changed = (uint64_t)st->st_ctim.tv_sec * 1000000000u + (uint64_t)st->st_ctim.tv_nsec;
    return changed ^ ((uint64_t)st->st_ino << 32 | (uint64_t)st->st_ino >> 32) ^
           (uint64_t)st->st_dev << 16;
}

// ---- records ---------------------------------------------------------------

static size_t put_note(struct nl_tree_source *s, uint8_t *out) {
    size_t len = nl_tree_put_note(out, s->note, s->note_cause);
    s->note[0] = '\0';
    s->progress.notes++;
    return len;
}

static void look_up_owner_names(struct nl_tree_source *s, const struct stat *st) {
    if (s->place.entries == 0 || s->uid != st->st_uid) {
        const struct passwd *owner = getpwuid(st->st_uid);
        snprintf(s->owner, sizeof s->owner, "%s", owner != NULL ? owner->pw_name : "");
    }
    if (s->place.entries == 0 || s->gid != st->st_gid) {
        const struct group *group = getgrgid(st->st_gid);
        snprintf(s->group, sizeof s->group, "%s", group != NULL ? group->gr_name : "");
    }
    s->uid = st->st_uid;
    s->gid = st->st_gid;
}

static size_t put_entry(struct nl_tree_source *s, uint8_t *out, enum nl_tree_type type,
                        const struct stat *st, const char *target) {
    look_up_owner_names(s, st);
    struct nl_tree_entry entry = {.type = type,
                                  .mode = st->st_mode & 07777,
                                  .uid = st->st_uid,
                                  .gid = st->st_gid,
                                  .room = type == NL_TREE_FILE ? allocated_size(st) : 0,
                                  .seconds = st->st_mtim.tv_sec,
                                  .nanoseconds = (uint32_t)st->st_mtim.tv_nsec,
                                  .size = type == NL_TREE_FILE ? (uint64_t)st->st_size : 0,
                                  .stamp = type == NL_TREE_FILE ? compute_change_stamp(st) : 0,
                                  .name = s->name,
                                  .target = target,
                                  .owner = s->owner,
                                  .group = s->group};
    if (type == NL_TREE_DIR && s->depth == 1) {
        entry.stamp = s->top_stamp;
    }
    size_t len = nl_tree_put_entry(out + NL_TREE_HEAD_LEN, &entry);
    if (len == 0) {
        warn_entry_skipped(s, "its name is too long (at most 4095 bytes)");
        return 0;
    }
    nl_tree_put_head(out, type, len);
    nl_tree_place_add(&s->place, &entry);
    return NL_TREE_HEAD_LEN + len;
}

// Writes an offset without data. The receiver hashes the current file up to that offset.
static size_t put_offset(uint8_t *out, uint64_t offset) {
    nl_tree_put_head(out, NL_TREE_BYTES, 8);
    nl_tree_put_u64(out + NL_TREE_HEAD_LEN, offset);
    return FIRST_LEN;
}

static size_t put_end(uint8_t *out, enum nl_tree_type type, uint64_t size,
                      const uint8_t sha256[NL_SHA256_LEN]) {
    nl_tree_put_head(out, type, END_LEN - NL_TREE_HEAD_LEN);
    nl_tree_put_u64(out + NL_TREE_HEAD_LEN, size);
    memcpy(out + NL_TREE_HEAD_LEN + 8, sha256, NL_SHA256_LEN);
    return END_LEN;
}

static size_t put_query(const struct nl_tree_source *s, uint8_t *out, enum nl_tree_query kind,
                        uint64_t size) {
    uint8_t *payload = out + NL_TREE_HEAD_LEN;
    size_t len = strlen(s->name);
    nl_tree_put_head(out, NL_TREE_QUERY, NL_TREE_QUERY_NAME_AT + len);
    payload[0] = (uint8_t)kind;
    nl_tree_put_u64(payload + 1, size);
    memcpy(payload + NL_TREE_QUERY_NAME_AT, s->name, len);
    return NL_TREE_HEAD_LEN + NL_TREE_QUERY_NAME_AT + len;
}

static size_t put_stream_header(const struct nl_tree_source *s, uint8_t *out) {
    size_t len = NL_TREE_MAGIC_LEN;
    memcpy(out, NL_TREE_MAGIC, len);
    if (is_querying(s)) {
        return len;
    }
    if (s->size > 0) {
        nl_tree_put_head(out + len, NL_TREE_SIZE, 8);
        nl_tree_put_u64(out + len + NL_TREE_HEAD_LEN, s->size);
        len += NL_TREE_HEAD_LEN + 8;
    }
    if (s->from.entries > 0) {
        nl_tree_put_head(out + len, NL_TREE_GO_ON, 16);
        nl_tree_put_u64(out + len + NL_TREE_HEAD_LEN, s->from.entries);
        nl_tree_put_u64(out + len + NL_TREE_HEAD_LEN + 8, s->from.offset);
        len += NL_TREE_HEAD_LEN + 16;
    }
    return len;
}

// ---- files -----------------------------------------------------------------

static int compare_inodes(const void *a, const void *b) {
    const struct seen *x = a, *y = b;
    return x->device != y->device   ? (x->device < y->device ? -1 : 1)
           : x->number != y->number ? (x->number < y->number ? -1 : 1)
                                    : 0;
}

static bool can_link_to(const struct seen *first, const struct stat *st) {
    return !first->withdrawn && first->size == st->st_size &&
           first->modified.tv_sec == st->st_mtim.tv_sec &&
           first->modified.tv_nsec == st->st_mtim.tv_nsec;
}

// For a file with hard links, returns the name under which it was already sent, or NULL.
static const char *find_first_link_name(struct nl_tree_source *s, const struct stat *st) {
    s->link = NULL;
    if (st->st_nlink < 2 || s->n_seen >= LINKS_MAX) {
        return NULL;
    }
    struct seen *fresh = calloc(1, sizeof *fresh);
    char *name = strdup(s->name);
    if (fresh == NULL || name == NULL) {
        free(fresh);
        free(name);
        return NULL;
    }
    *fresh = (struct seen){.device = st->st_dev,
                           .number = st->st_ino,
                           .name = name,
                           .size = st->st_size,
                           .modified = st->st_mtim};
    struct seen **found = tsearch(fresh, &s->seen, compare_inodes);
    if (found == NULL || (*found != fresh && can_link_to(*found, st))) {
        free_hard_link_record(fresh);
        return found != NULL ? (*found)->name : NULL;
    }
    if (*found == fresh) {
        s->n_seen++;
    } else {  // the content is sent again, and later names are linked to this one
        free((*found)->name);
        **found = *fresh;
        free(fresh);
    }
    s->link = *found;
    return NULL;
}

// Opens the file to send. A symbolic link is followed only if the user named it. Returns false with
// errno on failure.
static bool open_file(struct nl_tree_source *s, int dir, const char *path) {
    bool is_stdin = dir == AT_FDCWD && strcmp(path, "-") == 0;
    s->file = is_stdin
                  ? STDIN_FILENO
                  : openat(dir, path, O_RDONLY | O_CLOEXEC | (dir == AT_FDCWD ? 0 : O_NOFOLLOW));
    if (s->file < 0 || !nl_tree_stat_before_read(s->file, &s->before, &s->recent) ||
        (s->hash = nl_sha256_new()) == NULL) {
        int error = errno;
        close_file(s);
        errno = error;
        return false;
    }
    // Standard input continues where the caller stopped reading it, so it is not a whole file then.
    s->is_pipe = !S_ISREG(s->before.st_mode) || (is_stdin && lseek(s->file, 0, SEEK_CUR) > 0);
    if (s->is_pipe) {
        s->before.st_mode = 0600;
        s->before.st_size = 0;
    }
    uint64_t size = (uint64_t)s->before.st_size;
    s->offset = s->known = 0;
    s->stage = STAGE_CONTENT;
    s->end = size > 0 ? size : UINT64_MAX;  // files in /proc have content but no size
    // A small file with all its blocks is not searched for holes. Neither is a file without a size,
    // because its content would look like a hole.
    s->data_end = size <= NL_TREE_BYTES_MAX && allocated_size(&s->before) == size ? s->end : 0;
    if (size > NL_TREE_BYTES_MAX) {
        posix_fadvise(s->file, 0, 0, POSIX_FADV_SEQUENTIAL);
    }
    return true;
}

static size_t query_file(struct nl_tree_source *s, int dir, const char *path, const struct stat *st,
                         uint8_t *out) {
    uint64_t size = (uint64_t)st->st_size;
    if (s->pass == NL_TREE_PASS_SIZES) {
        bool has_content = S_ISREG(st->st_mode) && find_first_link_name(s, st) == NULL && size > 0;
        return nl_tree_comparison_add(s->comparison, s->name, compute_change_stamp(st), has_content)
                   ? put_query(s, out, NL_TREE_QUERY_SIZE, size)
                   : 0;
    }
    struct nl_tree_digest *file =
        nl_tree_comparison_find(s->comparison, s->name, compute_change_stamp(st));
    if (file == NULL || !open_file(s, dir, path)) {
        return 0;
    }
    if (compute_change_stamp(&s->before) != file->stamp ||
        !nl_tree_comparison_ask(s->comparison, file)) {
        close_file(s);
        return 0;
    }
    s->queried = file;
    s->work += size;  // end this read call early, so the receiver gets the query and starts hashing
    return put_query(s, out, NL_TREE_QUERY_DIGEST, size);
}

// Returns the file's digest if every receiver has this content, else NULL.
static const uint8_t *find_matching_digest(const struct nl_tree_source *s, const struct stat *st) {
    if (s->comparison == NULL || !S_ISREG(st->st_mode) || s->place.entries < s->from.entries) {
        return NULL;
    }
    const struct nl_tree_digest *file =
        nl_tree_comparison_find(s->comparison, s->name, compute_change_stamp(st));
    return file != NULL && file->hashed ? file->sha256 : NULL;
}

static size_t begin_file(struct nl_tree_source *s, int dir, const char *path, const struct stat *st,
                         uint8_t *out) {
    const uint8_t *match = find_matching_digest(s, st);
    if (match != NULL) {
        s->before = *st;
    } else if (!open_file(s, dir, path)) {
        warn_entry_failed(s, errno);
        return 0;
    }
    const char *first = S_ISREG(st->st_mode) ? find_first_link_name(s, &s->before) : NULL;
    if (first != NULL) {
        close_file(s);
        return put_entry(s, out, NL_TREE_HARD, &s->before, first);
    }
    size_t len = put_entry(s, out, NL_TREE_FILE, &s->before, "");
    bool last = s->place.entries == s->from.entries && s->from.offset > 0;
    s->known = last ? s->from.offset : 0;
    if (len == 0 || match != NULL || (s->place.entries <= s->from.entries && !last)) {
        s->progress.bytes += allocated_size(&s->before);
        close_file(s);
    }
    if (len > 0 && match != NULL) {
        len += put_end(out + len, NL_TREE_UNSENT, (uint64_t)st->st_size, match);
    }
    return len;
}

static void hash_hole(struct nl_tree_source *s, uint64_t len) {
    static const uint8_t zeros[65536];
    while (len > 0) {
        size_t n = len < sizeof zeros ? (size_t)len : sizeof zeros;
        nl_sha256_update(s->hash, zeros, n);
        len -= n;
    }
}

// Skips a hole up to the next data. Returns false if only a hole remains. *ret_more is set if part
// of the hole is still to be skipped.
static bool skip_hole(struct nl_tree_source *s, bool *ret_more) {
    if (s->is_pipe || s->offset < s->data_end) {
        return true;
    }
    off_t data = lseek(s->file, (off_t)s->offset, SEEK_DATA);
    if (data < 0 && errno != ENXIO) {
        s->data_end = UINT64_MAX;  // the file system cannot report holes
        return true;
    }
    off_t hole = data >= 0 ? lseek(s->file, data, SEEK_HOLE) : -1;
    struct stat now;
    uint64_t end = data >= 0 ? (uint64_t)data : s->offset;
    if (data < 0 && fstat(s->file, &now) == 0 && (uint64_t)now.st_size > s->offset) {
        end = (uint64_t)now.st_size;
    }
    end = end < s->end ? end : s->end;
    *ret_more = end - s->offset > HASHED_MAX;
    uint64_t len = *ret_more ? HASHED_MAX : end - s->offset;
    hash_hole(s, len);
    s->offset += len;
    if (!*ret_more) {
        s->data_end = hole >= 0 ? (uint64_t)hole : UINT64_MAX;
    }
    return data >= 0 && s->offset < s->end;
}

// Hashes the part that the receiver already has, because the digest covers the whole file.
static size_t hash_resumed_part(struct nl_tree_source *s, uint8_t *out, size_t size) {
    uint64_t stop = s->known - s->offset > HASHED_MAX ? s->offset + HASHED_MAX : s->known;
    while (s->offset < stop) {
        size_t want = size < stop - s->offset ? size : (size_t)(stop - s->offset);
        ssize_t n = pread(s->file, out, want, (off_t)s->offset);
        if (n > 0) {
            nl_sha256_update(s->hash, out, (size_t)n);
            s->offset += (uint64_t)n;
            s->progress.bytes += (uint64_t)n;
        } else if (n == 0 || errno != EINTR) {  // the file shrank: spoil the digest on purpose
            nl_sha256_update(s->hash, "", 1);
            s->offset = stop = s->known;
        }
    }
    if (s->offset < s->known) {
        return put_offset(out, s->known);
    }
    nl_tree_put_head(out, NL_TREE_CHECK, NL_SHA256_LEN);
    nl_sha256_peek(s->hash, out + NL_TREE_HEAD_LEN);
    return NL_TREE_HEAD_LEN + NL_SHA256_LEN;
}

static size_t end_file(struct nl_tree_source *s, uint8_t *out, uint64_t size,
                       const uint8_t digest[NL_SHA256_LEN]) {
    s->queried = NULL;
    close_file(s);
    return put_end(out, s->pass == NL_TREE_PASS_CONTENT ? NL_TREE_END : NL_TREE_UNSENT, size,
                   digest);
}

// Ends the file with a digest that no content has, so that a receiver of any version discards it.
static size_t withdraw_file(struct nl_tree_source *s, uint8_t *out, const char *why) {
    warn_entry_skipped(s, why);
    if (s->link != NULL) {
        s->link->withdrawn = true;
    }
    return end_file(s, out, s->stage == STAGE_VERIFY ? s->end : s->offset, NL_TREE_WITHDRAWN);
}

static size_t withdraw_failed_file(struct nl_tree_source *s, uint8_t *out, int error) {
    size_t len = withdraw_file(s, out, strerror(error));
    s->note_cause = nl_tree_cause_of_errno(error);
    return len;
}

static size_t complete_file(struct nl_tree_source *s, uint8_t *out) {
    uint8_t digest[NL_SHA256_LEN];
    nl_sha256_peek(s->hash, digest);
    if (s->stage == STAGE_VERIFY && memcmp(digest, s->digest, sizeof digest) != 0) {
        return withdraw_file(s, out, CHANGED);
    }
    if (s->queried != NULL) {
        memcpy(s->queried->sha256, digest, sizeof digest);
        s->queried->hashed = s->offset == (uint64_t)s->before.st_size;
    }
    return end_file(s, out, s->offset, digest);
}

// Starts the second read. If it returns the same bytes as the first, the file had all of these
// bytes at the moment between the two.
static size_t start_verifying(struct nl_tree_source *s, uint8_t *out) {
    nl_sha256_peek(s->hash, s->digest);
    nl_sha256_free(s->hash);
    s->hash = nl_sha256_new();
    if (s->hash == NULL) {
        return withdraw_failed_file(s, out, ENOMEM);
    }
    s->stage = STAGE_VERIFY;
    s->end = s->offset;
    s->offset = s->known = s->data_end = 0;
    return 0;
}

// Ends the file or starts its next stage, once the current stage has nothing more to read.
static size_t end_stage(struct nl_tree_source *s, uint8_t *out) {
    struct stat now;
    if (s->is_pipe || s->stage == STAGE_VERIFY) {
        return complete_file(s, out);
    }
    if (s->stage == STAGE_GROWTH) {
        return s->offset == s->end ? start_verifying(s, out) : withdraw_file(s, out, CHANGED);
    }
    if (fstat(s->file, &now) != 0) {
        return withdraw_failed_file(s, out, errno);
    }
    switch (nl_tree_classify_change(s->file, &s->before, s->recent, &now, s->offset)) {
        case NL_TREE_UNCHANGED:
            return complete_file(s, out);
        case NL_TREE_MAYBE_CHANGED:
            return start_verifying(s, out);
        case NL_TREE_GROWN:
            // A longer version that differs only in bytes that had not been read yet looks like a
            // log. Stopping at the old size would install a fragment of it. The growth is followed
            // only once, so that the copy of a busy log ends.
            s->stage = STAGE_GROWTH;
            s->end = (uint64_t)now.st_size;
            return 0;
        default:
            return withdraw_file(s, out, CHANGED);
    }
}

void nl_tree_source_limit_wait(struct nl_tree_source *s, bool (*gives_up)(void *user), void *user) {
    s->gives_up = gives_up;
    s->gives_up_user = user;
}

// Returns false if the caller has given up.
static bool wait_for_pipe(const struct nl_tree_source *s) {
    enum { LOOK_MS = 50 };
    struct pollfd fd = {.fd = s->file, .events = POLLIN};
    while (s->gives_up != NULL && poll(&fd, 1, LOOK_MS) <= 0) {
        if (s->gives_up(s->gives_up_user)) {
            return false;
        }
    }
    return true;
}

// Reports that the source is busy with data that it does not send, so that the read call returns.
static size_t put_busy(struct nl_tree_source *s, uint8_t *out) {
    s->progress.hashing = true;
    s->work = WORK_MAX;
    if (s->pass != NL_TREE_PASS_CONTENT) {
        return 0;
    }
    return put_offset(out, s->stage == STAGE_VERIFY ? s->end : s->offset);
}

// Hashes the `len` bytes that were read into the record at `out`, and completes that record.
static size_t put_bytes(struct nl_tree_source *s, uint8_t *out, size_t len) {
    uint64_t start = s->offset;
    nl_sha256_update(s->hash, out + FIRST_LEN, len);
    s->offset += len;
    s->work += len;
    if (s->stage == STAGE_VERIFY) {
        return start / HASHED_MAX != s->offset / HASHED_MAX ? put_busy(s, out) : 0;
    }
    s->progress.bytes += len;
    if (s->pass != NL_TREE_PASS_CONTENT) {
        return 0;
    }
    s->progress.sent += len;
    nl_tree_put_head(out, NL_TREE_BYTES, 8 + len);
    nl_tree_put_u64(out + NL_TREE_HEAD_LEN, start);
    return FIRST_LEN + len;
}

static size_t read_file(struct nl_tree_source *s, uint8_t *out, size_t size) {
    size_t room = size - FIRST_LEN;
    room = room < NL_TREE_BYTES_MAX ? room : NL_TREE_BYTES_MAX;
    ssize_t n = 0;
    bool more = false;
    s->progress.hashing = s->offset < s->known || s->stage == STAGE_VERIFY;
    if (s->offset < s->known) {
        s->work = WORK_MAX;
        return hash_resumed_part(s, out, size);
    }
    bool data = s->offset < s->end && skip_hole(s, &more);
    if (more) {
        return put_busy(s, out);
    }
    if (data && s->is_pipe && !wait_for_pipe(s)) {
        return withdraw_file(s, out, "the copy was stopped before its input ended");
    }
    if (data) {
        uint64_t data_end = s->data_end < s->end ? s->data_end : s->end;
        uint64_t dense = s->is_pipe ? room : data_end - s->offset;
        room = room < dense ? room : (size_t)dense;
        do {
            n = s->is_pipe ? read(s->file, out + FIRST_LEN, room)
                           : pread(s->file, out + FIRST_LEN, room, (off_t)s->offset);
        } while (n < 0 && errno == EINTR);
    }
    if (n < 0) {
        return withdraw_failed_file(s, out, errno);
    }
    return n > 0 ? put_bytes(s, out, (size_t)n) : end_stage(s, out);
}

// ---- folders ---------------------------------------------------------------

static size_t enter_directory(struct nl_tree_source *s, int dir, const char *path,
                              const struct stat *st, uint8_t *out) {
    int fd = s->depth < DEPTH_MAX
                 ? openat(dir, path,
                          O_RDONLY | O_DIRECTORY | O_CLOEXEC | (dir == AT_FDCWD ? 0 : O_NOFOLLOW))
                 : -1;
    DIR *opened = fd >= 0 ? fdopendir(fd) : NULL;
    if (opened == NULL) {
        if (s->depth < DEPTH_MAX) {
            warn_entry_failed(s, errno);
        } else {
            warn_entry_skipped(s, "too deep");
        }
        if (fd >= 0) {
            close(fd);
        }
        return 0;
    }
    s->stack[s->depth++] = (struct folder){.dir = opened, .name_len = strlen(s->name)};
    if (s->depth == 1) {
        s->top_stamp = nl_tree_origin_stamp(path, s->scope);
    }
    // Only top-level directories get a query, so that the receiver can check their names against
    // the paths that it requested.
    if (is_querying(s)) {
        return s->depth == 1 ? put_query(s, out, NL_TREE_QUERY_DIR, s->top_stamp) : 0;
    }
    return put_entry(s, out, NL_TREE_DIR, st, "");
}

static size_t put_link(struct nl_tree_source *s, int dir, const char *path, const struct stat *st,
                       uint8_t *out) {
    char target[NL_TREE_NAME_MAX + 1];
    ssize_t len = readlinkat(dir, path, target, sizeof target - 1);
    if (len < 0) {
        warn_entry_failed(s, errno);
        return 0;
    }
    target[len] = '\0';
    return put_entry(s, out, NL_TREE_LINK, st, target);
}

// Writes the entry for the file, directory or link at `path`. A symbolic link is followed only if
// the user named it, not if it was found in a directory.
static size_t put_path_entry(struct nl_tree_source *s, int dir, const char *path, uint8_t *out) {
    struct stat st = {0};
    bool is_stdin = dir == AT_FDCWD && strcmp(path, "-") == 0;
    bool found =
        is_stdin || fstatat(dir, path, &st, dir == AT_FDCWD ? 0 : AT_SYMLINK_NOFOLLOW) == 0;
    int error = errno;
    s->work += WORK_OF_ENTRY;
    bool inside = nl_tree_path_ends_with_slash(s->paths[s->next_path - 1]);
    if (!is_stdin && nl_tree_is_excluded(s->excludes, s->name, S_ISDIR(st.st_mode), inside)) {
        return 0;
    }
    if (!found) {
        warn_entry_failed(s, error);
        return 0;
    }
    if (S_ISDIR(st.st_mode)) {
        return enter_directory(s, dir, path, &st, out);
    }
    if (nl_tree_is_overridden(&s->clashes, s->next_path - 1, s->name)) {
        return 0;
    }
    if (is_querying(s)) {
        return query_file(s, dir, path, &st, out);
    }
    if (is_stdin || S_ISREG(st.st_mode)) {
        return begin_file(s, dir, path, &st, out);
    }
    if (S_ISLNK(st.st_mode)) {
        return put_link(s, dir, path, &st, out);
    }
    bool is_named_pipe = dir == AT_FDCWD && S_ISFIFO(st.st_mode);
    warn_entry_skipped(s, is_named_pipe ? "is a pipe; to upload from a pipe, use - as the source, "
                                          "as in COMMAND | nodelink cp - AGENT:PATH"
                                        : "no file, folder or link");
    return 0;
}

static size_t put_next_dir_entry(struct nl_tree_source *s, uint8_t *out) {
    struct folder *folder = &s->stack[s->depth - 1];
    errno = 0;
    const struct dirent *found = readdir(folder->dir);
    s->name[folder->name_len] = '\0';
    if (found == NULL) {
        if (errno != 0) {
            warn_entry_failed(s, errno);
        }
        closedir(folder->dir);
        s->depth--;
        return 0;
    }
    if (strcmp(found->d_name, ".") == 0 || strcmp(found->d_name, "..") == 0) {
        return 0;
    }
    if (folder->name_len + 1 + strlen(found->d_name) > NL_TREE_NAME_MAX) {
        warn_entry_skipped(s, "the path of a file in it is too long (at most 4095 bytes)");
        return 0;
    }
    snprintf(s->name + folder->name_len, sizeof s->name - folder->name_len, "/%s", found->d_name);
    return put_path_entry(s, dirfd(folder->dir), found->d_name, out);
}

// Writes the next record of the stream and returns its length, or 0 if this step produced no
// output.
static size_t put_next_record(struct nl_tree_source *s, uint8_t *out, size_t size) {
    if (s->note[0] != '\0') {
        return put_note(s, out);
    }
    if (s->file >= 0) {
        return read_file(s, out, size);
    }
    if (s->depth > 0) {
        return put_next_dir_entry(s, out);
    }
    if (s->next_path < s->n_paths) {
        const char *path = s->paths[s->next_path++];
        nl_tree_path_name(path, s->name, sizeof s->name);
        return put_path_entry(s, AT_FDCWD, path, out);
    }
    s->done = true;
    nl_tree_put_head(out, is_querying(s) ? NL_TREE_ASK : NL_TREE_DONE, 0);
    return NL_TREE_HEAD_LEN;
}

// Waits for the receiver's answer to a round of queries, and then starts the next pass over the
// files. If no answer arrives, no further pass starts.
static void start_next_pass(struct nl_tree_source *s) {
    const char *answer = s->await_answer(s->user);
    if (answer == NULL) {
        s->await_answer = NULL;
        return;
    }
    bool any = nl_tree_comparison_apply(s->comparison, answer);
    bool again = any && s->pass == NL_TREE_PASS_SIZES;
    nl_tree_source_set_pass(s, again ? NL_TREE_PASS_DIGESTS : NL_TREE_PASS_CONTENT,
                            any ? s->comparison : NULL);
    tdestroy(s->seen, free_hard_link_record);
    s->seen = NULL;
    s->n_seen = s->next_path = 0;
    s->progress = (struct nl_tree_progress){0};
    s->began = s->done = false;
}

size_t nl_tree_source_read(struct nl_tree_source *s, uint8_t *out, size_t size) {
    if (s->done && is_querying(s) && s->await_answer != NULL) {
        start_next_pass(s);
    }
    if (!s->began) {
        s->began = true;
        return put_stream_header(s, out);
    }
    size_t len = 0;
    s->work = 0;
    // Put several small files into one buffer. Reading a pipe may block, so a pipe is read only
    // while the buffer is empty.
    while (!s->done && size - len >= NL_TREE_READ_MIN &&
           (len == 0 || (s->work < WORK_MAX && !(s->file >= 0 && s->is_pipe)))) {
        len += put_next_record(s, out + len, size - len);
        if (len == 0 && s->work >= WORK_MAX && s->pass != NL_TREE_PASS_CONTENT) {
            nl_tree_put_head(out, NL_TREE_WORKING, 0);
            len = NL_TREE_HEAD_LEN;
        }
    }
    return len;
}

bool nl_tree_source_go_on(struct nl_tree_source *s, const struct nl_tree_place *place) {
    uint8_t record[NL_TREE_READ_MIN];
    struct nl_tree_source *same = NULL;
    if (place->entries == 0 ||
        nl_tree_source_new(s->paths, s->n_paths, s->excludes, &same) != NL_OK) {
        return false;
    }
    same->from.entries = UINT64_MAX;  // walk the entries without reading any content
    while (!same->done && same->place.entries < place->entries) {
        put_next_record(same, record, sizeof record);
    }
    if (same->place.entries == place->entries &&
        memcmp(same->place.digest, place->digest, sizeof place->digest) == 0) {
        s->from = *place;
    }
    nl_tree_source_free(same);
    return s->from.entries > 0;
}
