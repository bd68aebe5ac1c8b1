// Makes certificates: a CA of one's own, and what it signs. Keys are EC P-256. Any thread.
#ifndef NODELINK_COMMON_TLS_GENERATE_H
#define NODELINK_COMMON_TLS_GENERATE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// In the certificate of every node: who checks it for this name may be sent to any of them.
#define NL_TLS_ANY_NODE "nodelink"
#define NL_TLS_NAME_MAX 64  // bytes (RFC 5280, ub-common-name)
#define NL_TLS_DAYS_MAX 36500

// PEM texts; owned.
struct nl_tls_pair {
    char *cert, *key;
};
void nl_tls_pair_free(struct nl_tls_pair *pair);  // wipes the key

struct nl_tls_request;  // tls_issue.h

struct nl_tls_order {
    const char *name;          // the subject's common name
    const char *const *hosts;  // names and IP addresses that it is for
    size_t n_hosts;
    const char *uri;  // another name of the subject; or NULL
    bool is_ca;
    bool clients_only;  // neither it nor what it signs passes as a server's
    uint32_t days;
    uint64_t now_s;  // from when on they count, by the wall clock; 0: this host's
    const struct nl_tls_request *request;  // whose key it is for; NULL: a new one is made
};
// Signed by `ca`, or by itself where that is NULL. Behind a certificate for hosts stands its CA's:
// who joins the cluster learns it there (tls_root.h); behind one for a client, too: its CA may be
// one that others don't know. For a request there is no ret->key. NL_EINVAL with a sentence: a
// name, a host, the request or the CA doesn't fit; NL_EPERM with one: the CA may sign no other CA;
// NL_ENOMEM.
int nl_tls_generate(const struct nl_tls_order *order, const struct nl_tls_pair *ca,
                    struct nl_tls_pair *ret, char *error_text, size_t error_size);

#endif
