#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/tls/tls_files.h"
#include "tools/cert/cert.h"
#include "tools/core/commands.h"

struct options {
    const char *ca, *ca_key, *dir;
    uint64_t days;
    bool issuer, replace;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"ca", 0, NL_ARG_STRING, ARG(ca), "FILE", "ca.pem", "Certificate of the CA"},
    {"ca-key", 0, NL_ARG_STRING, ARG(ca_key), "FILE", "ca.key", "Private key of the CA"},
    {"dir", 0, NL_ARG_STRING, ARG(dir), "DIR", ".", "Directory to write NAME.pem and NAME.key to"},
    {"days", 0, NL_ARG_U64, ARG(days), "N", "365",
     "Validity period in days; the certificate never expires later than the CA"},
    {"issuer", 0, NL_ARG_BOOL, ARG(issuer), NULL, NULL,
     "Create an intermediate CA that signs certificates for joining hosts"},
    {"replace", 0, NL_ARG_BOOL, ARG(replace), NULL, NULL, "Overwrite existing files"},
    {0},
};

static int issue_certificate(const struct nl_cli *cli, const struct nl_tls_order *order,
                             const struct options *o, const struct nl_cert_paths *paths) {
    struct nl_tls_files *files = NULL;
    char text[400];
    if (nl_tls_files_open(NULL, o->ca, o->ca_key, &files, text, sizeof text) != NL_OK) {
        return nl_cli_error(cli, "INVALID", "create a CA with `nodelink cert init`",
                            "no certificate was created: %s", text);
    }
    struct nl_tls_pem pem = nl_tls_files_pem(files);
    const struct nl_tls_pair ca = {.cert = (char *)pem.cert, .key = (char *)pem.key};
    int rc = nl_cert_make(cli, order, &ca, paths);
    nl_tls_files_close(files);
    return rc;
}

static int run_cert_issue(struct nl_cli *cli, const struct nl_operands *operands,
                          const void *options) {
    const struct options *o = options;
    const char *name = operands->items[0];
    size_t n = operands->count - 1;
    struct nl_cert_paths paths = {0};
    if (!nl_text_id_ok(name)) {
        return nl_cli_usage(cli, "'%s' is not a valid node or agent name", name);
    }
    if (o->issuer && n > 0) {
        return nl_cli_usage(cli, "--issuer cannot be combined with a HOST");
    }
    int rc = nl_cert_days(cli, o->days);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    const char **hosts = calloc(n + 1, sizeof *hosts);
    if (hosts == NULL) {
        return nl_cli_error(cli, "NO_MEMORY", NULL, "no memory");
    }
    memcpy(hosts, operands->items + 1, n * sizeof *hosts);
    hosts[n] = NL_TLS_ANY_NODE;
    const struct nl_tls_order order = {.name = name,
                                       .hosts = hosts,
                                       .n_hosts = n > 0 ? n + 1 : 0,
                                       .is_ca = o->issuer,
                                       .clients_only = o->issuer,
                                       .days = (uint32_t)o->days};
    rc = nl_cert_paths_open(cli, o->dir, name, o->replace, &paths);
    if (rc == NL_EXIT_OK) {
        rc = issue_certificate(cli, &order, o, &paths);
    }
    nl_cert_paths_close(&paths);
    free(hosts);
    return rc;
}

const struct nl_command NL_CMD_CERT_ISSUE = {
    .name = "cert issue",
    .operands = "NAME [HOST...]",
    .summary = "Issue a certificate for a node, agent or client",
    .details =
        "For a node, give as HOST every host name or IP address that other nodes, agents and "
        "clients use to reach it. A node's certificate also includes the name '" NL_TLS_ANY_NODE
        "', so that a client can verify the same name on every node (tls-server-name). Agents and "
        "clients need no HOST.\n"
        "\n"
        "--issuer creates an intermediate CA for a node's tls-issuer-cert-file setting. The node "
        "then issues a certificate to each host that joins. The intermediate CA can sign "
        "certificates for agents and clients, but not for nodes.\n",
    .examples =
        "nodelink cert issue n1 10.0.0.1 n1.example.org\n"
        "nodelink cert issue n1-issuer --issuer\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 64,
    .list = {.name = "hosts", .others = 1, .next = "use a wildcard name, or several certificates"},
    .local = true,
    .run = run_cert_issue,
};
