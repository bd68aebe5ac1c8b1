// ControlService: installs renewed certificates on this node, sent by the holder of the CA's key.
// The node's keys stay here. A certificate must have the same key, names and usages as before, and
// a new CA must be cross-signed by a trusted one, so an admin token alone cannot introduce a CA.
// All work on the files is done in the thread pool (server/base/tls_jobs.h).
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/tls/cross_sign.h"
#include "common/tls/renew.h"
#include "common/tls/store.h"
#include "common/tls/tls_files.h"
#include "server/auth/issuer.h"
#include "server/auth/node_tls.h"
#include "server/control/control.h"

enum { FILES = 3, CA = 0, CERT, ISSUER };
enum { TEXT_SIZE = 600 };

// This node's certificate files. They are listed in the order in which they are written, which
// keeps them consistent after a crash at any point.
struct set {
    const char *path[FILES];  // from the settings; NULL: not used
    char *pem[FILES];         // owned
    bool came[FILES];         // the file's certificate was installed through the cluster
};

static void load_cert_set(const struct nl_settings *s, struct set *ret) {
    *ret = (struct set){.path = {s->tls_ca_file, s->tls_cert_file, s->tls_issuer_cert_file}};
    for (int i = 0; i < FILES; i++) {
        char stored[NL_TLS_STORED_SIZE];
        const char *path = ret->path[i] != NULL ? nl_tls_store_path(ret->path[i], stored) : NULL;
        ret->came[i] = path != ret->path[i];
        ret->pem[i] = nl_node_tls_read_certs(ret->path[i]);
    }
}

static void free_cert_set(struct set *set) {
    for (int i = 0; i < FILES; i++) {
        free(set->pem[i]);
    }
}

// Returns why the new certificates are refused, or NULL.
static const char *validate_new_certs(const struct set *set, const char *const new[FILES]) {
    const char *ca = new[CA][0] != '\0' ? new[CA] : set->pem[CA];
    const char *cert = new[CERT][0] != '\0' ? new[CERT] : set->pem[CERT];
    for (int i = 0; i < FILES; i++) {
        if (new[i][0] != '\0' && set->pem[i] == NULL) {
            return "no such certificate is configured on it";
        }
    }
    return (new[CERT][0] != '\0' && !nl_tls_is_renewal(set->pem[CERT], cert)) ||
                   (new[ISSUER][0] != '\0' && !nl_tls_is_renewal(set->pem[ISSUER], new[ISSUER]))
               ? "the new certificate differs from the current one in key, name or usage"
           : ca != NULL && cert != NULL && !nl_tls_is_issued_by(cert, ca)
               ? "its certificate would no longer be from a CA that it trusts"
           : new[CA][0] != '\0' && !nl_tls_cross_sign_allows(set->pem[CA], cert, ca)
               ? "the new certificate is not from a CA that it trusts"
               : NULL;
}

// Verifies the new certificates as the other nodes and the hosts will. They may trust the current
// CAs or the new ones. Returns false with a message.
static bool verify_new_certs(const struct nl_settings *s, const struct set *set,
                             const char *const new[FILES], char *text, size_t size) {
    const char *ca = new[CA][0] != '\0' ? new[CA] : set->pem[CA];
    const char *cert = new[CERT][0] != '\0' ? new[CERT] : set->pem[CERT];
    const struct nl_tls_peer before = {
        .ca = set->pem[CA], .ca_name = "tls-ca-file", .usages = NL_TLS_AS_NODE};
    const struct nl_tls_peer after = {.ca = ca, .ca_name = "tls-ca-file", .usages = NL_TLS_AS_NODE};
    char why[400];
    if (set->pem[CA] == NULL || cert == NULL) {
        snprintf(text, size, "its tls-ca-file or tls-cert-file can't be read");
        return false;
    }
    // The dates of the current CA do not matter: a node that missed a rotation must catch up.
    if (nl_tls_verify(cert, &after, why, sizeof why) != NL_TLS_ACCEPTED ||
        nl_tls_verify(cert, &before, why, sizeof why) == NL_TLS_REJECTED) {
        nl_text_format(text, size, "the new certificate %s", why);
        return false;
    }
    // An issuer that is already unusable must not block the renewal of the node's certificate.
    return new[ISSUER][0] == '\0' ||
           nl_node_tls_check_issuer(s, new[ISSUER], ca, text, size) == NL_TLS_ACCEPTED ||
           nl_node_tls_check_issuer(s, NULL, NULL, why, sizeof why) != NL_TLS_ACCEPTED;
}

static int store_new_certs(const struct set *set, const char *const new[FILES], char *text,
                           size_t size) {
    int rv = NL_OK;
    for (int i = 0; rv == NL_OK && i < FILES; i++) {
        rv = new[i][0] != '\0' ? nl_tls_store_put(set->path[i], new[i], text, size) : NL_OK;
    }
    return rv;
}

// Restores the previous certificates, because a node cannot start with unusable ones. The caller
// holds the files.
static void restore_old_certs(const struct set *set, const char *const new[FILES]) {
    char ignored[TEXT_SIZE];
    for (int i = FILES - 1; i >= 0; i--) {
        if (new[i][0] != '\0' && set->came[i]) {
            nl_tls_store_put(set->path[i], set->pem[i], ignored, sizeof ignored);
        } else if (new[i][0] != '\0') {
            nl_tls_store_drop(set->path[i]);
        }
    }
    (void)nl_tls_files_read_held(ignored, sizeof ignored);
}

// Returns false with a message.
static bool install_new_certs(const struct nl_settings *s, const struct set *set,
                              const char *const new[FILES], char *text, size_t size) {
    const char *why = validate_new_certs(set, new);
    if (why != NULL) {
        snprintf(text, size, "%s", why);
        return false;
    }
    if (!verify_new_certs(s, set, new, text, size)) {
        return false;
    }
    nl_tls_files_hold();
    bool ok = store_new_certs(set, new, text, size) == NL_OK &&
              nl_tls_files_read_held(text, size) == NL_OK;
    if (!ok) {
        restore_old_certs(set, new);
    }
    nl_tls_files_release();
    return ok;
}

// Reloads the certificates in the components that cache them. Other components check for new ones
// at each new connection.
static int reload_certs(struct nl_server *server, char *text, size_t size) {
    int rv = nl_issuer_reload(server->issuer, text, size);
    if (rv != NL_OK || server->cluster == NULL) {
        return rv;
    }
    return nl_cluster_reload_tls(server->cluster, text, size);
}

static char *pem_or_empty(const struct set *set, int file) {
    return set->pem[file] != NULL ? set->pem[file] : nl_message_text("");
}

static void reply_with_certs(struct nl_server *server, struct nl_rpc_call *call,
                             const struct set *set) {
    Nodelink__V1__CertifyReply reply = NODELINK__V1__CERTIFY_REPLY__INIT;
    Nodelink__V1__ReplyHeader header;
    nl_control_header(server, &header);
    header.stale = true;
    reply.header = &header;
    reply.ca = pem_or_empty(set, CA);
    reply.certificate = pem_or_empty(set, CERT);
    reply.issuer = pem_or_empty(set, ISSUER);
    nl_rpc_call_reply(call, &reply.base);
}

// A slow installation can outlast the caller's connection. If the retry installed the certificates
// again, it would fail in the same way. Only the running job uses control->installed_certs.
static bool needs_install(const struct nl_control *control, const struct set *set,
                          const char *const new[FILES]) {
    static const Nodelink__V1__CertifyRequest NONE = NODELINK__V1__CERTIFY_REQUEST__INIT;
    const Nodelink__V1__CertifyRequest *last = &NONE;
    if (control->installed_certs != NULL) {
        last = (const void *)control->installed_certs;
    }
    const char *const installed[FILES] = {last->ca, last->certificate, last->issuer};
    for (int i = 0; i < FILES; i++) {
        if (new[i][0] != '\0' && (!set->came[i] || strcmp(new[i], installed[i]) != 0)) {
            return true;
        }
    }
    return false;
}

// ---- the steps of a request, last to first -----------------------------------

enum outcome { UNCHANGED, INSTALLED, REJECTED };

struct certify {
    struct nl_tls_job job;  // must be first
    struct nl_control_op *op;
    struct nl_server *server;
    const char *new[FILES];  // from the request; "": unchanged
    struct set set;
    enum outcome outcome;
    char why[TEXT_SIZE];  // of REJECTED
    char issuer_error[sizeof((struct nl_figures *)NULL)->issuer_error];
};

static bool finish_request(struct nl_tls_job *job) {
    struct certify *c = (struct certify *)job;
    struct nl_control_op *op = c->op;
    if (c->outcome != UNCHANGED) {
        nl_rpc_message_free(op->control->installed_certs);
        op->control->installed_certs = NULL;
    }
    if (c->outcome == INSTALLED) {
        op->control->installed_certs = op->request;
        op->request = NULL;
        memcpy(c->server->figures.issuer_error, c->issuer_error, sizeof c->issuer_error);
        nl_log(NL_LOG_INFO, "node", "new certificates installed; new connections use them", "peer",
               nl_rpc_call_peer(op->call), NULL);
    }
    if (c->outcome == REJECTED) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "node %s rejected the new certificates: %s", c->server->settings->node_name,
                        c->why);
    } else if (c->server->cluster == NULL) {
        nl_control_fail(op->call, NL_RPC_UNAVAILABLE, "unknown: this node is stopping");
    } else {
        reply_with_certs(c->server, op->call, &c->set);
    }
    free_cert_set(&c->set);
    free(c);
    nl_control_op_free(op);
    return true;
}

// Retiring a CA cannot be undone, so it waits until all components have accepted the certificates.
static void confirm_in_pool(struct nl_tls_job *job) {
    struct certify *c = (struct certify *)job;
    const struct nl_settings *s = c->server->settings;
    nl_node_tls_record_retired();
    nl_node_tls_check_issuer(s, NULL, NULL, c->issuer_error, sizeof c->issuer_error);
    free_cert_set(&c->set);
    load_cert_set(s, &c->set);
}

static bool on_restored(struct nl_tls_job *job) {
    char ignored[TEXT_SIZE];
    (void)reload_certs(((struct certify *)job)->server, ignored, sizeof ignored);
    return finish_request(job);
}

static void restore_in_pool(struct nl_tls_job *job) {
    const struct certify *c = (struct certify *)job;
    nl_tls_files_hold();
    restore_old_certs(&c->set, c->new);
    nl_tls_files_release();
}

static bool on_install_done(struct nl_tls_job *job) {
    struct certify *c = (struct certify *)job;
    if (c->outcome != INSTALLED) {
        return finish_request(job);
    }
    if (reload_certs(c->server, c->why, sizeof c->why) == NL_OK) {
        job->work = confirm_in_pool;
        job->done = finish_request;
    } else {
        c->outcome = REJECTED;
        job->work = restore_in_pool;
        job->done = on_restored;
    }
    return false;
}

static void install_in_pool(struct nl_tls_job *job) {
    struct certify *c = (struct certify *)job;
    const struct nl_settings *s = c->server->settings;
    load_cert_set(s, &c->set);
    if (needs_install(c->server->control, &c->set, c->new)) {
        bool ok = install_new_certs(s, &c->set, c->new, c->why, sizeof c->why);
        c->outcome = ok ? INSTALLED : REJECTED;
    }
}

void nl_control_certify(struct nl_control_op *op) {
    struct nl_server *server = op->control->server;
    const Nodelink__V1__CertifyRequest *request = (const void *)op->request;
    struct certify *c = malloc(sizeof *c);
    if (c == NULL) {
        nl_control_no_memory(op->call);
        nl_control_op_free(op);
        return;
    }
    *c = (struct certify){.job = {.work = install_in_pool, .done = on_install_done},
                          .op = op,
                          .server = server,
                          .new = {request->ca, request->certificate, request->issuer}};
    nl_tls_jobs_add(&server->tls_jobs, server->loop, &c->job);
}
