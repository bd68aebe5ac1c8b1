#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/json/view.h"
#include "common/tls/errors.h"
#include "common/tls/load.h"
#include "common/tls/renew.h"
#include "tools/cert/nodes.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"
#include "tools/core/target.h"

#define FILE_BYTES_MAX (1u << 20)
enum { NAME_SIZE = 256 };

static const char *const TITLES[] = {"FILE", "NAME", "HOSTS", "VALID UNTIL", "ISSUER", NULL};

static json_t *alt_names_to_json(const X509 *cert) {
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    json_t *hosts = json_array();
    char text[NL_TLS_HOST_SIZE];
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        if (nl_tls_host_text(sk_GENERAL_NAME_value(names, i), text)) {
            json_array_append_new(hosts, json_string(text));
        }
    }
    GENERAL_NAMES_free(names);
    return hosts;
}

// Describes a certificate as JSON. The text output is made from the same object, so both formats
// agree.
static json_t *cert_to_json(const char *path, X509 *cert) {
    char name[NAME_SIZE], issuer[NAME_SIZE], from[NL_TLS_DATE_SIZE], until[NL_TLS_DATE_SIZE];
    char problem[NL_TLS_DATE_SIZE + 64] = "";
    nl_tls_name_text(X509_get_subject_name(cert), name, sizeof name);
    nl_tls_name_text(X509_get_issuer_name(cert), issuer, sizeof issuer);
    bool bad = nl_tls_date_problem(cert, problem, sizeof problem);
    return json_pack("{s:o, s:s, s:s, s:b, s:b, s:o, s:s, s:s, s:b}", "file",
                     nl_output_string(path), "name", name, "issuer", issuer, "ca",
                     X509_check_ca(cert) != 0, "clients_only", nl_tls_clients_only(cert), "hosts",
                     alt_names_to_json(cert), "valid_from",
                     nl_tls_date_text(X509_get0_notBefore(cert), from), "valid_until",
                     nl_tls_date_text(X509_get0_notAfter(cert), until), "valid_now", !bad);
}

static void add_row(struct nl_table *table, const json_t *cert) {
    char hosts[512] = "";
    size_t i, used = 0;
    json_t *host;
    json_array_foreach(json_object_get(cert, "hosts"), i, host) {
        snprintf(hosts + used, sizeof hosts - used, "%s%s", i > 0 ? "," : "",
                 json_string_value(host));
        used += strlen(hosts + used);
    }
    nl_table_add(table, "%s", nl_member_text(cert, "file"));
    nl_table_add(table, "%s", nl_member_text(cert, "name"));
    bool ca = json_is_true(json_object_get(cert, "ca"));
    bool clients = json_is_true(json_object_get(cert, "clients_only"));
    nl_table_add(table, "%s",
                 ca && clients ? "(a CA for hosts that join)"
                 : ca          ? "(a CA)"
                 : used > 0    ? hosts
                               : "-");
    nl_table_add(table, "%s%s", nl_member_text(cert, "valid_until"),
                 json_is_true(json_object_get(cert, "valid_now")) ? "" : " (not valid now)");
    nl_table_add(table, "%s", nl_member_text(cert, "issuer"));
}

// Adds every certificate in the text and returns their number.
static size_t add_certs(const char *path, const char *data, size_t len, json_t *certs) {
    BIO *bio = BIO_new_mem_buf(data, (int)len);
    size_t n = 0;
    X509 *cert;
    while (bio != NULL && (cert = PEM_read_bio_X509(bio, NULL, NULL, NULL)) != NULL) {
        json_array_append_new(certs, cert_to_json(path, cert));
        X509_free(cert);
        n++;
    }
    ERR_clear_error();
    BIO_free(bio);
    return n;
}

static int read_file(const struct nl_cli *cli, const char *path, json_t *certs) {
    char *data = NULL;
    size_t len = 0;
    int rv = nl_fs_read(path, FILE_BYTES_MAX, &data, &len), rc = NL_EXIT_OK;
    if (rv != NL_OK) {
        rc = nl_cli_error(cli, "INVALID", NULL, "can't read %s: %s", path, nl_strerror(rv));
    } else if (add_certs(path, data, len, certs) == 0) {
        rc = nl_cli_error(cli, "INVALID", NULL, "%s %s", path,
                          nl_tls_content_problem(data, len, false));
    }
    free(data);
    return rc;
}

// Adds the first certificate in `pem` to `certs`. A node's `pem` holds a series of certificates
// that it uses one after another, so the expiry date shown is that of the last one.
static void add_first_cert(const char *what, const char *pem, json_t *certs) {
    X509 *cert = nl_tls_parse_cert(pem);
    json_t *object = cert != NULL ? cert_to_json(what, cert) : NULL;
    uint64_t from_s, until_s;
    char text[NL_TLS_DATE_SIZE];
    ASN1_TIME *end = NULL;
    if (object != NULL && nl_tls_turn_times(pem, nl_clock_wall_ms() / 1000, &from_s, &until_s) &&
        (end = ASN1_TIME_set(NULL, (time_t)until_s)) != NULL) {
        json_object_set_new(object, "valid_until", json_string(nl_tls_date_text(end, text)));
        json_object_set_new(object, "valid_now", json_boolean(until_s > nl_clock_wall_ms() / 1000));
    }
    json_array_append_new(certs, object);
    ASN1_TIME_free(end);
    X509_free(cert);
}

static void add_node_certs(const struct nl_cli *cli, const struct nl_cert_node *node,
                           json_t *certs) {
    const char *const names[] = {"node", "CA", "issuer"};
    char what[300];
    if (node->has == NULL) {
        nl_cli_error(cli, "UNAVAILABLE", NULL, "node %s: %s", node->name, node->why);
        return;
    }
    const char *const texts[] = {node->has->certificate, node->has->ca, node->has->issuer};
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        snprintf(what, sizeof what, "%s: %s", node->name, names[i]);
        if (i == 1) {
            add_certs(what, texts[i], strlen(texts[i]), certs);
        } else if (texts[i][0] != '\0') {
            add_first_cert(what, texts[i], certs);
        }
    }
}

// Adds the certificates of all nodes.
static int collect_node_certs(struct nl_cli *cli, json_t *certs) {
    struct nl_cert_nodes nodes = {0};
    int rc = nl_target_load(cli);
    rc = rc == NL_EXIT_OK ? nl_cert_nodes_open(cli, &nodes) : rc;
    for (size_t i = 0; i < nodes.n; i++) {
        add_node_certs(cli, &nodes.list[i], certs);
        rc = nodes.list[i].has == NULL ? NL_EXIT_FAILED : rc;
    }
    nl_cert_nodes_close(&nodes);
    return rc;
}

static int run_cert_show(struct nl_cli *cli, const struct nl_operands *operands,
                         const void *options) {
    json_t *certs = json_array(), *cert;
    struct nl_table table;
    size_t i;
    int rc = operands->count == 0 ? collect_node_certs(cli, certs) : NL_EXIT_OK;
    (void)options;
    for (i = 0; i < operands->count; i++) {
        int one = read_file(cli, operands->items[i], certs);
        rc = one != NL_EXIT_OK ? one : rc;
    }
    nl_table_init(&table, TITLES);
    json_array_foreach(certs, i, cert) {
        add_row(&table, cert);
    }
    if (!nl_output_value(cli, certs) && i > 0) {
        nl_table_print(&table, stdout);
    }
    nl_table_close(&table);
    return rc;
}

const struct nl_command NL_CMD_CERT_SHOW = {
    .name = "cert show",
    .operands = "[FILE...]",
    .summary = "Show the names and expiry dates of certificates",
    .details =
        "Without a FILE, shows the certificates of the cluster's nodes. A cluster without TLS has "
        "none.\n",
    .examples =
        "nodelink cert show\n"
        "nodelink cert show n1.pem\n",
    .args = NL_NO_ARGS,
    .max = 1000,
    .list = {.name = "files"},
    .local = true,
    .run = run_cert_show,
};
