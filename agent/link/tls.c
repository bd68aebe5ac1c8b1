#include "agent/link/tls.h"

#include <stdlib.h>
#include <string.h>

#include "agent/link/profile.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
#include "common/tls/generate.h"
#include "common/tls/tls_files.h"

enum { ASK_MS = 1000 };

static const struct nl_tls_terms TERMS = {
    .ca = "tls-ca-file", .cert = "tls-cert-file and tls-key-file", .plain = "insecure"};

// ---- files -----------------------------------------------------------------

// The CAs of a proxy with a public certificate do not issue the agent's certificate.
static bool uses_public_proxy(const struct nl_link_settings *s) {
    return s->servers_only && s->tls_server_name != NULL &&
           strcmp(s->tls_server_name, NL_TLS_ANY_NODE) != 0;
}

int nl_link_tls_check(const struct nl_link_settings *s, struct nl_config_error *error) {
    static const char *const KEYS[] = {"tls-ca-file", "tls-cert-file", "tls-key-file"};
    const char *const paths[] = {s->tls_ca_file, s->tls_cert_file, s->tls_key_file};
    enum nl_tls_file file;
    char text[sizeof error->text];
    int rv = nl_tls_files_check(paths, &file, text, sizeof text);
    if (rv == NL_OK && text[0] != '\0' && uses_public_proxy(s)) {
        const char *const without_ca[] = {NULL, s->tls_cert_file, s->tls_key_file};
        rv = nl_tls_files_check(without_ca, &file, text, sizeof text);
    }
    error->text[0] = '\0';
    if (rv != NL_OK || text[0] != '\0') {
        nl_config_refuse(&s->origins, error, KEYS[file], "%s", text);
    }
    return rv;
}

// ---- connections -----------------------------------------------------------

static void run_diagnosis(uv_work_t *work) {
    struct nl_link_tls_inquiry *inquiry = work->data;
    const struct nl_link_profile *profile = inquiry->profile;
    const struct nl_tls_diagnose ask = {
        .address = inquiry->address,
        .ca_file = profile->values->insecure ? NULL : profile->values->ca_file,
        .cert_file = profile->values->cert_file,
        .key_file = "tls-key-file",
        .server_name = profile->tls.server_name,
        .pem = &profile->pem,
        .proxy = &profile->proxy,
        .terms = &TERMS,
        .timeout_ms = ASK_MS,
    };
    inquiry->answer = (struct nl_tls_diagnosis){0};
    inquiry->found = nl_tls_diagnose(&ask, &inquiry->answer);
}

static void end_diagnosis(struct nl_link_tls_inquiry *inquiry) {
    nl_link_profile_unref(inquiry->profile);
    inquiry->profile = NULL;
    free(inquiry->address);
    inquiry->address = NULL;
}

static void on_diagnosis_done(uv_work_t *work, int status) {
    struct nl_link_tls_inquiry *inquiry = work->data;
    const struct nl_tls_diagnosis *answer = status == 0 && inquiry->found ? &inquiry->answer : NULL;
    if (answer != NULL) {
        nl_log(NL_LOG_ERROR, "link",
               answer->is_proxy ? "connection through the proxy failed"
                                : "TLS connection to a server failed",
               "server", nl_safe_host(inquiry->address), "reason", answer->why, "next",
               answer->next, NULL);
    }
    inquiry->on_done(inquiry->user, answer);
    end_diagnosis(inquiry);
}

void nl_link_tls_inquire(struct nl_link_tls_inquiry *inquiry, uv_loop_t *loop,
                         struct nl_link_profile *profile, const char *address, uint64_t pause_ms) {
    uint64_t now = nl_clock_mono_ms();
    if (inquiry->profile != NULL ||
        (inquiry->began_ms != 0 && now < inquiry->began_ms + pause_ms)) {
        return;
    }
    inquiry->began_ms = now;
    inquiry->profile = nl_link_profile_ref(profile);
    inquiry->address = strdup(address);
    inquiry->work.data = inquiry;
    if (inquiry->address == NULL ||
        uv_queue_work(loop, &inquiry->work, run_diagnosis, on_diagnosis_done) != 0) {
        end_diagnosis(inquiry);
    }
}
