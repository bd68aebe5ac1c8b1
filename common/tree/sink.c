#include "common/tree/sink.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/text.h"
#include "common/tree/beneath.h"
#include "common/tree/entry.h"
#include "common/tree/existing.h"
#include "common/tree/folders.h"
#include "common/tree/part.h"
#include "common/tree/request.h"

enum {
    WAITING_MAX = 64,  // whole files that are not renamed yet: their syncs cost less together
    FOLDERS_OVER_MAX = 256,
    NAME_PART_MAX = 200,  // of the name within a temporary one
    // What the next copy may get twice if this one is killed: of a file, and of several.
    UNTOLD_MAX = 4 << 20,
    WAITING_BYTES_MAX = 16 << 20,
    TELL_EVERY = 256 << 20,  // what nobody has touched for a day is removed
    WRITE_BEHIND = 8 << 20,  // the disk works while more comes, not only at the sync
    PIECE = 256 * 1024,
};

static const uint8_t zeros[65536];

// A file between its first byte and its final name.
struct file {
    int dir, fd;
    char *temporary, *name;  // within dir; owned
    struct nl_tree_attributes attributes;
};

struct nl_tree_sink {
    struct nl_tree_sink_options options;
    int root;  // where names begin
    nl_tree_opener open_folder;
    struct nl_tree_request *request;  // owned; NULL: any name is accepted
    const char *as;                   // instead of the first part of each name; NULL: as they are
    char *target;                     // owned; `as` points into it
    struct file file;                 // being written; fd -1: none
    bool skipping;                    // the rest of a file that can't be made
    struct nl_sha256 *hash;
    uint64_t offset;  // end of what was written of it
    struct file waiting[WAITING_MAX];
    size_t n_waiting;
    uint64_t waiting_bytes;
    struct nl_tree_folders folders;  // with --preserve
    // For the next copy with this key.
    struct nl_tree_part part;
    struct nl_tree_place place;       // where the stream is
    char name[NL_TREE_NAME_MAX + 1];  // of the file that is being written, as it came
    uint64_t tell_at;                 // when so much of it is there
    uint64_t known;                   // entries that come without what is in them: that is here
    bool incomplete;                  // something was left out: told is only what came before
    bool stale, left;
    uint8_t record[NL_TREE_ENTRY_MAX + 1];  // head and what has come of a payload
    size_t have, need;
    enum nl_tree_type type;
    uint64_t rest;  // of the bytes of a record
    uint64_t size;  // of all, as told
    struct nl_tree_totals totals;
    bool began, in_record, in_bytes, done;
    char error[600];
};

__attribute__((format(printf, 2, 3))) static int fail(struct nl_tree_sink *s, const char *fmt,
                                                      ...) {
    va_list args;
    va_start(args, fmt);
    vsnprintf(s->error, sizeof s->error, fmt, args);
    va_end(args);
    return NL_EIO;
}

__attribute__((format(printf, 2, 3))) static void note(struct nl_tree_sink *s, const char *fmt,
                                                       ...) {
    char text[NL_TREE_NAME_MAX + 500];
    va_list args;
    va_start(args, fmt);
    vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    s->totals.notes++;
    s->incomplete = true;
    s->options.on_note(s->options.user, text);
}

static int fail_stale(struct nl_tree_sink *s, const char *name) {
    s->stale = true;
    return fail(s, "%s was changed after it was partly copied; the copy must start again", name);
}

const char *nl_tree_sink_error(const struct nl_tree_sink *s) {
    return s->error;
}

void nl_tree_sink_totals(const struct nl_tree_sink *s, struct nl_tree_totals *ret) {
    *ret = s->totals;
}

// ---- a file's way to its name ----------------------------------------------

static void name_temporary(const struct nl_tree_sink *s, const char *last, char out[256]) {
    char random[27];
    const char *key = s->options.key;
    if (s->part.fd < 0) {
        nl_random_id(random);
        key = random;
    }
    snprintf(out, 256, ".%.*s" NL_TREE_TEMPORARY "%s", NAME_PART_MAX, last, key);
}

static void close_file(struct file *f) {
    if (f->fd >= 0) {
        close(f->fd);
        close(f->dir);
        free(f->temporary);
        free(f->name);
    }
    *f = (struct file){.fd = -1, .dir = -1};
}

static void drop_file(struct file *f) {
    if (f->fd >= 0) {
        unlinkat(f->dir, f->temporary, 0);
    }
    close_file(f);
}

static void on_not_set(void *user, const char *name, const char *what) {
    note(user, "%s: its %s can't be set: %s", name, what, strerror(errno));
}

static int give_name(struct nl_tree_sink *s, const struct file *f) {
    if (fsync(f->fd) != 0) {
        return fail(s, "%s can't be made durable: %s", f->name, strerror(errno));
    }
    return renameat(f->dir, f->temporary, f->dir, f->name) == 0
               ? NL_OK
               : fail(s, "%s can't be replaced: %s", f->name, strerror(errno));
}

// All that wait become durable, then get their names.
static int settle(struct nl_tree_sink *s) {
    int rv = NL_OK;
    for (size_t i = 0; i < s->n_waiting; i++) {
        sync_file_range(s->waiting[i].fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    }
    size_t named = 0;
    while (named < s->n_waiting && (rv = give_name(s, &s->waiting[named])) == NL_OK) {
        named++;
    }
    for (size_t i = 0; i < named; i++) {
        struct file *f = &s->waiting[i];
        bool last = i + 1 == named || !nl_tree_is_same_folder(f->dir, f[1].dir);
        if (rv == NL_OK && last && fsync(f->dir) != 0) {
            rv = fail(s, "the folder of %s can't be made durable: %s", f->name, strerror(errno));
        }
    }
    for (size_t i = 0; i < s->n_waiting; i++) {
        if (i < named) {
            close_file(&s->waiting[i]);
        } else {
            drop_file(&s->waiting[i]);
        }
    }
    s->n_waiting = 0;
    s->waiting_bytes = 0;
    nl_tree_folders_settle(&s->folders, s->open_folder, s->root, on_not_set, s);
    return rv;
}

// For a copy that goes on with this one: all that came has its name, but for the file that is being
// written.
static int tell_place(struct nl_tree_sink *s) {
    int rv = settle(s);
    if (rv == NL_OK && s->part.fd >= 0 && !s->incomplete && s->known == 0) {
        s->part.place = s->place;
        memcpy(s->part.sha256, s->totals.sha256, sizeof s->part.sha256);
        struct stat st;
        bool is_begun = s->file.fd >= 0;
        snprintf(s->part.under_way, sizeof s->part.under_way, "%s", is_begun ? s->name : "");
        s->part.inode = is_begun && fstat(s->file.fd, &st) == 0 ? st.st_ino : 0;
        nl_tree_part_write(&s->part);
    }
    s->tell_at = s->offset + TELL_EVERY;
    return rv;
}

static int end_file(struct nl_tree_sink *s, const uint8_t *payload) {
    uint64_t size = nl_tree_get_u64(payload);
    bool to_fd = s->options.out_fd >= 0;
    if (s->skipping) {
        s->skipping = false;
        nl_sha256_free(s->hash);
        s->hash = NULL;
        return NL_OK;
    }
    if (s->hash == NULL || size < s->offset) {
        return fail(s, "the stream is damaged");
    }
    for (uint64_t at = s->offset; at < size;) {  // a hole at the end
        size_t n = size - at < sizeof zeros ? (size_t)(size - at) : sizeof zeros;
        nl_sha256_update(s->hash, zeros, n);
        at += n;
    }
    nl_sha256_peek(s->hash, s->totals.sha256);
    nl_sha256_free(s->hash);
    s->hash = NULL;
    bool same = memcmp(s->totals.sha256, payload + 8, NL_SHA256_LEN) == 0;
    if (!same && !NL_FAILPOINT("planted.digest_ignored")) {
        note(s,
             "%s: the received data does not match the source (SHA-256); the file was not created",
             to_fd ? "the file" : s->file.name);
        drop_file(&s->file);
        return NL_OK;
    }
    s->totals.files++;
    if (to_fd) {
        return NL_OK;
    }
    if (ftruncate(s->file.fd, (off_t)size) != 0) {
        return fail(s, "%s: %s", s->file.name, strerror(errno));
    }
    if (s->options.on_file != NULL) {
        s->options.on_file(s->options.user, s->name, s->totals.sha256);
    }
    const char *not_set = nl_tree_set_attributes(s->file.fd, &s->file.attributes);
    if (not_set != NULL) {
        on_not_set(s, s->file.name, not_set);
    }
    s->waiting[s->n_waiting++] = s->file;
    s->waiting_bytes += s->offset;
    s->file = (struct file){.fd = -1, .dir = -1};
    // Of one that was told of as not whole, the next copy would look for the beginning.
    bool now = s->part.fd >= 0 && !s->incomplete &&
               (s->waiting_bytes >= WAITING_BYTES_MAX || s->part.under_way[0] != '\0');
    return now || s->n_waiting == WAITING_MAX ? tell_place(s) : NL_OK;
}

// ---- names -----------------------------------------------------------------

enum { PATH_SIZE = 2 * NL_TREE_NAME_MAX };

// Where it lands, below the root.
static void path_of(const struct nl_tree_sink *s, const char *name, char path[PATH_SIZE]) {
    const char *rest = strchr(name, '/');
    if (s->as != NULL) {
        snprintf(path, PATH_SIZE, "%s%s", s->as, rest != NULL ? rest : "");
    } else {
        snprintf(path, PATH_SIZE, "%s", name);
    }
}

// The folder that `name` is in, opened, and its last part. -1 with errno.
static int open_parent(struct nl_tree_sink *s, const char *name, char last[256]) {
    char path[PATH_SIZE];
    path_of(s, name, path);
    char *slash = strrchr(path, '/');
    snprintf(last, 256, "%.255s", slash != NULL ? slash + 1 : path);
    *(slash != NULL ? slash : path) = '\0';
    return s->open_folder(s->root, path);
}

// `other`: what has its name; NULL: errno says why.
static void note_not_made(struct nl_tree_sink *s, const struct nl_tree_entry *e,
                          const char *other) {
    char path[PATH_SIZE];
    bool outside = errno == EXDEV || errno == ELOOP;
    if (other == NULL) {
        note(s, "%s: %s", e->name,
             outside ? "its folder leads out of the target" : strerror(errno));
    } else {
        path_of(s, e->name, path);
        note(s, "%s: %s has this name", path, other);
    }
}

// Of the same name is one that waits for its own, or what a copy left that was cut off.
static int make_temporary(struct nl_tree_sink *s, int dir, const char *temporary) {
    const int flags = O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC;
    int fd = openat(dir, temporary, flags, 0600);
    if (fd >= 0 || errno != EEXIST || s->part.fd < 0 || settle(s) != NL_OK) {
        return fd;
    }
    unlinkat(dir, temporary, 0);
    return openat(dir, temporary, flags, 0600);
}

// What is there of it counts for the digest.
static int hash_part(struct nl_tree_sink *s, uint64_t len) {
    uint8_t *piece = malloc(PIECE);
    int rv = piece != NULL ? NL_OK : fail(s, "out of memory");
    while (rv == NL_OK && s->offset < len) {
        size_t want = len - s->offset < PIECE ? (size_t)(len - s->offset) : PIECE;
        ssize_t n = pread(s->file.fd, piece, want, (off_t)s->offset);
        if (n > 0) {
            nl_sha256_update(s->hash, piece, (size_t)n);
            s->offset += (uint64_t)n;
        } else if (n == 0 || errno != EINTR) {
            rv = fail_stale(s, s->file.name);
        }
        if (rv == NL_OK && s->options.on_busy != NULL && !s->options.on_busy(s->options.user)) {
            rv = fail(s, "stopped");
        }
    }
    free(piece);
    uint64_t bytes = nl_tree_count_data(s->file.fd, len);
    s->totals.bytes += bytes;
    s->totals.resumed += bytes;
    return rv;
}

// `there`: so much of it has come before.
static int begin_file(struct nl_tree_sink *s, const struct nl_tree_entry *e, uint64_t there) {
    char last[256], temporary[256];
    struct stat old;
    s->offset = 0;
    s->hash = nl_sha256_new();
    if (s->options.out_fd >= 0) {
        return s->totals.files == 0 ? NL_OK : fail(s, "several files can't go to one output");
    }
    int dir = open_parent(s, e->name, last);
    if (dir < 0) {
        note_not_made(s, e, NULL);
        s->skipping = true;
        return NL_OK;
    }
    const char *other = nl_tree_blocks_file(dir, last, &old);
    name_temporary(s, last, temporary);
    int fd = other != NULL ? -1
             : there > 0   ? openat(dir, temporary, O_RDWR | O_NOFOLLOW | O_CLOEXEC)
                           : make_temporary(s, dir, temporary);
    if (fd < 0) {
        note_not_made(s, e, other);
        close(dir);
        s->skipping = true;
        return NL_OK;
    }
    s->file =
        (struct file){.dir = dir, .fd = fd, .temporary = strdup(temporary), .name = strdup(last)};
    const struct stat *before = S_ISREG(old.st_mode) ? &old : NULL;
    s->file.attributes = nl_tree_choose_attributes(&s->options, e, before);
    snprintf(s->name, sizeof s->name, "%s", e->name);
    s->tell_at = there + UNTOLD_MAX;
    if (!nl_tree_has_room(dir, e, there, s->error, sizeof s->error)) {
        return NL_EFULL;
    }
    return there > 0 ? hash_part(s, there) : NL_OK;
}

static int make_dir(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    char last[256], path[PATH_SIZE];
    path_of(s, e->name, path);
    int dir = open_parent(s, e->name, last);
    bool owned = s->options.uid != (uid_t)-1 || s->options.gid != (gid_t)-1;
    bool made = dir >= 0 && mkdirat(dir, last, (e->mode & 0777) | 0700) == 0;
    bool there = dir >= 0 && !made && errno == EEXIST;
    const char *other =
        there ? nl_tree_blocks_folder(dir, last, s->open_folder, s->root, path) : NULL;
    int rv = NL_OK;
    if (other != NULL || (!made && !there)) {
        note_not_made(s, e, other);
    } else {
        s->totals.folders++;
        if (s->options.preserve) {
            struct nl_tree_attributes a = nl_tree_choose_attributes(&s->options, e, NULL);
            rv = nl_tree_folders_enter(&s->folders, path, &a);
        } else if (made && owned) {
            // Here and not in the end: who goes on with this copy would take it for an old one.
            if (nl_tree_own_folder(dir, last, s->options.uid, s->options.gid) != NL_OK) {
                on_not_set(s, last, "owner");
            }
        }
    }
    if (dir >= 0) {
        close(dir);
    }
    return rv == NL_OK ? NL_OK : fail(s, "out of memory");
}

// Under a temporary name first, so that it replaces what is there in one step.
static int make_link(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    char last[256], random[27], temporary[256];
    struct stat old;
    int dir = open_parent(s, e->name, last);
    const char *other = dir >= 0 ? nl_tree_blocks_file(dir, last, &old) : NULL;
    if (other != NULL) {
        note_not_made(s, e, other);
        close(dir);
        return NL_OK;
    }
    nl_random_id(random);
    snprintf(temporary, sizeof temporary, ".%.*s" NL_TREE_TEMPORARY "%s", NAME_PART_MAX, last,
             random);
    int rv = dir < 0 ? -1 : 0;
    if (rv == 0 && e->type == NL_TREE_LINK) {
        rv = symlinkat(e->target, dir, temporary);
        if (rv == 0) {
            struct nl_tree_attributes a = nl_tree_choose_attributes(&s->options, e, NULL);
            if (nl_tree_set_link_attributes(dir, temporary, &a) != NL_OK) {
                on_not_set(s, e->name, "owner");
            }
        }
    } else if (rv == 0) {
        char first[256];
        int from = nl_tree_name_ok(e->target) ? open_parent(s, e->target, first) : -1;
        rv = nl_tree_link_file(from, first, dir, temporary);
    }
    if (rv == 0) {
        rv = renameat(dir, temporary, dir, last);
        int kept = errno;
        unlinkat(dir, temporary, 0);  // it failed, or both are names of one file: nothing was done
        errno = kept;
    }
    if (rv != 0) {
        note_not_made(s, e, NULL);
    }
    s->totals.links += rv == 0;
    if (dir >= 0) {
        close(dir);
    }
    return NL_OK;
}

// ---- what is there from before ---------------------------------------------

// What was being written when that copy was cut off. -1: it is gone.
static int find_under_way(struct nl_tree_sink *s, char temporary[256], struct stat *ret) {
    char last[256];
    int dir = nl_tree_name_ok(s->part.under_way) ? open_parent(s, s->part.under_way, last) : -1;
    if (dir < 0) {
        return -1;
    }
    name_temporary(s, last, temporary);
    if (fstatat(dir, temporary, ret, AT_SYMLINK_NOFOLLOW) != 0 || !nl_tree_part_is_ours(ret)) {
        close(dir);
        return -1;
    }
    return dir;
}

// The copy was cut off between the file's last name and the word about it.
static bool got_its_name(struct nl_tree_sink *s) {
    char last[256];
    struct stat st;
    int dir = nl_tree_name_ok(s->part.under_way) ? open_parent(s, s->part.under_way, last) : -1;
    bool got = dir >= 0 && s->part.inode != 0 &&
               fstatat(dir, last, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode) &&
               st.st_ino == s->part.inode;
    if (dir >= 0) {
        close(dir);
    }
    return got;
}

static void look_for_part(struct nl_tree_sink *s) {
    char temporary[256];
    struct stat st;
    if (nl_tree_part_open(&s->part, s->root, s->options.key, s->options.take_over) != NL_OK ||
        s->part.under_way[0] == '\0') {
        return;
    }
    int dir = find_under_way(s, temporary, &st);
    if (dir < 0 && got_its_name(s)) {
        s->part.place.offset = 0;
    } else if (dir < 0 || st.st_size == 0) {
        s->part.place.entries = 0;
    } else {
        s->part.place.offset = (uint64_t)st.st_size;
    }
    if (dir >= 0) {
        close(dir);
    }
}

// Nobody goes on with it.
static void forget_part(struct nl_tree_sink *s) {
    char temporary[256];
    struct stat st;
    int dir = s->part.under_way[0] != '\0' ? find_under_way(s, temporary, &st) : -1;
    if (dir >= 0) {
        unlinkat(dir, temporary, 0);
        close(dir);
    }
    s->part.place = (struct nl_tree_place){0};
    s->part.under_way[0] = '\0';
}

const struct nl_tree_place *nl_tree_sink_place(const struct nl_tree_sink *s) {
    return s->part.fd >= 0 && s->part.place.entries > 0 ? &s->part.place : NULL;
}

static int go_on(struct nl_tree_sink *s) {
    const struct nl_tree_place *there = nl_tree_sink_place(s);
    if (there == NULL || s->have != 16 || s->place.entries > 0 ||
        nl_tree_get_u64(s->record) != there->entries ||
        nl_tree_get_u64(s->record + 8) != there->offset) {
        return fail(s, "the stream is damaged");
    }
    s->known = there->entries;
    memcpy(s->totals.sha256, s->part.sha256, sizeof s->totals.sha256);
    return NL_OK;
}

// A file that was made before, and that nobody has changed or removed since. One with several names
// counts as changed when it gets another.
static bool is_there(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    char last[256];
    struct stat st;
    const struct timespec *told = &s->part.written;
    int dir = open_parent(s, e->name, last);
    bool there = dir >= 0 && fstatat(dir, last, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
                 S_ISREG(st.st_mode) && (uint64_t)st.st_size == e->size &&
                 (st.st_nlink > 1 || st.st_ctim.tv_sec < told->tv_sec ||
                  (st.st_ctim.tv_sec == told->tv_sec && st.st_ctim.tv_nsec <= told->tv_nsec));
    if (dir >= 0) {
        close(dir);
    }
    return there;
}

// It is whole, and nobody has told its digest yet.
static int take_named_file(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    char last[256];
    struct stat st;
    int dir = open_parent(s, e->name, last);
    s->offset = 0;
    s->hash = nl_sha256_new();
    s->file.fd = dir >= 0 ? openat(dir, last, O_RDONLY | O_NOFOLLOW | O_CLOEXEC) : -1;
    int rv = s->file.fd >= 0 && fstat(s->file.fd, &st) == 0 && (uint64_t)st.st_size == e->size
                 ? hash_part(s, e->size)
                 : fail_stale(s, e->name);
    nl_sha256_peek(s->hash, s->totals.sha256);
    nl_sha256_free(s->hash);
    s->hash = NULL;
    if (s->file.fd >= 0) {
        close(s->file.fd);
    }
    if (dir >= 0) {
        close(dir);
    }
    s->file = (struct file){.fd = -1, .dir = -1};
    s->totals.files++;
    return rv;
}

static int take_known_file(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    if (s->known == 0 && s->part.place.offset > 0) {
        return begin_file(s, e, s->part.place.offset);
    }
    if (s->known == 0 && s->part.under_way[0] != '\0') {
        return take_named_file(s, e);
    }
    if (!is_there(s, e)) {
        return fail_stale(s, e->name);
    }
    s->totals.files++;
    s->totals.bytes += e->room;
    s->totals.resumed += e->room;
    return NL_OK;
}

// The digest of the file so far, where the stream goes on with it.
static int check(struct nl_tree_sink *s) {
    uint8_t digest[NL_SHA256_LEN];
    if (s->skipping) {
        return NL_OK;
    }
    if (s->hash == NULL || s->have != sizeof digest) {
        return fail(s, "the stream is damaged");
    }
    nl_sha256_peek(s->hash, digest);
    return memcmp(digest, s->record, sizeof digest) == 0 ? NL_OK : fail_stale(s, s->file.name);
}

// ---- records ---------------------------------------------------------------

static int take_entry(struct nl_tree_sink *s) {
    struct nl_tree_entry e = {.type = s->type};
    if (s->hash != NULL || !nl_tree_get_entry(s->record, s->have, &e) || !nl_tree_name_ok(e.name)) {
        return fail(s, "the stream has a name that is not allowed");
    }
    if (s->options.out_fd >= 0 && s->type != NL_TREE_FILE) {
        return fail(s, "%s is no file", e.name);
    }
    const char *problem = s->request != NULL ? nl_tree_request_check(s->request, &e) : NULL;
    if (problem != NULL) {
        return fail(s, "refused to write '%.200s': %s", e.name, problem);
    }
    if (s->place.entries == 0 && s->known == 0) {
        forget_part(s);  // it begins anew
    }
    bool known = s->known > 0;
    nl_tree_place_add(&s->place, &e);
    s->known -= known ? 1 : 0;
    if (known && s->known == 0 &&
        memcmp(s->place.digest, s->part.place.digest, sizeof s->place.digest) != 0) {
        return fail_stale(s, e.name);
    }
    char path[PATH_SIZE];
    path_of(s, e.name, path);
    int rv = nl_tree_folders_leave(&s->folders, path) < FOLDERS_OVER_MAX ? NL_OK : settle(s);
    if (rv != NL_OK) {
        return rv;
    }
    if (s->type == NL_TREE_FILE) {
        return known ? take_known_file(s, &e) : begin_file(s, &e, 0);
    }
    if (s->type == NL_TREE_DIR) {
        return make_dir(s, &e);
    }
    if (s->type == NL_TREE_HARD) {
        rv = settle(s);  // its first name has to be there
    }
    return rv == NL_OK ? make_link(s, &e) : rv;
}

// What could not be read there is said again to the next copy.
static void take_note(struct nl_tree_sink *s) {
    bool before = s->incomplete;
    s->record[s->have] = '\0';
    nl_text_utf8_mend((char *)s->record);
    note(s, "%s", (const char *)s->record);
    s->incomplete = before;
}

static int take_record(struct nl_tree_sink *s) {
    s->in_record = false;
    switch (s->type) {
        case NL_TREE_DIR:
        case NL_TREE_FILE:
        case NL_TREE_LINK:
        case NL_TREE_HARD:
            return take_entry(s);
        case NL_TREE_END:
            return s->have == 8 + NL_SHA256_LEN ? end_file(s, s->record)
                                                : fail(s, "the stream is damaged");
        case NL_TREE_NOTE:
            take_note(s);
            return NL_OK;
        case NL_TREE_GO_ON:
            return go_on(s);
        case NL_TREE_CHECK:
            return check(s);
        case NL_TREE_SIZE:
            s->size = s->have == 8 ? nl_tree_get_u64(s->record) : 0;
            return NL_OK;
        case NL_TREE_DONE:
            s->done = true;
            return NL_OK;
        default:
            return fail(s, "the stream is damaged, or of a later version");
    }
}

static int write_bytes(struct nl_tree_sink *s, const uint8_t *data, size_t len) {
    bool to_fd = s->options.out_fd >= 0;
    nl_sha256_update(s->hash, data, len);
    for (size_t done = 0; done < len;) {
        ssize_t n = to_fd ? write(s->options.out_fd, data + done, len - done)
                          : pwrite(s->file.fd, data + done, len - done, (off_t)(s->offset + done));
        if (n < 0 && errno != EINTR) {
            return fail(s, "%s: %s", to_fd ? "the output" : s->file.name, strerror(errno));
        }
        done += n > 0 ? (size_t)n : 0;
    }
    if (!to_fd && (s->offset + len) / WRITE_BEHIND != s->offset / WRITE_BEHIND) {
        sync_file_range(s->file.fd, 0, (off_t)(s->offset + len), SYNC_FILE_RANGE_WRITE);
    }
    s->offset += len;
    s->totals.bytes += len;
    return s->part.fd >= 0 && s->offset >= s->tell_at ? tell_place(s) : NL_OK;
}

// The place of the bytes that follow; what is left out before it is a hole.
static int begin_bytes(struct nl_tree_sink *s) {
    uint64_t offset = nl_tree_get_u64(s->record);
    s->in_record = false;
    s->in_bytes = s->rest > 0;
    if (s->skipping) {
        return NL_OK;
    }
    if (s->hash == NULL || offset < s->offset) {
        return fail(s, "the stream is damaged");
    }
    while (s->offset < offset) {
        size_t n = offset - s->offset < sizeof zeros ? (size_t)(offset - s->offset) : sizeof zeros;
        if (s->options.out_fd >= 0) {
            int rv = write_bytes(s, zeros, n);
            if (rv != NL_OK) {
                return rv;
            }
        } else {
            nl_sha256_update(s->hash, zeros, n);
            s->offset += n;
        }
    }
    return NL_OK;
}

static int begin_record(struct nl_tree_sink *s) {
    size_t len = nl_tree_get_head(s->record, &s->type);
    bool bytes = s->type == NL_TREE_BYTES;
    s->have = 0;
    s->in_record = true;
    s->need = bytes ? 8 : len;
    s->rest = bytes ? len - 8 : 0;
    if (bytes ? len < 8 || len > 8 + NL_TREE_BYTES_MAX : len > NL_TREE_ENTRY_MAX) {
        return fail(s, "the stream is damaged");
    }
    return s->need > 0 ? NL_OK : take_record(s);
}

// What is needed of a head or a payload is there.
static int take_whole(struct nl_tree_sink *s) {
    if (!s->began) {
        s->began = true;
        bool ours = memcmp(s->record, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN) == 0;
        s->have = 0;
        s->need = NL_TREE_HEAD_LEN;
        return ours ? NL_OK : fail(s, "this is no stream of files");
    }
    int rv = !s->in_record              ? begin_record(s)
             : s->type == NL_TREE_BYTES ? begin_bytes(s)
                                        : take_record(s);
    if (!s->in_record) {
        s->have = 0;
        s->need = NL_TREE_HEAD_LEN;
    }
    return rv;
}

int nl_tree_sink_write(struct nl_tree_sink *s, const void *data, size_t len) {
    const uint8_t *at = data, *end = at + len;
    int rv = s->error[0] != '\0' ? NL_EIO : NL_OK;
    while (rv == NL_OK && at < end && !s->done) {
        size_t n = (size_t)(end - at);
        if (s->in_bytes) {
            n = n < s->rest ? n : (size_t)s->rest;
            rv = s->skipping ? NL_OK : write_bytes(s, at, n);
            s->rest -= n;
            s->in_bytes = s->rest > 0;
        } else {
            n = n < s->need - s->have ? n : s->need - s->have;
            memcpy(s->record + s->have, at, n);
            s->have += n;
            rv = s->have == s->need ? take_whole(s) : NL_OK;
        }
        at += n;
    }
    return rv;
}

// ---- life ------------------------------------------------------------------

static int open_target(struct nl_tree_sink *s) {
    struct stat st;
    size_t len = strlen(s->target);
    bool slash = len > 0 && s->target[len - 1] == '/';
    bool made = slash && mkdir(s->target, 0777) == 0;  // or another copy has just made it
    bool is_dir = made || (stat(s->target, &st) == 0 && S_ISDIR(st.st_mode));
    if (is_dir) {
        int fd = open(s->target, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        bool owned = s->options.uid != (uid_t)-1 || s->options.gid != (gid_t)-1;
        if (fd >= 0 && made && owned && fchown(fd, s->options.uid, s->options.gid) != 0) {
            on_not_set(s, s->target, "owner");
        }
        return fd;
    }
    if (s->options.many || slash) {
        errno = slash ? errno : ENOTDIR;
        return -1;
    }
    char *last = strrchr(s->target, '/');
    s->as = last != NULL ? last + 1 : s->target;
    if (last == s->target) {
        return open("/", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    }
    if (last != NULL) {
        *last = '\0';
    }
    return open(last != NULL ? s->target : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

struct nl_tree_sink *nl_tree_sink_new(const struct nl_tree_sink_options *options, char *error,
                                      size_t error_size) {
    struct nl_tree_sink *s = calloc(1, sizeof *s);
    char *target = strdup(options->target);
    if (s == NULL || target == NULL) {
        snprintf(error, error_size, "out of memory");
        free(s);
        free(target);
        return NULL;
    }
    s->options = *options;
    s->target = target;
    s->open_folder = options->requested != NULL ? nl_tree_open_confined : nl_tree_open_beneath;
    s->file = (struct file){.fd = -1, .dir = -1};
    s->part.fd = -1;
    s->need = NL_TREE_MAGIC_LEN;
    s->root = options->out_fd >= 0 ? -1 : open_target(s);
    if (s->root < 0 && options->out_fd < 0) {
        snprintf(error, error_size, "%s: %s", options->target, strerror(errno));
        nl_tree_sink_free(s);
        return NULL;
    }
    if (s->root >= 0) {
        nl_tree_part_sweep(s->root);
    }
    if (s->root >= 0 && options->key != NULL) {
        look_for_part(s);
    }
    if (options->requested != NULL &&
        (s->request = nl_tree_request_new(options->requested, options->n_requested,
                                          s->as == NULL ? s->root : -1, s->part.under_way)) ==
            NULL) {
        snprintf(error, error_size, "out of memory");
        nl_tree_sink_free(s);
        return NULL;
    }
    return s;
}

int nl_tree_sink_end(struct nl_tree_sink *s, struct nl_tree_totals *ret) {
    int rv = s->error[0] != '\0' ? NL_EIO : NL_OK;
    if (rv == NL_OK && !s->done) {
        rv = fail(s, "the transfer was cut off; incomplete files were not created");
    }
    nl_tree_folders_leave(&s->folders, "");
    int settled = settle(s);
    if (settled == NL_OK && s->totals.folders + s->totals.links > 0 && fsync(s->root) != 0) {
        settled = fail(s, "the target can't be made durable: %s", strerror(errno));
    }
    if (rv == NL_OK && settled == NL_OK) {
        if (s->place.entries == 0) {
            forget_part(s);  // what there was of it before is there no more
        }
        nl_tree_part_close(&s->part, true);
    }
    *ret = s->totals;
    return rv != NL_OK ? rv : settled;
}

bool nl_tree_sink_is_stale(const struct nl_tree_sink *s) {
    return s->stale;
}

uint64_t nl_tree_sink_size(const struct nl_tree_sink *s) {
    return s->size;
}

void nl_tree_sink_leave(struct nl_tree_sink *s) {
    s->left = s->part.fd >= 0 && tell_place(s) == NL_OK && s->part.place.entries > 0;
}

void nl_tree_sink_free(struct nl_tree_sink *s) {
    if (s == NULL) {
        return;
    }
    // One to which nothing came has changed nothing.
    bool leave = s->left || (s->place.entries == 0 && nl_tree_sink_place(s) != NULL);
    if (leave) {
        close_file(&s->file);
    } else {
        drop_file(&s->file);
    }
    while (s->n_waiting > 0) {
        drop_file(&s->waiting[--s->n_waiting]);
    }
    if (!leave && s->part.fd >= 0) {
        forget_part(s);
    }
    nl_tree_part_close(&s->part, !leave);
    if (s->root >= 0) {
        close(s->root);
    }
    nl_tree_folders_close(&s->folders);
    nl_tree_request_free(s->request);
    nl_sha256_free(s->hash);
    free(s->target);
    free(s);
}
