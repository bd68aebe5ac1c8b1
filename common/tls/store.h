// Stores the certificates that a node receives through the cluster (`nodelink cert`). They are kept
// apart from the configured files, which belong to the operator and which the service may not
// write. A configured file overrides its stored copy only if it is newer and its content has
// changed. Any thread.
#ifndef NODELINK_COMMON_TLS_STORE_H
#define NODELINK_COMMON_TLS_STORE_H

#include <stddef.h>
#include <sys/types.h>

#define NL_TLS_STORED_SIZE 4096

// Sets the store's directory. Call this before the other functions, because the store is disabled
// until then. Later calls are ignored.
void nl_tls_store_use(const char *dir);
// Like nl_tls_store_use, but places a node's store next to its data directory, because the data
// directory itself may be emptied.
void nl_tls_store_use_beside(const char *data_dir);
// Creates the store's directory with this owner. An existing directory is not changed.
int nl_tls_store_create(uid_t uid, gid_t gid);
// Returns the file to read for the certificate (never key) file `path`: either `path`, or the
// stored copy, whose name is written to `stored`.
const char *nl_tls_store_path(const char *path, char stored[NL_TLS_STORED_SIZE]);
// Returns the store's directory if this process may not enter it, else NULL.
const char *nl_tls_store_denied(void);
// Reads the stored copy of `path`, also if it is not in use. *ret is owned. Fails like nl_fs_read.
int nl_tls_store_read_copy(const char *path, char **ret);
// Atomically stores `pem` as the replacement for `path`. On failure, returns an error such as
// NL_EIO or NL_EPERM, with a message in `text`.
int nl_tls_store_put(const char *path, const char *pem, char *text, size_t size);
// If the stored copy is in use, records the content of `path`, which releases up to 0.3.0 did not.
int nl_tls_store_pin(const char *path);
// Lets `path` override its stored copy by date alone. The copy stays on disk.
void nl_tls_store_unpin(const char *path);
// Deletes the stored copy, so that `path` itself is used again.
void nl_tls_store_drop(const char *path);

#endif
