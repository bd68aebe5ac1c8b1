// Recognizes the CAs that a rotation has retired. Any thread.
//
// A node's chain contains the cross-certificates of earlier rotations, and the roots that the
// cluster still trusts. A cross-certificate that leads to none of these roots shows that its signer
// is retired. The signer is recognized by its key, so another certificate for that key is retired
// too. A *history* is a PEM text with such certificates, and with the roots that took over.
//
// All results are owned. They are "" if they have no certificate, and NULL if memory runs out.
#ifndef NODELINK_COMMON_TLS_RETIRED_H
#define NODELINK_COMMON_TLS_RETIRED_H

// Returns the history that a node's certificate file shows. `installed`: the file came from
// `nodelink cert`. Only then do cross-certificates count that are not backdated, because those of
// releases up to 0.3.0 look like those of a company's own CA.
char *nl_tls_retired_history(const char *chain, bool installed);
// Returns the certificates in `cas` that are not retired.
char *nl_tls_retired_remove(const char *cas, const char *history);
// Whether the first certificate in `chain` is from a retired CA, and not from a successor. The
// retired CA must be in `chain` or in `cas`.
bool nl_tls_retired_issued(const char *chain, const char *cas, const char *history);
// Returns the roots in `history` that are not retired.
char *nl_tls_retired_successors(const char *history);

#endif
