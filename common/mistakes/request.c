#include "common/mistakes/request.h"

#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <string.h>

#include "common/mistakes/command.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "common/selector/selector.h"
#include "common/shell/program.h"

typedef Nodelink__V1__TaskSpec Spec;
typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__JobSet Job;

enum { TERM_SHOWN_MAX = 60, SELECTOR_SHOWN_MAX = 200 };

void nl_mistakes_of_selector(const char *text, struct nl_mistakes *found) {
    char corrected[SELECTOR_SHOWN_MAX], effect[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    const char *term;
    size_t len = nl_selector_widening_term(text, &term, corrected, sizeof corrected);
    if (len == 0) {
        return;
    }
    int shown = len < TERM_SHOWN_MAX ? (int)len : TERM_SHOWN_MAX;
    snprintf(effect, sizeof effect,
             "in this selector, '%.*s' adds every host that matches it; it does not narrow the "
             "names, patterns and groups beside it",
             shown, term);
    if (corrected[0] != '\0') {
        snprintf(fix, sizeof fix, "to narrow them, write '%s'", corrected);
    } else {
        snprintf(fix, sizeof fix, "to narrow them, write '&%.*s'", shown, term);
    }
    nl_mistakes_add(found, NL_RULE_WIDE_SELECTOR, NL_MISTAKE_HARMFUL, "selection", effect, fix);
}

static void check_command(const Spec *spec, const struct nl_command_context *context,
                          struct nl_mistakes *found) {
    Spec text = NODELINK__V1__TASK_SPEC__INIT;
    text.cmd = spec->n_argv == 0 ? spec->cmd : text.cmd;
    text.argv = spec->argv;
    text.n_argv = spec->n_argv;
    text.env = spec->env;
    text.n_env = context->is_check ? 0 : spec->n_env;
    text.job_parameters = spec->job_parameters;
    text.n_job_parameters = spec->n_job_parameters;
    nl_revision(&text.base, found->source);
    nl_mistakes_of_command(spec, context, found);
    found->source[0] = '\0';
}

static void check_health_check(const Spec *check, const char *field, const Job *job,
                               struct nl_mistakes *found) {
    if (check == NULL || check->job[0] != '\0') {
        return;
    }
    uint64_t silenced = found->silenced;
    nl_mistakes_silence(found, check->no_warn, check->n_no_warn);
    const struct nl_command_context context = {.field = field, .job = job, .is_check = true};
    check_command(check, &context, found);
    found->silenced = silenced;
}

// Checks the health checks as they will run, with the settings that they inherit from the command.
static void check_health_checks(const Spec *command, const Plan *rules, const Job *job,
                                struct nl_mistakes *found) {
    if (rules == NULL) {
        return;
    }
    struct nl_plan_copy copy;
    nl_plan_copy(rules, &copy);
    copy.spec = *command;
    copy.spec.n_env = 0;  // it was checked with the command
    copy.plan.spec = &copy.spec;
    nl_plan_complete(&copy.plan);
    for (enum nl_plan_extra i = 0; i < NL_PLAN_EXTRAS; i++) {
        check_health_check(nl_plan_extra(&copy.plan, i), NL_PLAN_EXTRA_NAMES[i], job, found);
    }
}

static bool has_batches_or_steps(const Plan *rules) {
    return rules != NULL && (nl_plan_has_batches(rules) || rules->n_steps > 0);
}

static void check_batch_rules(const Plan *rules, bool has_batches, struct nl_mistakes *found) {
    if (rules == NULL) {
        return;
    }
    if (rules->ask && rules->pause_ms != 0) {
        nl_mistakes_add(found, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, "ask",
                        "ask and pause_ms exclude each other", "remove one of the two");
    }
    if ((rules->ask || rules->pause_ms != 0 || rules->check != NULL) && !has_batches) {
        nl_mistakes_add(found, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, "batches",
                        "ask, pause_ms and check apply between batches, but there are no batches",
                        "set batches or batch_by (--batch, --batch-by), or use verify to check "
                        "each host");
    }
}

// A number of hosts that precedes a percentage counts as the smaller size.
static bool has_growing_batches(const Plan *rules) {
    for (size_t i = 1; rules != NULL && i < rules->n_batches; i++) {
        if (rules->batches[i] > rules->batches[0]) {
            return true;
        }
    }
    return false;
}

// A job's steps can have their own stop rules.
static bool can_stop(const Plan *rules) {
    return rules != NULL && (nl_plan_can_stop(rules) || rules->n_steps > 0);
}

// `other` are further rules of the same run, or NULL. A failed copy concerns only its host, so it
// is no reason to spare the others.
static void check_canary(const Spec *command, const Plan *rules, const Plan *other,
                         struct nl_mistakes *found) {
    if (!has_growing_batches(rules) || can_stop(rules) || can_stop(other) ||
        nl_command_only_copies(command)) {
        return;
    }
    nl_mistakes_add(found, NL_RULE_UNCHECKED_CANARY, NL_MISTAKE_MINOR, "stop_after",
                    "the rollout starts with a small batch, but continues on all other hosts even "
                    "if that batch fails",
                    "add --stop-after 1 (stop_after in YAML and HTTP), or --stop-after 100% to "
                    "continue after failures");
}

static bool reboots(const Plan *rules) {
    return rules != NULL && (rules->reboot || rules->reboot_if != NULL);
}

// `rules` are those that a request adds to the job's own, or NULL.
static void check_job_commands(const Job *job, const Plan *rules, struct nl_mistakes *found) {
    const struct nl_command_context context = {
        .field = "cmd", .job = job, .reboots = reboots(job->rollout) || reboots(rules)};
    nl_mistakes_silence(found, job->spec->no_warn, job->spec->n_no_warn);
    check_command(job->spec, &context, found);
    check_health_checks(job->spec, job->rollout, job, found);
}

// The node copies a job's command and checks into a request, so only the parameters and other
// checks are the caller's own.
static void check_job_call(const Spec *spec, const Plan *rules, const Job *job,
                           struct nl_mistakes *found) {
    Spec parameters = NODELINK__V1__TASK_SPEC__INIT;
    struct nl_mistakes of_job = {.silenced = found->silenced};
    if (job != NULL) {
        check_job_commands(job, rules, &of_job);
        found->silenced = of_job.silenced;
    }
    parameters.job = spec->job;
    parameters.job_parameters = spec->job_parameters;
    parameters.n_job_parameters = spec->n_job_parameters;
    const struct nl_command_context context = {.field = "parameters", .job = job};
    check_command(&parameters, &context, found);
    check_health_checks(job != NULL ? job->spec : spec, rules, job, found);
    // An unknown job may have batches.
    const Plan *job_rules = job != NULL ? job->rollout : NULL;
    bool has_batches =
        job == NULL || has_batches_or_steps(rules) || has_batches_or_steps(job_rules);
    check_batch_rules(rules, has_batches, found);
    check_batch_rules(job_rules, has_batches, &of_job);
    if (job != NULL) {
        check_canary(job->spec, rules, job_rules, found);
        if (rules == NULL || rules->n_batches == 0 || has_growing_batches(rules)) {
            check_canary(job->spec, job_rules, rules, &of_job);
        }
    }
    nl_mistakes_add_stored(found, &of_job);
}

void nl_mistakes_of_work(const Spec *spec, const Plan *rules, const Job *job,
                         struct nl_mistakes *found) {
    nl_mistakes_silence(found, spec->no_warn, spec->n_no_warn);
    if (spec->job[0] != '\0') {
        check_job_call(spec, rules, job, found);
        return;
    }
    check_command(spec, &(struct nl_command_context){.field = "cmd", .reboots = reboots(rules)},
                  found);
    check_health_checks(spec, rules, NULL, found);
    check_batch_rules(rules, has_batches_or_steps(rules), found);
    check_canary(spec, rules, NULL, found);
}

// Without batches and a chosen limit, only the default limit can hold back some hosts. A copy sends
// its default limit as if it were chosen.
static bool starts_all_at_once(const Plan *plan) {
    bool has_chosen_limit = plan->request->parallel != 0 && plan->spec->builtin[0] == '\0';
    return !nl_plan_has_batches(plan) && !has_chosen_limit &&
           (plan->parallel == 0 || plan->parallel >= plan->n_agents);
}

void nl_mistakes_of_planned_run(const Plan *plan, struct nl_mistakes *found) {
    // The rules of a job or schedule, and those that a retry inherits, are meant for any number of
    // hosts. One host cannot be divided into batches.
    const Plan *asked = plan->request;
    if (asked == NULL || plan->retry_of[0] != '\0' || plan->schedule[0] != '\0' ||
        plan->n_steps > 0 || plan->pick != 0 || plan->n_agents < 2) {
        return;
    }
    bool one_batch =
        nl_plan_has_batches(plan) && nl_run_expected_batch_end(plan, 0, 0) >= plan->n_agents;
    if (one_batch && asked->check != NULL) {
        nl_mistakes_add(found, NL_RULE_SINGLE_BATCH, NL_MISTAKE_MINOR, "batches",
                        "all hosts are in the first batch, so the check between batches never runs",
                        "use smaller batches, or check each host with --verify (verify in HTTP)");
    } else if (one_batch && asked->ask) {
        nl_mistakes_add(found, NL_RULE_SINGLE_BATCH, NL_MISTAKE_MINOR, "batches",
                        "all hosts are in the first batch, so the run never waits for approval",
                        "use smaller batches, such as --batch 1 (batches in HTTP)");
    } else if (asked->failures_max != 0 &&
               nl_run_agents_in(plan->failures_max, plan->n_agents) < plan->n_agents &&
               starts_all_at_once(plan)) {
        nl_mistakes_add(found, NL_RULE_SINGLE_BATCH, NL_MISTAKE_MINOR, "stop_after",
                        "all hosts start at the same time, so the stop rule cannot spare any",
                        "add --batch 1 or --parallel 1 (batches or parallel in HTTP)");
    }
}

// Returns the definition inside a record, change or command, or else the message itself.
static const ProtobufCMessage *unwrap_definition(const ProtobufCMessage *message) {
    const void *inner = message;
    if (message->descriptor == &nodelink__v1__schedule_record__descriptor) {
        return &((const Nodelink__V1__ScheduleRecord *)inner)->schedule->base;
    }
    if (message->descriptor == &nodelink__v1__config_change__descriptor) {
        const Nodelink__V1__ConfigChange *change = inner;
        if (change->group != NULL) {
            inner = change->group->group;
        } else if (change->job != NULL) {
            inner = change->job->job;
        } else if (change->schedule != NULL) {
            inner = change->schedule->schedule;
        }
    } else if (message->descriptor == &nodelink__v1__command__descriptor) {
        const Nodelink__V1__Command *command = inner;
        if (command->body_case == NODELINK__V1__COMMAND__BODY_GROUP_SET) {
            inner = command->group_set;
        } else if (command->body_case == NODELINK__V1__COMMAND__BODY_JOB_SET) {
            inner = command->job_set;
        } else if (command->body_case == NODELINK__V1__COMMAND__BODY_SCHEDULE_SET) {
            inner = command->schedule_set->schedule;
        }
    }
    return inner != NULL ? inner : message;
}

// An expression that is due in every hour of every day is the same in nearly all time zones.
static bool depends_on_timezone(const char *cron) {
    const char *rest = cron + strcspn(cron, " \t");
    if (cron[0] == '@') {
        return strcmp(cron, "@hourly") != 0;
    }
    return rest[strspn(rest, " \t*")] != '\0';
}

static void check_timezone(const Nodelink__V1__Schedule *schedule, struct nl_mistakes *found) {
    const Spec *spec = schedule->plan->spec;
    if (schedule->timezone[0] != '\0' || !depends_on_timezone(schedule->cron)) {
        return;
    }
    for (size_t i = 0; i < spec->n_env; i++) {
        const char *entry = spec->env[i], *zone = strchr(entry, '=');
        bool sets_zone = strncmp(entry, "TZ=", strlen("TZ=")) == 0 ||
                         strncmp(entry, "CRON_TZ=", strlen("CRON_TZ=")) == 0;
        if (sets_zone && zone != NULL && zone[1] != '\0' &&
            !nl_shell_name_in(zone + 1, "UTC UTC0 Etc/UTC GMT Etc/GMT")) {
            nl_mistakes_add(found, NL_RULE_IGNORED_TIMEZONE, NL_MISTAKE_HARMFUL, "timezone",
                            "the variables TZ and CRON_TZ apply only to the command, so the "
                            "schedule's times are in UTC",
                            "set --timezone (timezone in YAML and HTTP) to that zone, or to UTC");
        }
    }
}

static void check_definition(const ProtobufCMessage *message, struct nl_mistakes *found) {
    const ProtobufCMessage *definition = unwrap_definition(message);
    if (definition->descriptor == &nodelink__v1__group_set__descriptor) {
        const Nodelink__V1__GroupSet *group = (const void *)definition;
        nl_mistakes_silence(found, group->no_warn, group->n_no_warn);
        nl_mistakes_of_selector(group->selection, found);
    } else if (definition->descriptor == &nodelink__v1__job_set__descriptor) {
        const Job *job = (const void *)definition;
        if (job->spec != NULL) {
            check_job_commands(job, NULL, found);
            check_batch_rules(job->rollout, has_batches_or_steps(job->rollout), found);
            check_canary(job->spec, job->rollout, NULL, found);
            nl_mistakes_of_selector(job->selection, found);
        }
    } else if (definition->descriptor == &nodelink__v1__schedule__descriptor) {
        const Nodelink__V1__Schedule *schedule = (const void *)definition;
        if (schedule->plan != NULL && schedule->plan->spec != NULL) {
            nl_mistakes_of_work(schedule->plan->spec, schedule->plan, NULL, found);
            check_timezone(schedule, found);
            nl_mistakes_of_selector(schedule->selection, found);
        }
    }
}

void nl_mistakes_of_definition(const ProtobufCMessage *definition, const ProtobufCMessage *old,
                               struct nl_mistakes *found) {
    check_definition(definition, found);
    if (found->count > 0 && old != NULL) {
        struct nl_mistakes before = {0};
        check_definition(old, &before);
        nl_mistakes_mark_stored(found, &before);
    }
}

bool nl_sh_is_bash(const Nodelink__V1__HostFacts *facts) {
    return facts != NULL && strcmp(facts->sh, "bash") == 0;
}
