#include "server/auth/ci_identity.h"

#include <stdio.h>
#include <string.h>

#include "cluster/state/users.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/users.h"
#include "server/auth/auth.h"
#include "server/auth/jwks.h"

// ---- tokens --------------------------------------------------------------------

// tools/client/renewal.c matches "the token is valid" and "run nodelink login".
static const char NEEDS_EXCHANGE[] =
    "the token is valid, but it must be exchanged for a user token to get its roles; use the "
    "current nodelink, which does that by itself, or run nodelink login";

struct groups {
    const struct nl_state *state;
    const char *issuer;
    bool mapped;
    char first[NL_STATE_USER_NAME_MAX + 1];  // as ISSUER#GROUP, or ""
};

static void check_group(void *user, const char *group) {
    struct groups *groups = user;
    char name[sizeof groups->first];
    if (!nl_name_with_issuer(groups->issuer, group, name, sizeof name)) {
        return;
    }
    groups->mapped |= nl_state_access(groups->state, NL_ACCESS_MAPPING, name) != NULL;
    if (groups->first[0] == '\0') {
        memcpy(groups->first, name, sizeof name);
    }
}

static const char *explain_no_role(const char *name, bool is_user, char *group) {
    static char why[2 * NL_JWT_TEXT + 200];
    const char *state = is_user ? "has no role of its own" : "is not a user of this cluster";
    for (char *c = group; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            *c = '?';
        }
    }
    if (group[0] == '\0') {
        snprintf(why, sizeof why,
                 "the token is valid, but %s %s; ask an administrator (nodelink user add)", name,
                 state);
    } else {
        snprintf(why, sizeof why,
                 "the token is valid, but %s %s, and its group %s has no role; ask an "
                 "administrator (nodelink user add, or nodelink role map)",
                 name, state, group);
    }
    return why;
}

const char *nl_ci_claim_problem(const char *token, const char *claim, const char *user) {
    static char why[2 * NL_JWT_TEXT + 250];
    const char *type = claim != NULL ? nl_jwt_ignored_job_groups(token, claim) : NULL;
    if (type == NULL) {
        return NULL;
    }
    nl_text_format(why, sizeof why,
                   "the token is valid, but %s has no role: its claim %s is %s; ask an "
                   "administrator to set groups-claim to a string, an integer or a list of strings",
                   user, claim, type);
    return why;
}

const char *nl_ci_token_problem(const struct nl_server *server, const char *token,
                                const struct nl_jwt *jwt, const Nodelink__V1__User *user) {
    bool foreign;
    if (user != NULL && !user->sso) {
        return NULL;
    }
    const struct nl_issuer_entry *issuer = nl_jwks_other_issuer(nl_auth_provider_keys(server->auth),
                                                                server->settings, token, &foreign);
    if (issuer == NULL) {
        return NULL;
    }
    struct groups groups = {.state = nl_cluster_state(server->cluster), .issuer = issuer->url};
    if (issuer->groups_claim != NULL) {
        nl_jwt_job_groups(token, issuer->groups_claim, check_group, &groups);
    }
    // A login also finds a user with another name that is linked to the identity.
    const Nodelink__V1__Identity identity = {.issuer = nl_message_text(issuer->url),
                                             .subject = nl_message_text(jwt->subject)};
    if (groups.mapped || (user == NULL && nl_state_linked_user(groups.state, &identity) != NULL)) {
        return NEEDS_EXCHANGE;
    }
    const char *why = nl_ci_claim_problem(token, issuer->groups_claim, jwt->user);
    return why != NULL ? why : explain_no_role(jwt->user, user != NULL, groups.first);
}

bool nl_ci_needs_exchange(const char *why) {
    return why == NEEDS_EXCHANGE;
}

// ---- names that can change hands -------------------------------------------------

// Returns the claim with the immutable id, or NULL if `claim` is not known to hold a reusable name.
static const char *immutable_claim_for(const char *claim) {
    static const char *const CLAIMS[][2] = {
        // GitHub Actions
        {"repository", "repository_id"},
        {"repository_owner", "repository_owner_id"},
        {"actor", "actor_id"},
        {"workflow_ref", "repository_id"},
        {"job_workflow_ref", "repository_id"},
        // GitLab CI
        {"project_path", "project_id"},
        {"namespace_path", "namespace_id"},
        {"job_project_path", "job_project_id"},
        {"job_namespace_path", "job_namespace_id"},
        {"source_project_path", "source_project_id"},
        {"source_namespace_path", "source_namespace_id"},
        {"user_login", "user_id"},
        {"user_email", "user_id"},
    };
    for (size_t i = 0; claim != NULL && i < sizeof CLAIMS / sizeof *CLAIMS; i++) {
        if (strcmp(claim, CLAIMS[i][0]) == 0) {
            return CLAIMS[i][1];
        }
    }
    return NULL;
}

static bool is_reusable_group(const struct nl_settings *settings, const char *group,
                              char warning[NL_CI_WARNING_SIZE]) {
    struct nl_issuer_entry entry;
    char why[NL_ISSUER_WHY];
    size_t len = nl_name_issuer_len(group);
    for (size_t i = 0; len > 0 && i < settings->jwt_other_issuers.count; i++) {
        if (!nl_issuer_entry_parse(settings->jwt_other_issuers.items[i], &entry, why) ||
            strlen(entry.url) != len || strncmp(entry.url, group, len) != 0) {
            continue;
        }
        const char *better = immutable_claim_for(entry.groups_claim);
        if (better != NULL) {
            nl_text_format(warning, NL_CI_WARNING_SIZE,
                           "the claim %s holds a name that can change hands, and its next holder "
                           "would get these roles; set groups-claim=%s in jwt-other-issuers and "
                           "map the id",
                           entry.groups_claim, better);
        }
        return better != NULL;
    }
    return false;
}

// Returns the claim with the ID that should start a GitLab subject instead of its path, or NULL.
static const char *id_claim_for_subject(const char *subject) {
    static const char *const CLAIMS[][2] = {{"project_path:", "project_id"},
                                            {"job_project_path:", "job_project_id"},
                                            {"source_project_path:", "source_project_id"}};
    for (size_t i = 0; i < sizeof CLAIMS / sizeof *CLAIMS; i++) {
        if (nl_text_starts_with(subject, CLAIMS[i][0])) {
            return CLAIMS[i][1];
        }
    }
    return NULL;
}

// GitHub's subjects start with "repo:OWNER/NAME:", or with "repo:OWNER@ID/NAME@ID:" if they are
// immutable. A customized subject can include an id.
static bool is_reusable_github_subject(const char *subject) {
    if (!nl_text_starts_with(subject, "repo:") || strstr(subject, ":repository_id:") != NULL) {
        return false;
    }
    const char *repository = subject + strlen("repo:");
    return repository[strcspn(repository, "@:")] != '@';
}

// The advice keeps the rest of the subject, because a role for the repository's ID would also apply
// to every other branch.
static bool is_reusable_user(const char *name, char warning[NL_CI_WARNING_SIZE]) {
    size_t len = nl_name_issuer_len(name);
    if (len == 0) {
        return false;
    }
    static const char RISK[] =
        "the subject identifies a repository by a name that can change hands, and its next holder "
        "would get these roles";
    const char *subject = name + len + strspn(name + len, "#");
    const char *claim = id_claim_for_subject(subject);
    if (claim != NULL) {
        nl_text_format(warning, NL_CI_WARNING_SIZE,
                       "%s; start the project's ci_id_token_sub_claim_components with %s, and "
                       "replace this user with one whose subject starts with %s:ID and names the "
                       "same branch or tag",
                       RISK, claim, claim);
        return true;
    }
    if (!is_reusable_github_subject(subject)) {
        return false;
    }
    nl_text_format(warning, NL_CI_WARNING_SIZE,
                   "%s; enable immutable subjects for the repository, and replace this user with "
                   "one that has the new subject",
                   RISK);
    return true;
}

bool nl_ci_grants_to_reusable_name(const struct nl_settings *settings,
                                   const Nodelink__V1__Command *command,
                                   char warning[NL_CI_WARNING_SIZE]) {
    if (command->body_case == NODELINK__V1__COMMAND__BODY_GROUP_MAPPING_SET) {
        const Nodelink__V1__GroupMapping *mapping = command->group_mapping_set->mapping;
        return mapping->n_roles > 0 && is_reusable_group(settings, mapping->group, warning);
    }
    // The roles of a restored single sign-on user come from its groups.
    return command->body_case == NODELINK__V1__COMMAND__BODY_USER_SET &&
           !command->user_set->restore_sso &&
           is_reusable_user(command->user_set->user->name, warning);
}

void nl_ci_log_reusable_claims(const struct nl_settings *settings) {
    struct nl_issuer_entry entry;
    char why[NL_ISSUER_WHY];
    for (size_t i = 0; i < settings->jwt_other_issuers.count; i++) {
        if (!nl_issuer_entry_parse(settings->jwt_other_issuers.items[i], &entry, why)) {
            continue;
        }
        const char *better = immutable_claim_for(entry.groups_claim);
        if (better != NULL) {
            nl_log(NL_LOG_WARN, "auth",
                   "groups-claim holds a name that can change hands, and its next holder would get "
                   "the mapped roles",
                   "issuer", entry.url, "claim", entry.groups_claim, "use", better, NULL);
        }
    }
}
