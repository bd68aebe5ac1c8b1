#include "agent/supervisor/safeguards/checksums.h"

#include <errno.h>
#include <linux/magic.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>
#include <xxhash.h>

#include "agent/supervisor/disk/calls.h"

enum {
    BLOCK = 4096,
    GROUP_BLOCKS = 16,       // handled with one read or write
    SKIP_BLOCKS_MAX = 1024,  // bounds the time of one call
};
#define NO_BLOCK UINT64_MAX

// In this machine's byte order. An entry of zeros covers nothing.
struct entry {
    uint16_t from, to;  // the part of the block that the hash covers
    uint32_t hash;
};

// Returns the number of bytes that were read. An error counts as the end of the file.
static size_t read_at(int fd, void *data, size_t len, uint64_t offset) {
    ssize_t n = fd >= 0 ? pread(fd, data, len, (off_t)offset) : 0;
    return n > 0 ? (size_t)n : 0;
}

// `data` is the byte at `from`.
static struct entry make_entry(uint64_t block, size_t from, size_t to, const uint8_t *data) {
    return (struct entry){(uint16_t)from, (uint16_t)to, (uint32_t)XXH64(data, to - from, block)};
}

// `data` holds the first `len` bytes of the block.
static bool matches(struct entry e, uint64_t block, const uint8_t *data, size_t len) {
    return e.from < e.to && e.to <= len &&
           make_entry(block, e.from, e.to, data + e.from).hash == e.hash;
}

uint64_t sup_checksums_offset(uint64_t base) {
    return base / BLOCK * sizeof(struct entry);
}

// ---- writing -----------------------------------------------------------------

// Returns the entry for a block after `len` bytes were written at `offset`, which is inside it. An
// entry that no longer matches is kept, so that new output cannot hide the damage.
static struct entry extend_entry(struct sup_checked_file file, uint64_t offset, const uint8_t *data,
                                 size_t len) {
    uint8_t stored[BLOCK];
    struct entry old = {0};
    uint64_t block = offset / BLOCK;
    size_t from = offset % BLOCK, to = from + len;
    read_at(file.checksums, &old, sizeof old, sup_checksums_offset(offset));
    if (old.to == 0) {
        return make_entry(block, from, to, data);
    }
    size_t n = read_at(file.output, stored, to, block * BLOCK);
    if (old.to < from || n < to || !matches(old, block, stored, n)) {
        return old;
    }
    return make_entry(block, old.from, to, stored + old.from);
}

bool sup_checksums_add(struct sup_checked_file file, uint64_t offset, const uint8_t *data,
                       size_t len) {
    while (len > 0) {
        struct entry entries[GROUP_BLOCKS + 1];
        uint64_t position = sup_checksums_offset(offset);
        size_t count = 0;
        while (len > 0 && count < GROUP_BLOCKS + 1) {
            size_t n = MIN(len, BLOCK - offset % BLOCK);
            entries[count++] = offset % BLOCK == 0 ? make_entry(offset / BLOCK, 0, n, data)
                                                   : extend_entry(file, offset, data, n);
            offset += n;
            data += n;
            len -= n;
        }
        size_t size = count * sizeof *entries;
        if (nl_disk_pwrite(file.checksums, entries, size, (off_t)position) != (ssize_t)size) {
            return false;
        }
    }
    return true;
}

// ---- reading -----------------------------------------------------------------

uint64_t sup_checksums_output_size(int checksums) {
    struct stat st;
    struct entry last = {0};
    if (fstat(checksums, &st) != 0 || (size_t)st.st_size < sizeof last) {
        return 0;
    }
    uint64_t block = (uint64_t)st.st_size / sizeof last - 1;
    read_at(checksums, &last, sizeof last, block * sizeof last);
    return last.to > 0 ? block * BLOCK + last.to : 0;
}

// A power loss can take entries away, so only a change since the boot counts.
bool sup_checksums_are_required(const struct stat *dir, int checksums) {
    struct stat changed = *dir;
    struct timespec up;
    if ((dir->st_mode & SUP_CHECKSUMS_REQUIRED) == 0 || clock_gettime(CLOCK_BOOTTIME, &up) != 0 ||
        (checksums >= 0 && fstat(checksums, &changed) != 0)) {
        return false;
    }
    return changed.st_ctime >= time(NULL) - up.tv_sec;
}

static bool is_zero(const uint8_t *data, size_t from, size_t to) {
    for (size_t i = from; i < to; i++) {
        if (data[i] != 0) {
            return false;
        }
    }
    return from < to;
}

// Whether nothing was ever written at `offset`. Other file systems than these, such as ZFS, may
// store written zeros as a hole.
static bool is_hole(int fd, uint64_t offset) {
    static const uint32_t TYPES[] = {EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC,
                                     TMPFS_MAGIC, OVERLAYFS_SUPER_MAGIC};
    struct statfs fs;
    off_t data = lseek(fd, (off_t)offset, SEEK_DATA);
    bool hole = data < 0 ? errno == ENXIO : (uint64_t)data > offset;
    if (!hole || fstatfs(fd, &fs) != 0) {
        return false;
    }
    for (size_t i = 0; i < sizeof TYPES / sizeof *TYPES; i++) {
        if ((uint32_t)fs.f_type == TYPES[i]) {
            return true;
        }
    }
    return false;
}

// Checks the block for a reader that starts at `offset`. `data` holds its first `len` bytes.
static bool is_damaged(struct sup_checked_file file, struct entry e, uint64_t offset,
                       const uint8_t *data, size_t len) {
    size_t from = offset % BLOCK;
    if (file.required && (e.to == 0 || from < e.from)) {
        return from < len;
    }
    if (e.to == 0) {
        return is_zero(data, from, len) && is_hole(file.output, offset);
    }
    // Zeros before the covered part remain if the checksum file was emptied too.
    return !matches(e, offset / BLOCK, data, len) || is_zero(data, from, e.from);
}

// Returns the first damaged block among `count` blocks, from that of `offset` on, or NO_BLOCK.
static uint64_t find_damage(struct sup_checked_file file, uint64_t offset, size_t count) {
    uint8_t data[GROUP_BLOCKS * BLOCK];
    struct entry entries[GROUP_BLOCKS] = {0};
    uint64_t first = offset / BLOCK;
    // The entries come first, because the supervisor may be appending.
    read_at(file.checksums, entries, count * sizeof *entries, sup_checksums_offset(offset));
    size_t len = read_at(file.output, data, count * BLOCK, first * BLOCK);
    for (size_t i = 0; i < count; i++) {
        size_t n = len > i * BLOCK ? MIN(len - i * BLOCK, BLOCK) : 0;
        uint64_t at = i == 0 ? offset : (first + i) * BLOCK;
        if (is_damaged(file, entries[i], at, data + i * BLOCK, n)) {
            return first + i;
        }
    }
    return NO_BLOCK;
}

// Returns the offset behind the damage that includes `block`. The first block after a hole belongs
// to it, because that block can begin with a part of the hole.
static uint64_t skip_damage(struct sup_checked_file file, uint64_t block) {
    for (int i = 0; i < SKIP_BLOCKS_MAX; i++) {
        off_t next = lseek(file.output, (off_t)(block * BLOCK), SEEK_DATA);
        if (next < 0 && errno == ENXIO) {
            next = lseek(file.output, 0, SEEK_END);
        }
        if (next > 0 && (uint64_t)next / BLOCK > block) {
            block = (uint64_t)next / BLOCK;
        }
        block++;
        if (find_damage(file, block * BLOCK, 1) == NO_BLOCK) {
            break;
        }
    }
    return block * BLOCK;
}

bool sup_checksums_verify(struct sup_checked_file file, uint64_t offset, size_t len,
                          uint64_t *ret_resume) {
    const uint64_t end = offset + len;
    while (offset < end) {
        size_t count = MIN((end - 1) / BLOCK - offset / BLOCK + 1, GROUP_BLOCKS);
        uint64_t block = find_damage(file, offset, count);
        if (block != NO_BLOCK) {
            block = find_damage(file, offset, count);  // an entry may have been read half written
        }
        if (block != NO_BLOCK) {
            *ret_resume = skip_damage(file, block);
            return false;
        }
        offset = (offset / BLOCK + count) * BLOCK;
    }
    return true;
}
