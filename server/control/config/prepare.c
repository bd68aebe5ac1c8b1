// Prepares the commands that set groups and saved jobs, and provides helpers for all object kinds.
#include "server/control/config/prepare.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "cluster/state/edits.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/mistakes/request.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "common/proto/stored_input.h"
#include "server/control/authorize.h"
#include "server/control/config/restrictions.h"
#include "server/control/mistakes.h"
#include "server/control/runs.h"
#include "server/control/stamp.h"
#include "server/control/submit.h"
#include "server/jobs/job_steps.h"
#include "server/jobs/plan_rules.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/selection.h"
#include "server/notify/targets.h"
#include "server/uploads/uploads.h"

typedef Nodelink__V1__TaskSpec Spec;

// ---- problems ----------------------------------------------------------------

bool nl_problem_set(struct nl_problem *problem, enum nl_rpc_code code, const char *field,
                    const char *fmt, ...) {
    va_list args;
    *problem = (struct nl_problem){.code = code, .field = field};
    va_start(args, fmt);
    nl_text_vformat(problem->text, sizeof problem->text, fmt, args);
    va_end(args);
    nl_text_utf8_mend(problem->text);
    return false;
}

bool nl_problem_no_memory(struct nl_problem *problem) {
    return nl_problem_set(problem, NL_RPC_RESOURCE_EXHAUSTED, NULL,
                          "failed: this node is out of memory");
}

void nl_problem_note(const struct nl_control_op *op, const struct nl_problem *problem) {
    Spec spec = NODELINK__V1__TASK_SPEC__INIT;
    if (problem->verb == NULL) {
        return;
    }
    spec.as_user = nl_message_text(problem->as_user);
    const struct nl_wish wish = {.verb = problem->verb,
                                 .agent = problem->agent[0] != '\0' ? problem->agent : NULL,
                                 .spec = &spec};
    nl_authorize_note(op->control->server, op->call, &op->who, &wish, NULL, problem->text);
    nl_figures_reject(&op->control->server->figures, NL_REJECT_DENIED);
}

void nl_problem_fail(const struct nl_control_op *op, const struct nl_problem *problem) {
    nl_problem_note(op, problem);
    nl_control_fail(op->call, problem->code, "%s", problem->text);
}

// ---- commands ----------------------------------------------------------------

void nl_prepared_close(struct nl_prepared *prepared) {
    nl_rpc_message_free((ProtobufCMessage *)prepared->preview);
    prepared->preview = NULL;
    if (prepared->command != NULL) {
        protobuf_c_message_free_unpacked(&prepared->command->base, NULL);
        prepared->command = NULL;
    }
}

bool nl_prepared_set(struct nl_prepared *prepared, const struct nl_state *state,
                     const Nodelink__V1__Command *command) {
    prepared->command = (void *)nl_message_clone(&command->base);
    return (prepared->command != NULL &&
            (state == NULL || nl_control_stamp(state, prepared->command) == NL_OK)) ||
           nl_problem_no_memory(&prepared->problem);
}

bool nl_check_for_mistakes(const struct nl_state *state, const Nodelink__V1__Command *command,
                           bool strict, struct nl_mistakes *found, struct nl_problem *problem) {
    char text[NL_MISTAKE_LINE_SIZE];
    nl_mistakes_of_definition(&command->base, nl_state_edited(state, command), found);
    return !nl_mistakes_refusal(found, strict, text) ||
           nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL, "%s", text);
}

void nl_add_schedule_conflict(const Nodelink__V1__JobSet *job, const char *schedule,
                              const char *why, struct nl_mistakes *found) {
    char text[NL_MISTAKE_TEXT_SIZE];
    nl_text_format(text, sizeof text, "schedule %s runs this job, and %s", schedule, why);
    nl_mistakes_silence(found, job->spec->no_warn, job->spec->n_no_warn);
    nl_mistakes_add(found, NL_RULE_SCHEDULE_CONFLICT, NL_MISTAKE_HARMFUL, "", text,
                    "change or remove that schedule");
}

static void silence_rules_of_spec(const Spec *spec, struct nl_mistakes *found) {
    if (spec != NULL) {
        nl_mistakes_silence(found, spec->no_warn, spec->n_no_warn);
    }
}

void nl_silence_rules_of_object(const struct nl_state *state, enum nl_kind kind, const char *name,
                                struct nl_mistakes *found) {
    const Nodelink__V1__JobSet *job = nl_state_job(state, name);
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(state, name);
    if (kind == NL_KIND_JOB && job != NULL) {
        silence_rules_of_spec(job->spec, found);
    } else if (kind == NL_KIND_SCHEDULE && record != NULL) {
        silence_rules_of_spec(record->schedule->plan->spec, found);
    }
}

void nl_silence_rules_of_change(const Nodelink__V1__ConfigChange *change,
                                struct nl_mistakes *found) {
    if (change->group != NULL) {
        nl_mistakes_silence(found, change->group->group->no_warn, change->group->group->n_no_warn);
    } else if (change->job != NULL) {
        silence_rules_of_spec(change->job->job->spec, found);
    } else if (change->schedule != NULL) {
        silence_rules_of_spec(change->schedule->schedule->plan->spec, found);
    }
}

bool nl_is_admin(const struct nl_state *state, const struct nl_who *who, const char **ret_role) {
    return nl_access_allows(state, who, &(struct nl_wish){.verb = "admin"}, ret_role, NULL);
}

// ---- secrets and uploaded scripts --------------------------------------------

static bool string_lists_equal(char *const *a, size_t n_a, char *const *b, size_t n_b) {
    size_t same = 0;
    while (n_a == n_b && same < n_a && strcmp(a[same], b[same]) == 0) {
        same++;
    }
    return n_a == n_b && same == n_a;
}

static bool keep_secrets(Spec *spec, const Spec *old, bool of_job, struct nl_problem *problem) {
    const char *field = of_job ? "secrets" : "spec";
    if (spec->secrets == NULL || spec->secrets->sealed.len > 0) {
        return true;
    }
    if (old == NULL || !nl_secrets_alike(spec->secrets, old->secrets)) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, field,
                              "secrets: the cluster has no values for these names; set them with "
                              "nodelink %s --secret",
                              of_job ? "job set" : "schedule add");
    }
    if (!nl_spec_same_command(spec, old)) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, field,
                              "secrets: the stored values are encrypted for another command, env, "
                              "working_dir, as_user, shell or login; set them again with nodelink "
                              "%s edit --secret",
                              of_job ? "job" : "schedule");
    }
    spec->secrets = old->secrets;
    spec->cmd = old->cmd;
    return true;
}

static bool keep_script(Spec *spec, const Spec *old, bool of_job, struct nl_problem *problem) {
    // A request may omit `input`, but the stored script would then never arrive.
    if (of_job && old != NULL && old->upload[0] != '\0' &&
        string_lists_equal(spec->argv, spec->n_argv, old->argv, old->n_argv)) {
        spec->input = true;
    }
    if (!spec->input || spec->upload[0] != '\0' || spec->builtin[0] != '\0' || spec->n_argv == 0) {
        return true;
    }
    if (old == NULL || old->upload[0] == '\0' ||
        !string_lists_equal(spec->argv, spec->n_argv, old->argv, old->n_argv)) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, of_job ? "input" : "spec",
                              "a run cannot have a terminal or standard input, and the cluster "
                              "has no uploaded script for this command; upload a script of "
                              "more than 120 KiB with nodelink %s",
                              of_job ? "job set" : "schedule add");
    }
    spec->upload = old->upload;
    spec->cmd = old->cmd;
    return true;
}

bool nl_spec_inherits_secrets(const Spec *spec, const Spec *old, const ProtobufCMessage *request,
                              const struct nl_prepared *prepared) {
    struct nl_mistakes rules = {.silenced =
                                    prepared->silenced | nl_control_silenced_rules(request)};
    silence_rules_of_spec(spec, &rules);
    return spec->secrets == nullptr && old != nullptr && old->secrets != nullptr &&
           spec->job[0] == '\0' && old->job[0] == '\0' && nl_spec_same_command(spec, old) &&
           (rules.silenced & NL_RULE_BIT(NL_RULE_LOST_SECRETS)) == 0;
}

bool nl_spec_keep_hidden(Spec *spec, const Spec *old, struct nl_problem *problem) {
    return keep_script(spec, old, false, problem) && keep_secrets(spec, old, false, problem);
}

// Fills `ret` with the job's command and rules, or with nothing if `job` is NULL.
static void copy_job(const Nodelink__V1__JobSet *job, struct nl_plan_copy *ret) {
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    if (job != NULL) {
        plan = job->rollout != NULL ? *job->rollout : plan;
        plan.spec = job->spec;
    }
    nl_plan_copy(&plan, ret);
}

// Replaces the job's command and rules with copies in `room` that have the stored secrets and
// uploaded script.
static bool keep_job_secrets(Nodelink__V1__JobSet *job, const Nodelink__V1__JobSet *stored,
                             const ProtobufCMessage *request, struct nl_plan_copy *room,
                             struct nl_prepared *ret) {
    struct nl_problem *problem = &ret->problem;
    struct nl_plan_copy now, old;
    // The secrets of verify are encrypted for the settings that it inherits.
    copy_job(job, &now);
    nl_plan_complete(&now.plan);
    copy_job(stored, &old);
    if (stored != NULL) {
        nl_plan_complete(&old.plan);
    }
    copy_job(job, room);
    room->plan.spec = job->rollout != NULL ? job->rollout->spec : NULL;
    job->spec = &room->spec;
    job->rollout = job->rollout != NULL ? &room->plan : NULL;
    if (!keep_script(job->spec, old.plan.spec, true, problem)) {
        return false;
    }
    if (nl_spec_inherits_secrets(job->spec, old.plan.spec, request, ret)) {
        job->spec->secrets = old.spec.secrets;
        job->spec->cmd = old.spec.cmd;
    }
    if (job->spec->secrets != nullptr && job->spec->secrets == old.spec.secrets &&
        now.plan.verify != nullptr &&
        nl_spec_inherits_secrets(&now.verify, old.plan.verify, request, ret)) {
        now.verify.secrets = old.verify.secrets;
    }
    if (!keep_secrets(job->spec, old.plan.spec, true, problem) ||
        !keep_secrets(&now.verify, old.plan.verify, true, problem)) {
        return false;
    }
    room->verify.secrets = now.verify.secrets;
    return true;
}

// ---- groups and saved jobs ---------------------------------------------------

static bool validate_name(const char *name, struct nl_problem *problem) {
    return (nl_text_id_ok(name) && strlen(name) <= NL_STATE_ACCESS_NAME_MAX) ||
           nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "name",
                          "'%.64s': a name must have 1 to 64 characters from A-Z a-z 0-9 . _ : -",
                          name);
}

// Validates a selector. A NULL `state` means that the selector defines a group. An empty selector
// is valid.
static bool validate_selector(const struct nl_state *state, const char *text,
                              struct nl_problem *problem) {
    struct nl_selector *selector = NULL;
    char error[NL_SAVED_JOB_WHY];
    int rv = text[0] == '\0' ? NL_OK
             : state != NULL ? nl_selection_read(state, text, &selector, error, sizeof error)
                             : nl_selection_of_group(text, &selector, error, sizeof error);
    nl_selector_free(selector);
    return rv == NL_OK || nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "selection", "%s",
                                         rv == NL_EINVAL ? error : nl_strerror(rv));
}

bool nl_prepare_group(const struct nl_who *who, const Nodelink__V1__SetGroupRequest *request,
                      struct nl_prepared *ret) {
    if (request->group == NULL) {
        return nl_problem_set(&ret->problem, NL_RPC_INVALID_ARGUMENT, NULL, "group is missing");
    }
    Nodelink__V1__GroupSet group = *request->group;
    char why[NL_MISTAKE_LINE_SIZE];
    if (!nl_mistakes_names_ok(group.no_warn, group.n_no_warn, why)) {
        return nl_problem_set(&ret->problem, NL_RPC_INVALID_ARGUMENT, "no_warn", "%s", why);
    }
    group.set_by = nl_message_text(who->user);
    Nodelink__V1__Command command = nl_control_command(&group.base);
    return validate_selector(NULL, group.selection, &ret->problem) &&
           validate_name(group.name, &ret->problem) && nl_prepared_set(ret, NULL, &command);
}

static bool validate_job(const Nodelink__V1__JobSet *job, struct nl_problem *problem) {
    const Spec *spec = job->spec;
    const char *text = nl_submit_checked_spec_problem(spec, job->rollout);
    char why[NL_SAVED_JOB_WHY];
    if (text == NULL && spec->allow_paused) {
        text = NL_PROBLEM_SAVED_OVERRIDE;
    }
    if (text == NULL) {
        text = spec->agent_id[0] != '\0' || spec->job[0] != '\0' || spec->n_job_parameters > 0
                   ? "a saved job cannot specify an agent or another job"
               : spec->docker != NULL || spec->terminal != NULL ||
                       (spec->input && spec->upload[0] == '\0') || nl_spec_has_stored_input(spec) ||
                       spec->builtin[0] != '\0' || spec->start_by_ms != 0 || spec->finish_by_ms != 0
                   ? "a saved job must be a command without input, terminal, container or deadlines"
                   : NULL;
    }
    if (text != NULL) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL, "%s", text);
    }
    return nl_saved_job_ok(job, why) ||
           nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "parameters", "%s", why);
}

static bool has_plain_extras(const struct nl_plan_copy *plan) {
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        const Spec *extra = &plan->extras[i];
        bool may_have_secrets = i == NL_PLAN_VERIFY && plan->plan.spec->secrets != NULL;
        if (extra->job[0] != '\0' || extra->input ||
            (extra->secrets != NULL && !may_have_secrets)) {
            return false;
        }
    }
    return true;
}

// A job with steps runs no command of its own, so `spec` only gets a description, in *ret_text. A
// definition that was read from the cluster has that text already. `state` is NULL if the steps are
// checked later.
static bool describe_steps(const struct nl_state *state, const Nodelink__V1__JobSet *job,
                           Spec *spec, char **ret_text, struct nl_problem *problem) {
    assert(job->rollout != NULL);
    char why[NL_SAVED_JOB_WHY];
    Spec rest = *spec;
    rest.cmd =
        nl_message_text(strncmp(spec->cmd, "steps: ", strlen("steps: ")) != 0 ? spec->cmd : NULL);
    if (protobuf_c_message_get_packed_size(&rest.base) > 0) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "steps",
                              "a job with steps has no command or command settings of its own; put "
                              "them into the job of a step");
    }
    if (state != NULL && !nl_job_steps_savable(state, job, why)) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "steps", "%s", why);
    }
    *ret_text = nl_job_steps_text(job->rollout);
    spec->cmd = *ret_text != NULL ? *ret_text : spec->cmd;
    return *ret_text != NULL || nl_problem_no_memory(problem);
}

static bool validate_rollout_rules(const struct nl_state *state, const Nodelink__V1__JobSet *job,
                                   struct nl_problem *problem) {
    char *anyone[] = {(char *)"agent"}, why[NL_NOTIFY_WHY], rule[NL_SAVED_JOB_WHY];
    struct nl_plan_copy copy;
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (!nl_plan_is_rule(f) && nl_message_has(&job->rollout->base, f->name)) {
            return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL,
                                  "rollout.%s cannot be set in a saved job", f->name);
        }
    }
    if (!nl_plan_rules_ok(job->rollout, rule)) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL, "%s", rule);
    }
    nl_plan_copy(job->rollout, &copy);
    copy.plan.spec = job->spec;
    copy.plan.agents = anyone;
    copy.plan.n_agents = 1;
    nl_plan_complete(&copy.plan);
    const char *text =
        has_plain_extras(&copy)
            ? nl_saved_plan_problem(&copy.plan)
            : "the health checks of a job cannot be jobs or read input, and only verify can have "
              "secrets, if the command has them too";
    if (text != NULL) {
        return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL, "%s", text);
    }
    return nl_notify_settings_ok(state, copy.plan.notify, why) ||
           nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "notify", "%s", why);
}

static bool prepare_job(const struct nl_state *state, const struct nl_who *who,
                        const Nodelink__V1__SetJobRequest *request, char **steps_text,
                        struct nl_prepared *ret) {
    struct nl_plan_copy room;
    if (request->job == NULL) {
        return nl_problem_set(&ret->problem, NL_RPC_INVALID_ARGUMENT, NULL, "job is missing");
    }
    Nodelink__V1__JobSet job = *request->job;
    if (job.spec != NULL) {
        const Nodelink__V1__JobSet *old = nl_state_job(state, job.name);
        if (job.spec->upload[0] != '\0' && who->kind == NL_WHO_USER &&
            !nl_upload_is_of(job.spec->upload, who->user)) {
            return nl_problem_set(&ret->problem, NL_RPC_PERMISSION_DENIED, NULL,
                                  "not allowed: upload %s belongs to another user",
                                  job.spec->upload);
        }
        bool kept = keep_job_secrets(&job, old, &request->base, &room, ret);
        if (kept && nl_job_has_steps(&job)) {
            // In a sequence of changes, problems.c checks the steps after the last change.
            kept = describe_steps(ret->host_sets == NULL ? state : NULL, &job, job.spec, steps_text,
                                  &ret->problem);
        } else if (kept && nl_job_has_steps(old) && strcmp(job.spec->cmd, old->spec->cmd) == 0) {
            kept = nl_problem_set(&ret->problem, NL_RPC_INVALID_ARGUMENT, "steps",
                                  "the job has steps; list them, or give it a command instead");
        }
        if (!kept || !validate_job(&job, &ret->problem) ||
            !nl_job_restrictions_ok(state, request, &ret->problem) ||
            (job.rollout != NULL && !validate_rollout_rules(state, &job, &ret->problem))) {
            return false;
        }
    }
    job.rollout = job.rollout != NULL && nl_plan_has_rules(job.rollout) ? job.rollout : NULL;
    job.set_by = nl_message_text(who->user);
    Nodelink__V1__Command command = nl_control_command(&job.base);
    return validate_name(job.name, &ret->problem) &&
           validate_selector(state, job.selection, &ret->problem) &&
           nl_prepared_set(ret, state, &command);
}

bool nl_prepare_job(const struct nl_state *state, const struct nl_who *who,
                    const Nodelink__V1__SetJobRequest *request, struct nl_prepared *ret) {
    char *steps_text = NULL;
    bool ok = prepare_job(state, who, request, &steps_text, ret);
    free(steps_text);
    return ok;
}

bool nl_named_accepted(const char *kind, const char *name, struct nl_outcome outcome,
                       struct nl_problem *problem) {
    if (outcome.code == NL_OUTCOME_LIMIT) {
        return nl_problem_set(problem, NL_RPC_RESOURCE_EXHAUSTED, NULL,
                              "failed: %s %s: the limit of %u is reached; remove some", kind, name,
                              NL_STATE_NAMED_MAX);
    }
    return outcome.code == NL_OUTCOME_OK || outcome.code == NL_OUTCOME_NOTHING ||
           nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL,
                          "%s %s is not valid, or larger than %s", kind, name,
                          strcmp(kind, "job") == 0 ? "1 MiB" : "64 KiB");
}
