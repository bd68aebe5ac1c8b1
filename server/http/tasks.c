// Tasks over HTTP: submit, list, show, cancel, run again; the cluster.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/config/value.h"
#include "common/json/replay.h"
#include "common/json/view.h"
#include "common/json/warnings.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/list.h"
#include "server/http/spec.h"
#include "server/jobs/saved_job.h"

enum { STATES_MAX = 16, EXIT_CODES_MAX = 32, PATH_MAX_LEN = 200, REASON_MAX = 1024 };

// ---- submit ----------------------------------------------------------------

void nl_http_submitted(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__SubmitTaskReply *reply = (const void *)message;
    char path[PATH_MAX_LEN];
    snprintf(path, sizeof path, "/v1/tasks/%s", reply->task_id);
    nl_http_set_header(request, "Location", path);
    json_t *object =
        json_pack("{s:s, s:s, s:s, s:b}", "id", reply->task_id, "outcome", "submitted", "state",
                  nl_format_task_state(reply->state), "existed", (int)reply->existed);
    nl_json_warnings(object, reply->warnings, reply->n_warnings);
    nl_json_add_replay(object, reply->existed, reply->created_ms);
    nl_http_reply_json(request, reply->existed ? 200 : 201, reply->header, object);
}

void nl_http_submit_task(struct nl_http_request *request, struct nl_server *server, json_t *body) {
    Nodelink__V1__SubmitTaskRequest *m = NULL;
    bool strict = false;
    const struct nl_query params[] = {NL_QUERY("strict", &strict), NL_QUERY_OTHER("id"), {0}};
    char error[256];
    if (nl_http_query(request, params) && nl_http_take_id(request, body) &&
        nl_http_taken(request, nl_http_spec_parse(body, &m, error, sizeof error), error)) {
        m->strict = strict;
        nl_http_call(request, server, "SubmitTask", &m->base, nl_http_submitted);
    }
    nl_rpc_message_free((ProtobufCMessage *)m);
}

void nl_http_tasks_submit(struct nl_http_request *request, void *user) {
    json_t *body = nl_http_take_fields(request);
    if (body != NULL) {
        nl_http_submit_task(request, user, body);
    }
    json_decref(body);
}

// ---- list ------------------------------------------------------------------

static json_t *render_listed_task(const void *task, const void *reply) {
    (void)reply;
    return nl_json_task(task, NULL);
}

static void listed(struct nl_http_request *request, struct nl_server *server,
                   const ProtobufCMessage *message) {
    static const struct nl_http_list LIST = {.arrays = {{"tasks", "tasks", render_listed_task}}};
    const Nodelink__V1__ListTasksReply *reply = (const void *)message;
    nl_http_list_reply(request, server, &LIST, message,
                       json_pack("{s:s}", "next_page", reply->next_page_token));
}

static bool query_states(struct nl_http_request *request, Nodelink__V1__TaskState *states,
                         size_t *ret_n) {
    const char *value;
    for (size_t at = 0; (value = nl_http_query_next(request, "state", &at)) != NULL;) {
        Nodelink__V1__TaskState state = nl_parse_task_state(value);
        if (*ret_n == STATES_MAX) {
            nl_http_refuse(request, "state: at most %d", STATES_MAX);
            return false;
        }
        if (state == NODELINK__V1__TASK_STATE__TASK_STATE_UNSPECIFIED) {
            nl_http_refuse(request,
                           "state: unknown state '%.64s'; valid states are pending, dispatched, "
                           "running, unknown, completed, failed, cancelled and timed_out",
                           value);
            return false;
        }
        states[(*ret_n)++] = state;
    }
    return true;
}

static bool query_exit_codes(struct nl_http_request *request, Nodelink__V1__ListTasksRequest *m) {
    const char *value;
    uint64_t code;
    for (size_t at = 0; (value = nl_http_query_next(request, "exit_code", &at)) != NULL;) {
        if (m->n_exit_codes == EXIT_CODES_MAX || nl_parse_u64(value, &code) != NL_OK ||
            code > 255) {
            nl_http_refuse(request, "exit_code: give at most %d values from 0 to 255",
                           EXIT_CODES_MAX);
            return false;
        }
        m->exit_codes[m->n_exit_codes++] = (int32_t)code;
    }
    return true;
}

void nl_http_tasks_list(struct nl_http_request *request, void *user) {
    struct nl_labels labels = {0};
    Nodelink__V1__TaskState states[STATES_MAX];
    int32_t codes[EXIT_CODES_MAX];
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    Nodelink__V1__ListTasksRequest m = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("agent", &m.agent_id),
                                      NL_QUERY_MANY("state"),
                                      NL_QUERY_MANY("label"),
                                      NL_QUERY_MANY("exit_code"),
                                      NL_QUERY("since_ms", &m.since_ms),
                                      NL_QUERY("until_ms", &m.until_ms),
                                      NL_QUERY("submitted_by", &m.submitted_by),
                                      NL_QUERY("command", &m.command),
                                      NL_QUERY("run", &m.run),
                                      NL_QUERY("job", &m.job),
                                      NL_QUERY("standalone", &m.standalone),
                                      NL_QUERY("sessions", &m.sessions),
                                      NL_QUERY("brief", &m.brief),
                                      NL_QUERY("limit", &m.limit),
                                      NL_QUERY("page", &m.page_token),
                                      NL_QUERY_READ(&read),
                                      {0}};
    m.exit_codes = codes;
    m.read = &read;
    m.states = states;
    if (nl_http_query(request, params) && nl_http_query_agent_names(request) &&
        query_states(request, states, &m.n_states) && query_exit_codes(request, &m) &&
        nl_http_query_labels(request, &labels)) {
        m.n_labels = labels.count;
        m.labels = labels.pointers;
        nl_http_call_then(request, user, "ListTasks", &m.base, listed);
    }
    nl_labels_close(&labels);
}

// ---- show ------------------------------------------------------------------

static void shown(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__GetTaskReply *reply = (const void *)message;
    nl_http_reply_json(request, 200, reply->header, nl_json_task(reply->task, NULL));
}

void nl_http_tasks_show(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetTaskRequest m = NODELINK__V1__GET_TASK_REQUEST__INIT;
    m.task_id = nl_message_text(nl_http_request_param(request, 0));
    nl_http_read(request, user, "GetTask", &m.base, NULL, shown);
}

// ---- cancel ----------------------------------------------------------------

static void cancelled(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__CancelTaskReply *reply = (const void *)message;
    const char *state = nl_format_task_state(reply->state);
    if (reply->outcome == NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__TOO_LATE) {
        nl_http_fail(request, 409, "FAILED_PRECONDITION", "", "too late: task %s is %s",
                     nl_http_request_param(request, 0), state);
        return;
    }
    bool now = reply->outcome == NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__CANCELLED;
    nl_http_reply_json(request, now ? 200 : 202, reply->header,
                       json_pack("{s:s, s:s, s:s}", "id", nl_http_request_param(request, 0),
                                 "outcome", now ? "cancelled" : "requested", "state", state));
}

void nl_http_tasks_cancel(struct nl_http_request *request, void *user) {
    Nodelink__V1__CancelTaskRequest m = NODELINK__V1__CANCEL_TASK_REQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("reason", &m.reason), {0}};
    m.task_id = nl_message_text(nl_http_request_param(request, 0));
    nl_http_query_call(request, user, "CancelTask", &m.base, params, cancelled);
}

// ---- once more ---------------------------------------------------------------

// Returns true if a new task with this id would run another command than `spec`, because the saved
// job of `spec` has changed.
static bool has_job_changed(const struct nl_server *server, const char *id,
                            const Nodelink__V1__TaskSpec *spec) {
    if (server->cluster == NULL) {
        return false;  // the node is stopping, and refuses the task
    }
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const Nodelink__V1__JobSet *job = nl_state_job(state, spec->job);
    return job != NULL && nl_state_task(state, id) == NULL && !nl_saved_job_produces(job, spec);
}

static bool query_rerun(struct nl_http_request *request, char **ret_id, bool *ret_unchanged) {
    const struct nl_query params[] = {
        NL_QUERY("id", ret_id), NL_QUERY("if-unchanged", ret_unchanged), {0}};
    return nl_http_query(request, params);
}

static void submit_again(struct nl_http_request *request, struct nl_server *server,
                         const ProtobufCMessage *reply) {
    const Nodelink__V1__Task *task =
        ((const Nodelink__V1__GetTaskReply *)(const void *)reply)->task;
    Nodelink__V1__SubmitTaskRequest m = NODELINK__V1__SUBMIT_TASK_REQUEST__INIT;
    Nodelink__V1__TaskSpec spec;
    const char *problem = nl_task_rerun(task, &spec);
    if (problem != NULL) {
        nl_http_fail(request, 409, "FAILED_PRECONDITION",
                     task->still_running ? "" : "submit it as a new task",
                     "failed: task %s can't run again: %s", task->id, problem);
        return;
    }
    m.spec = &spec;
    bool unchanged = false;
    if (!query_rerun(request, &m.task_id, &unchanged)) {
        return;
    }
    if (unchanged && has_job_changed(server, m.task_id, task->spec)) {
        nl_http_fail(request, 409, "ABORTED", "look at the job, and start it from there",
                     "failed: job %s has changed since task %s; nothing was started",
                     task->spec->job, task->id);
        return;
    }
    nl_http_call(request, server, "SubmitTask", &m.base, nl_http_submitted);
}

void nl_http_tasks_rerun(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetTaskRequest m = NODELINK__V1__GET_TASK_REQUEST__INIT;
    char *id;
    bool unchanged;
    m.task_id = nl_message_text(nl_http_request_param(request, 0));
    if (query_rerun(request, &id, &unchanged)) {
        nl_http_call_then(request, user, "GetTask", &m.base, submit_again);
    }
}

// ---- cluster ---------------------------------------------------------------

static json_t *member_json(const Nodelink__V1__Member *m) {
    return json_pack(
        "{s:s, s:I, s:s, s:s, s:b, s:o, s:o, s:o, s:s}", "name", m->name, "id", (json_int_t)m->id,
        "address", m->grpc_address, "role", m->role, "up", (int)m->up, "last_seen_ms",
        m->last_seen_ms == UINT64_MAX ? json_null() : json_integer((json_int_t)m->last_seen_ms),
        "match_index", m->match_index == 0 ? json_null() : json_integer((json_int_t)m->match_index),
        "applied", m->applied == 0 ? json_null() : json_integer((json_int_t)m->applied), "http_url",
        m->http_url);
}

static void cluster_shown(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__GetStatusReply *r = (const void *)message;
    json_t *nodes = json_array();
    const char *leader = NULL;
    char hash[2 * NL_SHA256_LEN + 1] = "";
    for (size_t i = 0; i < r->n_members; i++) {
        json_array_append_new(nodes, member_json(r->members[i]));
        leader = r->members[i]->id == r->leader_id ? r->members[i]->name : leader;
    }
    if (r->state_hash.len <= NL_SHA256_LEN) {
        nl_hex_encode(r->state_hash.data, r->state_hash.len, hash);
    }
    json_t *object =
        json_pack("{s:s, s:s?, s:s, s:s, s:b, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:s, s:o}",
                  "cluster", r->cluster, "leader", leader, "role", r->role, "version", r->version,
                  "quorum", (int)r->quorum, "commit", (json_int_t)r->commit, "applied",
                  (json_int_t)r->applied, "agents_here", (json_int_t)r->agents, "uptime_ms",
                  (json_int_t)r->uptime_ms, "boot", (json_int_t)r->boot, "fsync_p99_us",
                  (json_int_t)r->fsync_p99_us, "loop_lag_us", (json_int_t)r->loop_lag_us,
                  "rss_bytes", (json_int_t)r->rss_bytes, "state_hash", hash, "nodes", nodes);
    json_t *trouble =
        json_pack("{s:s, s:I, s:I, s:I, s:s}", "not_serving", r->not_serving, "disk_free_bytes",
                  (json_int_t)r->disk_free_bytes, "disk_free_min", (json_int_t)r->disk_free_min,
                  "certificate_end_s", (json_int_t)r->certificate_end_s, "first_certificate",
                  r->first_certificate);
    json_object_update_new(object, trouble);
    if (r->fleet != NULL) {
        json_object_update_new(object, nl_json_fleet(r->fleet));
        json_object_update_new(
            object, json_pack("{s:I, s:I, s:I, s:I}", "held", (json_int_t)r->fleet->held,
                              "schedules_failing", (json_int_t)r->fleet->schedules_failing,
                              "schedules_skipping", (json_int_t)r->fleet->schedules_skipping,
                              "tasks_untracked", (json_int_t)r->fleet->tasks_untracked));
    }
    nl_http_reply_json(request, 200, r->header, object);
}

void nl_http_cluster_show(struct nl_http_request *request, void *user) {
    Nodelink__V1__GetStatusRequest m = NODELINK__V1__GET_STATUS_REQUEST__INIT;
    nl_http_query_call(request, user, "GetStatus", &m.base, NULL, cluster_shown);
}
