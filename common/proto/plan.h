// The fields of a run's plan, and its safe defaults. One table drives the JSON form, the check of
// `client_version`, retries and the rules of saved jobs. Pure.
#ifndef NODELINK_COMMON_PROTO_PLAN_H
#define NODELINK_COMMON_PROTO_PLAN_H

#include <nodelink/v1/command.pb-c.h>
#include <stdint.h>

enum nl_plan_kind {
    NL_PLAN_SET_BY_CLUSTER,  // ignored in a request
    NL_PLAN_OF_REQUEST,      // belongs to one request
    // The remaining kinds are rollout rules: a saved job can store them, and a retry keeps them.
    // The kind defines how a user who may only run the job can override the job's value.
    NL_PLAN_FIXED,     // no override
    NL_PLAN_AT_MOST,   // may be lowered
    NL_PLAN_AT_LEAST,  // may be raised
    NL_PLAN_HOSTS,     // may cover fewer hosts; holds counts or percentages (NL_RUN_PERCENT)
    NL_PLAN_NOTIFY,    // may add notifications
};

struct nl_plan_field {
    const char *name;      // in RunPlan; NULL ends the table
    const char *api_name;  // in JSON and YAML; NULL: not accepted there
    uint32_t version;      // the feature version that added it; 0: the first with runs
    enum nl_plan_kind kind;
};
extern const struct nl_plan_field NL_PLAN_FIELDS[];

// From this feature version on, nodes apply a plan's defaults and saved jobs can carry rollout
// rules.
enum { NL_PLAN_VERSION = 16 };
// From this feature version on, a plan can have steps, hooks and `pick`, and keeps its request.
enum { NL_PLAN_STEPS_VERSION = 17 };
// From this version on, a retry may continue a host after its command, which then has no task.
enum { NL_PLAN_RESUME_VERSION = 18 };
// From this version on, a client that waits for a lock repeats its request with the same run ID.
enum { NL_PLAN_QUEUE_VERSION = 19 };
enum {
    NL_PLAN_AGENTS_MAX = 50000,
    NL_PLAN_BYTES_MAX = 2 << 20,  // encoded
    NL_PLAN_BATCHES_MAX = 1000,
    NL_PLAN_STEPS_MAX = 20,
    NL_PLAN_HOOK_HOSTS_MAX = 500,  // in a batch with `before` or `after`, to fit in a variable
};

bool nl_plan_is_rule(const struct nl_plan_field *field);
const ProtobufCFieldDescriptor *nl_plan_member(const struct nl_plan_field *field);
// The bytes of the task specs that a run on n_agents hosts stores. A plan with steps has its own.
uint64_t nl_plan_spec_bytes(const Nodelink__V1__RunPlan *plan, const Nodelink__V1__TaskSpec *spec,
                            size_t n_agents);
bool nl_plan_has_rules(const Nodelink__V1__RunPlan *plan);
// Returns the name of a rule in `plan` that only a step can have, and not its job, or NULL.
const char *nl_plan_rule_of_steps(const Nodelink__V1__RunPlan *plan);
// A job with steps has no command. Its spec only holds a description in `cmd`, which the node sets.
bool nl_job_has_steps(const Nodelink__V1__JobSet *job);

// Whether the plan runs in batches, by its own settings or by a default.
bool nl_plan_has_batches(const Nodelink__V1__RunPlan *plan);
// Returns whether a stop rule, a check or a missing approval can stop the run after a batch.
bool nl_plan_can_stop(const Nodelink__V1__RunPlan *plan);

// The commands of a plan beside its main one. A hook runs once for each batch, on the host that it
// names. The others run on each host.
enum nl_plan_extra {
    NL_PLAN_CHECK,
    NL_PLAN_BEFORE,
    NL_PLAN_AFTER,
    NL_PLAN_HOOKS,
    NL_PLAN_VERIFY = NL_PLAN_HOOKS,
    NL_PLAN_REBOOT_IF,
    NL_PLAN_EXTRAS,
};
extern const char *const NL_PLAN_EXTRA_NAMES[NL_PLAN_EXTRAS];  // the names of their fields
Nodelink__V1__TaskSpec *nl_plan_extra(const Nodelink__V1__RunPlan *plan, enum nl_plan_extra which);

// Iterates over all commands of a plan, including those of its steps. The plan's main command comes
// last. Initialize it with {.plan = PLAN}.
struct nl_plan_command {
    const Nodelink__V1__RunPlan *plan;
    const Nodelink__V1__RunPlan *part;  // the plan or step that has the command
    Nodelink__V1__TaskSpec *spec;
    bool is_main, is_hook;
    size_t next;  // private
};
bool nl_plan_next_command(struct nl_plan_command *command);

// A shallow copy of a plan whose commands can be changed. It contains pointers to its own members,
// so it must not be moved.
struct nl_plan_copy {
    Nodelink__V1__RunPlan plan;
    Nodelink__V1__TaskSpec spec;
    union {
        Nodelink__V1__TaskSpec extras[NL_PLAN_EXTRAS];
        struct {
            Nodelink__V1__TaskSpec check, before, after, verify, reboot_if;
        };
    };
};
void nl_plan_copy(const Nodelink__V1__RunPlan *plan, struct nl_plan_copy *ret);

// Sets the default limits. A plan that verifies, reboots or has `before` or `after` stops at the
// first failure. The last three also run on one host at a time.
void nl_plan_default_limits(Nodelink__V1__RunPlan *plan);
// Applies all defaults, in place. The extra commands get the main command's user, directory,
// environment and privacy, unless they have their own.
void nl_plan_complete(Nodelink__V1__RunPlan *plan);
// Whether a health check of the plan names this shell, or would inherit it from the command.
bool nl_plan_checks_use(const Nodelink__V1__RunPlan *plan, const char *shell);
// Clears, in place, the settings of the plan's extra commands that equal those of
// the main command, so that they are derived again after the main command changes.
void nl_plan_clear_derived(Nodelink__V1__RunPlan *plan);

// If a schedule is unsafe because it was stored without the plan defaults, returns the reason and
// the fix. Otherwise returns NULL.
const char *nl_schedule_warning(const Nodelink__V1__Schedule *schedule);
// Returns the command that the schedule would run now.
Nodelink__V1__TaskSpec *nl_schedule_spec(const Nodelink__V1__ScheduleRecord *record);

#endif
