// Gives a command its host's assigned labels and its job's parameters as environment variables.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/guards.h"
#include "common/proto/context_env.h"
#include "common/proto/runs.h"
#include "server/agents/session_slots.h"
#include "server/jobs/saved_job.h"

typedef Nodelink__V1__TaskSpec Spec;

enum { VARIABLES_MAX = NL_STATE_LABELS_MAX + NL_SAVED_JOB_PARAMETERS_MAX };

struct session_context {
    const Spec *spec;
    char *entries[VARIABLES_MAX];   // owned; NAME=VALUE
    bool ambiguous[VARIABLES_MAX];  // keys with different values have this name
    size_t n;
    bool failed;  // out of memory
    char **env;   // owned array; the entries, followed by the task's own variables
};

void session_context_free(struct session_context *c) {
    if (c == NULL) {
        return;
    }
    for (size_t i = 0; i < c->n; i++) {
        free(c->entries[i]);
    }
    free((void *)c->env);
    free(c);
}

// ---- collecting the variables ------------------------------------------------

static void add_variable(struct session_context *c, const char *prefix, const char *key,
                         const char *value) {
    char name[NL_CONTEXT_NAME_SIZE];
    nl_context_name(prefix, key, name);
    for (size_t i = 0; i < c->n; i++) {
        const char *known = nl_env_value(&c->entries[i], 1, name);
        if (known != NULL) {
            c->ambiguous[i] = c->ambiguous[i] || strcmp(known, value) != 0;
            return;
        }
    }
    if (c->n == VARIABLES_MAX || nl_env_value(c->spec->env, c->spec->n_env, name) != NULL) {
        return;
    }
    if (asprintf(&c->entries[c->n], "%s=%s", name, value) < 0) {
        c->failed = true;
        return;
    }
    c->n++;
}

// Adds the parameters of `command`, which was made from a job. `step` is its plan, or NULL.
static void add_parameters(struct session_context *c, const struct nl_state *state,
                           const Spec *command, const Nodelink__V1__RunPlan *step) {
    // A job that reads its parameters as variables has stored them in its environment.
    for (size_t i = 0; command != c->spec && i < command->n_env; i++) {
        const char *entry = command->env[i];
        size_t len = strcspn(entry, "=");
        char name[NL_CONTEXT_NAME_SIZE];
        if (strncmp(entry, NL_PARAM_PREFIX, sizeof NL_PARAM_PREFIX - 1) == 0 && entry[len] == '=') {
            snprintf(name, sizeof name, "%.*s", (int)len, entry);
            add_variable(c, "", name, entry + len + 1);
        }
    }
    size_t n = command->n_job_parameters;
    Nodelink__V1__Label **values =
        step != NULL ? nl_run_parameters(step, &n) : command->job_parameters;
    for (size_t i = 0; i < n; i++) {
        add_variable(c, NL_PARAM_PREFIX, values[i]->key, values[i]->value);
    }
    // The defaults of a job that has changed in the meantime are not the values in this command.
    const Nodelink__V1__JobSet *job = nl_state_job(state, command->job);
    if (job == NULL || job->n_parameters <= n || !nl_saved_job_produces(job, command)) {
        return;
    }
    for (size_t i = 0; i < job->n_parameters; i++) {
        const Nodelink__V1__JobParameter *p = job->parameters[i];
        add_variable(c, NL_PARAM_PREFIX, p->name, nl_saved_job_value(p, command));
    }
}

// No value is right for an ambiguous name, so its variable stays unset.
static void remove_ambiguous(struct session_context *c) {
    size_t kept = 0;
    for (size_t i = 0; i < c->n; i++) {
        if (c->ambiguous[i]) {
            free(c->entries[i]);
        } else {
            c->entries[kept++] = c->entries[i];
        }
    }
    c->n = kept;
}

// Returns the plan of the run or step whose parameters the task gets, or NULL if it gets its own.
static const Nodelink__V1__RunPlan *find_step(const struct nl_state *state, const Spec *spec) {
    const struct nl_run *run = spec->run[0] != '\0' ? nl_state_run(state, spec->run) : NULL;
    bool own = run != NULL && strcmp(run->plan->spec->submitted_by, spec->submitted_by) == 0;
    // The check of a step that an earlier run has finished carries the parameters of that step.
    // So does the check that another deployment has left with a host.
    if (!own || nl_run_has_first_check(run) ||
        (spec->run_place > 0 && spec->run_place <= run->plan->n_agents &&
         run->hosts[spec->run_place - 1].cause == NL_CAUSE_RECHECK)) {
        return NULL;
    }
    // A hook belongs to the current step.
    uint32_t host = spec->run_place > 0 ? spec->run_place - 1 : run->batch_start;
    const Nodelink__V1__RunPlan *step = nl_run_part_at(run->plan, host).plan;
    // Anyone can copy a command with its sealed secrets into a health check. It must not get values
    // from another job, which has not restricted them.
    return spec->secrets != NULL && strcmp(spec->job, step->spec->job) != 0 ? NULL : step;
}

// Returns NULL if memory runs out.
static struct session_context *collect(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_agent *agent = nl_state_agent(state, task->spec->agent_id);
    const Nodelink__V1__RunPlan *step = find_step(state, task->spec);
    const Spec *command = step != NULL ? step->spec : task->spec;
    struct session_context *c = calloc(1, sizeof *c);
    if (c == NULL) {
        return NULL;
    }
    c->spec = task->spec;
    for (size_t i = 0; agent != NULL && i < agent->n_set_labels; i++) {
        add_variable(c, NL_LABEL_PREFIX, agent->set_labels[i]->key, agent->set_labels[i]->value);
    }
    if (command->job[0] != '\0') {
        add_parameters(c, state, command, step);
    }
    if (c->failed) {
        session_context_free(c);
        return NULL;
    }
    return c;
}

// ---- sending them ------------------------------------------------------------

// A task with secrets gets the variables in a separate field.
static bool has_room(const struct session_context *c) {
    return c->spec->secrets != NULL || c->spec->n_env + c->n <= SESSION_ENV_MAX;
}

static bool explain_unusable(const struct session_context *c, char why[SESSION_CONTEXT_WHY]) {
    for (struct nl_context_use use = {.spec = c->spec}; nl_context_next_use(&use);) {
        for (size_t i = 0; i < c->n; i++) {
            if ((c->ambiguous[i] || !has_room(c)) &&
                nl_env_value(&c->entries[i], 1, use.name) != NULL) {
                snprintf(why, SESSION_CONTEXT_WHY, "the command uses %s, but %s", use.name,
                         c->ambiguous[i]
                             ? "two keys with different values have that name; rename one of them"
                             : "the task has too many variables");
                return true;
            }
        }
    }
    return false;
}

static bool explain_missing(const struct session_context *c, char why[SESSION_CONTEXT_WHY]) {
    char name[NL_CONTEXT_NAME_SIZE];
    const char *cause = NULL;
    if (nl_context_find_missing(c->spec, NL_LABEL_PREFIX, c->entries, c->n, name)) {
        cause = "the host has no such assigned label; set it with nodelink agent label";
    } else if (nl_context_find_missing(c->spec, NL_PARAM_PREFIX, c->entries, c->n, name)) {
        cause = "there is no such parameter; declare it with nodelink job set --param";
    } else {
        return false;
    }
    snprintf(why, SESSION_CONTEXT_WHY, "the command uses $%s, but %s, or write ${%s:-}", name,
             cause, name);
    return true;
}

bool session_context_ok(const struct nl_state *state, const struct nl_task *task,
                        char why[SESSION_CONTEXT_WHY]) {
    if (!nl_context_is_used(task->spec)) {
        return true;
    }
    struct session_context *c = collect(state, task);
    snprintf(why, SESSION_CONTEXT_WHY, "the agent's node is out of memory");
    bool ok = c != NULL && !explain_unusable(c, why) && !explain_missing(c, why);
    session_context_free(c);
    return ok;
}

static bool prepend_to_env(struct session_context *c, Nodelink__V1__ShellExecute *shell) {
    c->env = calloc(c->n + shell->n_env, sizeof *c->env);
    if (c->env == NULL) {
        return false;
    }
    for (size_t i = 0; i < c->n + shell->n_env; i++) {
        c->env[i] = i < c->n ? c->entries[i] : shell->env[i - c->n];
    }
    shell->env = c->env;
    shell->n_env += c->n;
    return true;
}

bool session_add_context(struct nl_session_core *core, const struct nl_state *state,
                         const struct nl_task *task, Nodelink__V1__ShellExecute *shell,
                         Nodelink__V1__ShellOptions *options) {
    if (task->spec->builtin[0] != '\0') {
        return true;
    }
    session_context_free(core->context);
    struct session_context *c = core->context = collect(state, task);
    bool ok = c != NULL;
    if (ok) {
        remove_ambiguous(c);
    }
    // Every agent and supervisor understands the plain environment. Sealed secrets are bound to it,
    // so a task with secrets needs the separate field.
    if (ok && c->n > 0 && has_room(c)) {
        if (task->spec->secrets != NULL) {
            options->context_env = c->entries;
            options->n_context_env = c->n;
        } else {
            ok = prepend_to_env(c, shell);
        }
    }
    if (!ok) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
    return ok;
}
