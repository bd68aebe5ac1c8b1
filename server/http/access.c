// HTTP routes for the caller's identity and permissions, and for the audit log.
#include <string.h>

#include "common/proto/messages.h"
#include "server/auth/audit.h"
#include "server/control/config/restrictions.h"
#include "server/http/api.h"
#include "server/http/call.h"

// Audit lines are parsed and serialized on the loop thread. The limit keeps that to a few
// milliseconds.
enum { LINES_DEFAULT = 100, LINES_MAX = 1000 };

// ---- who am I ------------------------------------------------------------------

static json_t *strings_to_json(char *const *list, size_t n) {
    json_t *array = json_array();
    for (size_t i = 0; i < n; i++) {
        json_array_append_new(array, json_string(list[i]));
    }
    return array;
}

// Whether the roles allow saved jobs, but no other command.
static bool runs_only_jobs(const Nodelink__V1__WhoAmIReply *reply) {
    bool jobs = false;
    for (size_t i = 0; i < reply->n_roles; i++) {
        const Nodelink__V1__Role *role = reply->roles[i];
        if (role->n_jobs == 0 &&
            (nl_role_has_verb(role, "run") || nl_role_has_verb(role, "admin"))) {
            return false;
        }
        jobs = jobs || role->n_jobs > 0;
    }
    return jobs;
}

static void render_who_am_i(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__WhoAmIReply *reply = (const void *)message;
    json_t *roles = json_array();
    for (size_t i = 0; i < reply->n_roles; i++) {
        json_array_append_new(roles, json_string(reply->roles[i]->name));
    }
    json_t *object =
        json_pack("{s:s, s:s, s:o, s:o, s:o}", "user", reply->user, "token", reply->token, "roles",
                  roles, "may", strings_to_json(reply->verbs, reply->n_verbs), "may_everywhere",
                  strings_to_json(reply->verbs_everywhere, reply->n_verbs_everywhere));
    json_object_set_new(object, "only_jobs", json_boolean(runs_only_jobs(reply)));
    if (nl_http_request_query(request, "verb") != NULL) {
        json_t *answer = json_pack("{s:b, s:s, s:s}", "allowed", (int)reply->allowed, "role",
                                   reply->role, "why", reply->why);
        json_object_update(object, answer);
        json_decref(answer);
    }
    nl_http_reply_json(request, 200, reply->header, object);
}

void nl_http_whoami(struct nl_http_request *request, void *user) {
    static const char *const known[] = {"verb", "agent", "as", "min-index", "stale", NULL};
    Nodelink__V1__ReadOptions read;
    Nodelink__V1__WhoAmIRequest m = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    m.read = &read;
    m.verb = nl_message_text(nl_http_request_query(request, "verb"));
    m.agent_id = nl_message_text(nl_http_request_query(request, "agent"));
    m.host_user = nl_message_text(nl_http_request_query(request, "as"));
    if (nl_http_query_known(request, known) && nl_http_query_once(request, "agent") &&
        nl_http_query_read(request, &read)) {
        nl_http_call(request, user, "WhoAmI", &m.base, render_who_am_i);
    }
}

// ---- the audit -----------------------------------------------------------------

static json_t *audit_gaps_to_json(const Nodelink__V1__ReadAuditReply *reply) {
    static const char *const KINDS[NL_AUDIT_KINDS] = {"changes", "reads", "refusals"};
    json_t *gaps = json_array();
    for (size_t i = 0; i < reply->n_gaps; i++) {
        const Nodelink__V1__AuditGap *gap = reply->gaps[i];
        json_array_append_new(
            gaps,
            json_pack("{s:I, s:I, s:s, s:s}", "from_ms", (json_int_t)gap->from_ms, "to_ms",
                      (json_int_t)gap->to_ms, "kind", KINDS[gap->kind], "reason", gap->reason));
    }
    return gaps;
}

// Returns the token for the next page, which continues before the oldest audit line of this reply.
static json_t *make_next_page_token(const json_t *oldest) {
    return json_sprintf("%" JSON_INTEGER_FORMAT ".%" JSON_INTEGER_FORMAT ".%s",
                        json_integer_value(json_object_get(oldest, "time_ms")),
                        json_integer_value(json_object_get(oldest, "index")),
                        nl_message_text(json_string_value(json_object_get(oldest, "id"))));
}

static void render_audit_lines(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ReadAuditReply *reply = (const void *)message;
    const char *at = (const char *)reply->lines.data, *end = at + reply->lines.len;
    json_t *lines = json_array();
    while (at < end) {
        const char *newline = memchr(at, '\n', (size_t)(end - at));
        size_t len = newline != NULL ? (size_t)(newline - at) : (size_t)(end - at);
        json_t *line = json_loadb(at, len, 0, NULL);  // NULL: truncated, for example by a full disk
        if (line != NULL) {
            json_array_append_new(lines, line);
        }
        at += newline != NULL ? len + 1 : len;
    }
    const json_t *oldest = reply->truncated ? json_array_get(lines, 0) : NULL;
    nl_http_reply_json(
        request, 200, reply->header,
        json_pack("{s:o, s:o, s:b, s:o}", "lines", lines, "gaps", audit_gaps_to_json(reply),
                  "truncated", (int)reply->truncated, "next_page",
                  oldest != NULL ? make_next_page_token(oldest) : json_string("")));
}

void nl_http_audit(struct nl_http_request *request, void *user) {
    static const char *const known[] = {"user", "agent", "since_ms",    "until_ms",  "limit",
                                        "page", "local", "audit-reads", "run-tasks", NULL};
    bool local = false, audit_reads = false, run_tasks = true;
    Nodelink__V1__ReadAuditRequest m = NODELINK__V1__READ_AUDIT_REQUEST__INIT;
    m.user = nl_message_text(nl_http_request_query(request, "user"));
    m.agent_id = nl_message_text(nl_http_request_query(request, "agent"));
    m.before = nl_message_text(nl_http_request_query(request, "page"));
    if (nl_http_query_known(request, known) && nl_http_query_once(request, "agent") &&
        nl_http_query_u64(request, "since_ms", &m.since_ms) &&
        nl_http_query_u64(request, "until_ms", &m.until_ms) &&
        nl_http_query_bool(request, "run-tasks", &run_tasks) &&
        nl_http_query_bool(request, "local", &local) &&
        nl_http_query_bool(request, "audit-reads", &audit_reads) &&
        nl_http_query_limit(request, &m.limit)) {
        m.all_nodes = !local;
        m.audit_reads = audit_reads;
        m.without_run_tasks = !run_tasks;
        m.limit = m.limit == 0 ? LINES_DEFAULT : m.limit < LINES_MAX ? m.limit : LINES_MAX;
        nl_http_call(request, user, "ReadAudit", &m.base, render_audit_lines);
    }
}
