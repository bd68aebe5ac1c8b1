// Starts a saved job over HTTP.
#include <string.h>

#include "common/base/err.h"
#include "common/json/message.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/task_features.h"
#include "server/auth/auth.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/spec.h"
#include "server/jobs/job_access.h"

typedef Nodelink__V1__JobSet Job;

static const char *get_id(const struct nl_http_request *request, const json_t *body) {
    const char *id = nl_http_request_query(request, "id");
    return id != nullptr ? id : nl_message_text(json_string_value(json_object_get(body, "id")));
}

// Whether the request is for a single task. A repeated request gets the kind of work that it has
// started, even if the job has gained or lost its rules since.
static bool is_for_task(const struct nl_http_request *request, const struct nl_state *state,
                        const Job *job, const json_t *body) {
    const char *id = get_id(request, body);
    if (json_object_get(body, "agent") == nullptr || nl_state_run(state, id) != nullptr ||
        nl_http_request_query(request, "dry-run") != nullptr ||
        nl_http_request_query(request, "if-plan") != nullptr) {
        return false;
    }
    return job == nullptr || job->rollout == nullptr || nl_state_task(state, id) != nullptr;
}

// A run may have the id of a task, but on this route that would run the job a second time.
static bool has_task_of_job(const struct nl_state *state, const Job *job, const char *id) {
    const struct nl_task *task = nl_state_task(state, id);
    return task != nullptr && strcmp(task->spec->job, job->name) == 0 &&
           nl_state_run(state, id) == nullptr;
}

// Gives the body the form of POST /v1/runs.
static int move_task_fields(json_t *body) {
    json_t *spec = json_object();
    int failed = json_object_set_new(body, "spec", spec);
    for (const struct nl_task_field *f = NL_TASK_FIELDS; failed == 0 && f->name != nullptr; f++) {
        json_t *value = f->api_name != nullptr ? json_object_get(body, f->api_name) : nullptr;
        if (value == nullptr) {
            continue;
        }
        failed = strcmp(f->api_name, "agent") == 0
                     ? json_object_set_new(body, "agents", json_pack("[O]", value))
                     : json_object_set(spec, f->api_name, value);
        json_object_del(body, f->api_name);
    }
    return failed == 0 ? NL_OK : NL_ENOMEM;
}

static bool names_hosts(const json_t *body) {
    return json_object_get(body, "agents") != nullptr ||
           json_object_get(body, "selection") != nullptr;
}

static void start_run(struct nl_http_request *request, struct nl_server *server, const Job *job,
                      json_t *body) {
    struct nl_who who;
    nl_auth_who(server, nl_http_token(request), &who);
    const struct nl_state *state = nl_cluster_state(server->cluster);
    bool is_hidden = nl_job_is_hidden(state, &who, job, nullptr, nullptr);
    if (!is_hidden && has_task_of_job(state, job, get_id(request, body))) {
        nl_http_fail(request, 409, "ALREADY_EXISTS",
                     "repeat the first request, or use another id or key",
                     "this id or idempotency key has already submitted task %s; nothing was done",
                     get_id(request, body));
        return;
    }
    int rv = move_task_fields(body);
    // CreateRun refuses a hidden job. Its selector must not appear in any other error.
    if (rv == NL_OK && !names_hosts(body) && !is_hidden) {
        if (job->selection[0] == '\0' && !nl_job_has_steps(job)) {
            nl_http_refuse(request, "job %s has no default agents; name them in selection",
                           job->name);
            return;
        }
        const char *hosts = job->selection[0] != '\0' ? job->selection : "*";
        rv = json_object_set_new(body, "selection", json_string(hosts)) == 0 ? NL_OK : NL_ENOMEM;
    }
    if (nl_http_taken(request, rv, "")) {
        nl_http_create_run(request, server, body);
    }
}

// Returns the body with the field `job`, or NULL after refusing the request.
static json_t *parse_body(struct nl_http_request *request) {
    char why[256] = "";
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    json_t *body = len > 0 ? nl_http_fields_parse(text, len, why, sizeof why) : json_object();
    int rv = NL_OK;
    if (body == nullptr) {
        rv = len > 0 ? NL_EINVAL : NL_ENOMEM;
    } else if (json_object_get(body, "job") != nullptr) {
        rv = nl_json_refuse(why, sizeof why,
                            "job: the path already names the job; remove this field");
    } else if (json_object_get(body, "spec") != nullptr) {
        rv = nl_json_refuse(why, sizeof why, "unknown field 'spec'; move its fields up one level");
    } else if (json_object_get(body, "agent") != nullptr && names_hosts(body)) {
        rv = nl_json_refuse(why, sizeof why, "agent cannot be combined with selection or agents");
    } else if (json_object_set_new(body, "job", json_string(nl_http_request_param(request, 0)))) {
        rv = NL_ENOMEM;
    }
    if (!nl_http_taken(request, rv, why)) {
        json_decref(body);
        return nullptr;
    }
    return body;
}

static void start_job(struct nl_http_request *request, struct nl_server *server,
                      [[maybe_unused]] const ProtobufCMessage *reply) {
    if (server->cluster == nullptr) {
        nl_http_fail_status(request,
                            &(struct nl_rpc_status){NL_RPC_UNAVAILABLE, "this node is stopping"});
        return;
    }
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const char *name = nl_http_request_param(request, 0);
    const Job *job = nl_state_job(state, name);
    json_t *body = parse_body(request);
    if (body == nullptr) {
        return;
    }
    if (is_for_task(request, state, job, body)) {
        nl_http_submit_task(request, server, body);
    } else if (job != nullptr) {
        start_run(request, server, job, body);
    } else {
        nl_http_refuse(request, "failed: no job is called %.64s; nothing was done", name);
    }
    json_decref(body);
}

// Any read brings this node's copy of the job up to date. Every user may call WhoAmI, whereas
// ListJobs would refuse a hidden job without recording the attempt to run it.
void nl_http_jobs_run(struct nl_http_request *request, void *user) {
    Nodelink__V1__WhoAmIRequest m = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    nl_http_call_then(request, user, "WhoAmI", &m.base, start_job);
}
