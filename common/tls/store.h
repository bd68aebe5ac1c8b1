// Certificates that reach a node over the cluster (`nodelink cert`) are kept apart from the files
// that its settings name: those belong to who set the node up, and a service may not write them. Of
// the two the one that was written last counts. Any thread.
#ifndef NODELINK_COMMON_TLS_STORE_H
#define NODELINK_COMMON_TLS_STORE_H

#include <stddef.h>

#define NL_TLS_STORED_SIZE 4096

// Where they are. Before anything is read; later calls change nothing. Without it there are none.
void nl_tls_store_use(const char *dir);
// The file to read for `path`, of certificates, never of a key: that, or another one, whose name is
// in `stored`.
const char *nl_tls_store_path(const char *path, char stored[NL_TLS_STORED_SIZE]);
// From now on `pem` counts for `path`. Whole or not at all, also after a crash. NL_EIO, NL_EPERM
// ... with a sentence.
int nl_tls_store_put(const char *path, const char *pem, char *text, size_t size);
// From now on the file at `path` counts itself.
void nl_tls_store_drop(const char *path);

#endif
