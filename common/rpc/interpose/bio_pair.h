// Overrides OpenSSL's BIO_new_bio_pair, through which gRPC passes all TLS records. The original
// keeps 34 KB of buffers for each connection. This one has a buffer only while it holds data.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_BIO_PAIR_H
#define NODELINK_COMMON_RPC_INTERPOSE_BIO_PAIR_H

#include <openssl/bio.h>

// Returns whether `bio` (which may be NULL) is half of such a pair. Calling this function also
// makes the linker include the override.
bool nl_bio_is_pair(const BIO *bio);

#endif
