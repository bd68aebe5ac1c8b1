#include "cluster/state/runs/service.h"

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "common/proto/context_env.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

// An agent whose upgrade is not verified restores its earlier version by itself.
bool nl_plan_tracks_hosts(const Plan *step) {
    return step->before != NULL || step->after != NULL ||
           (step->verify != NULL && !nl_plan_is_upgrade(step));
}

const Spec *nl_plan_hook(const Plan *step) {
    return step->after != NULL ? step->after : step->before;
}

static uint64_t mix(uint64_t digest, const char *text) {
    return digest * 31 + nl_hash_bytes(text, strlen(text)).lo;
}

// Only a whole name counts, so `$SERVER` does not name the variable VER.
static bool names_variable(const char *cmd, const char *assignment) {
    static const char NAME[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_";
    size_t len = strcspn(assignment, "=");
    const char *end = cmd + strlen(cmd);
    for (const char *at = cmd;
         len > 0 && (at = memmem(at, (size_t)(end - at), assignment, len)) != NULL;) {
        size_t rest = strspn(at + len, NAME);
        if (rest == 0 && (at == cmd || strchr(NAME, at[-1]) == NULL)) {
            return true;
        }
        at += len + rest;
    }
    return false;
}

// Covers only the variables that the command names. The others, such as the version to deploy, do
// not make it another command. Never 0.
static uint64_t digest_command(const Spec *spec) {
    uint64_t digest = mix(mix(0, spec->agent_id), spec->cmd);
    for (size_t i = 0; i < spec->n_env; i++) {
        if (names_variable(spec->cmd, spec->env[i])) {
            digest = mix(digest, spec->env[i]);
        }
    }
    return digest | 1;
}

// Programs with the same relative path, such as ./lb, differ between directories.
uint64_t nl_after_digest(const Spec *after) {
    bool is_relative = after->cmd[0] != '/' && after->cmd[strcspn(after->cmd, "/ \t\n")] == '/';
    return mix(digest_command(after), is_relative ? after->working_dir : "") | 1;
}

void nl_service_of(const struct nl_state *state, const Plan *plan, const Plan *step,
                   char out[NL_SERVICE_SIZE]) {
    const char *job = plan->spec->job, *schedule = nl_run_schedule_name(state, plan);
    if (step->step > 0 && step->step <= plan->n_steps) {
        job = plan->steps[step->step - 1];
    }
    const Spec *command = nl_plan_hook(step) != NULL ? nl_plan_hook(step) : step->verify;
    if (job[0] != '\0') {
        snprintf(out, NL_SERVICE_SIZE, "job:%s", job);
    } else if (plan->service[0] != '\0') {
        snprintf(out, NL_SERVICE_SIZE, "%s", plan->service);
    } else if (schedule[0] != '\0') {
        snprintf(out, NL_SERVICE_SIZE, "schedule:%s", schedule);
    } else {
        snprintf(out, NL_SERVICE_SIZE, "run:%016" PRIx64,
                 command != NULL ? digest_command(command) : 0);
    }
}

bool nl_unfinished_is_related(const Nodelink__V1__UnfinishedHost *record, const Plan *step,
                              const char *lock) {
    if (nl_plan_hook(step) == NULL || record->hook_host[0] == '\0') {
        return false;
    }
    return strcmp(record->hook_host, nl_plan_hook(step)->agent_id) == 0 ||
           (lock[0] != '\0' && strcmp(record->lock, lock) == 0);
}

// Unlike a hook, a health check often names the version, and yet is the same check.
uint64_t nl_text_digest(const Spec *command) {
    return command != NULL ? mix(0, command->cmd) | 1 : 0;
}

// Only what both hooks name can select a pool. An `after` command may also announce the version.
static uint64_t digest_pool_parameter(const Plan *step, const char *name, const char *value) {
    if ((step->before != NULL && !names_variable(step->before->cmd, name)) ||
        (step->after != NULL && !names_variable(step->after->cmd, name))) {
        return 0;
    }
    return mix(mix(0, name), value) | 1;
}

static uint64_t digest_pool(const Plan *step) {
    const Spec *spec = step->spec;
    char name[NL_CONTEXT_NAME_SIZE];
    uint64_t pool = 0;
    if (nl_plan_hook(step) == NULL || spec->job[0] == '\0') {
        return 0;
    }
    for (size_t i = 0; i < spec->n_env; i++) {
        size_t len = strcspn(spec->env[i], "=");
        if (nl_context_is_parameter(spec, i) && spec->env[i][len] == '=') {
            snprintf(name, sizeof name, "%.*s", (int)len, spec->env[i]);
            pool += digest_pool_parameter(step, name, spec->env[i] + len + 1);
        }
    }
    size_t n;
    Nodelink__V1__Label **values = nl_run_parameters(step, &n);
    for (size_t i = 0; i < n; i++) {
        nl_context_name(NL_PARAM_PREFIX, values[i]->key, name);
        if (nl_env_value(spec->env, spec->n_env, name) == NULL) {
            pool += digest_pool_parameter(step, name, values[i]->value);
        }
    }
    return pool;
}

void nl_service_describe(const struct nl_state *state, const Plan *plan, const Plan *step,
                         struct nl_service *ret) {
    nl_service_of(state, plan, step, ret->name);
    ret->pool = nl_state_has(state, NL_FEATURE_KNOWN_GOOD) ? digest_pool(step) : 0;
    ret->after_digest = step->after != NULL ? nl_after_digest(step->after) : 0;
    ret->hook_host = nl_plan_hook(step) != NULL ? nl_plan_hook(step)->agent_id : "";
    ret->lock = plan->lock;
}

void nl_service_of_host(const struct nl_state *state, const struct nl_run *run, uint32_t i,
                        struct nl_service *ret) {
    nl_service_describe(state, run->plan, &nl_run_step_of(run, i)->plan, ret);
}

// Without a pool, a job that was edited in between could never finish its earlier hosts.
static bool pools_match(uint64_t a, uint64_t b) {
    return a == b || a == 0 || b == 0;
}

bool nl_service_is(const struct nl_service *service, const char *name, uint64_t pool) {
    return strcmp(service->name, name) == 0 && pools_match(service->pool, pool);
}

bool nl_service_returns(const struct nl_service *service,
                        const Nodelink__V1__UnfinishedHost *record) {
    return service->after_digest != 0 && service->after_digest == record->after_digest &&
           pools_match(service->pool, record->pool);
}

bool nl_service_shares_hosts(const struct nl_service *service, const char *hook_host,
                             const char *lock) {
    return hook_host[0] != '\0' && (strcmp(hook_host, service->hook_host) == 0 ||
                                    (lock[0] != '\0' && strcmp(lock, service->lock) == 0));
}

bool nl_service_lacks(const struct nl_service *service,
                      const Nodelink__V1__UnfinishedHost *record) {
    return nl_service_owns(service, record) ||
           nl_service_shares_hosts(service, record->hook_host, record->lock);
}
