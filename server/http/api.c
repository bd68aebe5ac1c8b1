#include "server/http/api.h"

#include <string.h>
#include <strings.h>

#include "common/base/err.h"
#include "server/auth/auth.h"
#include "server/base/capacity.h"
#include "server/control/control.h"
#include "server/control/input.h"
#include "server/control/upload.h"
#include "server/http/authenticate.h"
#include "server/http/call.h"
#include "server/http/definitions.h"
#include "server/http/input_stream.h"
#include "server/http/login.h"
#include "server/http/notify.h"
#include "server/http/openapi.h"
#include "server/http/page.h"
#include "server/http/sse.h"
#include "server/http/validate.h"

// Of each reader: a thousand that stand still hold a quarter of a gigabyte, not more.
enum { STREAM_BYTES_MAX = 256 * 1024 };
enum { OF_EVENTS = NL_HTTP_LASTING | NL_HTTP_QUERY_TOKEN | NL_HTTP_EVENTS };
enum { STARTS_WORK = NL_HTTP_CREATES | NL_HTTP_NO_WARN };
// A route whose gRPC call ends when the caller loses access, and that then sends a last event.
enum { RECHECKS_ITSELF = 1 << (NL_HTTP_KIND_SHIFT - 1) };

static void openapi(struct nl_http_request *request, void *user) {
    const char *text = nl_openapi_text();
    if (!nl_http_limit(request, user, NL_LIMIT_READS, NULL) || !nl_http_query(request, NULL)) {
        return;
    }
    if (text == NULL) {
        nl_http_no_memory(request);
        return;
    }
    nl_http_reply(request, 200, "application/json", text, strlen(text));
}

static const struct nl_http_route routes[] = {
    {"POST", "/v1/tasks", nl_http_tasks_submit, STARTS_WORK | NL_HTTP_BODY},
    {"GET", "/v1/tasks", nl_http_tasks_list, 0},
    {"GET", "/v1/tasks/{id}", nl_http_tasks_show, 0},
    {"DELETE", "/v1/tasks/{id}", nl_http_tasks_cancel, 0},
    {"POST", "/v1/tasks/{id}/rerun", nl_http_tasks_rerun, STARTS_WORK},
    {"GET", "/v1/tasks/{id}/output", nl_http_task_output, NL_HTTP_LASTING},
    {"GET", "/v1/tasks/{id}/events", nl_http_task_events, OF_EVENTS},
    {"POST", "/v1/tasks/{id}/input", nl_http_task_input, NL_HTTP_BODY},
    {"GET", "/v1/events", nl_http_events, OF_EVENTS},
    {"GET", "/v1/agents", nl_http_agents_list, 0},
    {"GET", "/v1/agents/{id}", nl_http_agents_show, 0},
    {"POST", "/v1/agents/{id}/pause", nl_http_agents_pause, NL_HTTP_REPEATABLE},
    {"POST", "/v1/agents/{id}/resume", nl_http_agents_resume, NL_HTTP_REPEATABLE},
    {"POST", "/v1/agents/{id}/labels", nl_http_agents_label, NL_HTTP_BODY | NL_HTTP_REPEATABLE},
    {"POST", "/v1/join-tokens", nl_http_join_tokens_create, NL_HTTP_BODY},
    {"GET", "/v1/agents/{id}/files", nl_http_files_get, NL_HTTP_LASTING},
    {"PUT", "/v1/agents/{id}/files", nl_http_files_put,
     NL_HTTP_LASTING | NL_HTTP_ANY_BODY | NL_HTTP_CREATES},
    {"GET", "/v1/runs", nl_http_runs_list, 0},
    {"POST", "/v1/runs", nl_http_runs_begin, STARTS_WORK | NL_HTTP_BODY},
    {"GET", "/v1/runs/{id}", nl_http_runs_show, 0},
    {"GET", "/v1/runs/{id}/results", nl_http_runs_results, 0},
    {"GET", "/v1/runs/{id}/batches", nl_http_runs_batches, 0},
    {"GET", "/v1/runs/{id}/events", nl_http_run_events, OF_EVENTS | RECHECKS_ITSELF},
    {"POST", "/v1/runs/{id}/retry", nl_http_runs_retry, STARTS_WORK},
    {"POST", "/v1/runs/{id}/pause", nl_http_runs_pause, NL_HTTP_REPEATABLE},
    {"POST", "/v1/runs/{id}/resume", nl_http_runs_resume, 0},
    {"POST", "/v1/runs/{id}/cancel", nl_http_runs_cancel, NL_HTTP_REPEATABLE},
    {"GET", "/v1/schedules", nl_http_schedules_list, 0},
    {"GET", "/v1/schedules/{name}", nl_http_schedules_show, 0},
    {"PUT", "/v1/schedules/{name}", nl_http_schedules_set, NL_HTTP_BODY | NL_HTTP_NO_WARN},
    {"DELETE", "/v1/schedules/{name}", nl_http_schedules_remove, 0},
    {"POST", "/v1/schedules/{name}/pause", nl_http_schedules_pause, NL_HTTP_REPEATABLE},
    {"POST", "/v1/schedules/{name}/resume", nl_http_schedules_resume, NL_HTTP_REPEATABLE},
    {"POST", "/v1/schedules/{name}/run-now", nl_http_schedules_run_now, NL_HTTP_CREATES},
    {"GET", "/v1/notify-targets", nl_http_targets_list, 0},
    {"GET", "/v1/notify-targets/{name}", nl_http_targets_show, 0},
    {"PUT", "/v1/notify-targets/{name}", nl_http_targets_set, NL_HTTP_BODY},
    {"DELETE", "/v1/notify-targets/{name}", nl_http_targets_remove, 0},
    {"POST", "/v1/notify-targets/{name}/test", nl_http_targets_test, 0},
    {"POST", "/v1/notify-targets/{name}/retry", nl_http_targets_retry, 0},
    {"POST", "/v1/notify-targets/{name}/clear", nl_http_targets_clear, 0},
    {"GET", "/v1/failures", nl_http_failures_list, 0},
    {"GET", "/v1/notifications", nl_http_notifications_list, 0},
    {"GET", "/v1/hold", nl_http_hold_list, 0},
    {"POST", "/v1/hold/release", nl_http_hold_release, 0},
    {"GET", "/v1/unfinished", nl_http_unfinished_list, 0},
    {"POST", "/v1/unfinished/clear", nl_http_unfinished_clear, 0},
    {"GET", "/v1/whoami", nl_http_whoami, 0},
    {"POST", "/v1/logout", nl_http_logout, 0},
    {"POST", "/v1/login-codes", nl_http_create_login_code, 0},
    {"POST", "/v1/invitations", nl_http_invitations_create, NL_HTTP_BODY},
    {"GET", "/v1/audit", nl_http_audit, 0},
    {"GET", "/v1/jobs", nl_http_definitions_list, NL_HTTP_KIND(JOB)},
    {"GET", "/v1/jobs/{name}", nl_http_definitions_show, NL_HTTP_KIND(JOB)},
    {"PUT", "/v1/jobs/{name}", nl_http_definitions_set,
     NL_HTTP_KIND(JOB) | NL_HTTP_BODY | NL_HTTP_NO_WARN},
    {"DELETE", "/v1/jobs/{name}", nl_http_definitions_remove, NL_HTTP_KIND(JOB) | NL_HTTP_NO_WARN},
    {"POST", "/v1/jobs/{name}/run", nl_http_jobs_run, STARTS_WORK | NL_HTTP_BODY},
    {"GET", "/v1/groups", nl_http_definitions_list, NL_HTTP_KIND(GROUP)},
    {"GET", "/v1/groups/{name}", nl_http_definitions_show, NL_HTTP_KIND(GROUP)},
    {"PUT", "/v1/groups/{name}", nl_http_definitions_set,
     NL_HTTP_KIND(GROUP) | NL_HTTP_BODY | NL_HTTP_NO_WARN},
    {"DELETE", "/v1/groups/{name}", nl_http_definitions_remove,
     NL_HTTP_KIND(GROUP) | NL_HTTP_NO_WARN},
    {"GET", "/v1/roles", nl_http_definitions_list, NL_HTTP_KIND(ROLE)},
    {"GET", "/v1/roles/{name}", nl_http_definitions_show, NL_HTTP_KIND(ROLE)},
    {"PUT", "/v1/roles/{name}", nl_http_definitions_set, NL_HTTP_KIND(ROLE) | NL_HTTP_BODY},
    {"DELETE", "/v1/roles/{name}", nl_http_definitions_remove, NL_HTTP_KIND(ROLE)},
    {"GET", "/v1/users", nl_http_definitions_list, NL_HTTP_KIND(USER)},
    {"GET", "/v1/users/{name}", nl_http_definitions_show, NL_HTTP_KIND(USER)},
    {"PUT", "/v1/users/{name}", nl_http_definitions_set, NL_HTTP_KIND(USER) | NL_HTTP_BODY},
    {"DELETE", "/v1/users/{name}", nl_http_definitions_remove, NL_HTTP_KIND(USER)},
    {"GET", "/v1/mappings", nl_http_definitions_list, NL_HTTP_KIND(MAPPING)},
    {"GET", "/v1/mappings/{name}", nl_http_definitions_show, NL_HTTP_KIND(MAPPING)},
    {"PUT", "/v1/mappings/{name}", nl_http_definitions_set, NL_HTTP_KIND(MAPPING) | NL_HTTP_BODY},
    {"DELETE", "/v1/mappings/{name}", nl_http_definitions_remove, NL_HTTP_KIND(MAPPING)},
    {"GET", "/v1/cluster", nl_http_cluster_show, 0},
    {"GET", "/v1/status", nl_http_status, 0},
    {"GET", "/v1/nodes", nl_http_nodes_list, 0},
    {"POST", "/v1/nodes", nl_http_nodes_add, NL_HTTP_BODY},
    {"PUT", "/v1/nodes/{name}", nl_http_nodes_move, NL_HTTP_BODY},
    {"DELETE", "/v1/nodes/{name}", nl_http_nodes_remove, 0},
    {"POST", "/v1/nodes/{name}/lead", nl_http_nodes_lead, 0},
    {"GET", "/", nl_http_page, NL_HTTP_PUBLIC},
    {"GET", "/xterm.js", nl_http_xterm, 0},
    {"GET", "/v1/login", nl_http_login_info, NL_HTTP_PUBLIC},
    {"POST", "/v1/login/invitation", nl_http_login_invitation, NL_HTTP_PUBLIC | NL_HTTP_BODY},
    {"POST", "/v1/login/sso/begin", nl_http_login_sso_begin, NL_HTTP_PUBLIC | NL_HTTP_BODY},
    {"POST", "/v1/login/sso", nl_http_login_sso, NL_HTTP_PUBLIC | NL_HTTP_BODY},
    {"POST", "/v1/login/code", nl_http_login_code, NL_HTTP_PUBLIC | NL_HTTP_BODY},
    {"GET", "/v1/openapi.json", openapi, NL_HTTP_PUBLIC},
    {"GET", "/healthz", nl_health_healthz, NL_HTTP_PUBLIC},
    {"GET", "/readyz", nl_health_readyz, NL_HTTP_PUBLIC},
    {"GET", "/v1/health", nl_health_report, NL_HTTP_PUBLIC},
    // Numbers only: whoever scrapes need not hold a token that could run commands.
    {"GET", "/metrics", nl_health_metrics, NL_HTTP_PUBLIC},
    {NULL, NULL, NULL, 0},
};
static_assert(sizeof routes / sizeof routes[0] <= NL_FIGURES_ROUTES,
              "the metrics need a counter for each route");

static bool may_stay(struct nl_http_request *request, void *user) {
    const struct nl_server *server = user;
    return (nl_http_request_flags(request) & RECHECKS_ITSELF) != 0 ||
           nl_auth_token_may_stay(server, nl_http_token(request));
}

void nl_http_api_reloaded(struct nl_server *server) {
    if (server->http != NULL) {
        nl_http_server_set_reply_timeout(server->http,
                                         (uint32_t)server->settings->reader_timeout_ms);
        nl_http_server_recheck(server->http, may_stay, server);
    }
}

// Roles or tokens have changed: calls over gRPC and requests end that are no longer allowed.
static void access_changed(struct nl_server *server) {
    nl_submits_recheck(server->control);
    nl_watches_recheck(server->control->watches);
    nl_inputs_recheck(server->control->inputs);
    nl_givers_recheck(server->control->givers);
    nl_sse_recheck(server->sse);
    if (server->http != NULL) {
        nl_http_server_recheck(server->http, may_stay, server);
    }
}

static void on_reply(void *user, const char *pattern, unsigned status) {
    struct nl_server *server = user;
    nl_figures_http(&server->figures, pattern, status);
}

int nl_http_api_open(struct nl_server *server, char *error_text, size_t error_size) {
    const struct nl_settings *s = server->settings;
    nl_auth_on_change(server->auth, access_changed);
    if (s->http_listen == NULL) {
        return NL_OK;
    }
    struct nl_http_tls tls = {.ca_file = s->tls_client_auth ? s->tls_ca_file : NULL,
                              .cert_file = s->tls_cert_file,
                              .key_file = s->tls_key_file,
                              .browser_cert_file = s->http_tls_cert_file,
                              .browser_key_file = s->http_tls_key_file};
    server->post_input = nl_peer_post_input;
    struct nl_http_options options = {
        .address = s->http_listen,
        .tls = s->tls_cert_file != NULL ? &tls : NULL,
        .routes = routes,
        .user = server,
        .authorize = nl_http_authenticate,
        .validate = nl_http_validate,
        .on_reply = on_reply,
        .connections_max = (uint32_t)nl_capacity_of(s).http_connections,
        .stream_bytes_max = STREAM_BYTES_MAX,
        .reply_timeout_ms = (uint32_t)s->reader_timeout_ms,
        .path_prefix = s->http_path_prefix,
        .allow_origin = s->http_allow_origin,
        .knows_origin = nl_http_page_is_nodes,
    };
    return nl_http_server_new(server->loop, &options, &server->http, error_text, error_size);
}
