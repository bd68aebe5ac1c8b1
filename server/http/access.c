// HTTP routes for the caller's identity and permissions, sign-in codes and invitations.
#include <nodelink/v1/login.pb-c.h>
#include <stdio.h>
#include <string.h>

#include "common/json/changes.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/tls/join_token.h"
#include "server/control/config/restrictions.h"
#include "server/http/api.h"
#include "server/http/call.h"

// ---- who am I ------------------------------------------------------------------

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
                  roles, "may", nl_json_strings(reply->verbs, reply->n_verbs), "may_everywhere",
                  nl_json_strings(reply->verbs_everywhere, reply->n_verbs_everywhere));
    json_object_set_new(object, "only_jobs", json_boolean(runs_only_jobs(reply)));
    if (nl_http_request_query(request, "verb") != NULL) {
        json_t *answer = json_pack("{s:b, s:s, s:s}", "allowed", (int)reply->allowed, "role",
                                   reply->role, "why", reply->why);
        json_object_update_new(object, answer);
    }
    nl_http_reply_json(request, 200, reply->header, object);
}

void nl_http_whoami(struct nl_http_request *request, void *user) {
    Nodelink__V1__WhoAmIRequest m = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    const struct nl_query params[] = {NL_QUERY("verb", &m.verb),
                                      NL_QUERY("agent", &m.agent_id),
                                      NL_QUERY("as", &m.host_user),
                                      {0}};
    nl_http_read(request, user, "WhoAmI", &m.base, params, render_who_am_i);
}

// ---- sign-in codes -------------------------------------------------------------

static void render_login_code(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__CreateBrowserCodeReply *reply = (const void *)message;
    char text[160];
    snprintf(text, sizeof text, "{\"code\":\"%.64s\",\"valid_ms\":%u}", reply->code,
             (unsigned)reply->valid_ms);
    nl_http_reply(request, 200, "application/json", text, strlen(text));
}

void nl_http_create_login_code(struct nl_http_request *request, void *user) {
    Nodelink__V1__CreateBrowserCodeRequest m = NODELINK__V1__CREATE_BROWSER_CODE_REQUEST__INIT;
    nl_http_query_call(request, user, "CreateBrowserCode", &m.base, NULL, render_login_code);
}

// ---- invitations ---------------------------------------------------------------

static void render_invitation(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__CreateInvitationReply *reply = (const void *)message;
    json_t *link = json_string("");
    if (reply->web_url[0] != '\0') {
        json_decref(link);
        link = json_sprintf(NL_INVITATION_LINK, reply->web_url, reply->code);
    }
    json_t *object = json_pack("{s:s, s:s, s:I, s:o}", "id", reply->id, "code", reply->code,
                               "expires_ms", (json_int_t)reply->expires_ms, "link", link);
    nl_http_reply_json(request, 200, reply->header, nl_json_report(object, reply->report));
}

void nl_http_invitations_create(struct nl_http_request *request, void *user) {
    static const char *const KEYS[] = {"user", "roles", "valid_ms", "token_valid_ms", NULL};
    static const struct nl_http_body_call CALL = {
        "CreateInvitation", &nodelink__v1__create_invitation_request__descriptor, KEYS, NULL,
        render_invitation};
    nl_http_call_with_body(request, user, &CALL);
}
