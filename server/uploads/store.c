// The files of uploads, in DATA_DIR/uploads. A complete upload is named ID@CHECKSUM and is found
// again after a restart. An incomplete one is named .partial-XXXXXX and is deleted at the next
// start.
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "common/base/log.h"
#include "common/base/text.h"
#include "server/uploads/internal.h"

#define PARTIAL ".partial-"
enum { CHECKSUM_DIGITS = 16 };

static void upload_file_path(const struct nl_uploads *uploads, const char *name,
                             char out[PATH_MAX]) {
    snprintf(out, PATH_MAX, "%s/uploads/%s", nl_uploads_server(uploads)->settings->data_dir, name);
}

int nl_upload_file_create(const struct nl_uploads *uploads, char name[NL_UPLOAD_FILE_SIZE]) {
    char path[PATH_MAX];
    name[0] = '\0';
    upload_file_path(uploads, "", path);
    if (mkdir(path, 0700) != 0 && errno != EEXIST) {
        return -1;
    }
    upload_file_path(uploads, PARTIAL "XXXXXX", path);
    int fd = mkostemp(path, O_CLOEXEC);
    if (fd >= 0) {
        snprintf(name, NL_UPLOAD_FILE_SIZE, "%s", strrchr(path, '/') + 1);
    }
    return fd;
}

int nl_upload_file_open(struct nl_upload *u) {
    if (u->fd < 0) {
        char path[PATH_MAX];
        upload_file_path(u->uploads, u->file, path);
        u->fd = open(path, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    }
    return u->fd >= 0 ? 0 : errno;
}

void nl_upload_file_close(struct nl_upload *u) {
    if (u->fd >= 0) {
        close(u->fd);
        u->fd = -1;
    }
}

void nl_upload_file_publish(struct nl_upload *u) {
    char name[NL_UPLOAD_FILE_SIZE], from[PATH_MAX], to[PATH_MAX];
    snprintf(name, sizeof name, "%s@%016" PRIx64, u->id, nl_upload_sum(u));
    upload_file_path(u->uploads, u->file, from);
    upload_file_path(u->uploads, name, to);
    int error = nl_text_id_ok(u->id) ? 0 : EINVAL;
    if (error == 0 && rename(from, to) != 0) {
        error = errno;
    }
    if (error == 0) {
        memcpy(u->file, name, sizeof name);
    } else {
        nl_log(NL_LOG_WARN, "files", "cannot store an upload; this node will lose it at a restart",
               "upload", u->id, "error", strerror(error), NULL);
    }
}

bool nl_upload_file_is_published(const struct nl_upload *u) {
    return u->file[0] != '.';
}

void nl_upload_file_remove(const struct nl_upload *u) {
    char path[PATH_MAX];
    upload_file_path(u->uploads, u->file, path);
    unlink(path);
}

// ---- after a restart -------------------------------------------------------

static void load_stored_file(struct nl_uploads *uploads, int dir, const char *name) {
    char id[NL_UPLOAD_ID_SIZE];
    const char *at = strchr(name, '@');
    if (strncmp(name, PARTIAL, strlen(PARTIAL)) == 0) {
        unlinkat(dir, name, 0);
        return;
    }
    if (at == NULL || (size_t)(at - name) >= sizeof id || strlen(at + 1) != CHECKSUM_DIGITS) {
        return;
    }
    struct stat st;
    snprintf(id, sizeof id, "%.*s", (int)(at - name), name);
    int fd = openat(dir, name, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    bool usable = fd >= 0 && fstat(fd, &st) == 0 && S_ISREG(st.st_mode);
    if (!usable || !nl_upload_adopt(uploads, id, name, fd, (uint64_t)st.st_size)) {
        nl_log(NL_LOG_WARN, "files", "cannot open a stored upload", "file", name, NULL);
        if (fd >= 0) {
            close(fd);
        }
    }
}

void nl_upload_files_load(struct nl_uploads *uploads) {
    char path[PATH_MAX];
    upload_file_path(uploads, "", path);
    DIR *dir = opendir(path);
    if (dir == NULL) {
        return;
    }
    for (const struct dirent *e = readdir(dir); e != NULL; e = readdir(dir)) {
        load_stored_file(uploads, dirfd(dir), e->d_name);
    }
    closedir(dir);
}

bool nl_upload_file_matches(const struct nl_upload *u) {
    return strtoull(strchr(u->file, '@') + 1, NULL, 16) == nl_upload_sum(u);
}

// ---- in a worker thread ----------------------------------------------------

bool nl_upload_file_hash(const struct nl_upload *u, uint64_t offset, size_t len) {
    uint8_t *piece = malloc(NL_UPLOAD_PIECE_MAX);
    size_t done = 0;
    while (piece != NULL && done < len) {
        size_t want = len - done < NL_UPLOAD_PIECE_MAX ? len - done : NL_UPLOAD_PIECE_MAX;
        ssize_t n = pread(u->fd, piece, want, (off_t)(offset + done));
        if (n > 0) {
            XXH3_64bits_update(u->sum, piece, (size_t)n);
            done += (size_t)n;
        } else if (n == 0 || errno != EINTR) {
            break;
        }
    }
    free(piece);
    return done == len;
}

bool nl_upload_file_sync(const struct nl_upload *u) {
    char path[PATH_MAX];
    upload_file_path(u->uploads, "", path);
    int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool ok = dir >= 0 && fsync(u->fd) == 0 && fsync(dir) == 0;
    if (dir >= 0) {
        close(dir);
    }
    return ok;
}
