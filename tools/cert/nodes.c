#include "tools/cert/nodes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/contexts/node_file.h"
#include "common/proto/clocks.h"
#include "common/tls/renew.h"
#include "tools/cluster/node_change.h"

enum { TRIES = 3, RETRY_MS = 100 };

static bool call_certify(const struct nl_cli *cli, struct nl_cert_node *node,
                         const Nodelink__V1__CertifyRequest *request) {
    struct nl_client_call call = {.method = "Certify",
                                  .request = &request->base,
                                  .repeat = NL_CLIENT_IDEMPOTENT,
                                  .only = node->address};
    struct nl_client_error error;
    Nodelink__V1__CertifyReply *reply = NULL;
    node->may_have_installed = false;
    // The client does not repeat a call to one node, but a busy node can miss a handshake.
    for (int i = 0; i < TRIES; i++) {
        reply = nl_cli_try(cli, NULL, &call, &error);
        nl_cli_disconnect(cli);  // the CA file may change before the next call
        if (reply == NULL && error.outcome == NL_CLIENT_UNKNOWN &&
            request->certificate[0] != '\0') {
            node->may_have_installed = true;
        }
        if (reply != NULL || error.code != NL_RPC_UNAVAILABLE) {
            break;
        }
        call.delay_ms = RETRY_MS;
    }
    if (reply == NULL) {
        snprintf(node->why, sizeof node->why, "%s", error.text);
    } else {
        nl_rpc_message_free((ProtobufCMessage *)node->has);
        node->has = reply;
        node->why[0] = '\0';
    }
    return reply != NULL;
}

static void remember_time(struct nl_cert_nodes *nodes, uint64_t time_ms) {
    if (time_ms <= NL_CLOCKS_TIME_MS_MAX) {
        nodes->time_ms = time_ms;
        nodes->mono_ms = nl_clock_mono_ms();
    }
}

uint64_t nl_cert_nodes_now_ms(const struct nl_cert_nodes *nodes) {
    if (nodes->time_ms == 0) {
        return nl_clock_wall_ms();
    }
    return nodes->time_ms + (nl_clock_mono_ms() - nodes->mono_ms);
}

int nl_cert_nodes_open(const struct nl_cli *cli, struct nl_cert_nodes *ret) {
    const Nodelink__V1__CertifyRequest request = NODELINK__V1__CERTIFY_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    Nodelink__V1__GetStatusReply *status = nl_node_status(cli, &rc);
    *ret = (struct nl_cert_nodes){0};
    if (status == NULL) {
        return rc;
    }
    remember_time(ret, status->time_ms);
    ret->cluster = strdup(status->cluster);
    ret->list = calloc(status->n_members + 1, sizeof *ret->list);
    for (size_t i = 0; ret->list != NULL && i < status->n_members; i++) {
        struct nl_cert_node *node = &ret->list[ret->n++];
        node->name = strdup(status->members[i]->name);
        node->address = strdup(status->members[i]->grpc_address);
        (void)call_certify(cli, node, &request);
    }
    nl_rpc_message_free(&status->base);
    return rc;
}

void nl_cert_nodes_close(struct nl_cert_nodes *nodes) {
    for (size_t i = 0; i < nodes->n; i++) {
        free(nodes->list[i].name);
        free(nodes->list[i].address);
        nl_rpc_message_free((ProtobufCMessage *)nodes->list[i].has);
    }
    free(nodes->list);
    free(nodes->cluster);
    *nodes = (struct nl_cert_nodes){0};
}

// Renews the certificate `old` only if it was issued by a CA in `known`. The node itself supplied
// `old`, so it cannot be trusted without this check.
static bool renew_certificate(struct nl_cert_node *node, const char *old,
                              const struct nl_tls_pair *ca, uint64_t now_s, const char *known,
                              char **ret) {
    if (old[0] == '\0') {
        return true;
    }
    if (!nl_tls_is_issued_by(old, known)) {
        snprintf(node->why, sizeof node->why,
                 "its certificate was not issued by this CA. Set --dir to the directory that "
                 "`nodelinkd init` created, or renew the certificate with the CA that issued it");
        return false;
    }
    return nl_tls_renew(old, ca, now_s, NL_NODE_DAYS, ret, node->why, sizeof node->why) == 0;
}

bool nl_cert_node_give(const struct nl_cli *cli, struct nl_cert_node *node,
                       const struct nl_tls_pair *ca, uint64_t now_s, const char *known,
                       const char *trust) {
    Nodelink__V1__CertifyRequest request = NODELINK__V1__CERTIFY_REQUEST__INIT;
    char *certificate = NULL, *issuer = NULL;
    bool ok = node->has != NULL;
    if (ok && node->has->certificate[0] == '\0') {
        snprintf(node->why, sizeof node->why, "it does not use TLS");
        ok = false;
    }
    ok = ok && renew_certificate(node, node->has->certificate, ca, now_s, known, &certificate) &&
         renew_certificate(node, node->has->issuer, ca, now_s, known, &issuer);
    if (ok) {
        request.ca = (char *)(uintptr_t)trust;
        request.certificate = certificate != NULL ? certificate : request.certificate;
        request.issuer = issuer != NULL ? issuer : request.issuer;
        ok = call_certify(cli, node, &request);
    }
    free(certificate);
    free(issuer);
    return ok;
}
