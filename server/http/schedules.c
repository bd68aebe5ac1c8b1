// Schedules, over HTTP.
#include <stdio.h>

#include "common/base/crypto.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/definitions.h"
#include "server/http/list.h"
#include "server/http/preview.h"

enum { PATH_MAX_LEN = 200 };

typedef Nodelink__V1__ListSchedulesReply List;

// ---- list, show --------------------------------------------------------------

static json_t *render_listed_schedule(const void *record, const void *reply) {
    return nl_json_schedule(record, ((const List *)reply)->now_ms);
}

static uint64_t get_order(const void *record) {
    return nl_schedule_order(record);
}

static void render_schedule(struct nl_http_request *request, const ProtobufCMessage *message) {
    const List *reply = (const void *)message;
    nl_http_reply_json(
        request, 200, reply->header,
        nl_definition_add_revision(&reply->schedules[0]->base,
                                   nl_json_schedule(reply->schedules[0], reply->now_ms)));
}

void nl_http_schedules_list(struct nl_http_request *request, void *user) {
    static const struct nl_http_list list = {
        .method = "ListSchedules",
        .arrays = {{"schedules", "schedules", render_listed_schedule}},
        .order = get_order};
    Nodelink__V1__ListSchedulesRequest m = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    nl_http_list(request, user, &list, &m.base, NULL);
}

void nl_http_schedules_show(struct nl_http_request *request, void *user) {
    Nodelink__V1__ListSchedulesRequest m = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    m.name = nl_message_text(nl_http_request_param(request, 0));
    nl_http_read(request, user, "ListSchedules", &m.base, NULL, render_schedule);
}

// ---- set ---------------------------------------------------------------------

static void render_set_result(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__SetScheduleReply *reply = (const void *)message;
    json_t *times = json_array();
    for (size_t i = 0; i < reply->n_next_ms; i++) {
        json_array_append_new(times, json_integer((json_int_t)reply->next_ms[i]));
    }
    json_t *object =
        json_pack("{s:s, s:o, s:b, s:b}", "name", nl_http_request_param(request, 0), "next_ms",
                  times, "paused", (int)reply->paused, "no_agents", (int)reply->no_agents);
    nl_http_definition_reply(request, NL_KIND_SCHEDULE, message, object);
}

void nl_http_schedules_set(struct nl_http_request *request, void *user) {
    Nodelink__V1__ConfigChange *change = nl_http_definition_take(request, NL_KIND_SCHEDULE);
    if (change != NULL && nl_http_definition_options(request, &change->schedule->base)) {
        nl_http_call(request, user, "SetSchedule", &change->schedule->base, render_set_result);
    }
    nl_change_free(change);
}

// ---- change ------------------------------------------------------------------

static void render_schedule_change(struct nl_http_request *request,
                                   const ProtobufCMessage *message) {
    const Nodelink__V1__ChangeScheduleReply *reply = (const void *)message;
    nl_http_reply_json(
        request, 200, reply->header,
        json_pack("{s:s, s:b, s:I}", "name", nl_http_request_param(request, 0), "changed",
                  (int)reply->changed, "next_ms", (json_int_t)reply->next_ms));
}

static void call_change_schedule(struct nl_http_request *request, struct nl_server *server,
                                 Nodelink__V1__ScheduleChange__Verb verb) {
    Nodelink__V1__ChangeScheduleRequest m = NODELINK__V1__CHANGE_SCHEDULE_REQUEST__INIT;
    m.name = nl_message_text(nl_http_request_param(request, 0));
    m.verb = verb;
    nl_http_query_call(request, server, "ChangeSchedule", &m.base, NULL, render_schedule_change);
}

void nl_http_schedules_remove(struct nl_http_request *request, void *user) {
    call_change_schedule(request, user, NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE);
}

void nl_http_schedules_pause(struct nl_http_request *request, void *user) {
    call_change_schedule(request, user, NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE);
}

void nl_http_schedules_resume(struct nl_http_request *request, void *user) {
    call_change_schedule(request, user, NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME);
}

static void render_started_run(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ChangeScheduleReply *reply = (const void *)message;
    char path[PATH_MAX_LEN];
    snprintf(path, sizeof path, "/v1/runs/%s", reply->run_id);
    nl_http_set_header(request, "Location", path);
    nl_http_reply_json(
        request, reply->changed ? 201 : 200, reply->header,
        json_pack("{s:s, s:s}", "name", nl_http_request_param(request, 0), "run", reply->run_id));
}

static void render_run_preview(struct nl_http_request *request, struct nl_server *server,
                               const ProtobufCMessage *message) {
    const Nodelink__V1__ChangeScheduleReply *reply = (const void *)message;
    nl_http_reply_preview(request, server, reply->header, reply->preview);
}

void nl_http_schedules_run_now(struct nl_http_request *request, void *user) {
    Nodelink__V1__ChangeScheduleRequest m = NODELINK__V1__CHANGE_SCHEDULE_REQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("id", &m.run_id),
                                      NL_QUERY("dry-run", &m.preview),
                                      NL_QUERY_IF_PLAN(&m.if_plan),
                                      {0}};
    char made[27];
    if (!nl_http_query(request, params)) {
        return;
    }
    m.name = nl_message_text(nl_http_request_param(request, 0));
    if (m.preview) {
        m.run_id = nl_message_text(NULL);
        nl_http_call_then(request, user, "ChangeSchedule", &m.base, render_run_preview);
        return;
    }
    if (m.run_id[0] == '\0') {
        nl_random_id(made);
        m.run_id = made;
    }
    nl_http_call(request, user, "ChangeSchedule", &m.base, render_started_run);
}
