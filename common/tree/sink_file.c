// Receives regular files. The sink writes a new version, or keeps an existing file that is
// identical.
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/io.h"
#include "common/tree/existing.h"
#include "common/tree/sink_internal.h"

enum {
    NAME_PART_MAX = 200,  // how much of a file's name its temporary name includes
    // The sink records its progress after this many bytes of one file, or of a batch of files. This
    // limits how much a resumed copy must receive again.
    FIRST_CHECKPOINT = 4 << 20,
    WAITING_BYTES_MAX = 16 << 20,
    WRITE_BEHIND = 8 << 20,  // start writeback after this many bytes, before the sync
    PIECE = 256 * 1024,
    SMALL = 64 * 1024,  // files up to this size take negligible time to write
};

static const uint8_t zeros[65536];

// ---- existing files --------------------------------------------------------

static ssize_t read_chunk(struct nl_tree_sink *s, int fd, uint64_t offset, uint64_t end) {
    size_t want = end - offset < PIECE ? (size_t)(end - offset) : PIECE;
    if (s->piece == NULL && (s->piece = malloc(PIECE)) == NULL) {
        return -1;
    }
    return TEMP_FAILURE_RETRY(pread(fd, s->piece, want, (off_t)offset));
}

static int call_busy_callback(struct nl_tree_sink *s) {
    bool stop = s->options.on_busy != NULL && !s->options.on_busy(s->options.user);
    return stop ? nl_sink_fail(s, "stopped") : NL_OK;
}

// Returns the start of the next data range at or after `offset` in a file that may have holes, and
// its end in *ret_end.
static uint64_t find_data_range(int fd, uint64_t offset, uint64_t len, uint64_t *ret_end) {
    off_t data = len > SMALL ? lseek(fd, (off_t)offset, SEEK_DATA) : (off_t)offset;
    uint64_t start = data >= 0 ? (uint64_t)data : errno == ENXIO ? len : offset;
    off_t hole = len > SMALL && data >= 0 ? lseek(fd, data, SEEK_HOLE) : -1;
    *ret_end = hole > data && (uint64_t)hole < len ? (uint64_t)hole : len;
    return start < len ? start : len;
}

int nl_sink_hash(struct nl_tree_sink *s, int fd, uint64_t len, struct nl_sha256 *hash) {
    uint64_t offset = 0, data = 0, end = 0;
    struct stat st;
    if (len > SMALL && (fstat(fd, &st) != 0 || (uint64_t)st.st_size < len)) {
        return NL_ENOTFOUND;  // otherwise the missing end would look like a hole
    }
    while (offset < len) {
        data = offset == end ? find_data_range(fd, offset, len, &end) : data;
        bool is_hole = offset < data;
        ssize_t n = is_hole ? (ssize_t)(data - offset < sizeof zeros ? data - offset : sizeof zeros)
                            : read_chunk(s, fd, offset, end);
        if (n <= 0) {
            return NL_ENOTFOUND;
        }
        nl_sha256_update(hash, is_hole ? zeros : s->piece, (size_t)n);
        offset += (uint64_t)n;
        if (call_busy_callback(s) != NL_OK) {
            return NL_EIO;
        }
    }
    return NL_OK;
}

// Identifies one version of a file. It includes the status change time, which every write updates
// and which, unlike the modification time, a user cannot set.
struct version {
    uint64_t device, inode, size;
    int64_t times[4];
};

static struct version get_file_version(const struct stat *st) {
    return (struct version){
        st->st_dev,
        st->st_ino,
        (uint64_t)st->st_size,
        {st->st_ctim.tv_sec, st->st_ctim.tv_nsec, st->st_mtim.tv_sec, st->st_mtim.tv_nsec}};
}

static bool has_file_version(int fd, const struct version *version) {
    struct stat st;
    if (fstat(fd, &st) != 0) {
        return false;
    }
    struct version now = get_file_version(&st);
    return memcmp(&now, version, sizeof now) == 0;
}

static int open_existing(const struct nl_tree_location *at) {
    return openat(at->dir->fd, at->name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
}

int nl_sink_digest(struct nl_tree_sink *s, const struct nl_tree_location *at, const struct stat *st,
                   uint8_t out[NL_SHA256_LEN]) {
    struct version version = get_file_version(st);
    struct nl_tree_digest *known = nl_tree_digests_add(&s->existing, &version, sizeof version);
    if (known != NULL && known->hashed) {
        memcpy(out, known->sha256, NL_SHA256_LEN);
        return NL_OK;
    }
    struct nl_sha256 *hash = nl_sha256_new();
    int fd = hash != NULL ? open_existing(at) : -1;
    int rv = fd >= 0 ? nl_sink_hash(s, fd, version.size, hash) : NL_ENOTFOUND;
    rv = rv == NL_OK && !has_file_version(fd, &version) ? NL_ENOTFOUND : rv;
    if (rv == NL_OK) {
        nl_sha256_peek(hash, out);
    }
    if (rv == NL_OK && known != NULL) {
        memcpy(known->sha256, out, NL_SHA256_LEN);
        known->hashed = true;
    }
    if (fd >= 0) {
        close(fd);
    }
    nl_sha256_free(hash);
    return rv;
}

bool nl_sink_would_be_replaced(const struct nl_tree_sink *s, const struct stat *st) {
    const uint64_t inode[] = {st->st_dev, st->st_ino};
    return nl_tree_digests_find(&s->existing, inode, sizeof inode) != NULL;
}

static void stat_existing_file(struct nl_sink_file *f) {
    if (f->at.dir == NULL ||
        fstatat(f->at.dir->fd, f->at.name, &f->old, AT_SYMLINK_NOFOLLOW) != 0) {
        f->old.st_mode = 0;
    }
}

// Returns NL_OK if the existing file has this size and digest, NL_ENOTFOUND if it does not, and
// NL_EIO if the sink has failed.
static int compare_existing_content(struct nl_tree_sink *s, uint64_t size,
                                    const uint8_t sha256[NL_SHA256_LEN]) {
    struct nl_sink_file *f = &s->file;
    uint8_t digest[NL_SHA256_LEN];
    if (f->at.dir == NULL || !S_ISREG(f->old.st_mode) || (uint64_t)f->old.st_size != size) {
        return NL_ENOTFOUND;
    }
    int rv = nl_sink_digest(s, &f->at, &f->old, digest);
    rv = rv == NL_OK && memcmp(digest, sha256, sizeof digest) != 0 ? NL_ENOTFOUND : rv;
    // The file does not count as a match if an earlier source with the same name is about to
    // replace it.
    return rv == NL_OK && nl_tree_batch_has(&s->batch, f->at.dir->fd, f->at.name) ? NL_ENOTFOUND
                                                                                  : rv;
}

// ---- the temporary file ----------------------------------------------------

void nl_sink_temporary_name(const struct nl_tree_sink *s, const char *name,
                            char out[NL_TREE_COMPONENT_SIZE]) {
    char random[NL_TREE_KEY_LEN + 1];
    if (s->part.fd < 0) {
        nl_random_id(random);
    }
    snprintf(out, NL_TREE_COMPONENT_SIZE, ".%.*s" NL_TREE_TEMPORARY "%s", NAME_PART_MAX, name,
             s->part.fd < 0 ? random : s->options.key);
}

void nl_sink_close_file(struct nl_tree_sink *s, bool keep_temporary) {
    struct nl_sink_file *f = &s->file;
    if (f->fd >= 0 && !keep_temporary) {
        unlinkat(f->at.dir->fd, f->temporary, 0);
    }
    if (f->fd >= 0) {
        close(f->fd);
    }
    nl_tree_dir_unref(f->at.dir);
    nl_sha256_free(f->hash);
    *f = (struct nl_sink_file){.fd = -1};
}

// Creates the temporary file. In a resumable copy its name is fixed, so it may already be used by a
// file in the batch or by a leftover of a killed copy.
static int create_temporary(struct nl_tree_sink *s) {
    const int flags = O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC;
    struct nl_sink_file *f = &s->file;
    char shortage[100];
    if (f->fd >= 0 || f->skipped || s->options.dry_run || s->options.out_fd >= 0) {
        return NL_OK;
    }
    int dir = f->at.dir->fd;
    if (f->room > SMALL && !nl_tree_has_room(dir, f->room, shortage, sizeof shortage)) {
        nl_sink_set_cause(s, NL_TREE_CAUSE_NO_SPACE);
        nl_sink_fail_entry(s, shortage);
        return NL_EFULL;
    }
    nl_sink_temporary_name(s, f->at.name, f->temporary);
    f->fd = openat(dir, f->temporary, flags, 0600);
    if (f->fd < 0 && (errno == EEXIST || errno == EMFILE)) {
        bool waits = errno == EMFILE || nl_tree_batch_has(&s->batch, dir, f->temporary);
        if (waits && nl_sink_commit(s) != NL_OK) {
            return NL_EIO;
        }
        unlinkat(dir, f->temporary, 0);
        f->fd = openat(dir, f->temporary, flags, 0600);
    }
    if (f->fd < 0) {
        nl_sink_note_not_created(s, NULL);
        f->skipped = true;
    }
    return NL_OK;
}

int nl_sink_begin_file(struct nl_tree_sink *s, const struct nl_tree_entry *e) {
    struct nl_sink_file *f = &s->file;
    *f = (struct nl_sink_file){.open = true,
                               .fd = -1,
                               .source = nl_tree_source_attributes(&s->policy, e),
                               .room = e->room,
                               .hash = nl_sha256_new()};
    s->checkpoint_at = FIRST_CHECKPOINT;
    if (f->hash == NULL) {
        return nl_sink_fail(s, "out of memory");
    }
    if (s->options.out_fd >= 0) {
        return s->totals.files == 0 ? NL_OK
                                    : nl_sink_fail(s, "several files can't go to one output");
    }
    if (!nl_tree_target_locate_file(&s->target, e->name, &f->at)) {
        // A dry run lacks the directories that the copy would create. A link's target is not one.
        bool in_new_dir = s->target.created || strchr(e->name, '/') != NULL;
        f->skipped = !(s->options.dry_run && errno == ENOENT && in_new_dir);
        if (f->skipped) {
            nl_sink_note_not_created(s, NULL);
        }
        return NL_OK;
    }
    const char *other = nl_tree_blocks_file(f->at.dir->fd, f->at.name, &f->old);
    if (other != NULL) {
        nl_sink_note_not_created(s, other);
        f->skipped = true;
    } else if (S_ISLNK(f->old.st_mode) && s->options.requested != NULL &&
               strchr(e->name, '/') == NULL) {
        nl_sink_note(s, "is a symbolic link; to write through it, name the link as the target");
        f->skipped = true;
    }
    return NL_OK;
}

// ---- content ---------------------------------------------------------------

int nl_sink_write_bytes(struct nl_tree_sink *s, const uint8_t *data, size_t len) {
    struct nl_sink_file *f = &s->file;
    bool to_fd = s->options.out_fd >= 0;
    if (f->skipped) {
        return NL_OK;
    }
    nl_sha256_update(f->hash, data, len);
    if (!s->options.dry_run) {
        bool written = to_fd ? nl_write_all(s->options.out_fd, data, len)
                             : nl_pwrite_all(f->fd, data, len, (off_t)f->offset);
        if (!written) {
            return nl_sink_fail_entry(s, nl_sink_describe(s, errno));
        }
    }
    if (f->fd >= 0 && (f->offset + len) / WRITE_BEHIND != f->offset / WRITE_BEHIND) {
        sync_file_range(f->fd, 0, (off_t)(f->offset + len), SYNC_FILE_RANGE_WRITE);
    }
    f->offset += len;
    s->totals.bytes += len;
    return s->part.fd >= 0 && f->offset >= s->checkpoint_at ? nl_sink_checkpoint(s) : NL_OK;
}

int nl_sink_seek(struct nl_tree_sink *s, uint64_t offset) {
    struct nl_sink_file *f = &s->file;
    int rv = f->open && (f->skipped || offset >= f->offset) ? create_temporary(s)
                                                            : nl_sink_fail_damaged(s);
    while (rv == NL_OK && !f->skipped && f->offset < offset) {
        size_t n = offset - f->offset < sizeof zeros ? (size_t)(offset - f->offset) : sizeof zeros;
        if (s->options.out_fd >= 0) {
            rv = nl_sink_write_bytes(s, zeros, n);
        } else {
            nl_sha256_update(f->hash, zeros, n);
            f->offset += n;
        }
    }
    return rv;
}

// ---- the end of a file -----------------------------------------------------

static struct nl_tree_attributes choose_attributes(struct nl_tree_sink *s) {
    struct nl_sink_file *f = &s->file;
    struct nl_tree_dir *dir = f->at.dir;
    struct stat behind;
    if (!dir->knows_allowed) {
        dir->allowed = nl_tree_allowed_mode(&s->policy, dir->fd);
        dir->knows_allowed = true;
    }
    mode_t allowed = dir->allowed;
    // A file that replaces a link to a private file is private too.
    if (S_ISLNK(f->old.st_mode) && fstatat(dir->fd, f->at.name, &behind, 0) == 0) {
        allowed &= behind.st_mode | S_IRWXU;
    }
    return nl_tree_choose_attributes(&s->policy, &f->source, NL_TREE_FILE,
                                     S_ISREG(f->old.st_mode) ? &f->old : NULL, allowed);
}

static bool has_wanted_owner_and_mode(struct nl_tree_sink *s) {
    struct nl_tree_attributes a = choose_attributes(s);
    return nl_tree_has_owner(&s->file.old, &a) && (s->file.old.st_mode & 07777) == a.mode;
}

static void count_file(struct nl_tree_sink *s, const uint8_t sha256[NL_SHA256_LEN], bool changed) {
    s->totals.files++;
    memcpy(s->totals.sha256, sha256, NL_SHA256_LEN);
    if (s->options.on_file != NULL && s->options.out_fd < 0) {
        s->options.on_file(s->options.user, s->name, sha256);
    }
    nl_sink_report(s, changed);
}

static void warn_attribute_not_kept(struct nl_tree_sink *s, const char *what) {
    nl_sink_note(s, "not replaced, because its %s cannot be kept: %s", what,
                 nl_sink_describe(s, errno));
}

// Keeps the existing file, which already has the right content, owner and mode. Only its time may
// be updated.
static void keep_existing_file(struct nl_tree_sink *s, const uint8_t sha256[NL_SHA256_LEN]) {
    struct nl_sink_file *f = &s->file;
    struct nl_tree_attributes a = choose_attributes(s);
    const struct timespec times[] = {{.tv_nsec = UTIME_OMIT}, a.changed};
    bool changed = !nl_tree_has_time(&f->old, &a);
    if (changed && !s->options.dry_run &&
        utimensat(f->at.dir->fd, f->at.name, times, AT_SYMLINK_NOFOLLOW) != 0) {
        nl_sink_note_not_set(s, "modification time");
    }
    count_file(s, sha256, changed);
}

static void report_dry_run_file(struct nl_tree_sink *s, const uint8_t sha256[NL_SHA256_LEN]) {
    struct nl_sink_file *f = &s->file;
    if (f->at.dir != NULL && !nl_sink_could_write(s, f->at.dir)) {
        return;
    }
    if (f->at.dir != NULL && S_ISREG(f->old.st_mode)) {
        struct nl_tree_attributes a = choose_attributes(s);
        const uint64_t inode[] = {f->old.st_dev, f->old.st_ino};
        if (!nl_tree_can_own(&s->policy, f->at.dir->fd, &a)) {
            errno = EPERM;
            warn_attribute_not_kept(s, "owner and group");
            return;
        }
        if (f->old.st_nlink > 1) {
            nl_tree_digests_add(&s->existing, inode, sizeof inode);
        }
    } else if (f->at.dir != NULL && !nl_sink_could_own(s, f->at.dir)) {
        return;
    }
    count_file(s, sha256, true);
}

static int install_new_file(struct nl_tree_sink *s, const uint8_t sha256[NL_SHA256_LEN]) {
    struct nl_sink_file *f = &s->file;
    struct nl_tree_attributes a = choose_attributes(s);
    bool replaces = S_ISREG(f->old.st_mode);
    const char *failed = replaces ? nl_tree_set_replacement(f->fd, &a, f->at.dir->fd, f->at.name)
                                  : nl_tree_set_attributes(f->fd, &a);
    if (failed != NULL && replaces) {
        warn_attribute_not_kept(s, failed);
        return NL_OK;
    }
    if (failed != NULL && nl_sink_rejects_new_entry(s, failed)) {
        return NL_OK;
    }
    count_file(s, sha256, true);
    int rv = nl_tree_batch_add(&s->batch, &f->at, f->temporary, f->fd, f->offset, s->name);
    f->fd = -1;
    return rv == NL_OK ? NL_OK : nl_sink_fail(s, "out of memory");
}

static int finish_file(struct nl_tree_sink *s, int rv) {
    nl_sink_close_file(s, false);
    // If the progress file records this file as incomplete, write a checkpoint immediately to
    // record it as complete.
    bool due = s->part.fd >= 0 && !s->incomplete &&
               (s->batch.bytes >= WAITING_BYTES_MAX || s->part.under_way[0] != '\0');
    return rv == NL_OK && (due || nl_tree_batch_is_full(&s->batch)) ? nl_sink_checkpoint(s) : rv;
}

// Completes a file whose content has fully arrived and been verified.
static int accept_file(struct nl_tree_sink *s, const uint8_t sha256[NL_SHA256_LEN]) {
    struct nl_sink_file *f = &s->file;
    if (s->options.out_fd >= 0) {
        count_file(s, sha256, true);
        return NL_OK;
    }
    if (f->old.st_mode != 0 || f->offset > SMALL) {
        stat_existing_file(f);  // its permissions may have been changed during the transfer
    }
    int rv = compare_existing_content(s, f->offset, sha256);
    if (rv == NL_OK && has_wanted_owner_and_mode(s)) {
        keep_existing_file(s, sha256);
    } else if (rv != NL_EIO && (s->options.dry_run || f->at.dir == NULL)) {
        report_dry_run_file(s, sha256);
    } else if (rv != NL_EIO) {
        return install_new_file(s, sha256);
    }
    return rv == NL_EIO ? rv : NL_OK;
}

// Reports that the current file is not accepted. Bytes that went to a stream cannot be taken back.
static int reject_file(struct nl_tree_sink *s, const char *why) {
    const char *result = "the file was not created";
    if (s->options.out_fd >= 0) {
        result = "do not use the output";
    } else if (s->file.old.st_mode != 0) {
        result = "the existing file was kept";
    }
    nl_sink_note(s, "%s; %s", why, result);
    return finish_file(s, NL_OK);
}

int nl_sink_end_file(struct nl_tree_sink *s, uint64_t size, const uint8_t *expected) {
    struct nl_sink_file *f = &s->file;
    uint8_t digest[NL_SHA256_LEN];
    bool ends_in_hole = size > f->offset;
    int rv = nl_sink_seek(s, size);
    if (rv != NL_OK || f->skipped) {
        return finish_file(s, rv);
    }
    if (expected != NULL && memcmp(expected, NL_TREE_WITHDRAWN, NL_SHA256_LEN) == 0) {
        return reject_file(s, "the source changed or could not be read");
    }
    nl_sha256_peek(f->hash, digest);
    if (expected != NULL && memcmp(digest, expected, sizeof digest) != 0 &&
        !NL_FAILPOINT("planted.digest_ignored")) {
        return reject_file(s, "the received data does not match the source (SHA-256)");
    }
    if (f->fd >= 0 && (ends_in_hole || size > SMALL) && ftruncate(f->fd, (off_t)size) != 0) {
        return finish_file(s, nl_sink_fail_entry(s, nl_sink_describe(s, errno)));
    }
    return finish_file(s, accept_file(s, digest));
}

int nl_sink_copy_file(struct nl_tree_sink *s, const struct nl_tree_location *from,
                      const uint8_t *sha256) {
    struct stat st;
    int fd = s->file.skipped ? -1 : open_existing(from);
    if (fd >= 0 && (fstat(fd, &st) != 0 || !S_ISREG(st.st_mode))) {
        close(fd);
        fd = -1;
        errno = EPERM;
    }
    if (fd < 0) {
        if (!s->file.skipped) {
            nl_sink_note_not_created(s, NULL);
        }
        return finish_file(s, NL_OK);
    }
    uint64_t size = (uint64_t)st.st_size, offset = 0, end = 0;
    int rv = NL_OK;
    while (rv == NL_OK && !s->file.skipped &&
           (offset = offset == end ? find_data_range(fd, offset, size, &end) : offset) < size) {
        ssize_t n = read_chunk(s, fd, offset, end);
        rv = n > 0 ? nl_sink_seek(s, offset)
                   : nl_sink_fail_entry(
                         s, n < 0 ? nl_sink_describe(s, errno) : "changed while it was read");
        rv = rv == NL_OK ? nl_sink_write_bytes(s, s->piece, (size_t)n) : rv;
        rv = rv == NL_OK ? call_busy_callback(s) : rv;
        offset += n > 0 ? (uint64_t)n : 0;
    }
    close(fd);
    return rv == NL_OK ? nl_sink_end_file(s, size, sha256) : finish_file(s, rv);
}

int nl_sink_keep_file(struct nl_tree_sink *s, uint64_t size, const uint8_t sha256[NL_SHA256_LEN]) {
    struct nl_sink_file *f = &s->file;
    if (!f->open || f->offset > 0 || f->fd >= 0) {
        return nl_sink_fail_damaged(s);
    }
    int rv = f->skipped ? NL_ENOTFOUND : compare_existing_content(s, size, sha256);
    if (rv == NL_EIO || f->skipped) {
        return finish_file(s, rv == NL_EIO ? rv : NL_OK);
    }
    if (rv == NL_OK && has_wanted_owner_and_mode(s)) {
        keep_existing_file(s, sha256);
    } else if (s->options.dry_run) {
        report_dry_run_file(s, sha256);
    } else if (rv == NL_OK) {
        // The content matches, but the owner or mode does not, so replace the file with a copy. A
        // change in place would also affect its hard links, and anyone who has it open for writing
        // would keep that access.
        return nl_sink_copy_file(s, &f->at, sha256);
    } else {
        nl_sink_note(s,
                     "not copied, because it changed after it was compared with the source; "
                     "run the copy again");
        return finish_file(s, NL_OK);
    }
    s->totals.bytes += f->room;
    return finish_file(s, NL_OK);
}
