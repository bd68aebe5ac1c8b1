// Passes the trace context to a command in its environment.
#include <stdlib.h>
#include <string.h>

#include "common/trace/tracestate.h"
#include "server/agents/session_slots.h"

static const char NAME[] = "TRACEPARENT", STATE_NAME[] = "TRACESTATE";

static bool has_variable(char *const *env, size_t n, const char *name) {
    size_t len = strlen(name);
    for (size_t i = 0; i < n; i++) {
        // A bare name also counts, because for a container it unsets the variable.
        if (strncmp(env[i], name, len) == 0 && (env[i][len] == '=' || env[i][len] == '\0')) {
            return true;
        }
    }
    return false;
}

bool session_add_trace(struct nl_session_core *core, const struct nl_task *task, size_t *n_env,
                       char ***env) {
    struct nl_trace trace;
    if (*n_env >= SESSION_ENV_MAX || !nl_traceparent_parse(task->spec->traceparent, &trace) ||
        has_variable(*env, *n_env, NAME)) {
        return true;
    }
    // The text of TRACESTATE follows the array, so that an idle session needs no room for it.
    size_t slots = *n_env + 2;
    free(core->env);
    core->env = malloc(slots * sizeof *core->env + sizeof STATE_NAME + NL_TRACESTATE_SIZE);
    if (core->env == NULL) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
        return false;
    }
    if (core->config.traces) {
        nl_trace_span_id(&trace, task->id, NL_TRACE_ATTEMPT, task->attempt, trace.span_id);
    }
    memcpy(core->trace, NAME, sizeof NAME - 1);
    core->trace[sizeof NAME - 1] = '=';
    nl_traceparent_format(&trace, core->trace + sizeof NAME);
    if (*n_env > 0) {
        memcpy(core->env, *env, *n_env * sizeof *core->env);
    }
    core->env[(*n_env)++] = core->trace;
    char *state = (char *)(core->env + slots);
    memcpy(state, STATE_NAME, sizeof STATE_NAME - 1);
    state[sizeof STATE_NAME - 1] = '=';
    nl_tracestate_normalize(task->spec->tracestate, state + sizeof STATE_NAME);
    if (state[sizeof STATE_NAME] != '\0' && *n_env < SESSION_ENV_MAX &&
        !has_variable(core->env, *n_env, STATE_NAME)) {
        core->env[(*n_env)++] = state;
    }
    *env = core->env;
    return true;
}

bool session_add_shell_trace(struct nl_session_core *core, const struct nl_task *task,
                             Nodelink__V1__ShellExecute *shell,
                             Nodelink__V1__ShellOptions *options) {
    if (task->spec->secrets == NULL) {
        return session_add_trace(core, task, &shell->n_env, &shell->env);
    }
    // Sealed secrets are bound to the plain environment, so it must not change.
    if (has_variable(shell->env, shell->n_env, NAME)) {
        return true;
    }
    return session_add_trace(core, task, &options->n_context_env, &options->context_env);
}
