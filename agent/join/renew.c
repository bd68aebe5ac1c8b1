#include <nodelink/v1/join.pb-c.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "agent/join/conf.h"
#include "agent/join/join.h"
#include "agent/join/joined.h"
#include "agent/link/renewal.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/proto/messages.h"
#include "common/tls/ca_pin.h"
#include "common/tls/cross_sign.h"
#include "common/tls/csr.h"
#include "common/tls/renew.h"

enum { FILE_BYTES_MAX = 1 << 20, LOOK_MS = 5000 };

static const char HELP[] =
    "usage: nodelink-agent renew [flags]\n\n"
    "Renew the agent's certificate now.\n\n"
    "The agent renews its certificate automatically after two thirds of its lifetime, and when "
    "the\n"
    "cluster has a new CA. This command also works if the certificate has expired, or if the "
    "cluster\n"
    "did not issue certificates when the host joined.\n\n"
    "Example:\n"
    "  nodelink-agent renew --if-due\n\n";

// Requests a new certificate without presenting the current one, which may have expired.
static int request_certificate(const struct nl_joined *host, const char *csr,
                               struct nl_rpc_answer *ret) {
    struct nl_rpc_tls tls = {.ca_file = host->settings.tls_ca_file,
                             .server_name = host->settings.tls_server_name};
    struct nl_tls_pem only_ca = {0};
    if (host->profile != NULL) {
        only_ca.ca = host->profile->pem.ca;
        tls = (struct nl_rpc_tls){.pem = &only_ca, .server_name = host->profile->tls.server_name};
    }
    Nodelink__V1__RenewRequest request = NODELINK__V1__RENEW_REQUEST__INIT;
    request.csr = (ProtobufCBinaryData){strlen(csr), (uint8_t *)(uintptr_t)csr};
    return nl_joined_ask(host, &tls, "Renew", &request.base, ret)
               ? 0
               : nl_join_fail(1, "the certificate of agent %s was not renewed: %s",
                              host->settings.agent_id, ret->text);
}

// Adds the certificate and key paths to the configuration file. They are missing if the host joined
// when no node signed certificates.
static int add_cert_settings(const struct nl_joined *host) {
    struct nl_join_conf conf;
    int rc = nl_join_conf_read(&host->files, &conf);
    nl_join_conf_set(&conf, "tls-cert-file", host->files.cert);
    nl_join_conf_set(&conf, "tls-key-file", host->files.key);
    rc = rc == 0 ? nl_join_conf_save(&conf, &host->files) : rc;
    nl_join_conf_close(&conf);
    return rc;
}

static bool is_valid_now(const char *pem) {
    uint64_t from_s, until_s, now_s = nl_clock_wall_ms() / 1000;
    return nl_tls_turn_times(pem, now_s, &from_s, &until_s) && from_s <= now_s && now_s < until_s;
}

// Returns true if the old certificate is valid now but the new one is not. This happens if the
// signing node's clock is wrong.
static bool is_worse_than_current(const struct nl_joined *host, const char *certificate) {
    char *old = NULL;
    size_t len;
    bool is = !is_valid_now(certificate) &&
              nl_fs_read(host->files.cert, FILE_BYTES_MAX, &old, &len) == NL_OK &&
              is_valid_now(old);
    free(old);
    return is;
}

// Installs the new certificate. The key is unchanged and the certificate file is replaced
// atomically, so the two always match.
static int install_certificate(const struct nl_joined *host, const char *certificate) {
    if (is_worse_than_current(host, certificate)) {
        return nl_join_fail(
            1,
            "agent %s keeps its old certificate, because the new one is not valid at the current "
            "time. Check the clocks of this host and of the node that signed it",
            host->settings.agent_id);
    }
    bool is_first = host->settings.tls_cert_file == NULL;
    int rc = nl_join_files_write(host->files.cert, certificate, 0600);
    rc = rc == 0 && is_first ? add_cert_settings(host) : rc;
    if (rc != 0) {
        return rc;
    }
    printf("agent %s has a new certificate%s\n", host->settings.agent_id,
           is_first ? "; send it SIGHUP: systemctl reload nodelink-agent" : "");
    return 0;
}

int nl_joined_renew_certificate(struct nl_joined *host) {
    const struct nl_link_settings *s = &host->settings;
    struct nl_rpc_answer answer;
    char *csr = NULL;
    if (s->tls_cert_file != NULL && strcmp(s->tls_cert_file, host->files.cert) != 0) {
        return nl_join_fail(
            1, "%s was not issued by the cluster's nodes; renew it with the CA that issued it",
            nl_safe_path(s->tls_cert_file).s);
    }
    int rc = nl_join_files_request(&host->files, &csr);
    if (rc != 0) {
        return rc;
    }
    rc = request_certificate(host, csr, &answer);
    if (rc == 0) {
        rc = install_certificate(host, ((Nodelink__V1__RenewReply *)answer.reply)->certificate);
    }
    nl_rpc_message_free(answer.reply);
    free(csr);
    return rc;
}

// ---- the cluster's CA ------------------------------------------------------------

struct trust {
    char *mine;       // the current CA file's text, owned; NULL: `join` did not write that file
    char *next;       // the new CA file's text, owned; NULL: no CA change is known
    char alone[500];  // why no node could be reached; or ""
};

// Returns the certificates presented by the first node that answers (owned), or NULL with `why`
// set. The periodic check starts at a varying node, to spread the load. A user should not wait for
// unreachable nodes, so otherwise it starts at the address that last worked.
static char *fetch_node_certificates(const struct nl_joined *host, char *why, size_t size) {
    char text[200], *shown = NULL;
    size_t n = host->n_servers, first = 0;
    if (host->if_due && n > 0) {
        first = (size_t)(nl_clock_mono_ms() % n);
    }
    for (size_t i = 0; shown == NULL && i < n; i++) {
        const char *server = host->servers[(first + i) % n];
        shown = nl_tls_ca_pin_shown(server, LOOK_MS, text, sizeof text);
        if (shown == NULL) {
            snprintf(why, size, "%.280s %s", server, text);
        }
    }
    return shown;
}

static void check_for_ca_change(const struct nl_joined *host, struct trust *ret) {
    size_t len;
    const char *file = host->settings.tls_ca_file;
    *ret = (struct trust){0};
    if (file == NULL || strcmp(file, host->files.ca) != 0 ||
        nl_fs_read(file, FILE_BYTES_MAX, &ret->mine, &len) != NL_OK) {
        return;
    }
    char *shown = fetch_node_certificates(host, ret->alone, sizeof ret->alone);
    if (shown != NULL) {
        ret->alone[0] = '\0';
        ret->next = nl_tls_cross_sign_next(ret->mine, shown);
    }
    free(shown);
}

static bool uses_join_certificate(const struct nl_joined *host) {
    const char *file = host->settings.tls_cert_file;
    return file != NULL && strcmp(file, host->files.cert) == 0;
}

static bool is_signed_by_old_ca(const struct nl_joined *host, const struct trust *t) {
    char *cert = NULL;
    size_t len;
    bool is = t->mine != NULL &&
              nl_fs_read(host->files.cert, FILE_BYTES_MAX, &cert, &len) == NL_OK &&
              nl_tls_cross_sign_outdates(t->mine, t->next != NULL ? t->next : t->mine, cert);
    free(cert);
    return is;
}

// ---- certificate and CA ----------------------------------------------------------

// Renews the agent's certificate before replacing the CA file, because the old CA file is needed to
// tell whether the old CA issued the certificate.
static int renew_certificate_and_ca(struct nl_joined *host, const struct trust *t) {
    bool wanted = !host->if_due ||
                  (uses_join_certificate(host) &&
                   (is_signed_by_old_ca(host, t) || nl_link_renewal_due_in(host->files.cert) == 0));
    int rc = wanted ? nl_joined_renew_certificate(host) : 0;
    if (rc != 0 || (wanted && t->next == NULL)) {
        return rc;
    }
    if (t->next == NULL) {
        return t->alone[0] == '\0' ? NL_LINK_RENEWAL_NOTHING
                                   : nl_join_fail(1,
                                                  "agent %s can't check whether the cluster has a "
                                                  "new CA: no node answers: %s",
                                                  host->settings.agent_id, t->alone);
    }
    return nl_join_files_write(host->files.ca, t->next, 0644);
}

static int run_renew_command(struct nl_joined *host) {
    struct trust trust;
    if (host->settings.insecure) {
        return nl_join_fail(1, "agent %s runs without TLS and needs no certificate",
                            host->settings.agent_id);
    }
    int rc = nl_joined_avoid_abandoned(host);
    if (rc != 0) {
        return rc;
    }
    check_for_ca_change(host, &trust);
    rc = renew_certificate_and_ca(host, &trust);
    free(trust.next);
    free(trust.mine);
    return rc;
}

int nl_renew_main(int argc, char **argv) {
    static const struct nl_config_key FLAGS[] = {
        NL_JOINED_DIR,
        {"if-due", NL_CONFIG_BOOL, offsetof(struct nl_joined, if_due), "false", NULL,
         "Renew only if renewal is due. Otherwise exit with code 4.", 0, 0, 0, false, false, false,
         false},
        {.key = NULL}};
    return nl_joined_main(argc, argv, FLAGS, HELP,
                          "issue its certificate with the cluster's CA: nodelink cert issue",
                          run_renew_command);
}

// ---- the proven profile ----------------------------------------------------------

// Keeps a file in step with the profile, unless the operator has changed it.
static int replace_if_unchanged(const char *path, const char *old, const char *new, unsigned mode) {
    char *text = NULL;
    size_t len = 0;
    bool is_unchanged =
        nl_fs_read(path, FILE_BYTES_MAX, &text, &len) == NL_OK && strcmp(text, old) == 0;
    free(text);
    return is_unchanged && strcmp(old, new) != 0 ? nl_join_files_write(path, new, mode) : 0;
}

// Saves the new values only after a node has accepted a connection made with them.
static int prove_and_save(struct nl_joined *host, const Nodelink__V1__ConnectionProfile *new) {
    const Nodelink__V1__ConnectionProfile *old = host->profile->values;
    const Nodelink__V1__CheckAgentRequest request = NODELINK__V1__CHECK_AGENT_REQUEST__INIT;
    struct nl_rpc_answer answer = {0};
    struct nl_link_profile *renewed = nl_link_profile_new(new);
    int rc = 0;
    if (renewed == NULL) {
        return nl_join_fail(1, "no memory");
    }
    if (!nl_joined_ask(host, &renewed->tls, "CheckAgent", &request.base, &answer)) {
        rc = nl_join_fail(1, "the renewed certificate or CA of agent %s does not work: %s",
                          old->agent_id, answer.text);
    }
    rc = rc == 0 ? replace_if_unchanged(host->files.cert, old->cert, new->cert, 0600) : rc;
    rc = rc == 0 ? replace_if_unchanged(host->files.ca, old->ca, new->ca, 0644) : rc;
    if (rc == 0) {
        int rv = nl_link_profile_save(renewed, host->settings.state_dir, NL_LINK_RENEWAL_FILE);
        rc = rv == NL_OK ? 0 : nl_join_fail(1, "can't save the renewal: %s", nl_strerror(rv));
    }
    nl_rpc_message_free(answer.reply);
    nl_link_profile_unref(renewed);
    return rc;
}

static int renew_profile(struct nl_joined *host) {
    const Nodelink__V1__ConnectionProfile *old = host->profile->values;
    Nodelink__V1__ConnectionProfile new = *old;
    struct nl_rpc_answer answer = {0};
    char why[500], *csr = NULL;
    char *shown = fetch_node_certificates(host, why, sizeof why);
    char *next_ca = shown != NULL ? nl_tls_cross_sign_next(old->ca, shown) : NULL;
    new.ca = next_ca != NULL ? next_ca : old->ca;
    int rc = next_ca != NULL ? 0 : NL_LINK_RENEWAL_NOTHING;
    if (strcmp(old->cert_file, host->files.cert) == 0 &&
        (nl_link_renewal_pem_due_in(old->cert) == 0 ||
         nl_tls_cross_sign_outdates(old->ca, new.ca, old->cert))) {
        csr = nl_tls_request_new(old->key);
        rc = csr != NULL ? request_certificate(host, csr, &answer) : nl_join_fail(1, "no memory");
    }
    if (rc == 0 && answer.reply != NULL) {
        new.cert = ((Nodelink__V1__RenewReply *)answer.reply)->certificate;
    }
    rc = rc == 0 ? prove_and_save(host, &new) : rc;
    nl_rpc_message_free(answer.reply);
    free(csr);
    free(next_ca);
    free(shown);
    return rc;
}

int nl_renew_proven_main(const char *state_dir) {
    struct nl_link_profile *profile = nl_link_profile_load(state_dir, NL_LINK_RENEWAL_FILE);
    char *dir = profile != NULL ? nl_link_profile_join_dir(profile) : NULL;
    struct nl_joined host = {.if_due = true};
    int rc = 0;
    signal(SIGPIPE, SIG_IGN);
    if (dir == NULL || nl_join_files_open(dir, &host.files) != NL_OK) {
        rc = nl_join_fail(2, "renew-proven is only for the agent itself; use renew");
    } else {
        host.settings.agent_id = profile->values->agent_id;
        host.settings.state_dir = nl_message_text(state_dir);
        rc = nl_joined_use_profile(&host, profile);
    }
    rc = rc == 0 ? nl_joined_avoid_abandoned(&host) : rc;
    rc = rc == 0 ? renew_profile(&host) : rc;
    nl_link_servers_close(&host.known);
    nl_join_files_close(&host.files);
    free(dir);
    nl_link_profile_unref(profile);
    return rc;
}
