// ControlService: users, their roles and tokens. Only the SHA-256 of a token's secret is written to
// the Raft log.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/users.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "common/proto/users.h"
#include "common/tls/join_token.h"
#include "server/auth/auth.h"
#include "server/base/web_url.h"
#include "server/control/config/edit.h"
#include "server/control/config/prepare.h"
#include "server/control/config/restrictions.h"
#include "server/control/control.h"
#include "server/control/job_call.h"
#include "server/control/paging.h"
#include "server/jobs/job_access.h"
#include "server/jobs/selection.h"

enum { VERBS_MAX = 32, INVITATION_DEFAULT_MS = 86400000 };

// ---- who am I ------------------------------------------------------------------

// Applies the job's own checks, which a submission must pass in addition to the role checks.
static bool job_allows(const struct nl_state *state, const struct nl_who *who,
                       const Nodelink__V1__WhoAmIRequest *request, char why[NL_ACCESS_WHY]) {
    const Nodelink__V1__JobSet *job = nl_state_job(state, request->job);
    if (job == NULL) {
        nl_text_format(why, NL_ACCESS_WHY, "no job is called %.64s; see nodelink job list",
                       request->job);
        nl_text_utf8_mend(why);
        return false;
    }
    size_t n_agents = request->agent_id[0] != '\0' ? 1 : 0;
    snprintf(why, NL_ACCESS_WHY, "this node is out of memory");
    return !nl_job_is_hidden(state, who, job, NULL, why) &&
           nl_job_check_agents(state, who, job, &request->agent_id, n_agents, why) == NL_OK;
}

static void answer_permission_query(struct nl_control_op *op, const struct nl_who *who,
                                    Nodelink__V1__WhoAmIReply *reply, char why[NL_ACCESS_WHY]) {
    const Nodelink__V1__WhoAmIRequest *request = (const void *)op->request;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    struct nl_wish wish = {.verb = request->verb, .host_user = request->host_user};
    const char *role = NULL;
    spec.n_argv = request->n_argv;
    spec.argv = request->argv;
    bool runs_job = request->job[0] != '\0' && strcmp(request->verb, "run") == 0;
    const Nodelink__V1__JobSet *job =
        runs_job ? nl_state_job(nl_control_state(op), request->job) : NULL;
    if (job != NULL) {
        spec = *job->spec;
        wish.host_user = request->host_user[0] != '\0' ? request->host_user : NULL;
    }
    spec.job = request->job;
    wish.spec = request->n_argv > 0 || request->job[0] != '\0' ? &spec : NULL;
    wish.agent = request->agent_id[0] != '\0' ? request->agent_id : NULL;
    reply->allowed = nl_access_allows(nl_control_state(op), who, &wish, &role, why) &&
                     (!runs_job || job_allows(nl_control_state(op), who, request, why));
    reply->role = nl_message_text(reply->allowed ? role : NULL);
    reply->why = nl_message_text(reply->allowed ? NULL : why);
}

// Lists the permissions that `who` has on `agent`. NULL means on any agent, and "" means on all
// agents.
static size_t list_permissions_on_agent(struct nl_control_op *op, const struct nl_who *who,
                                        const char *agent, char *ret[VERBS_MAX]) {
    size_t n = 0;
    for (size_t i = 0; nl_role_verb(i) != NULL && n < VERBS_MAX; i++) {
        const struct nl_wish wish = {.verb = nl_role_verb(i), .agent = agent};
        if (nl_access_allows(nl_control_state(op), who, &wish, NULL, NULL)) {
            ret[n++] = nl_message_text(wish.verb);
        }
    }
    return n;
}

static void reply_who_am_i(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__WhoAmIRequest *request = (const void *)op->request;
    Nodelink__V1__WhoAmIReply reply = NODELINK__V1__WHO_AM_IREPLY__INIT;
    Nodelink__V1__Role *roles[32];
    char *verbs[VERBS_MAX], *everywhere[VERBS_MAX];
    struct nl_who who;
    char why[NL_ACCESS_WHY];
    nl_auth_caller(op->control->server, op->call, &who);
    const Nodelink__V1__AccessRecord *record =
        nl_state_access(nl_control_state(op), NL_ACCESS_USER, who.user);
    for (size_t i = 0; record != NULL && i < record->user->n_roles && i < 32; i++) {
        roles[reply.n_roles++] =
            (void *)(uintptr_t)nl_state_role(nl_control_state(op), record->user->roles[i]);
    }
    reply.header = header;
    reply.user = who.user;
    reply.user_id = record != NULL ? record->user_id : 0;
    reply.token = who.token;
    reply.roles = roles;
    reply.feature_version = nl_cluster_rules(op->control->server->cluster, NULL);
    reply.strict = op->control->server->settings->strict;
    reply.verbs = verbs;
    reply.n_verbs = list_permissions_on_agent(op, &who, NULL, verbs);
    reply.verbs_everywhere = everywhere;
    reply.n_verbs_everywhere = list_permissions_on_agent(op, &who, "", everywhere);
    if (request->verb[0] != '\0') {
        answer_permission_query(op, &who, &reply, why);
    }
    nl_rpc_call_reply(op->call, &reply.base);
}

static bool validate_permission_name(struct nl_control_op *op, const char *verb) {
    const char *known = verb[0] == '\0' ? verb : nl_role_verb(0);
    for (size_t i = 0; known != NULL && strcmp(known, verb) != 0; i++) {
        known = nl_role_verb(i);
    }
    if (known == NULL) {
        nl_control_op_fail(
            op, NL_RPC_INVALID_ARGUMENT,
            "verb: one of view, output, run, cancel, shell, put, get, forward, docker, admin");
    }
    return known != NULL;
}

void nl_control_who_am_i(struct nl_control_op *op) {
    const Nodelink__V1__WhoAmIRequest *request = (const void *)op->request;
    if (validate_permission_name(op, request->verb)) {
        nl_control_read(op, request->read, reply_who_am_i);
    }
}

// ---- list ----------------------------------------------------------------------

// Returns an array of all roles, users, tokens or mappings, depending on `kind`. Returns NULL if
// out of memory.
static void *collect_access_records(const struct nl_state *state, enum nl_access_kind kind,
                                    size_t *ret_n) {
    void **list = malloc((NL_STATE_ACCESS_MAX + 4) * sizeof *list);
    const Nodelink__V1__AccessRecord *record = NULL;
    const char *after = NULL;
    for (*ret_n = 0; list != NULL && kind == NL_ACCESS_ROLE; ++*ret_n) {
        list[*ret_n] = (void *)(uintptr_t)nl_role_built_in(*ret_n);
        if (list[*ret_n] == NULL) {
            break;
        }
    }
    while (list != NULL && (record = nl_state_access_next(state, kind, after)) != NULL) {
        list[(*ret_n)++] = record->user != NULL    ? (void *)record->user
                           : record->role != NULL  ? (void *)record->role
                           : record->token != NULL ? (void *)record->token
                                                   : (void *)record->mapping;
        after = nl_access_name(record);
    }
    return list;
}

// Returns copies of the tokens with their secret hashes removed.
static Nodelink__V1__UserToken *copy_tokens_without_hashes(Nodelink__V1__UserToken **tokens,
                                                           size_t n) {
    Nodelink__V1__UserToken *copies = malloc((n + 1) * sizeof *copies);
    for (size_t i = 0; copies != NULL && i < n; i++) {
        copies[i] = *tokens[i];
        copies[i].secret_sha256.len = 0;
        tokens[i] = &copies[i];
    }
    return copies;
}

static void reply_access_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__ListAccessReply reply = NODELINK__V1__LIST_ACCESS_REPLY__INIT;
    const struct nl_state *state = nl_control_state(op);
    Nodelink__V1__UserToken *copies = NULL;
    reply.header = header;
    reply.users = collect_access_records(state, NL_ACCESS_USER, &reply.n_users);
    reply.roles = collect_access_records(state, NL_ACCESS_ROLE, &reply.n_roles);
    reply.tokens = collect_access_records(state, NL_ACCESS_TOKEN, &reply.n_tokens);
    reply.mappings = collect_access_records(state, NL_ACCESS_MAPPING, &reply.n_mappings);
    if (reply.users != NULL && reply.roles != NULL && reply.tokens != NULL &&
        reply.mappings != NULL) {
        copies = copy_tokens_without_hashes(reply.tokens, reply.n_tokens);
    }
    if (copies != NULL) {
        nl_page_reply(op, &reply.base);
    } else {
        nl_control_no_memory(op->call);
    }
    free(copies);
    free(reply.users);
    free(reply.roles);
    free(reply.tokens);
    free(reply.mappings);
}

void nl_control_list_access(struct nl_control_op *op) {
    nl_list_read(op, reply_access_list);
}

// ---- change --------------------------------------------------------------------

#define NAMES "1 to 64 characters from A-Z a-z 0-9 . _ : @ -, not starting with - or ."
#define FULL "failed: the limit of %u users, roles and tokens is reached; remove some"

static bool set_unknown_role_problem(const char *role, struct nl_problem *problem) {
    return nl_problem_set(problem, NL_RPC_NOT_FOUND, "roles",
                          "failed: there is no role %s; nothing was changed", role);
}

static bool explain_user_refusal(const Nodelink__V1__User *user, struct nl_outcome outcome,
                                 struct nl_problem *problem) {
    if (outcome.code == NL_OUTCOME_NOTHING && outcome.value - 1 < user->n_roles) {
        return set_unknown_role_problem(user->roles[outcome.value - 1], problem);
    }
    return nl_problem_set(
        problem, NL_RPC_INVALID_ARGUMENT, NULL,
        "user %s is not valid: a name must have 1 to 255 printable ASCII characters "
        "without spaces, double quotes or backslashes, and a user has 1 to 16 roles, each once. "
        "If several users have this address in different case, use the exact name",
        user->name);
}

static bool explain_mapping_refusal(const Nodelink__V1__GroupMapping *mapping,
                                    struct nl_outcome outcome, struct nl_problem *problem) {
    if (outcome.code == NL_OUTCOME_NOTHING && outcome.value - 1 < mapping->n_roles) {
        return set_unknown_role_problem(mapping->roles[outcome.value - 1], problem);
    }
    if (outcome.code == NL_OUTCOME_CONFLICT) {
        return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, "roles",
                              "failed: a member of group %s would have more than %u roles; nothing "
                              "was changed. Combine some roles into one",
                              mapping->group, NL_STATE_USER_ROLES_MAX);
    }
    return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL,
                          "the group mapping is not valid: a group name must have 1 to 255 bytes "
                          "without control characters, and a group has 1 to 16 roles, each once");
}

static bool explain_link_refusal(const Nodelink__V1__UserLink *link, struct nl_outcome outcome,
                                 struct nl_problem *problem) {
    if (outcome.code == NL_OUTCOME_NOTHING) {
        return nl_problem_set(problem, NL_RPC_NOT_FOUND, NULL, "failed: there is no user %s",
                              link->user);
    }
    if (outcome.code == NL_OUTCOME_CONFLICT) {
        return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL,
                              "failed: another user is linked to this identity; find it with "
                              "nodelink user list -o json, and unlink it first");
    }
    return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL,
                          "the identity is not valid: it needs a subject of 1 to 255 bytes, and an "
                          "issuer (--issuer, or jwt-issuer on the nodes)");
}

bool nl_access_accepted(const Nodelink__V1__ChangeAccessRequest *request, struct nl_outcome outcome,
                        struct nl_problem *problem) {
    if (request->link_user != NULL && outcome.code != NL_OUTCOME_OK) {
        return explain_link_refusal(request->link_user, outcome, problem);
    }
    bool removes = request->set_user == NULL && request->set_role == NULL &&
                   (request->set_mapping == NULL || request->set_mapping->n_roles == 0);
    if (outcome.code == NL_OUTCOME_OK || (removes && outcome.code == NL_OUTCOME_NOTHING)) {
        return true;
    }
    if (outcome.code == NL_OUTCOME_LIMIT) {
        return nl_problem_set(problem, NL_RPC_RESOURCE_EXHAUSTED, NULL, FULL, NL_STATE_ACCESS_MAX);
    }
    if (request->restore_sso && outcome.code == NL_OUTCOME_CONFLICT) {
        return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, "identity",
                              "failed: the cluster links this name or identity differently; see "
                              "nodelink user list -o json, and correct the owner of the schedules");
    }
    if (request->set_user != NULL) {
        return explain_user_refusal(request->set_user, outcome, problem);
    }
    if (request->set_mapping != NULL) {
        return explain_mapping_refusal(request->set_mapping, outcome, problem);
    }
    if (request->set_role != NULL) {
        return nl_problem_set(
            problem, NL_RPC_INVALID_ARGUMENT, NULL,
            "role %s is not valid: the name must not be a built-in one and must have " NAMES
            "; verbs are view, output, run, cancel, shell, put, get, forward, docker, admin, each "
            "once; "
            "admin cannot be restricted; a role with a command or a job allows only view, output, "
            "run and cancel; forward targets need the verb forward, and are HOST:PORT, a socket "
            "path, loopback or *; a role has at most 16 labels and 4 KiB",
            request->set_role->name);
    }
    if (outcome.value == 0) {
        return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL,
                              "failed: role %s is in use by a group mapping; nothing was changed. "
                              "See nodelink role mappings",
                              request->remove_role);
    }
    return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL,
                          "failed: role %s is in use (users with it: %" PRIu64
                          "); nothing was changed. Assign them another role first",
                          request->remove_role, outcome.value);
}

// Adds the names of the user's schedules to the reply. The caller frees the array, and the names
// point into the state. If memory runs out, the list is incomplete.
static void list_user_schedules(const struct nl_state *state, const char *user,
                                Nodelink__V1__ChangeAccessReply *reply) {
    const Nodelink__V1__ScheduleRecord *record = NULL;
    int rv = NL_OK;
    while (rv == NL_OK && (record = nl_state_schedule_next(state, record)) != NULL) {
        const Nodelink__V1__TaskSpec *spec = record->schedule->plan->spec;
        if (!nl_schedule_is_over(record) && nl_user_names_match(spec->submitted_by, user) &&
            nl_owner_was_removed(state, spec)) {
            rv = nl_selection_add(&reply->stopped_schedules, &reply->n_stopped_schedules,
                                  record->name);
        }
    }
    nl_selection_sort(reply->stopped_schedules, reply->n_stopped_schedules);
}

static void on_access_written(struct nl_control_op *op, struct nl_outcome outcome,
                              Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeAccessRequest *request = (const void *)op->request;
    struct nl_problem problem;
    if (!nl_access_accepted(request, outcome, &problem)) {
        nl_problem_fail(op, &problem);
        return;
    }
    struct nl_who who;
    nl_auth_caller(op->control->server, op->call, &who);
    if (!request->dry_run) {
        nl_log(NL_LOG_INFO, "control", "access changed", "what", op->what, "peer",
               nl_rpc_call_peer(op->call), "by", who.user[0] != '\0' ? who.user : "(settings)",
               NULL);
    }
    Nodelink__V1__ChangeAccessReply reply = NODELINK__V1__CHANGE_ACCESS_REPLY__INIT;
    reply.header = header;
    reply.existed = outcome.code == NL_OUTCOME_OK;
    reply.report = nl_edit_report(op);
    if (request->remove_user[0] != '\0') {
        list_user_schedules(nl_control_state(op), request->remove_user, &reply);
    }
    nl_rpc_call_reply(op->call, &reply.base);
    free(reply.stopped_schedules);
}

uint64_t nl_control_new_user_id(void) {
    uint64_t id;
    nl_random_bytes(&id, sizeof id);
    id |= 1ULL << 63;  // never 0, and a dry run's command has the same size as the real one
    return id;
}

static int count_changes(const Nodelink__V1__ChangeAccessRequest *request) {
    return (request->set_user != NULL) + (request->set_role != NULL) +
           (request->remove_user[0] != '\0') + (request->remove_role[0] != '\0') +
           (request->revoke_token[0] != '\0') + (request->set_mapping != NULL) +
           (request->link_user != NULL);
}

bool nl_prepare_access(const struct nl_state *state,
                       const Nodelink__V1__ChangeAccessRequest *request, struct nl_prepared *ret) {
    Nodelink__V1__UserSet user_set = NODELINK__V1__USER_SET__INIT;
    Nodelink__V1__User user = NODELINK__V1__USER__INIT;
    Nodelink__V1__RoleSet role_set = NODELINK__V1__ROLE_SET__INIT;
    Nodelink__V1__GroupMappingSet mapping_set = NODELINK__V1__GROUP_MAPPING_SET__INIT;
    Nodelink__V1__AccessRemove remove = NODELINK__V1__ACCESS_REMOVE__INIT;
    Nodelink__V1__Command command;
    if (count_changes(request) != 1) {
        return nl_problem_set(&ret->problem, NL_RPC_INVALID_ARGUMENT, NULL,
                              "the request must contain exactly one change");
    }
    if (request->set_user != NULL) {
        user.name = request->set_user->name;  // clients may not set the other fields
        user.n_roles = request->set_user->n_roles;
        user.roles = request->set_user->roles;
        user_set.user = request->restore_sso ? request->set_user : &user;
        user_set.restore_sso = request->restore_sso;
        user_set.new_user_id = nl_control_new_user_id();
        command = nl_control_command(&user_set.base);
    } else if (request->set_role != NULL) {
        if (!nl_role_restrictions_ok(state, request, &ret->problem)) {
            return false;
        }
        role_set.role = request->set_role;
        if (role_set.role->n_verbs > 1) {
            nl_permissions_sort(role_set.role->verbs, role_set.role->n_verbs);
        }
        command = nl_control_command(&role_set.base);
    } else if (request->set_mapping != NULL) {
        mapping_set.mapping = request->set_mapping;
        command = nl_control_command(&mapping_set.base);
    } else if (request->link_user != NULL) {
        command = nl_control_command(&request->link_user->base);
    } else {
        remove.user = request->remove_user;
        remove.role = request->remove_role;
        remove.token = request->revoke_token;
        command = nl_control_command(&remove.base);
    }
    return nl_prepared_set(ret, NULL, &command);
}

static void set_operation_name(struct nl_control_op *op,
                               const Nodelink__V1__ChangeAccessRequest *request) {
    if (request->set_user != NULL) {
        nl_control_op_name(op, "user %s", request->set_user->name);
    } else if (request->set_role != NULL) {
        nl_control_op_name(op, "role %s", request->set_role->name);
    } else if (request->set_mapping != NULL) {
        nl_control_op_name(op, "the mapping of group %s", request->set_mapping->group);
    } else if (request->link_user != NULL) {
        nl_control_op_name(op, "the identity of user %s", request->link_user->user);
    } else {
        nl_control_op_name(op, "the removal of %s%s%s%s",
                           request->remove_user[0] != '\0'   ? "user "
                           : request->remove_role[0] != '\0' ? "role "
                                                             : "token ",
                           request->remove_user, request->remove_role, request->revoke_token);
    }
}

static bool prepare_with_issuer(const struct nl_server *server,
                                Nodelink__V1__ChangeAccessRequest request,
                                struct nl_prepared *ret) {
    Nodelink__V1__UserLink link = NODELINK__V1__USER_LINK__INIT;
    Nodelink__V1__Identity identity = NODELINK__V1__IDENTITY__INIT;
    if (request.link_user != NULL && request.link_user->identity != NULL) {
        const Nodelink__V1__Identity *given = request.link_user->identity;
        identity.subject = given->subject;
        identity.issuer = nl_message_text(given->issuer[0] != '\0' ? given->issuer
                                                                   : server->settings->jwt_issuer);
        link.user = request.link_user->user;
        link.identity = &identity;
        request.link_user = &link;
    }
    return nl_prepare_access(nl_cluster_state(server->cluster), &request, ret);
}

static void change_access(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeAccessRequest *request = (const void *)op->request;
    struct nl_prepared prepared = {0};
    struct nl_control_op *write = NULL;
    if (!prepare_with_issuer(op->control->server, *request, &prepared)) {
        nl_problem_fail(op, &prepared.problem);
    } else if (nl_edit_compare(op, prepared.command, NULL)) {
        write = nl_edit_begin(op, header, prepared.command, on_access_written);
    }
    if (write != NULL) {
        set_operation_name(write, request);
        nl_edit_write(write, prepared.command);
    }
    nl_prepared_close(&prepared);
}

void nl_control_change_access(struct nl_control_op *op) {
    nl_control_read(op, NULL, change_access);
}

// ---- tokens --------------------------------------------------------------------

static void on_token_created(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__CreateUserTokenRequest *request = (const void *)op->request;
    char id[NL_USER_TOKEN_PART];
    if (outcome.code == NL_OUTCOME_NOTHING) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "failed: there is no user %s", request->user);
        return;
    }
    if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED, FULL, NL_STATE_ACCESS_MAX);
        return;
    }
    if (outcome.code != NL_OUTCOME_OK) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "the token is not valid: its name must have " NAMES
                        ", and it must expire within ten years (%s)",
                        nl_outcome_name(outcome.code));
        return;
    }
    memcpy(id, strchr(op->text, '_') + 1, sizeof id - 1);
    id[sizeof id - 1] = '\0';
    nl_log(NL_LOG_INFO, "control", "token created", "user", request->user, "id", id, "peer",
           nl_rpc_call_peer(op->call), NULL);
    Nodelink__V1__CreateUserTokenReply reply = NODELINK__V1__CREATE_USER_TOKEN_REPLY__INIT;
    reply.header = header;
    reply.id = id;
    reply.token = op->text;
    reply.expires_ms = outcome.value;
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_create_user_token(struct nl_control_op *op) {
    const Nodelink__V1__CreateUserTokenRequest *request = (const void *)op->request;
    char id[NL_USER_TOKEN_PART], secret[NL_USER_TOKEN_PART];
    uint8_t hash[NL_SHA256_LEN];
    nl_random_id(id);
    nl_random_id(secret);
    op->what = "the user's new token";
    op->write_done = on_token_created;
    op->text = malloc(NL_USER_TOKEN_SIZE);
    if (op->text == NULL) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return;
    }
    nl_user_token_text(id, secret, op->text);
    nl_sha256_of(secret, strlen(secret), hash);
    Nodelink__V1__UserToken token = NODELINK__V1__USER_TOKEN__INIT;
    Nodelink__V1__UserTokenCreate m = NODELINK__V1__USER_TOKEN_CREATE__INIT;
    token.id = id;
    token.user = request->user;
    token.name = request->name;
    token.secret_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    m.token = &token;
    m.valid_ms = request->valid_ms;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

// ---- invitations ---------------------------------------------------------------

static void fail_invitation(struct nl_control_op *op, struct nl_outcome outcome) {
    const Nodelink__V1__CreateInvitationRequest *request = (const void *)op->request;
    const Nodelink__V1__User user = {
        .name = request->user, .n_roles = request->n_roles, .roles = request->roles};
    if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED, FULL, NL_STATE_ACCESS_MAX);
    } else if (outcome.code == NL_OUTCOME_NOTHING && outcome.value == 0) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND,
                        "failed: there is no user %s; name the roles of the new user with --role",
                        request->user);
    } else if (request->valid_ms > NL_STATE_TOKEN_VALID_MAX_MS ||
               request->token_valid_ms > NL_STATE_TOKEN_VALID_MAX_MS) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "the invitation is not valid: the longest lifetime is ten years");
    } else {
        struct nl_problem problem;
        explain_user_refusal(&user, outcome, &problem);
        nl_problem_fail(op, &problem);
    }
}

static void on_invitation_created(struct nl_control_op *op, struct nl_outcome outcome,
                                  Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__CreateInvitationRequest *request = (const void *)op->request;
    const struct nl_server *server = op->control->server;
    struct nl_join_token_parts parts;
    if (outcome.code != NL_OUTCOME_OK || nl_invitation_parse(op->text, &parts) != NL_OK) {
        fail_invitation(op, outcome);
        return;
    }
    nl_log(NL_LOG_INFO, "control", "invitation created", "user", request->user, "id", parts.id,
           "peer", nl_rpc_call_peer(op->call), NULL);
    char web_url[NL_WEB_URL_SIZE];
    Nodelink__V1__CreateInvitationReply reply = NODELINK__V1__CREATE_INVITATION_REPLY__INIT;
    reply.header = header;
    reply.id = parts.id;
    reply.code = op->text;
    reply.web_url = nl_web_url(server, web_url);
    reply.expires_ms = outcome.value;
    reply.servers = nl_control_public_addresses(server, &reply.n_servers);
    reply.report = nl_edit_report(op);
    nl_rpc_call_reply(op->call, &reply.base);
}

static void propose_invitation(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__CreateInvitationRequest *request = (const void *)op->request;
    Nodelink__V1__UserInvite m = NODELINK__V1__USER_INVITE__INIT;
    struct nl_join_token_parts parts;
    uint8_t hash[NL_SHA256_LEN];
    m.user = request->user;
    m.n_roles = request->n_roles;
    m.roles = request->roles;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    struct nl_control_op *write = nl_edit_compare(op, &command, NULL)
                                      ? nl_edit_begin(op, header, &command, on_invitation_created)
                                      : NULL;
    if (write == NULL) {
        return;
    }
    write->what = "the invitation";
    if (!nl_control_new_pinned_secret(write, "invitation", "the user", &parts)) {
        return;
    }
    nl_invitation_text(&parts, write->text);
    nl_sha256_of(parts.secret, strlen(parts.secret), hash);
    m.new_user_id = nl_control_new_user_id();
    m.id = parts.id;
    m.secret_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    m.valid_ms = request->valid_ms != 0 ? request->valid_ms : INVITATION_DEFAULT_MS;
    m.token_valid_ms = request->token_valid_ms;
    nl_edit_write(write, &command);
}

void nl_control_create_invitation(struct nl_control_op *op) {
    nl_control_read(op, NULL, propose_invitation);
}
