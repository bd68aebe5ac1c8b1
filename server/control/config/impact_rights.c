// Reports the permissions that users and identity provider groups gain from a configuration change.
// A permission counts as gained unless a single earlier role already allowed everything that the
// permission now allows.
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/labels.h"
#include "common/term/columns.h"
#include "server/control/config/impact.h"

typedef Nodelink__V1__Role Role;

struct texts {
    char *const *items;
    size_t n;
};
#define TEXTS(message, field) ((struct texts){(message)->field, (message)->n_##field})

static bool list_contains(struct texts list, const char *text) {
    return nl_text_is_among(text, list.items, list.n);
}

static bool contains_all(struct texts list, struct texts wanted) {
    for (size_t i = 0; i < wanted.n; i++) {
        if (!list_contains(list, wanted.items[i])) {
            return false;
        }
    }
    return true;
}

// ---- comparing roles ---------------------------------------------------------

static bool is_admin(const Role *role) {
    return list_contains(TEXTS(role, verbs), "admin");
}

// Returns whether the role grants the permission. Most permissions imply `view`, so this asks the
// state machine instead of searching the role's list.
static bool role_grants(const Role *role, const char *verb) {
    static const Nodelink__V1__TaskSpec NOBODYS = NODELINK__V1__TASK_SPEC__INIT;
    const struct nl_wish wish = {.verb = verb, .about = &NOBODYS};
    // The request names no agent, so the state is not read and may be NULL.
    return nl_role_lacks(NULL, role, &wish) == NL_LACK_NOTHING;
}

static bool covers_commands(const Role *old, const Role *role) {
    bool same_argv = old->n_argv == role->n_argv;
    for (size_t i = 0; same_argv && i < role->n_argv; i++) {
        same_argv = strcmp(old->argv[i], role->argv[i]) == 0;
    }
    return old->n_argv + old->n_jobs == 0 ||
           (role->n_argv + role->n_jobs > 0 && (role->n_argv == 0 || same_argv) &&
            contains_all(TEXTS(old, jobs), TEXTS(role, jobs)));
}

static bool covers_targets(const Role *old, const Role *role) {
    const struct texts allowed = TEXTS(old, forward_targets);
    if (is_admin(old) || list_contains(allowed, "*")) {
        return true;
    }
    if (role->n_forward_targets == 0) {
        return !is_admin(role) && (allowed.n == 0 || list_contains(allowed, "loopback"));
    }
    return contains_all(allowed, TEXTS(role, forward_targets));
}

static bool covers_host_users(const Role *old, const Role *role) {
    return is_admin(old) || list_contains(TEXTS(old, host_users), "*") ||
           (!is_admin(role) && contains_all(TEXTS(old, host_users), TEXTS(role, host_users)));
}

static bool covers_permission(const Role *old, const Role *role, const char *verb) {
    static char *const WITHOUT_HOST_USER[] = {(char *)"view", (char *)"output", (char *)"cancel"};
    const struct texts without = {WITHOUT_HOST_USER, sizeof WITHOUT_HOST_USER / sizeof(char *)};
    return role_grants(old, verb) &&
           nl_labels_match(role->labels, role->n_labels, old->labels, old->n_labels) &&
           (list_contains(without, verb) || covers_host_users(old, role)) &&
           (strcmp(verb, "run") != 0 || covers_commands(old, role)) &&
           (strcmp(verb, "forward") != 0 || covers_targets(old, role));
}

static bool is_permission_gained(const struct nl_state *before, struct texts old_roles,
                                 const Role *role, const char *verb) {
    for (size_t i = 0; i < old_roles.n; i++) {
        const Role *old = nl_state_role(before, old_roles.items[i]);
        if (old != NULL && covers_permission(old, role, verb)) {
            return false;
        }
    }
    return role_grants(role, verb);
}

// ---- describing them ---------------------------------------------------------

static void append_two_strings(char text[NL_IMPACT_TEXT_SIZE], const char *first,
                               const char *second) {
    nl_text_append(text, NL_IMPACT_TEXT_SIZE, first);
    nl_text_append(text, NL_IMPACT_TEXT_SIZE, second);
}

static void append_list(char text[NL_IMPACT_TEXT_SIZE], const char *title, struct texts list,
                        const char *separator) {
    for (size_t i = 0; i < list.n; i++) {
        append_two_strings(text, i == 0 ? title : separator, list.items[i]);
    }
}

static void append_scope(char text[NL_IMPACT_TEXT_SIZE], const Role *role) {
    append_two_strings(text, role->n_labels == 0 ? " on all hosts" : " on hosts with ", "");
    for (size_t i = 0; i < role->n_labels; i++) {
        append_two_strings(text, i > 0 ? "," : "", role->labels[i]->key);
        append_two_strings(text, "=", role->labels[i]->value);
    }
    append_two_strings(text, " (role ", role->name);
    if (role->n_jobs + role->n_argv == 0 && role_grants(role, "run")) {
        append_two_strings(text, "; any command", "");
    }
    append_list(text, "; jobs ", TEXTS(role, jobs), ", ");
    append_list(text, "; command ", TEXTS(role, argv), " ");
    append_list(text, "; also as ", TEXTS(role, host_users), ", ");
    append_list(text, "; forwards to ", TEXTS(role, forward_targets), ", ");
    append_two_strings(text, ")", "");
}

static struct texts roles_of_record(const Nodelink__V1__AccessRecord *record) {
    if (record == NULL) {
        return (struct texts){0};
    }
    return record->user != NULL ? TEXTS(record->user, roles) : TEXTS(record->mapping, roles);
}

int nl_impact_on_rights(const struct nl_impact *impact, const Nodelink__V1__AccessRecord *record) {
    bool is_user = record->user != NULL;
    const char *name = nl_access_name(record);
    const struct texts roles = roles_of_record(record);
    const struct texts old_roles = roles_of_record(
        nl_state_access(impact->before, is_user ? NL_ACCESS_USER : NL_ACCESS_MAPPING, name));
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < roles.n; i++) {
        const Role *role = nl_state_role(impact->after, roles.items[i]);
        char text[NL_IMPACT_TEXT_SIZE] = "";
        for (size_t k = 0; role != NULL && nl_role_verb(k) != NULL; k++) {
            if (is_permission_gained(impact->before, old_roles, role, nl_role_verb(k))) {
                append_two_strings(text, text[0] == '\0' ? "gains " : ", ", nl_role_verb(k));
            }
        }
        if (role != NULL && text[0] != '\0') {
            append_scope(text, role);
            rv = impact->note(impact->user, false, is_user ? NL_KIND_USER : NL_KIND_MAPPING, name,
                              text);
        }
    }
    return rv;
}
