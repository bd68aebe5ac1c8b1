#include "server/tls_reload.h"

#include <stdlib.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/tls/tls_files.h"
#include "server/auth/issuer.h"
#include "server/auth/node_tls.h"
#include "server/server.h"

// Each text is "" if there is no such problem.
struct problems {
    struct nl_tls_problems files;
    char store[NL_SERVER_TEXT_MAX];
    char issuer[sizeof((struct nl_figures *)NULL)->issuer_error];
};

struct reload {
    struct nl_tls_job job;  // must be first
    struct nl_server *server;
    int result;
    char error[NL_SERVER_TEXT_MAX];
    struct problems problems;
};

// Any thread.
static void find_problems(const struct nl_settings *s, struct problems *ret) {
    nl_tls_files_problems(&ret->files);
    (void)nl_node_tls_check_store(s, ret->store, sizeof ret->store);
    (void)nl_node_tls_check_issuer(s, NULL, NULL, ret->issuer, sizeof ret->issuer);
}

static void log_file_problems(const struct problems *problems) {
    if (problems->files.warning[0] != '\0') {
        nl_log(NL_LOG_WARN, "node", "others may refuse this node's certificate", "why",
               problems->files.warning, NULL);
    }
    if (problems->store[0] != '\0') {
        nl_log(NL_LOG_WARN, "node", "the TLS files need attention", "why", problems->store, NULL);
    }
}

void nl_tls_reload_log_problems(struct nl_server *server) {
    struct problems problems;
    find_problems(server->settings, &problems);
    log_file_problems(&problems);
    nl_text_format(server->figures.issuer_error, sizeof problems.issuer, "%s", problems.issuer);
    if (problems.issuer[0] != '\0') {
        nl_log(NL_LOG_WARN, "node", "the issuer for joining hosts is unusable", "why",
               problems.issuer, NULL);
    }
}

// ---- the steps of a reload, last to first ------------------------------------

static void reload_issuer(struct nl_server *server, const char *problem) {
    char *error = server->figures.issuer_error;
    size_t size = sizeof server->figures.issuer_error;
    nl_text_format(error, size, "%s", problem);
    if (problem[0] == '\0' && nl_issuer_reload(server->issuer, error, size) == NL_OK) {
        error[0] = '\0';
        return;
    }
    nl_log(NL_LOG_ERROR, "node", "issuer not reloaded, the old one stays in use", "why", error,
           NULL);
}

static bool on_files_checked(struct nl_tls_job *job) {
    struct reload *r = (struct reload *)job;
    reload_issuer(r->server, r->problems.issuer);
    nl_log(NL_LOG_INFO, "node", "TLS files reloaded; new connections use them", NULL);
    log_file_problems(&r->problems);
    free(r);
    return true;
}

static void check_files_in_pool(struct nl_tls_job *job) {
    struct reload *r = (struct reload *)job;
    nl_node_tls_record_retired();
    find_problems(r->server->settings, &r->problems);
}

static void log_failure(const char *why) {
    nl_log(NL_LOG_ERROR, "node", "TLS files not reloaded, the old ones stay in use", "why", why,
           NULL);
}

static bool on_files_read(struct nl_tls_job *job) {
    struct reload *r = (struct reload *)job;
    if (r->result == NL_OK && r->server->cluster != NULL) {
        r->result = nl_cluster_reload_tls(r->server->cluster, r->error, sizeof r->error);
    }
    if (r->result != NL_OK) {
        log_failure(r->error);
        free(r);
        return true;
    }
    job->work = check_files_in_pool;
    job->done = on_files_checked;
    return false;
}

static void read_files_in_pool(struct nl_tls_job *job) {
    struct reload *r = (struct reload *)job;
    nl_tls_files_hold();
    r->result = nl_tls_files_read_held(r->error, sizeof r->error);
    nl_tls_files_release();
}

void nl_tls_reload_start(struct nl_server *server) {
    const struct nl_tls_jobs *jobs = &server->tls_jobs;
    // A reload that has not started yet will also see the latest files.
    bool is_waiting =
        !nl_tls_jobs_idle(jobs) && jobs->last != jobs->first && jobs->last->done == on_files_read;
    if (server->settings->tls_cert_file == NULL || is_waiting) {
        return;
    }
    struct reload *r = calloc(1, sizeof *r);
    if (r == NULL) {
        log_failure("out of memory");
        return;
    }
    r->job = (struct nl_tls_job){.work = read_files_in_pool, .done = on_files_read};
    r->server = server;
    nl_tls_jobs_add(&server->tls_jobs, server->loop, &r->job);
}
