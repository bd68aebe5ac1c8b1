#include "server/auth/rbac.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"

// ---- permissions -------------------------------------------------------------

static const char *describe_verb(const char *verb) {
    static const char *const words[][2] = {
        {"view", "see"},
        {"output", "read the output of tasks"},
        {"run", "run this command"},
        {"cancel", "cancel tasks"},
        {"shell", "open a shell or read its recording"},
        {"put", "write files"},
        {"get", "read files"},
        {"forward", "forward connections"},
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

// ---- what a role lacks -------------------------------------------------------

static void append_reason(char why[NL_ACCESS_WHY], const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));

static void append_reason(char why[NL_ACCESS_WHY], const char *fmt, ...) {
    size_t len = strlen(why);
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(why + len, NL_ACCESS_WHY - len, fmt, args);
    va_end(args);
}

static void append_role_labels(char why[NL_ACCESS_WHY], const Nodelink__V1__Role *role) {
    append_reason(why, "is for agents with");
    for (size_t i = 0; i < role->n_labels; i++) {
        append_reason(why, "%s %s=%s", i > 0 ? "," : "", role->labels[i]->key,
                      role->labels[i]->value);
    }
}

static void append_role_argv(char why[NL_ACCESS_WHY], const Nodelink__V1__Role *role) {
    append_reason(why, "allows nothing but");
    for (size_t i = 0; i < role->n_argv; i++) {
        append_reason(why, " %s", role->argv[i]);
    }
    for (size_t i = 0; i < role->n_jobs; i++) {
        append_reason(why, "%s %s",
                      i > 0              ? ","
                      : role->n_argv > 0 ? " and job"
                                         : " job",
                      role->jobs[i]);
    }
}

static void append_role_shortfall(char why[NL_ACCESS_WHY], const struct nl_state *state,
                                  const Nodelink__V1__Role *role, const struct nl_wish *wish) {
    enum nl_lack lack = nl_role_lacks(state, role, wish);
    append_reason(why, "; role %s ", role->name);
    if (lack == NL_LACK_VERB) {
        append_reason(why, "lacks %s", wish->verb);
    } else if (lack == NL_LACK_AGENT) {
        append_role_labels(why, role);
    } else if (lack == NL_LACK_HOST_USER) {
        append_reason(why, "lacks the host's user %s", nl_wish_host_user(wish));
    } else if (lack == NL_LACK_TARGET) {
        append_reason(why, "does not allow the target %s", wish->spec->argv[0]);
    } else if (lack == NL_LACK_PAUSE_OVERRIDE) {
        append_reason(why, "lacks admin, which is needed to override the pause of an agent");
    } else {
        append_role_argv(why, role);
    }
}

// ---- all roles of a user -----------------------------------------------------

static void begin_denial_message(char why[NL_ACCESS_WHY], const struct nl_who *who,
                                 const struct nl_wish *wish) {
    why[0] = '\0';
    append_reason(why, "not allowed: %s may not %s", who->user[0] != '\0' ? who->user : "nobody",
                  describe_verb(wish->verb));
    if (wish->agent != NULL && strcmp(wish->verb, "admin") != 0) {
        append_reason(why, "%s %s%s", strcmp(wish->verb, "view") == 0 ? "" : " on",
                      wish->agent[0] != '\0' ? "agent " : "all agents", wish->agent);
    }
}

static void explain_denial(char why[NL_ACCESS_WHY], const struct nl_state *state,
                           const struct nl_who *who, const Nodelink__V1__User *user,
                           const struct nl_wish *wish) {
    const struct nl_task *task = wish->task;
    begin_denial_message(why, who, wish);
    if (task != NULL && nl_task_of_former_agent(state, task)) {
        append_reason(why, " (task %s ran on a deleted agent that had this name)", task->id);
    }
    for (size_t i = 0; user != NULL && i < user->n_roles; i++) {
        const Nodelink__V1__Role *role = nl_state_role(state, user->roles[i]);
        if (role != NULL) {
            append_role_shortfall(why, state, role, wish);
        }
    }
    nl_text_utf8_mend(why);
}

bool nl_access_owns(const struct nl_state *state, const struct nl_who *who,
                    const struct nl_wish *wish) {
    const Nodelink__V1__TaskSpec *spec = wish->task != NULL ? wish->task->spec : wish->about;
    if (spec == NULL || strcmp(spec->submitted_by, who->user) != 0) {
        return false;
    }
    return who->kind == NL_WHO_SETTINGS ||
           (who->kind == NL_WHO_USER && nl_state_owner(state, spec) != NULL);
}

static bool is_verb(const struct nl_wish *wish, const char *verb) {
    return strcmp(wish->verb, verb) == 0;
}

// Returns whether the request would read the output or write the input of another user's private
// task. That is never allowed, although other users may still see and cancel the task.
static bool is_private_to_another(const struct nl_state *state, const struct nl_who *who,
                                  const struct nl_wish *wish) {
    return wish->task != NULL && wish->task->spec->private_output && who->kind != NL_WHO_NODE &&
           !is_verb(wish, "view") && !is_verb(wish, "cancel") && !nl_access_owns(state, who, wish);
}

// A trimmed spec no longer shows whether it had secrets.
static bool may_have_secrets(const struct nl_task *task) {
    return task->spec->secrets != NULL || nl_task_spec_trimmed(task);
}

// Repeats what nl_access_allows does for the permission `admin`, because that function calls this.
static bool is_administrator(const struct nl_state *state, const struct nl_who *who) {
    const Nodelink__V1__AccessRecord *record =
        who->kind == NL_WHO_USER ? nl_state_access(state, NL_ACCESS_USER, who->user) : NULL;
    return who->kind == NL_WHO_NODE || who->kind == NL_WHO_SETTINGS ||
           (record != NULL &&
            nl_user_role_for(state, record->user, &(struct nl_wish){.verb = "admin"}) != NULL);
}

bool nl_access_reads_secrets(const struct nl_state *state, const struct nl_who *who,
                             const struct nl_task *task) {
    return may_have_secrets(task) && (nl_access_owns(state, who, &(struct nl_wish){.task = task}) ||
                                      is_administrator(state, who));
}

bool nl_access_task_started(const struct nl_task *task) {
    return task->started_ms != 0 || (task->result != NULL && task->result->started_ms != 0);
}

const struct nl_task *nl_access_recorded_session(const struct nl_state *state,
                                                 const Nodelink__V1__TaskSpec *fetch) {
    const struct nl_task *task = nl_state_task(state, fetch->argv[0]);
    bool is_session = task != NULL && task->spec->terminal != NULL &&
                      strcmp(task->spec->agent_id, fetch->agent_id) == 0 &&
                      nl_access_task_started(task);
    return is_session ? task : NULL;
}

// Returns the ID of the session whose recording the request would fetch or read, if `who` must not
// see what that session may have printed. The agent does not check a recording for secrets.
static const char *withheld_session(const struct nl_state *state, const struct nl_who *who,
                                    const struct nl_wish *wish) {
    bool reads = wish->task != NULL && is_verb(wish, "output");
    const Nodelink__V1__TaskSpec *spec = reads ? wish->task->spec : wish->spec;
    if (spec == NULL || spec->n_argv == 0 || strcmp(spec->builtin, "recording") != 0) {
        return NULL;
    }
    const struct nl_task *session = nl_access_recorded_session(state, spec);
    if (session == NULL) {  // a new fetch is checked when it is submitted
        bool allowed = !reads || nl_access_owns(state, who, wish) || is_administrator(state, who);
        return allowed ? NULL : spec->argv[0];
    }
    if (!may_have_secrets(session)) {
        return NULL;
    }
    bool clean =
        session->attempt == 1 && session->result != NULL && !session->result->secret_in_output;
    return clean || nl_access_reads_secrets(state, who, session) ? NULL : session->id;
}

// Returns the permission that the request really needs. The output of a file copy or a recording is
// a file from the host. To read it, even the submitter needs the permission that the task itself
// required, for the same user on the host.
static struct nl_wish required_permission(const struct nl_wish *wish) {
    struct nl_wish needed = *wish;
    if (wish->task != NULL && wish->task->spec->builtin[0] != '\0' && is_verb(wish, "output")) {
        needed.verb = nl_access_verb(wish->task->spec);
        needed.spec = wish->task->spec;
    }
    return needed;
}

bool nl_access_allows(const struct nl_state *state, const struct nl_who *who,
                      const struct nl_wish *wish, const char **ret_role, char why[NL_ACCESS_WHY]) {
    const char *ignored;
    ret_role = ret_role != NULL ? ret_role : &ignored;
    *ret_role = NULL;
    if (is_private_to_another(state, who, wish)) {
        if (why != NULL) {
            snprintf(why, NL_ACCESS_WHY,
                     "not allowed: task %s is private; only its submitter can read its output or "
                     "write to its input",
                     wish->task->id);
        }
        return false;
    }
    if (who->kind == NL_WHO_NODE || who->kind == NL_WHO_SETTINGS) {
        return true;
    }
    const char *session = withheld_session(state, who, wish);
    if (session != NULL) {
        if (why != NULL) {
            snprintf(why, NL_ACCESS_WHY,
                     "not allowed: the recording of session %s may contain a secret, so only the "
                     "session's owner and administrators can read it",
                     session);
        }
        return false;
    }
    const struct nl_wish needed = required_permission(wish);
    const Nodelink__V1__AccessRecord *record =
        who->kind == NL_WHO_USER ? nl_state_access(state, NL_ACCESS_USER, who->user) : NULL;
    const Nodelink__V1__User *user = record != NULL ? record->user : NULL;
    // Users may always view, read the output of and cancel what they submitted.
    if (nl_access_owns(state, who, &needed) &&
        (is_verb(&needed, "view") || is_verb(&needed, "output") || is_verb(&needed, "cancel"))) {
        *ret_role = wish->task != NULL ? wish->task->spec->submitted_as : NULL;
        return true;
    }
    const Nodelink__V1__Role *role = user != NULL ? nl_user_role_for(state, user, &needed) : NULL;
    if (role != NULL) {
        *ret_role = role->name;
    } else if (why != NULL) {
        explain_denial(why, state, who, user, &needed);
    }
    return role != NULL;
}

bool nl_access_only_as_job(const struct nl_state *state, const struct nl_who *who,
                           const char *agent, const Nodelink__V1__TaskSpec *spec) {
    if (spec->job[0] == '\0') {
        return false;
    }
    Nodelink__V1__TaskSpec plain = *spec;
    const struct nl_wish as_job = {.verb = nl_access_verb(spec), .agent = agent, .spec = spec};
    const struct nl_wish as_command = {.verb = as_job.verb, .agent = agent, .spec = &plain};
    plain.job = (char *)protobuf_c_empty_string;
    return nl_access_allows(state, who, &as_job, NULL, NULL) &&
           !nl_access_allows(state, who, &as_command, NULL, NULL);
}

bool nl_access_shows(const struct nl_state *state, const struct nl_who *who, const char *agent,
                     const struct nl_task *task) {
    const struct nl_wish wish = {.verb = "view", .agent = agent, .task = task};
    return nl_access_allows(state, who, &wish, NULL, NULL);
}
