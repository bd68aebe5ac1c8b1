#include "server/base/access.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/labels.h"

// ---- what there is to allow --------------------------------------------------

const char *nl_access_verb(const Nodelink__V1__TaskSpec *spec) {
    if (spec->docker != NULL) {
        return "docker";
    }
    if (spec->terminal != NULL) {
        return "shell";
    }
    // What a session said is output, wherever it is kept.
    return strcmp(spec->builtin, "receive") == 0     ? "put"
           : strcmp(spec->builtin, "send") == 0      ? "get"
           : strcmp(spec->builtin, "recording") == 0 ? "output"
                                                     : "run";
}

static const char *in_words(const char *verb) {
    static const char *const words[][2] = {
        {"view", "see"},
        {"output", "read the output of tasks"},
        {"run", "run this command"},
        {"cancel", "cancel tasks"},
        {"shell", "open a shell"},
        {"put", "write files"},
        {"get", "read files"},
        {"docker", "use Docker"},
        {"admin", "administer the cluster"},
    };
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        if (strcmp(words[i][0], verb) == 0) {
            return words[i][1];
        }
    }
    return verb;
}

// ---- one role ----------------------------------------------------------------

// Who may do anything on an agent may see it.
static bool has_verb(const Nodelink__V1__Role *role, const char *verb) {
    for (size_t i = 0; i < role->n_verbs; i++) {
        if (strcmp(role->verbs[i], verb) == 0) {
            return true;
        }
    }
    return strcmp(verb, "view") == 0;
}

static bool on_agent(const struct nl_state *state, const Nodelink__V1__Role *role,
                     const char *agent_id) {
    if (agent_id == NULL || role->n_labels == 0) {
        return true;
    }
    const struct nl_agent *agent = nl_state_agent(state, agent_id);
    return agent != NULL &&
           nl_labels_match(agent->set_labels, agent->n_set_labels, role->labels, role->n_labels);
}

// As whom: what is to run says it, if the wish doesn't.
static const char *host_user_of(const struct nl_wish *wish) {
    const char *user = wish->host_user != NULL ? wish->host_user
                       : wish->spec != NULL    ? wish->spec->as_user
                                               : "";
    return user;
}

static bool as_host_user(const Nodelink__V1__Role *role, const char *host_user) {
    if (host_user[0] == '\0') {
        return true;
    }
    for (size_t i = 0; i < role->n_host_users; i++) {
        if (strcmp(role->host_users[i], "*") == 0 || strcmp(role->host_users[i], host_user) == 0) {
            return true;
        }
    }
    return strcmp(role->verbs[role->n_verbs - 1], "admin") == 0;
}

// A word that a shell takes as it is: one alone goes to the agent as a line for it.
static bool is_plain(const char *word) {
    return word[strspn(
               word, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_./-")] == '\0';
}

// Nothing beside the arguments, which could make another command of it.
static bool is_exactly(const Nodelink__V1__Role *role, const Nodelink__V1__TaskSpec *spec) {
    if (spec->n_env > 0 || spec->working_dir[0] != '\0' || spec->input || spec->terminal != NULL ||
        spec->builtin[0] != '\0' || spec->docker != NULL || spec->secrets != NULL) {
        return false;
    }
    if (spec->n_argv == 0) {
        return role->n_argv == 1 && is_plain(role->argv[0]) &&
               strcmp(spec->cmd, role->argv[0]) == 0;
    }
    for (size_t i = 0; i < spec->n_argv; i++) {
        if (i >= role->n_argv || strcmp(spec->argv[i], role->argv[i]) != 0) {
            return false;
        }
    }
    return spec->n_argv == role->n_argv;
}

static bool has_job(const Nodelink__V1__Role *role, const char *job) {
    for (size_t i = 0; i < role->n_jobs; i++) {
        if (strcmp(role->jobs[i], job) == 0) {
            return true;
        }
    }
    return false;
}

// A job's name in a spec is the node's word, as is its command then.
static bool may_run(const Nodelink__V1__Role *role, const Nodelink__V1__TaskSpec *spec) {
    return spec == NULL || (role->n_argv == 0 && role->n_jobs == 0) ||
           (role->n_argv > 0 && is_exactly(role, spec)) ||
           (spec->job[0] != '\0' && has_job(role, spec->job));
}

// ---- what it lacks -----------------------------------------------------------

static void add(char why[NL_ACCESS_WHY], const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));

static void add(char why[NL_ACCESS_WHY], const char *fmt, ...) {
    size_t len = strlen(why);
    va_list args;
    va_start(args, fmt);
    vsnprintf(why + len, NL_ACCESS_WHY - len, fmt, args);
    va_end(args);
}

static void add_labels(char why[NL_ACCESS_WHY], const Nodelink__V1__Role *role) {
    add(why, "is for agents with");
    for (size_t i = 0; i < role->n_labels; i++) {
        add(why, "%s %s=%s", i > 0 ? "," : "", role->labels[i]->key, role->labels[i]->value);
    }
}

static void add_argv(char why[NL_ACCESS_WHY], const Nodelink__V1__Role *role) {
    add(why, "allows nothing but");
    for (size_t i = 0; i < role->n_argv; i++) {
        add(why, " %s", role->argv[i]);
    }
    for (size_t i = 0; i < role->n_jobs; i++) {
        add(why, "%s %s", i > 0 ? "," : role->n_argv > 0 ? " and job" : " job", role->jobs[i]);
    }
}

// true: it allows the wish.
static bool allows(const struct nl_state *state, const Nodelink__V1__Role *role,
                   const struct nl_wish *wish, char why[NL_ACCESS_WHY]) {
    bool verb = has_verb(role, wish->verb), agent = on_agent(state, role, wish->agent);
    bool user = as_host_user(role, host_user_of(wish));
    bool exact = may_run(role, wish->spec);
    if (verb && agent && user && exact) {
        return true;
    }
    if (why != NULL) {
        add(why, "; role %s ", role->name);
        if (!verb) {
            add(why, "lacks %s", wish->verb);
        } else if (!agent) {
            add_labels(why, role);
        } else if (!user) {
            add(why, "lacks the host's user %s", host_user_of(wish));
        } else {
            add_argv(why, role);
        }
    }
    return false;
}

// ---- all roles of somebody ---------------------------------------------------

static void begin_why(char why[NL_ACCESS_WHY], const struct nl_who *who,
                      const struct nl_wish *wish) {
    why[0] = '\0';
    add(why, "not allowed: %s may not %s", who->user[0] != '\0' ? who->user : "nobody",
        in_words(wish->verb));
    if (wish->agent != NULL && strcmp(wish->verb, "admin") != 0) {
        add(why, "%s %s%s", strcmp(wish->verb, "view") == 0 ? "" : " on",
            wish->agent[0] != '\0' ? "agent " : "all agents", wish->agent);
    }
}

// What somebody has submitted he may follow and end.
static bool is_own(const struct nl_who *who, const struct nl_wish *wish) {
    const char *owner = wish->task != NULL ? wish->task->spec->submitted_by : wish->owner;
    return owner != NULL && strcmp(owner, who->user) == 0 &&
           (strcmp(wish->verb, "view") == 0 || strcmp(wish->verb, "output") == 0 ||
            strcmp(wish->verb, "cancel") == 0);
}

bool nl_access_allows(const struct nl_state *state, const struct nl_who *who,
                      const struct nl_wish *wish, const char **ret_role, char why[NL_ACCESS_WHY]) {
    const char *ignored;
    ret_role = ret_role != NULL ? ret_role : &ignored;
    *ret_role = NULL;
    if (who->kind == NL_WHO_NODE || who->kind == NL_WHO_SETTINGS) {
        return true;
    }
    const Nodelink__V1__AccessRecord *record =
        who->kind == NL_WHO_USER ? nl_state_access(state, NL_ACCESS_USER, who->user) : NULL;
    if (why != NULL) {
        begin_why(why, who, wish);
    }
    if (record != NULL && is_own(who, wish)) {
        *ret_role = wish->task != NULL ? wish->task->spec->submitted_as : NULL;
        return true;
    }
    for (size_t i = 0; record != NULL && i < record->user->n_roles; i++) {
        const Nodelink__V1__Role *role = nl_state_role(state, record->user->roles[i]);
        if (role != NULL && allows(state, role, wish, why)) {
            *ret_role = role->name;
            return true;
        }
    }
    if (why != NULL) {
        nl_text_utf8_mend(why);  // where it was cut
    }
    return false;
}

bool nl_access_shows(const struct nl_state *state, const struct nl_who *who, const char *agent,
                     const struct nl_task *task) {
    const struct nl_wish wish = {.verb = "view", .agent = agent, .task = task};
    return nl_access_allows(state, who, &wish, NULL, NULL);
}
