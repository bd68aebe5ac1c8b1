#include "common/proto/definition_version.h"

#include <string.h>

#include "common/proto/plan.h"
#include "common/proto/task_features.h"

typedef struct nl_needed_feature Needed;

static const Needed NOTHING = {0, ""};
static const Needed GROUP_NO_WARN = {17, "--no-warn"};
static const Needed NOTIFY_OUTPUT = {17, "output in notifications"};
static const Needed JOB_SECRETS = {17, "secrets in a job with parameters or verify"};
static const Needed LARGE_JOB = {18, "jobs larger than 64 KiB"};
static const Needed NEWER_RULE = {19, "this rule in --no-warn"};

enum { SMALL_JOB_BYTES_MAX = 64 << 10 };

static Needed newer(Needed a, Needed b) {
    return b.version > a.version ? b : a;
}

// A node refuses to run or edit a definition whose `no_warn` has a rule that it does not know.
Needed nl_no_warn_needs(char *const *names, size_t n_names) {
    static const char *const UP_TO_18[] = {
        "wide-selector",      "ignored-input",      "bash-syntax",       "no-shell",
        "cron-escape",        "parameter-spelling", "empty-value",       "skipped-file",
        "literal-target",     "directory-owner",    "empty-input",       "empty-secret",
        "unquoted-parameter", "overridden-file",    "secret-variable",   "no-effect",
        "schedule-conflict",  "impossible-time",    "parameter-as-code", NULL};
    for (size_t i = 0; i < n_names; i++) {
        const char *const *rule = UP_TO_18;
        while (*rule != NULL && strcmp(*rule, names[i]) != 0) {
            rule++;
        }
        if (*rule == NULL) {
            return NEWER_RULE;
        }
    }
    return NOTHING;
}

static Needed spec_needs(const Nodelink__V1__TaskSpec *spec) {
    if (spec == NULL) {
        return NOTHING;
    }
    Needed needed = nl_no_warn_needs(spec->no_warn, spec->n_no_warn);
    const struct nl_task_feature *feature = nl_task_unsupported_by_nodes(spec, NL_PLAN_VERSION);
    return feature != NULL ? newer(needed, (Needed){feature->node_version, feature->what}) : needed;
}

static Needed plan_needs(const Nodelink__V1__RunPlan *plan) {
    if (plan == NULL) {
        return NOTHING;
    }
    Needed needed = plan->notify != NULL && plan->notify->output ? NOTIFY_OUTPUT : NOTHING;
    needed =
        newer(needed, (Needed){nl_plan_version(plan) > NL_PLAN_VERSION ? nl_plan_version(plan) : 0,
                               "these rollout options"});
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        needed = newer(needed, spec_needs(c.spec));
    }
    return needed;
}

static Needed group_needs(const Nodelink__V1__GroupSet *group) {
    if (group == NULL || group->n_no_warn == 0) {
        return NOTHING;
    }
    return newer(GROUP_NO_WARN, nl_no_warn_needs(group->no_warn, group->n_no_warn));
}

static Needed job_needs(const Nodelink__V1__JobSet *job) {
    if (job == NULL) {
        return NOTHING;
    }
    Needed needed = newer(spec_needs(job->spec), plan_needs(job->rollout));
    if (job->spec != NULL && job->spec->input) {
        return newer(LARGE_JOB, needed);  // an older node would delete its uploaded script
    }
    const Nodelink__V1__TaskSpec *verify = job->rollout != NULL ? job->rollout->verify : NULL;
    if (job->spec != NULL && job->spec->secrets != NULL &&
        (job->n_parameters > 0 || (verify != NULL && verify->secrets != NULL))) {
        return newer(needed, JOB_SECRETS);
    }
    return needed;
}

static Needed schedule_needs(const Nodelink__V1__Schedule *schedule) {
    return schedule != NULL ? plan_needs(schedule->plan) : NOTHING;
}

Needed nl_command_needs(const Nodelink__V1__Command *command) {
    switch (command->body_case) {
        case NODELINK__V1__COMMAND__BODY_GROUP_SET:
            return group_needs(command->group_set);
        case NODELINK__V1__COMMAND__BODY_JOB_SET:
            // The stored size can differ from the size of the request, so only the node checks it.
            if (protobuf_c_message_get_packed_size(&command->job_set->base) > SMALL_JOB_BYTES_MAX) {
                return newer(LARGE_JOB, job_needs(command->job_set));
            }
            return job_needs(command->job_set);
        case NODELINK__V1__COMMAND__BODY_SCHEDULE_SET:
            return schedule_needs(command->schedule_set->schedule);
        default:
            return NOTHING;
    }
}

Needed nl_change_needs(const Nodelink__V1__ConfigChange *change) {
    if (change->group != NULL) {
        return group_needs(change->group->group);
    }
    if (change->job != NULL) {
        return job_needs(change->job->job);
    }
    return change->schedule != NULL ? schedule_needs(change->schedule->schedule) : NOTHING;
}
