#include "tools/output/files.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/outfile.h"

enum { NAME_SIZE = 256 };

static const char PREVIOUS[] = "@previous";
static const char *const STREAM_SUFFIXES[] = {"", "@stderr"}, *const ENDS[] = {"@partial", ""};

int nl_run_files_open(const char *path) {
    int rv = nl_fs_mkdirs(path, 0700);
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 && rv != NL_OK && errno == ENOENT) {
        errno = EACCES;
    }
    return fd;
}

static int write_piece(void *user, const uint8_t *data, size_t len) {
    return nl_outfile_write(user, data, len);
}

static int write_file(int folder, const char *name, struct nl_spool *spool,
                      const struct nl_kept *kept) {
    static const struct nl_outfile_options options = {.kind = NL_OUTFILE_OWN, .no_sync = true};
    struct nl_outfile out;
    int rv = nl_outfile_open(&out, folder, name, &options);
    rv = rv == NL_OK ? nl_spool_read(spool, kept, write_piece, &out) : rv;
    rv = rv == NL_OK ? nl_outfile_commit(&out) : rv;
    nl_outfile_close(&out);
    return rv;
}

static int remove_earlier_file(int folder, const char *name) {
    if (nl_outfile_is_special(folder, name) || unlinkat(folder, name, 0) == 0 || errno == ENOENT ||
        errno == EISDIR) {
        return NL_OK;
    }
    return nl_err_from_errno(errno);
}

static int rename_earlier_file(int folder, const char *name, const char *previous) {
    struct stat st;
    if (fstatat(folder, name, &st, 0) != 0 || !S_ISREG(st.st_mode)) {
        return NL_OK;
    }
    if (nl_outfile_is_special(folder, previous)) {
        return NL_EEXIST;
    }
    return renameat(folder, name, folder, previous) == 0 ? NL_OK : nl_err_from_errno(errno);
}

bool nl_run_files_exist(int folder, const char *agent, bool complete) {
    for (int stream = 0; stream < NL_N_STREAMS; stream++) {
        char name[NAME_SIZE];
        struct stat st;
        snprintf(name, sizeof name, "%s%s%s", agent, STREAM_SUFFIXES[stream], ENDS[complete]);
        if (fstatat(folder, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode) &&
            st.st_size > 0) {
            return true;
        }
    }
    return false;
}

int nl_run_files_write(int folder, const char *agent, struct nl_spool *spool,
                       const struct nl_kept *kept, bool complete) {
    int rv = NL_OK;
    for (int stream = 0; stream < NL_N_STREAMS; stream++) {
        for (int whole = 0; whole < 2; whole++) {
            char name[NAME_SIZE], previous[NAME_SIZE + sizeof PREVIOUS];
            snprintf(name, sizeof name, "%s%s%s", agent, STREAM_SUFFIXES[stream], ENDS[whole]);
            snprintf(previous, sizeof previous, "%s%s", name, PREVIOUS);
            bool wanted = kept != NULL && whole == complete &&
                          (stream == NL_STDOUT || kept[stream].bytes > 0);
            int one;
            if (wanted) {
                one = write_file(folder, name, spool, &kept[stream]);
            } else if (kept == NULL || (whole && !complete)) {
                one = rename_earlier_file(folder, name, previous);
            } else {
                one = remove_earlier_file(folder, name);
            }
            rv = rv == NL_OK ? one : rv;
        }
    }
    return rv;
}
