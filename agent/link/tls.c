#include "agent/link/tls.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/tls/diagnose.h"
#include "common/tls/tls_files.h"

enum { ASK_MS = 1000, PAUSE_MS = 10000 };

static const struct nl_tls_terms TERMS = {
    .ca = "tls-ca-file", .cert = "tls-cert-file and tls-key-file", .plain = "insecure"};

// ---- files -----------------------------------------------------------------

int nl_link_tls_check(const struct nl_link_settings *s, struct nl_config_error *error) {
    static const char *const KEYS[] = {"tls-ca-file", "tls-cert-file", "tls-key-file"};
    const char *const paths[] = {s->tls_ca_file, s->tls_cert_file, s->tls_key_file};
    enum nl_tls_file file;
    char text[sizeof error->text];
    int rv = nl_tls_files_check(paths, &file, text, sizeof text);
    error->text[0] = '\0';
    if (rv != NL_OK || text[0] != '\0') {
        nl_config_refuse(&s->origins, error, KEYS[file], "%s", text);
    }
    return rv;
}

// ---- connections -----------------------------------------------------------

// Holds copies, because the settings may change during the diagnosis.
struct nl_tls_question {
    char *address, *ca_file, *cert_file, *key_file, *server_name;
    bool found;
    struct nl_tls_diagnosis answer;
};

static void free_question(struct nl_tls_question *q) {
    if (q != NULL) {
        free(q->address);
        free(q->ca_file);
        free(q->cert_file);
        free(q->key_file);
        free(q->server_name);
        free(q);
    }
}

static bool copy(char **to, const char *text) {
    *to = text != NULL ? strdup(text) : NULL;
    return text == NULL || *to != NULL;
}

static struct nl_tls_question *new_question(const struct nl_link_settings *s, const char *address) {
    struct nl_tls_question *q = calloc(1, sizeof *q);
    if (q != NULL &&
        !(copy(&q->address, address) && copy(&q->ca_file, s->tls_ca_file) &&
          copy(&q->cert_file, s->tls_cert_file) && copy(&q->key_file, s->tls_key_file) &&
          copy(&q->server_name, s->tls_server_name))) {
        free_question(q);
        return NULL;
    }
    return q;
}

static void work(uv_work_t *work) {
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

static void after_work(uv_work_t *work, int status) {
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
    free_question(q);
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
    inquiry->q = new_question(settings, address);
    inquiry->work.data = inquiry;
    inquiry->busy =
        inquiry->q != NULL && uv_queue_work(loop, &inquiry->work, work, after_work) == 0;
    if (!inquiry->busy) {
        free_question(inquiry->q);
        inquiry->q = NULL;
    }
}
