// The CA in the directory that `nodelinkd init` made, and how the next one takes its place. Each
// step can be cut off: whoever opens it again goes on.
//
//   ca.pem, ca.key           the CA. While one takes over from another: both certificates, the new
//   one
//                            first. Behind the key stand certificates by which the CAs before vouch
//                            for this one.
//   ca-old.pem, ca-old.key   the one before, until it counts no more
#ifndef NODELINK_TOOLS_CERT_AUTHORITY_H
#define NODELINK_TOOLS_CERT_AUTHORITY_H

#include "common/tls/generate.h"

struct nl_authority {
    char *dir;
    struct nl_tls_pair ca;  // as in the files
    char *own;              // the CA's own certificate, PEM
    char *old;              // those of the CA before; NULL: none takes over
};

// NL_OK, or an error with a sentence. Takes dir. To be closed in every case.
int nl_authority_open(char *dir, struct nl_authority *ret, char *text, size_t size);
void nl_authority_close(struct nl_authority *authority);
// Makes a new CA, which the old one vouches for.
int nl_authority_replace(struct nl_authority *authority, char *text, size_t size);
// The old one is forgotten, with its key.
int nl_authority_forget(struct nl_authority *authority, char *text, size_t size);

#endif
