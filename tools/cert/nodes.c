#include "tools/cert/nodes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/contexts/node_file.h"
#include "common/tls/renew.h"
#include "tools/cluster/node_change.h"

static bool call_certify(const struct nl_cli *cli, struct nl_cert_node *node,
                         const Nodelink__V1__CertifyRequest *request) {
    const struct nl_client_call call = {.method = "Certify",
                                        .request = &request->base,
                                        .repeat = NL_CLIENT_IDEMPOTENT,
                                        .only = node->address};
    struct nl_client_error error = {0};
    ProtobufCMessage *reply = NULL;
    struct nl_client *client = nl_cli_client(cli);
    if (client == NULL || !nl_client_wait(client, &call, &reply, &error)) {
        snprintf(node->why, sizeof node->why, "%s",
                 error.code == NL_RPC_UNIMPLEMENTED
                     ? "its version does not support this; upgrade it first"
                     : error.text);
    } else {
        if (node->has != NULL) {
            nl_rpc_message_free(&node->has->base);
        }
        node->has = (void *)reply;
        node->why[0] = '\0';
    }
    nl_client_free(client);
    return reply != NULL;
}

int nl_cert_nodes_open(const struct nl_cli *cli, struct nl_cert_nodes *ret) {
    const Nodelink__V1__CertifyRequest request = NODELINK__V1__CERTIFY_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    Nodelink__V1__GetStatusReply *status = nl_node_status(cli, &rc);
    *ret = (struct nl_cert_nodes){0};
    if (status == NULL) {
        return rc;
    }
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
        if (nodes->list[i].has != NULL) {
            nl_rpc_message_free(&nodes->list[i].has->base);
        }
    }
    free(nodes->list);
    free(nodes->cluster);
    *nodes = (struct nl_cert_nodes){0};
}

// Renews the certificate `old` only if it was issued by a CA in `known`. The node itself supplied
// `old`, so it cannot be trusted without this check.
static bool renew_certificate(struct nl_cert_node *node, const char *old,
                              const struct nl_tls_pair *ca, const char *known, char **ret) {
    if (old[0] == '\0') {
        return true;
    }
    if (!nl_tls_is_issued_by(old, known)) {
        snprintf(node->why, sizeof node->why,
                 "its certificate was not issued by this CA. Set --dir to the directory that "
                 "`nodelinkd init` created, or renew the certificate with the CA that issued it");
        return false;
    }
    return nl_tls_renew(old, ca, NL_NODE_DAYS, ret, node->why, sizeof node->why) == 0;
}

bool nl_cert_node_give(const struct nl_cli *cli, struct nl_cert_node *node,
                       const struct nl_tls_pair *ca, const char *known, const char *trust) {
    Nodelink__V1__CertifyRequest request = NODELINK__V1__CERTIFY_REQUEST__INIT;
    char *certificate = NULL, *issuer = NULL;
    bool ok = node->has != NULL;
    if (ok && node->has->certificate[0] == '\0') {
        snprintf(node->why, sizeof node->why, "it does not use TLS");
        ok = false;
    }
    ok = ok && renew_certificate(node, node->has->certificate, ca, known, &certificate) &&
         renew_certificate(node, node->has->issuer, ca, known, &issuer);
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
