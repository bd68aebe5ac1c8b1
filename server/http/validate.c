#include "server/http/validate.h"

#include <stdlib.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/base/err.h"
#include "common/json/jwt_parts.h"
#include "common/mistakes/mistakes.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "server/auth/auth.h"
#include "server/http/call.h"
#include "server/jobs/run_keys.h"

// ---- a token in the URL ------------------------------------------------------

// Returns 0 if the token, which must be authenticated, never expires.
static uint64_t get_expiry_ms(const struct nl_server *server, const char *token) {
    struct nl_who who;
    nl_auth_who(server, token, &who);
    if (who.kind != NL_WHO_USER) {
        return 0;
    }
    if (who.token[0] != '\0') {
        const struct nl_state *state = nl_cluster_state(server->cluster);
        return nl_state_access(state, NL_ACCESS_TOKEN, who.token)->token->expires_ms;
    }
    json_t *claims = nl_jwt_unverified_claims(token);
    double seconds = json_number_value(json_object_get(claims, "exp"));
    json_decref(claims);
    return seconds > 0 && seconds < UINT32_MAX ? (uint64_t)seconds * 1000 : 0;
}

// Proxies and browsers keep URLs, so a token in one must soon be worthless.
static bool check_query_token(struct nl_http_request *request, const struct nl_server *server) {
    enum { VALID_MS_MAX = 61 * 60 * 1000 };  // an hour, and a margin for clock differences
    const char *token = nl_http_request_query(request, "access_token");
    if (token == nullptr || token[0] == '\0' ||
        (nl_http_request_flags(request) & NL_HTTP_QUERY_TOKEN) == 0) {
        return true;  // the check of the route's parameters refuses these
    }
    if (nl_http_request_header(request, "Authorization") != nullptr) {
        nl_http_refuse(request, "access_token cannot be combined with the header Authorization");
        return false;
    }
    uint64_t expires_ms = get_expiry_ms(server, token);
    if (expires_ms != 0 && expires_ms <= nl_auth_now_ms(server) + VALID_MS_MAX) {
        return true;
    }
    nl_http_set_header(request, "WWW-Authenticate", "Bearer");
    nl_http_fail(request, 401, "UNAUTHENTICATED",
                 "send the header Authorization: Bearer TOKEN, or use a token from nodelink token "
                 "create --expires 1h",
                 "access_token must expire within an hour, because proxies may log the URL");
    return false;
}

// ---- the body ----------------------------------------------------------------

// Many HTTP libraries send {} with every POST.
static bool has_content(const struct nl_http_request *request) {
    static const char SPACE[] = " \t\r\n";
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    size_t at = strspn(text, SPACE);
    if (text[at] == '{') {
        at += 1 + strspn(text + at + 1, SPACE);
        if (text[at] != '}') {
            return true;
        }
        at += 1 + strspn(text + at + 1, SPACE);
    }
    return at < len;
}

static bool check_body(struct nl_http_request *request) {
    if ((nl_http_request_flags(request) & (NL_HTTP_BODY | NL_HTTP_ANY_BODY)) == 0 &&
        has_content(request)) {
        nl_http_refuse(request,
                       "this route takes no body, so nothing was done; remove the body, and pass "
                       "any options as query parameters");
        return false;
    }
    return true;
}

// ---- Idempotency-Key ---------------------------------------------------------

static bool add_id_for_key(struct nl_http_request *request, const struct nl_server *server,
                           const char *key) {
    char id[NL_HTTP_KEY_ID_SIZE];
    struct nl_who who;
    nl_auth_who(server, nl_http_token(request), &who);
    nl_http_key_id(who.user, key, id);
    return nl_http_taken(request, nl_http_request_add_query(request, "id", id),
                         "the request has too many query parameters");
}

static const char *find_key_problem(const struct nl_http_request *request, const char *key) {
    unsigned flags = nl_http_request_flags(request);
    // `key` joins the values of all such headers, so it continues after the first if there are
    // more.
    if (strncmp(nl_http_request_header(request, "Idempotency-Key"), key, strlen(key)) != 0) {
        return "the request has this header more than once; send only one key";
    }
    if (key[0] == '\0' || strcmp(key, "\"\"") == 0) {
        return "the header is empty; set it to a value that identifies this request";
    }
    if ((flags & NL_HTTP_CREATES) != 0) {
        return nl_http_request_query(request, "id") != nullptr
                   ? "the header cannot be combined with id; send only one of them"
                   : nullptr;
    }
    // The other methods are idempotent by definition.
    bool is_post = strcmp(nl_http_request_method(request), "POST") == 0;
    return is_post && (flags & NL_HTTP_REPEATABLE) == 0
               ? "this route cannot recognize a repeated request; remove the header"
               : nullptr;
}

static bool check_key(struct nl_http_request *request, const struct nl_server *server) {
    if (nl_http_request_header(request, "Idempotency-Key") == nullptr) {
        return true;
    }
    char *key = nl_http_request_header_list(request, "Idempotency-Key");
    if (key == nullptr) {
        nl_http_no_memory(request);
        return false;
    }
    const char *problem = find_key_problem(request, key);
    if (problem != nullptr) {
        nl_http_refuse(request, "Idempotency-Key: %s", problem);
    }
    bool creates = (nl_http_request_flags(request) & NL_HTTP_CREATES) != 0;
    bool ok = problem == nullptr && (!creates || add_id_for_key(request, server, key));
    free(key);
    return ok;
}

// ---- conditional requests ----------------------------------------------------

// No route has an ETag. A read may ignore a condition, but a change must not.
static bool check_conditions(struct nl_http_request *request) {
    static const char *const HEADERS[] = {"If-Match", "If-None-Match", "If-Unmodified-Since"};
    const char *method = nl_http_request_method(request);
    bool reads = strcmp(method, "GET") == 0 || strcmp(method, "HEAD") == 0;
    for (size_t i = 0; !reads && i < sizeof HEADERS / sizeof *HEADERS; i++) {
        if (nl_http_request_header(request, HEADERS[i]) != nullptr) {
            nl_http_refuse(request,
                           "%s: this header is not supported, so nothing was done; remove it. To "
                           "PUT a definition conditionally, use the parameter "
                           "if-revision=REVISION, or if-revision=none for a new object",
                           HEADERS[i]);
            return false;
        }
    }
    return true;
}

// ---- no-warn -----------------------------------------------------------------

static bool check_no_warn(struct nl_http_request *request) {
    const char *value;
    char problem[NL_MISTAKE_LINE_SIZE];
    for (size_t at = 0; (value = nl_http_query_next(request, "no-warn", &at)) != nullptr;) {
        char *rule = nl_message_text(value);
        if (!nl_mistakes_names_ok(&rule, 1, problem)) {
            nl_http_refuse(request, "no-warn: %s", problem);
            return false;
        }
    }
    return true;
}

// Returns the request itself, its spec or the spec of its plan. NULL: none has a no_warn list.
static ProtobufCMessage *find_no_warn_owner(ProtobufCMessage *message) {
    while (message != nullptr && nl_message_field(message, "no_warn") == nullptr) {
        ProtobufCMessage **inner = nl_message_field(message, "spec");
        if (inner == nullptr) {
            inner = nl_message_field(message, "plan");
        }
        message = inner != nullptr ? *inner : nullptr;
    }
    return message;
}

static int add_rule(ProtobufCMessage *owner, const char *rule) {
    const ProtobufCFieldDescriptor *field = nl_message_member(owner->descriptor, "no_warn");
    size_t *n = (void *)((char *)owner + field->quantifier_offset);
    char ***rules = nl_message_field(owner, "no_warn");
    for (size_t i = 0; i < *n; i++) {
        if (strcmp((*rules)[i], rule) == 0) {
            return NL_OK;
        }
    }
    char **grown = (char **)reallocarray((void *)*rules, *n + 1, sizeof *grown);
    if (grown == nullptr) {
        return NL_ENOMEM;
    }
    *rules = grown;
    grown[*n] = strdup(rule);
    return grown[(*n)++] != nullptr ? NL_OK : NL_ENOMEM;
}

// Returns the part of a saved group, job or schedule that has its no_warn list, or NULL.
static ProtobufCMessage *find_stored_owner(ProtobufCMessage *message) {
    void *request = message;
    if (message->descriptor == &nodelink__v1__set_group_request__descriptor) {
        return (void *)((Nodelink__V1__SetGroupRequest *)request)->group;
    }
    if (message->descriptor == &nodelink__v1__set_schedule_request__descriptor) {
        return find_no_warn_owner((void *)((Nodelink__V1__SetScheduleRequest *)request)->schedule);
    }
    if (message->descriptor != &nodelink__v1__set_job_request__descriptor) {
        return nullptr;
    }
    Nodelink__V1__JobSet *job = ((Nodelink__V1__SetJobRequest *)request)->job;
    return job != nullptr && !nl_job_has_steps(job) ? (void *)job->spec : nullptr;
}

int nl_http_add_no_warn(const struct nl_http_request *request, ProtobufCMessage *message) {
    bool applies = (nl_http_request_flags(request) & NL_HTTP_NO_WARN) != 0;
    ProtobufCMessage *owner = applies ? find_no_warn_owner(message) : nullptr;
    ProtobufCMessage *stored = applies ? find_stored_owner(message) : nullptr;
    const char *rule;
    int rv = NL_OK;
    for (size_t at = 0; owner != nullptr && rv == NL_OK &&
                        (rule = nl_http_query_next(request, "no-warn", &at)) != nullptr;) {
        rv = add_rule(owner, rule);
        if (rv == NL_OK && stored != nullptr && nl_mistake_rule_is_stored(rule)) {
            rv = add_rule(stored, rule);
        }
    }
    return rv;
}

bool nl_http_validate(struct nl_http_request *request, void *user) {
    return check_query_token(request, user) && check_body(request) && check_key(request, user) &&
           check_conditions(request) && check_no_warn(request);
}
