#include "common/tls/issue.h"

#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/tls/csr.h"
#include "common/tls/verify.h"

static int generate_and_verify(const struct nl_tls_order *order, const struct nl_tls_pair *ca,
                               bool root_unknown, struct nl_tls_pair *ret, char *text,
                               size_t size) {
    const struct nl_tls_peer peer = {
        .ca = ca->cert,
        .ca_name = "the CA's certificate file",
        .usages = order->n_hosts > 0 ? NL_TLS_AS_NODE : NL_TLS_AS_CLIENT,
        .root_unknown = root_unknown};
    char why[400];
    int rv = nl_tls_generate(order, ca, ret, text, size);
    if (rv != NL_OK) {
        return rv;
    }
    enum nl_tls_result result = order->is_ca ? nl_tls_verify_issuer(ret, &peer, why, sizeof why)
                                             : nl_tls_verify(ret->cert, &peer, why, sizeof why);
    if (result == NL_TLS_ACCEPTED) {
        return NL_OK;
    }
    nl_text_format(text, size, "the %s from this CA %s", order->is_ca ? "issuer" : "certificate",
                   why);
    nl_tls_pair_free(ret);
    return NL_EPERM;
}

int nl_tls_issue_verified(const struct nl_tls_order *order, const struct nl_tls_pair *ca,
                          bool root_unknown, struct nl_tls_pair *ret, char *text, size_t size) {
    int rv = generate_and_verify(order, ca, root_unknown, ret, text, size);
    if (rv != NL_EPERM || order->n_hosts < 2 ||
        strcmp(order->hosts[order->n_hosts - 1], NL_TLS_ANY_NODE) != 0) {
        return rv;
    }
    struct nl_tls_order own_names = *order;
    own_names.n_hosts--;
    return generate_and_verify(&own_names, ca, root_unknown, ret, text, size);
}
