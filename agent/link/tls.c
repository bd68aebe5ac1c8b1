#include "agent/link/tls.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/tls/diagnose.h"
#include "common/tls/generate.h"
#include "common/tls/tls_files.h"

enum { ASK_MS = 1000, PAUSE_MS = 10000 };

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

// One TLS diagnosis. It holds copies of the settings, because they may change while it runs.
struct nl_tls_question {
    char *address, *ca_file, *cert_file, *key_file, *server_name;
    bool found;
    struct nl_tls_diagnosis answer;
};

static void free_diagnosis(struct nl_tls_question *q) {
    if (q != NULL) {
        free(q->address);
        free(q->ca_file);
        free(q->cert_file);
        free(q->key_file);
        free(q->server_name);
        free(q);
    }
}

static bool copy_optional_string(char **to, const char *text) {
    *to = text != NULL ? strdup(text) : NULL;
    return text == NULL || *to != NULL;
}

static struct nl_tls_question *new_diagnosis(const struct nl_link_settings *s,
                                             const char *address) {
    struct nl_tls_question *q = calloc(1, sizeof *q);
    if (q != NULL && !(copy_optional_string(&q->address, address) &&
                       copy_optional_string(&q->ca_file, s->tls_ca_file) &&
                       copy_optional_string(&q->cert_file, s->tls_cert_file) &&
                       copy_optional_string(&q->key_file, s->tls_key_file) &&
                       copy_optional_string(&q->server_name, s->tls_server_name))) {
        free_diagnosis(q);
        return NULL;
    }
    return q;
}

static void run_diagnosis(uv_work_t *work) {
    struct nl_link_tls_inquiry *inquiry = work->data;
    struct nl_tls_question *q = inquiry->q;
    const struct nl_tls_diagnose ask = {
        .address = q->address,
        .ca_file = q->ca_file,
        .cert_file = q->cert_file,
        .key_file = q->key_file,
        .server_name = q->server_name,
        .terms = &TERMS,
        .timeout_ms = ASK_MS,
    };
    q->found = nl_tls_diagnose(&ask, &q->answer);
}

static void on_diagnosis_done(uv_work_t *work, int status) {
    struct nl_link_tls_inquiry *inquiry = work->data;
    struct nl_tls_question *q = inquiry->q;
    if (status == 0 && q->found) {
        nl_log(NL_LOG_ERROR, "link",
               q->answer.is_proxy ? "connection through the proxy failed"
                                  : "TLS connection to a server failed",
               "server", q->address, "reason", q->answer.why, "next", q->answer.next, NULL);
        if (!q->answer.is_proxy && inquiry->on_tls_problem != NULL) {
            inquiry->on_tls_problem(inquiry->user);
        }
    }
    free_diagnosis(q);
    inquiry->q = NULL;
    inquiry->busy = false;
}

void nl_link_tls_inquire(struct nl_link_tls_inquiry *inquiry, uv_loop_t *loop,
                         const struct nl_link_settings *settings, const char *address) {
    uint64_t now = nl_clock_mono_ms();
    if (inquiry->busy || now < inquiry->next_ms) {
        return;
    }
    inquiry->next_ms = now + PAUSE_MS;
    inquiry->q = new_diagnosis(settings, address);
    inquiry->work.data = inquiry;
    inquiry->busy = inquiry->q != NULL &&
                    uv_queue_work(loop, &inquiry->work, run_diagnosis, on_diagnosis_done) == 0;
    if (!inquiry->busy) {
        free_diagnosis(inquiry->q);
        inquiry->q = NULL;
    }
}
