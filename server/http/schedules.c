// Schedules, over HTTP.
#include <stdio.h>

#include "common/base/crypto.h"
#include "common/json/changes.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/definitions.h"
#include "server/http/preview.h"

enum { PATH_MAX_LEN = 200 };

typedef Nodelink__V1__ListSchedulesReply List;

// ---- list, show --------------------------------------------------------------

static void render_schedule_list(struct nl_http_request *request, const ProtobufCMessage *message) {
    const List *reply = (const void *)message;
    json_t *schedules = json_array();
    for (size_t i = 0; i < reply->n_schedules; i++) {
        json_array_append_new(schedules, nl_json_schedule(reply->schedules[i], reply->now_ms));
    }
    nl_http_reply_json(request, 200, reply->header, json_pack("{s:o}", "schedules", schedules));
}

static void render_schedule(struct nl_http_request *request, const ProtobufCMessage *message) {
    const List *reply = (const void *)message;
    nl_http_reply_json(
        request, 200, reply->header,
        nl_definition_add_revision(&reply->schedules[0]->base,
                                   nl_json_schedule(reply->schedules[0], reply->now_ms)));
}

static void call_list_schedules(struct nl_http_request *request, struct nl_server *server,
                                const char *name, nl_http_render render) {
    static const char *const known[] = {"min-index", "stale", NULL};
    Nodelink__V1__ReadOptions read;
    Nodelink__V1__ListSchedulesRequest m = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    m.read = &read;
    m.name = nl_message_text(name);
    if (nl_http_query_known(request, known) && nl_http_query_read(request, &read)) {
        nl_http_call(request, server, "ListSchedules", &m.base, render);
    }
}

void nl_http_schedules_list(struct nl_http_request *request, void *user) {
    call_list_schedules(request, user, NULL, render_schedule_list);
}

void nl_http_schedules_show(struct nl_http_request *request, void *user) {
    call_list_schedules(request, user, nl_http_request_param(request, 0), render_schedule);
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
    nl_http_reply_json(request, 200, reply->header, nl_json_report(object, reply->report));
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
    static const char *const known[] = {NULL};
    Nodelink__V1__ChangeScheduleRequest m = NODELINK__V1__CHANGE_SCHEDULE_REQUEST__INIT;
    m.name = nl_message_text(nl_http_request_param(request, 0));
    m.verb = verb;
    if (nl_http_query_known(request, known)) {
        nl_http_call(request, server, "ChangeSchedule", &m.base, render_schedule_change);
    }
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

static void render_run_preview(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ChangeScheduleReply *reply = (const void *)message;
    nl_http_reply_json(request, 200, reply->header, nl_http_preview_json(reply->preview));
}

void nl_http_schedules_run_now(struct nl_http_request *request, void *user) {
    static const char *const known[] = {"id", "dry-run", "if-plan", NULL};
    bool dry_run = false;
    Nodelink__V1__ChangeScheduleRequest m = NODELINK__V1__CHANGE_SCHEDULE_REQUEST__INIT;
    const char *id = nl_http_request_query(request, "id");
    char made[27];
    nl_random_id(made);
    m.name = nl_message_text(nl_http_request_param(request, 0));
    m.run_id = nl_message_text(id != NULL && id[0] != '\0' ? id : made);
    if (nl_http_query_known(request, known) && nl_http_query_bool(request, "dry-run", &dry_run) &&
        nl_http_query_if_plan(request, &m.if_plan)) {
        m.preview = dry_run;
        m.run_id = dry_run ? nl_message_text(NULL) : m.run_id;
        nl_http_call(request, user, "ChangeSchedule", &m.base,
                     dry_run ? render_run_preview : render_started_run);
    }
}
