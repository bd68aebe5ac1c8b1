// Files: whole reads with a limit, atomic durable writes (write to a temporary file in
// the same directory, fsync, rename, fsync the directory), private directories, lock files.
#ifndef NODELINK_COMMON_BASE_FS_H
#define NODELINK_COMMON_BASE_FS_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

struct stat;

// Something other than a file (a pipe, a device) is there: it can be read once, and to open it may
// wait for ever.
bool nl_fs_is_special(const char *path);
// *ret is owned, NUL-terminated beyond *ret_len. NL_ENOTFOUND, NL_ETOOBIG, NL_EIO, NL_EPERM.
int nl_fs_read(const char *path, size_t limit, char **ret, size_t *ret_len);
// Group and others may do nothing with it, or it is one of mode 0440 that belongs to root or to us.
bool nl_fs_is_private(const struct stat *st);
// As nl_fs_read, of a private file: NL_EPERM too if it is not, and then *ret_mode is its mode
// (permission bits), else 0.
int nl_fs_read_private(const char *path, size_t limit, char **ret, size_t *ret_len,
                       mode_t *ret_mode);
// The only line without its newline and trailing blanks: for token files. As nl_fs_read_private;
// NL_EINVAL: there is none, or more than one.
int nl_fs_read_secret(const char *path, char **ret);
// What to say behind the path when that failed: "holds no secret, or more than one line; ...".
const char *nl_fs_secret_problem(const char *path, int err);
// Saves a file whose name the program chose (NL_OUTFILE_OWN in outfile.h). NL_EEXIST: the name
// leads to a device, FIFO or socket, which is left unchanged.
int nl_fs_write_atomic(const char *path, const void *data, size_t len, mode_t mode);
// Makes nl_fs_write_atomic call `writer` instead. Call it before other threads write files.
typedef int (*nl_fs_writer)(const char *path, const void *data, size_t len, mode_t mode);
void nl_fs_set_atomic_writer(nl_fs_writer writer);
// The same for another user, whose the file is from its first moment on. For root.
int nl_fs_write_for(const char *path, const void *data, size_t len, mode_t mode, uid_t uid,
                    gid_t gid);
// mkdir -p with this mode for the parts it makes.
int nl_fs_mkdirs(const char *path, mode_t mode);
// The same for a service that runs as another user: missing parents get mode 0755, and the umask
// has no effect. Changes the umask meanwhile, so no other thread may create files.
int nl_fs_mkdirs_for_service(const char *path, mode_t mode);
// Takes an exclusive lock on path (made if missing) for the life of *ret_fd; NL_EBUSY if held,
// then *ret_holder is the pid written in it (0: not known).
int nl_fs_lock(const char *path, int *ret_fd, pid_t *ret_holder);
// fsync of a directory.
int nl_fs_sync_dir(const char *path);
// Free bytes for unprivileged users on the file system of path.
int nl_fs_free_bytes(const char *path, uint64_t *ret);

#endif
