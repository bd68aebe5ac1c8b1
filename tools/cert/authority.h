// The CA in the directory that `nodelinkd init` created, and its rotation. Each step may be
// interrupted, and the next open resumes it.
//
//   ca.pem, ca.key          The CA. During a rotation, ca.pem has the new certificate and then
//                           the old ones. The key is followed by the certificates with which
//                           earlier CAs cross-sign this one.
//   ca-old.pem, ca-old.key  The previous CA, until it is retired. If the CA was replaced again
//                           during a rotation, ca-old.pem lists all CAs to retire.
//   ca-moved.pem            The new CA's certificate, once the first step has reached all nodes.
#ifndef NODELINK_TOOLS_CERT_AUTHORITY_H
#define NODELINK_TOOLS_CERT_AUTHORITY_H

#include "common/tls/generate.h"

struct nl_authority {
    char *dir;
    struct nl_tls_pair ca;  // the contents of ca.pem and ca.key
    char *own;              // the CA's own certificate, PEM
    char *old;              // the previous CA's certificates; NULL: no rotation in progress
};

// Returns NL_OK, or an error with a message. Takes ownership of `dir`. Close *ret in every case.
int nl_authority_open(char *dir, struct nl_authority *ret, char *text, size_t size);
void nl_authority_close(struct nl_authority *authority);
// Creates a new CA in memory, cross-signed by the current one. Free *ret in every case.
int nl_authority_prepare(const struct nl_authority *authority, uint64_t now_s,
                         struct nl_tls_pair *ret, char *text, size_t size);
// Writes the CA from nl_authority_prepare to the directory, which starts the rotation.
int nl_authority_replace(struct nl_authority *authority, const struct nl_tls_pair *next, char *text,
                         size_t size);
// Records that the first step has reached all nodes.
int nl_authority_mark_moved(const struct nl_authority *authority, char *text, size_t size);
bool nl_authority_has_moved(const struct nl_authority *authority);
// Whether the cross-certificates of one more CA would still lead to the oldest trusted CA.
bool nl_authority_can_replace(const struct nl_authority *authority);
// Deletes the old CA and its key.
int nl_authority_forget(struct nl_authority *authority, char *text, size_t size);

#endif
