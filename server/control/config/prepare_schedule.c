// Validates a schedule, determines its owner, and checks the permissions of the caller and the
// owner.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/edits.h"
#include "cluster/state/users.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/timezone.h"
#include "common/json/definition.h"
#include "common/json/plan.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/control/config/prepare.h"
#include "server/control/config/restrictions.h"
#include "server/control/config/schedule_rights.h"
#include "server/control/runs.h"
#include "server/jobs/job_access.h"
#include "server/jobs/rollout.h"
#include "server/jobs/schedule_job.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/selection.h"
#include "server/notify/targets.h"
#include "server/uploads/uploads.h"

enum { EVERY_MS_MIN = 1000 };
#define EVERY_MS_MAX (3660ULL * 24 * 3600 * 1000)  // ten years
#define PAUSE(name) NODELINK__V1__SCHEDULE_SET__PAUSE__##name

typedef Nodelink__V1__ScheduleRecord Record;
typedef Nodelink__V1__TaskSpec Spec;

struct setting {
    const struct nl_state *state;
    const struct nl_who *caller;
    uint64_t now_ms;
    const Nodelink__V1__SetScheduleRequest *request;
    const Record *old;  // or NULL
    struct nl_who owner;
    char owner_role[NL_STATE_ACCESS_NAME_MAX + 1];
    // A shallow copy of the request's schedule, in which the missing fields are filled in.
    Nodelink__V1__Schedule schedule;
    struct nl_plan_copy asked;
    struct nl_rollout rollout;
    Nodelink__V1__RunPlan plan;  // the plan with the saved job's current rules and the defaults
    struct nl_prepared *ret;
    struct nl_problem *problem;
};

static bool set_invalid_argument(struct nl_problem *problem, const char *field, const char *text) {
    return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, field, "%s", text);
}

// ---- times -------------------------------------------------------------------

static bool list_times(const Record *record, uint64_t now_ms, uint64_t first_ms, uint64_t *ret,
                       size_t n, struct nl_problem *problem) {
    const Nodelink__V1__Schedule *schedule = record->schedule;
    char error[512];
    memset(ret, 0, n * sizeof *ret);
    if (nl_schedule_is_trigger(schedule)) {
        return true;
    }
    ret[0] = first_ms;
    for (size_t i = first_ms != 0; i < n && (i == 0 || ret[i - 1] != 0); i++) {
        if (nl_schedule_next(record, i > 0 ? ret[i - 1] : now_ms, &ret[i], error, sizeof error) !=
            NL_OK) {
            return set_invalid_argument(problem, "cron", error);
        }
    }
    bool is_stored = record->version > 0;
    if (ret[0] == 0 && schedule->at_ms != 0 && is_stored) {
        return nl_problem_set(
            problem, NL_RPC_INVALID_ARGUMENT, "at_ms",
            "the time of one-time schedule %s is in the past; set a new time with "
            "nodelink schedule edit --at, or start it with nodelink schedule run-now",
            schedule->name);
    }
    if (ret[0] == 0 && schedule->at_ms != 0) {
        return set_invalid_argument(problem, "at_ms", "at_ms: that time is in the past");
    }
    return ret[0] != 0 || nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "cron",
                                         "'%s' never comes", schedule->cron);
}

bool nl_schedule_list_times(const Record *record, uint64_t now_ms, uint64_t first_ms,
                            uint64_t ret[NL_SCHEDULE_TIMES], struct nl_problem *problem) {
    return list_times(record, now_ms, first_ms, ret, NL_SCHEDULE_TIMES, problem);
}

// ---- validity ----------------------------------------------------------------

static bool validate_trigger(const Nodelink__V1__Schedule *s, struct nl_problem *problem) {
    bool join = s->when == NODELINK__V1__SCHEDULE__WHEN__JOIN;
    if (!join && s->when != NODELINK__V1__SCHEDULE__WHEN__BOOT) {
        return set_invalid_argument(problem, "when", "when: unknown value; use join or boot");
    }
    if (s->timezone[0] != '\0' || s->missed != NODELINK__V1__SCHEDULE__MISSED__ONCE ||
        (s->overlap != NODELINK__V1__SCHEDULE__OVERLAP__FORBID &&
         s->overlap != NODELINK__V1__SCHEDULE__OVERLAP__ALLOW)) {
        return set_invalid_argument(
            problem, "when",
            "timezone, missed and overlap do not apply with 'when', which leaves out no "
            "host; remove them. To start one run at a time, use a lock");
    }
    if (nl_schedule_trigger_problem(s, s->plan) != NULL) {
        return set_invalid_argument(problem, s->plan->reboot ? "reboot" : "when",
                                    nl_schedule_trigger_problem(s, s->plan));
    }
    return !join || s->plan->spec->secrets == NULL ||
           set_invalid_argument(
               problem, "when",
               "a schedule that runs at join cannot have secrets, because they are encrypted "
               "only for hosts that have already joined");
}

static bool validate_schedule(const Nodelink__V1__Schedule *s, struct nl_problem *problem) {
    if (!nl_text_id_ok(s->name) || strlen(s->name) > NL_STATE_ACCESS_NAME_MAX) {
        return set_invalid_argument(problem, "name",
                                    "name must have 1 to 64 characters from A-Z a-z 0-9 . _ : -");
    }
    if (s->every_ms != 0 && (s->every_ms < EVERY_MS_MIN || s->every_ms > EVERY_MS_MAX)) {
        return set_invalid_argument(problem, "every_ms",
                                    "every_ms must be between one second and ten years");
    }
    const char *text =
        (s->cron[0] != '\0') + (s->every_ms != 0) + (s->at_ms != 0) + nl_schedule_is_trigger(s) != 1
            ? "give exactly one of cron, every_ms, at_ms and when"
        : s->selection[0] == '\0'                                 ? "selection is missing"
        : s->overlap > NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST ? "overlap: unknown value"
        : s->plan->task_key[0] != '\0' ? "plan.task_key: a schedule with it would run only once"
        : s->plan->n_agents > 0        ? "plan.agents cannot be set in a schedule; use selection"
                                       : nl_saved_plan_problem(s->plan);
    if (text != NULL) {
        return set_invalid_argument(problem, NULL, text);
    }
    if (nl_schedule_is_trigger(s) && !validate_trigger(s, problem)) {
        return false;
    }
    if (nl_schedule_pick_problem(s, s->plan) != NULL) {
        return set_invalid_argument(problem, "overlap", nl_schedule_pick_problem(s, s->plan));
    }
    if (nl_schedule_lock_problem(s, s->plan) != NULL) {
        return set_invalid_argument(problem, "overlap", nl_schedule_lock_problem(s, s->plan));
    }
    return s->timezone[0] == '\0' || nl_timezone_exists(s->timezone) ||
           nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "timezone",
                          "this node knows no time zone '%.64s'; use a name such as Europe/Berlin "
                          "(from the package tzdata) or an offset such as UTC+2",
                          s->timezone);
}

// Checks that a schedule for a saved job only names the job and its parameters. Each run uses the
// job's definition at that time, so the schedule must not add settings of its own.
static bool adds_nothing_to_job(const Spec *spec, struct nl_problem *problem) {
    const Spec least = nl_saved_job_asked(spec);
    return protobuf_c_message_get_packed_size(&spec->base) ==
               protobuf_c_message_get_packed_size(&least.base) ||
           nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, "spec",
                          "a schedule of job %.64s may specify only the job and its parameters",
                          spec->job);
}

// ---- permissions -------------------------------------------------------------

static const struct nl_host_index *host_index(const struct setting *s) {
    return s->ret->host_sets != NULL ? s->ret->host_sets->index : NULL;
}

static bool may_view_schedule(const struct setting *s) {
    return nl_schedule_allows(s->state, s->caller, "view", s->old->schedule, host_index(s));
}

static bool may_change_schedule(const struct setting *s, enum nl_schedule_intent intent) {
    return nl_schedule_find(s->state, s->caller, s->old->name, intent, host_index(s), s->problem) !=
           NULL;
}

static bool may_replace_schedule(const struct setting *s) {
    if (s->old != NULL && !may_view_schedule(s)) {
        return nl_problem_set(s->problem, NL_RPC_NOT_FOUND, "name",
                              "no schedule is called %s among those that you may see, but another "
                              "user has taken the name; choose another one",
                              s->old->name);
    }
    return s->old == NULL || may_change_schedule(s, NL_SCHEDULE_TO_REPLACE);
}

static bool is_owned_by_caller(const struct setting *s) {
    return strcmp(s->owner.user, s->caller->user) == 0;
}

static bool set_permission_denied(const struct setting *s, const struct nl_wish *wish,
                                  const char *why) {
    nl_problem_set(s->problem, NL_RPC_PERMISSION_DENIED, NULL, "%s", why);
    s->problem->verb = wish->verb;
    snprintf(s->problem->agent, sizeof s->problem->agent, "%s", nl_message_text(wish->agent));
    snprintf(s->problem->as_user, sizeof s->problem->as_user, "%s", nl_wish_host_user(wish));
    return false;
}

// Whether `who` may run all commands of the plan on `where` (NULL: on any agent; "": on all).
static bool may_run_plan(const struct setting *s, const struct nl_who *who,
                         const Nodelink__V1__RunPlan *plan, const char *where,
                         const char **ret_role) {
    char why[NL_ACCESS_WHY];
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        const struct nl_wish wish = {.verb = nl_access_verb(c.spec),
                                     .agent = c.is_hook ? c.spec->agent_id : where,
                                     .spec = c.spec};
        if (!nl_access_allows(s->state, who, &wish, ret_role, why)) {
            return set_permission_denied(s, &wish, why);
        }
    }
    return true;
}

// Checks the plan's new uploads. Only the user who uploaded a file may use it.
static bool may_use_uploads(const struct setting *s) {
    const Nodelink__V1__RunPlan *plan = s->request->schedule->plan;
    const Spec *specs[] = {plan->check, plan->verify, plan->spec};
    char why[NL_ACCESS_WHY];
    for (size_t i = 0; s->caller->kind == NL_WHO_USER && i < sizeof specs / sizeof *specs; i++) {
        const Spec *spec = specs[i];
        if (spec != NULL && spec->upload[0] != '\0' &&
            !nl_upload_is_of(spec->upload, s->caller->user)) {
            snprintf(why, sizeof why, "not allowed: upload %s belongs to another user",
                     spec->upload);
            return set_permission_denied(
                s, &(struct nl_wish){.verb = nl_access_verb(spec), .spec = spec}, why);
        }
    }
    return true;
}

// ---- the owner ---------------------------------------------------------------

static bool had_removed_owner(const struct setting *s) {
    return s->old != NULL && nl_owner_was_removed(s->state, s->old->schedule->plan->spec);
}

// Returns whether the request refers to the removed owner, rather than to a current user with the
// same name.
static bool means_removed_owner(const struct setting *s) {
    const Nodelink__V1__ScheduleOwner *asked = s->request->owner;
    return asked != NULL && asked->keep && (asked->user[0] != '\0' || had_removed_owner(s));
}

// Determines the schedule's owner. If the request does not mention one, an existing schedule keeps
// its owner, unless that user was removed. In that case the caller becomes the owner.
static bool choose_owner(struct setting *s) {
    const Nodelink__V1__ScheduleOwner *asked = s->request->owner;
    const char *name = s->caller->user;
    if (asked != NULL && (!asked->keep || asked->user[0] != '\0')) {
        name = asked->user;
    } else if (s->old != NULL && (asked != NULL || !had_removed_owner(s))) {
        name = s->old->schedule->plan->spec->submitted_by;
    }
    bool ambiguous;
    const Nodelink__V1__User *user = nl_state_find_user(s->state, name, &ambiguous);
    if (user != NULL && !means_removed_owner(s)) {
        name = user->name;
    }
    s->owner = (struct nl_who){.kind = name[0] != '\0' ? NL_WHO_USER : NL_WHO_SETTINGS};
    snprintf(s->owner.user, sizeof s->owner.user, "%s", name);
    return strlen(name) < sizeof s->owner.user ||
           set_invalid_argument(s->problem, "owner",
                                "owner: a user's name has at most 255 characters");
}

// Returns whether the owner is unchanged. A new user with the name of a removed owner counts as a
// different owner.
static bool keeps_owner(const struct setting *s) {
    return s->old != NULL && had_removed_owner(s) == means_removed_owner(s) &&
           strcmp(s->old->schedule->plan->spec->submitted_by, s->owner.user) == 0;
}

static bool owner_exists(const struct setting *s) {
    if (s->owner.kind != NL_WHO_USER) {
        return true;
    }
    if (means_removed_owner(s)) {
        return nl_problem_set(
            s->problem, NL_RPC_FAILED_PRECONDITION, NULL,
            "its owner, user %s, was removed; name a new one in the field owner%s", s->owner.user,
            s->request->owner->user[0] != '\0' ? ", and delete the field owner_removed" : "");
    }
    return nl_state_access(s->state, NL_ACCESS_USER, s->owner.user) != NULL ||
           nl_problem_set(s->problem, NL_RPC_INVALID_ARGUMENT, "owner",
                          "owner: there is no user %s", s->owner.user);
}

static bool may_set_schedule(struct setting *s) {
    const char *role = NULL, *own_role = NULL;
    if (!is_owned_by_caller(s) && !nl_is_admin(s->state, s->caller, &own_role)) {
        char why[NL_ACCESS_WHY];
        snprintf(why, sizeof why,
                 "not allowed: only an administrator can save a schedule that runs as %s%s; to "
                 "make it yours, set its owner to %s (--owner)",
                 s->owner.kind == NL_WHO_USER ? "user " : "the admin token", s->owner.user,
                 s->caller->user);
        return may_replace_schedule(s) &&
               set_permission_denied(s, &(struct nl_wish){.verb = "admin"}, why);
    }
    if (!owner_exists(s) || !may_run_plan(s, &s->owner, &s->plan, NULL, &role) ||
        !may_use_uploads(s)) {
        return false;
    }
    snprintf(s->owner_role, sizeof s->owner_role, "%s", nl_message_text(role));
    snprintf(s->ret->role, sizeof s->ret->role, "%s",
             nl_message_text(is_owned_by_caller(s) ? role : own_role));
    return may_replace_schedule(s);
}

// ---- a schedule whose definition stays ---------------------------------------

static bool has_new_upload_or_secrets(const Spec *spec) {
    return spec != NULL &&
           (spec->upload[0] != '\0' || (spec->secrets != NULL && spec->secrets->sealed.len > 0));
}

static json_t *schedule_to_json(Nodelink__V1__Schedule *schedule) {
    Record record = NODELINK__V1__SCHEDULE_RECORD__INIT;
    record.schedule = schedule;
    json_t *definition = nl_definition(NL_KIND_SCHEDULE, &record.base);
    json_object_del(definition, "owner");
    return definition;
}

// Returns whether the request matches the stored definition, ignoring the values of secrets. A
// request without an owner never matches, so it always gets the current defaults.
static bool has_same_definition(const struct setting *s) {
    const Nodelink__V1__RunPlan *plan = s->request->schedule->plan;
    if (s->request->owner == NULL || !keeps_owner(s) || !may_view_schedule(s)) {
        return false;
    }
    json_t *old = schedule_to_json(s->old->schedule), *now = schedule_to_json(s->request->schedule);
    json_t *shown = nl_definition_shown(s->old);
    json_object_del(shown, "owner");
    json_object_del(shown, "owner_removed");
    json_object_del(shown, "paused");
    // The shown form omits the fields beside a job's name, which must be refused.
    bool same = plan->spec->job[0] == '\0' && json_equal(shown, now) != 0;
    nl_json_plan_as_stored(now, plan, old);
    same = same || json_equal(old, now) != 0;
    json_decref(shown);
    json_decref(old);
    json_decref(now);
    return same;
}

static bool is_schedule_unchanged(const struct setting *s) {
    const Nodelink__V1__RunPlan *plan = s->request->schedule->plan;
    return !has_new_upload_or_secrets(plan->spec) && !has_new_upload_or_secrets(plan->check) &&
           !has_new_upload_or_secrets(plan->verify) && has_same_definition(s);
}

// Chooses the command's pause action. A paused schedule resumes only if the request asks for that.
static Nodelink__V1__ScheduleSet__Pause choose_pause_action(const struct setting *s) {
    if (s->old != NULL && s->old->paused && s->request->pause == PAUSE(IF_UNCHANGED)) {
        return PAUSE(KEEP);
    }
    return s->request->pause;
}

// Prepares a command that stores a slightly modified copy of the existing schedule. It neither
// applies defaults nor changes the next due time.
static bool prepare_variant(const struct setting *s, Nodelink__V1__Schedule *schedule) {
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    m.schedule = schedule;
    m.next_ms = s->old->next_ms;
    m.pause = choose_pause_action(s);
    Nodelink__V1__Command command = nl_control_command(&m.base);
    return nl_prepared_set(s->ret, NULL, &command);
}

static bool may_resume(const struct setting *s) {
    const char *role;
    return nl_schedule_may_start(s->state, s->caller, s->old->schedule, &role, s->problem);
}

// Handles a schedule that is on hold after a restore or recovery. The hold remains, and the request
// decides only whether the schedule is paused after the hold is released.
static bool prepare_held_schedule(const struct setting *s) {
    bool pause = choose_pause_action(s) == PAUSE(PAUSE) && !s->old->paused_after_hold;
    bool resume = choose_pause_action(s) == PAUSE(RESUME) && s->old->paused_after_hold;
    return (!pause && !resume) ||
           (may_change_schedule(s, NL_SCHEDULE_TO_PAUSE) && (pause || may_resume(s)) &&
            prepare_variant(s, s->old->schedule));
}

static bool prepare_pause(const struct setting *s) {
    Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    uint64_t times[NL_SCHEDULE_TIMES] = {0};
    bool pause = s->request->pause == PAUSE(PAUSE) && !s->old->paused;
    bool resume = s->request->pause == PAUSE(RESUME) && s->old->paused;
    if (!pause && !resume) {
        return true;
    }
    if (!may_change_schedule(s, NL_SCHEDULE_TO_PAUSE) ||
        (resume &&
         (!may_resume(s) || !nl_schedule_list_times(s->old, s->now_ms, 0, times, s->problem)))) {
        return false;
    }
    m.name = s->old->name;
    m.verb = resume ? NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME
                    : NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE;
    m.next_ms = times[0];
    Nodelink__V1__Command command = nl_control_command(&m.base);
    return nl_prepared_set(s->ret, NULL, &command);
}

// ---- new values for its secrets ----------------------------------------------

static bool has_upload(const Spec *spec) {
    return spec != NULL && spec->upload[0] != '\0';
}

// Returns whether the request only replaces the values of secrets. If plan->verify, the health
// check that runs on each host after the main command, has its own copy of the secrets, the request
// must replace that copy too.
static bool only_rotates_secrets(const struct setting *s) {
    const Nodelink__V1__RunPlan *plan = s->request->schedule->plan;
    if (s->request->pause != PAUSE(IF_UNCHANGED) || has_upload(plan->spec) ||
        has_upload(plan->verify) || has_new_upload_or_secrets(plan->check) ||
        !has_new_upload_or_secrets(plan->spec) || !has_same_definition(s)) {
        return false;
    }
    const Spec *verify = s->old->schedule->plan->verify;
    return (verify != NULL && verify->secrets != NULL) == has_new_upload_or_secrets(plan->verify);
}

static bool prepare_secret_rotation(struct setting *s) {
    const Nodelink__V1__RunPlan *plan = s->request->schedule->plan;
    nl_plan_copy(s->old->schedule->plan, &s->asked);
    s->asked.spec.secrets = plan->spec->secrets;
    if (has_new_upload_or_secrets(plan->verify)) {
        s->asked.verify.secrets = plan->verify->secrets;
    }
    Nodelink__V1__Schedule rotated = *s->old->schedule;
    rotated.plan = &s->asked.plan;
    nl_plan_copy(rotated.plan, &s->rollout.made);
    if (rotated.deferred_defaults) {
        nl_plan_complete(&s->rollout.made.plan);
    }
    s->plan = s->rollout.made.plan;
    s->plan.check = s->rollout.made.check.agent_id[0] != '\0' ? s->plan.check : NULL;
    s->schedule = rotated;
    s->schedule.plan = &s->plan;
    return validate_schedule(&s->schedule, s->problem) && may_set_schedule(s) &&
           prepare_variant(s, &rotated);
}

// ---- a new definition --------------------------------------------------------

// Converts the result of nl_rollout_make into s->problem. Returns true on success.
static bool check_rollout_result(const struct setting *s, int rv, const struct nl_rollout *rollout,
                                 const char *field) {
    if (rv == NL_EPERM) {
        return set_permission_denied(s, &(struct nl_wish){.verb = "run"}, rollout->why);
    }
    if (rv == NL_EINVAL) {
        return set_invalid_argument(s->problem, field, rollout->why);
    }
    return rv == NL_OK || nl_problem_no_memory(s->problem);
}

// Secrets are encrypted for a command with its derived settings, so `now` and `old` have those.
static bool keep_hidden(struct setting *s, Spec *asked, Spec *now, const Spec *old) {
    if (!nl_spec_keep_hidden(now, old, s->problem)) {
        return false;
    }
    asked->secrets = now->secrets;
    asked->upload = now->upload;
    asked->cmd = now->cmd;
    return true;
}

// `stored` is NULL if nothing may be kept.
static bool keep_secrets_and_scripts(struct setting *s, const Nodelink__V1__Schedule *stored) {
    static const Nodelink__V1__RunPlan NONE = NODELINK__V1__RUN_PLAN__INIT;
    struct nl_plan_copy *asked = &s->asked, now, old;
    bool of_job = asked->spec.job[0] != '\0';
    nl_plan_copy(stored != NULL ? stored->plan : &NONE, &old);
    if (stored != NULL && stored->deferred_defaults && old.spec.job[0] == '\0') {
        nl_plan_complete(&old.plan);
    }
    if (asked->plan.verify != NULL && asked->verify.secrets == NULL &&
        !has_new_upload_or_secrets(&asked->spec) && old.verify.secrets != NULL) {
        asked->verify.secrets = asked->spec.secrets;
    }
    nl_plan_copy(&asked->plan, &now);
    if (!of_job) {
        nl_plan_complete(&now.plan);
    }
    return (of_job ? adds_nothing_to_job(&asked->spec, s->problem)
                   : keep_hidden(s, &asked->spec, &now.spec, old.plan.spec)) &&
           keep_hidden(s, &asked->check, &now.check, old.plan.check) &&
           keep_hidden(s, &asked->verify, &now.verify, old.plan.verify);
}

// Checks that the caller may see the job, because the stored schedule and its preview contain the
// job's command and environment.
static bool may_read_job(const struct setting *s) {
    const Nodelink__V1__JobSet *job = nl_state_job(s->state, s->request->schedule->plan->spec->job);
    const struct nl_host_index *index = s->ret->host_sets != NULL ? s->ret->host_sets->index : NULL;
    char why[NL_SAVED_JOB_WHY];
    return !nl_job_is_hidden(s->state, s->caller, job, index, why) ||
           set_permission_denied(s, &(struct nl_wish){.verb = "run"}, why);
}

// A non-administrator who takes over a schedule must not gain access to its script or secrets.
static bool may_keep_hidden(const struct setting *s) {
    return keeps_owner(s) || (s->old != NULL && nl_is_admin(s->state, s->caller, NULL));
}

static bool complete_schedule(struct setting *s) {
    const Nodelink__V1__Schedule *old = may_keep_hidden(s) ? s->old->schedule : NULL;
    s->schedule = *s->request->schedule;
    nl_plan_copy(s->schedule.plan, &s->asked);
    if (s->asked.plan.what[0] == '\0') {
        bool same = old != NULL && strcmp(old->selection, s->schedule.selection) == 0;
        s->asked.plan.what = same ? old->plan->what : s->schedule.selection;
    }
    const struct nl_rollout_request request = {
        .plan = &s->asked.plan, .who = &s->owner, .of_schedule = true};
    if (!may_read_job(s) || !keep_secrets_and_scripts(s, old) ||
        !check_rollout_result(s, nl_rollout_make(s->state, &request, &s->rollout), &s->rollout,
                              "spec")) {
        return false;
    }
    // The job's defaults are not stored, so that each run uses the current ones.
    s->rollout.made.spec.job_parameters = s->asked.spec.job_parameters;
    s->rollout.made.spec.n_job_parameters = s->asked.spec.n_job_parameters;
    s->plan = s->rollout.made.plan;
    s->plan.request = NULL;
    s->schedule.plan = &s->plan;
    s->schedule.deferred_defaults = true;
    if (s->rollout.made.check.agent_id[0] == '\0') {
        // The agent of the check is chosen at each due time, and validate_agents tries that.
        s->plan.check = NULL;
    }
    return true;
}

static bool make_command(const struct setting *s, uint64_t next_ms) {
    Nodelink__V1__Schedule schedule = s->schedule;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    struct nl_control_op as_owner = {.who = s->owner};
    struct nl_plan_copy signed_plan;
    Nodelink__V1__RunPlan plan = schedule.deferred_defaults ? s->rollout.asked : s->plan;
    plan.spec = s->plan.spec;
    memcpy(as_owner.role, s->owner_role, sizeof as_owner.role);
    // Store no trace context. Otherwise every run of the schedule would join this call's trace.
    nl_run_sign(&as_owner, &plan, nl_message_text(NULL), &signed_plan);
    schedule.plan = &signed_plan.plan;
    m.schedule = &schedule;
    m.next_ms = next_ms;
    m.pause = choose_pause_action(s);
    Nodelink__V1__Command command = nl_control_command(&m.base);
    return nl_prepared_set(s->ret, s->state, &command);
}

// Whether the owner may take the schedule's lock. A stored schedule keeps the lock that it has.
static bool may_take_lock(const struct setting *s, char **agents, size_t n) {
    const Nodelink__V1__Schedule *schedule = s->ret->command->schedule_set->schedule;
    char why[NL_SAVED_JOB_WHY];
    if (keeps_owner(s) && strcmp(s->old->schedule->plan->lock, schedule->plan->lock) == 0) {
        return true;
    }
    return !nl_schedule_lock_is_reserved(s->state, schedule, agents, n, why) ||
           set_permission_denied(s, &(struct nl_wish){.verb = "run"}, why);
}

// Whether the schedule could start a run on these agents now.
static bool could_start_run(const struct setting *s, char **agents, size_t n) {
    struct nl_rollout rollout;
    int rv = nl_rollout_of_schedule(s->state, s->ret->command->schedule_set->schedule, agents, n,
                                    &rollout);
    const char *problem = rv == NL_OK && n > 0 ? nl_run_plan_problem(&rollout.made.plan) : NULL;
    if (problem != NULL) {
        snprintf(rollout.why, sizeof rollout.why, "%s", problem);
        rv = NL_EINVAL;
    }
    if (rv == NL_OK && s->request->dry_run) {
        s->ret->preview = (void *)nl_message_clone(&rollout.made.plan.base);
        rv = s->ret->preview != NULL ? NL_OK : NL_ENOMEM;
    }
    nl_rollout_close(&rollout);
    return check_rollout_result(s, rv, &rollout, NULL);
}

static size_t filter_allowed_agents(const struct setting *s, char **agents, size_t n) {
    const Spec *spec = s->ret->command->schedule_set->schedule->plan->spec;
    size_t kept = 0;
    for (size_t i = 0; i < n; i++) {
        agents[kept] = agents[i];
        kept += nl_owner_may_start(s->state, spec, agents[i], NULL);
    }
    return kept;
}

// Returns whether a run on one of the hosts is valid exactly if a run on all of them is. Many
// schedules can share a large set of hosts, and planning each of their runs would visit all of it.
static bool one_host_suffices(const struct setting *s, const struct nl_host_set *hosts) {
    enum { BYTES_PER_HOST = 4, BYTES_OF_RUN = 4096 };  // what encoding and planning add at most
    const Nodelink__V1__Schedule *schedule = s->ret->command->schedule_set->schedule;
    if (hosts->n < 2 || s->request->dry_run || nl_schedule_plan_needs_hosts(s->state, schedule)) {
        return false;
    }
    // A run has its rules twice, as they were requested and as they apply.
    size_t bytes = 2 * protobuf_c_message_get_packed_size(&s->rollout.made.plan.base) +
                   hosts->id_bytes + hosts->n * BYTES_PER_HOST + BYTES_OF_RUN;
    return bytes <= NL_STATE_RUN_BYTES_MAX;
}

static bool validate_cached_agents(const struct setting *s) {
    struct nl_host_set hosts;
    int rv = nl_host_sets_get(s->ret->host_sets, s->state, s->ret->command->schedule_set->schedule,
                              &hosts);
    if (rv != NL_OK) {
        s->ret->again = rv > 0;
        return nl_problem_no_memory(s->problem);
    }
    s->ret->no_agents = hosts.n == 0 && !nl_schedule_is_trigger(&s->schedule);
    if (hosts.error != NULL) {
        return set_invalid_argument(s->problem, "selection", hosts.error);
    }
    return could_start_run(s, hosts.ids, one_host_suffices(s, &hosts) ? 1 : hosts.n) &&
           may_take_lock(s, hosts.ids, hosts.n);
}

static bool validate_agents(const struct setting *s) {
    const char *missing = nl_run_unknown_hook_host(s->state, &s->plan);
    char error[512], **agents;
    size_t n;
    if (missing != NULL) {
        return nl_problem_set(s->problem, NL_RPC_NOT_FOUND, "check", NL_RUN_NO_CHECK, missing,
                              nl_run_hook_on(&s->plan, missing));
    }
    if (s->ret->host_sets != NULL &&
        (s->request->owner != NULL || nl_is_admin(s->state, &s->owner, NULL))) {
        return validate_cached_agents(s);
    }
    // If the request names no owner, select agents without the owner's permissions. The schedule is
    // then accepted even if the caller's role covers no agent yet.
    const Nodelink__V1__Schedule *schedule =
        s->request->owner != NULL ? s->ret->command->schedule_set->schedule : &s->schedule;
    int rv =
        nl_schedule_agents_in(s->state, host_index(s), schedule, &agents, &n, error, sizeof error);
    bool ok = rv == NL_OK || set_invalid_argument(s->problem, "selection",
                                                  rv == NL_EINVAL ? error : nl_strerror(rv));
    struct nl_host_set allowed = {.ids = agents, .n = ok ? filter_allowed_agents(s, agents, n) : 0};
    nl_host_set_summarize(&allowed);
    size_t planned = one_host_suffices(s, &allowed) ? 1 : allowed.n;
    nl_selection_sort(agents, planned);
    ok = ok && could_start_run(s, agents, planned) && may_take_lock(s, agents, allowed.n);
    free((void *)agents);
    s->ret->no_agents = n == 0 && !nl_schedule_is_trigger(&s->schedule);
    return ok;
}

static bool validate_notify_settings(const struct setting *s) {
    char why[NL_NOTIFY_WHY];
    return nl_notify_settings_ok(s->state, s->plan.notify, why) ||
           set_invalid_argument(s->problem, "notify", why);
}

// Returns whether the request creates a one-time schedule whose time has passed. Configuration
// files and exports still contain such schedules, so the cluster stores them as finished.
static bool is_past_one_time_schedule(const struct setting *s) {
    uint64_t at_ms = s->request->schedule->at_ms;
    return s->ret->host_sets != NULL && s->old == NULL && at_ms != 0 && at_ms <= s->now_ms;
}

// Returns whether the request changes a finished one-time schedule, which then stays finished.
static bool keeps_finished_time(const struct setting *s) {
    uint64_t at_ms = s->request->schedule->at_ms;
    return s->old != NULL && nl_schedule_is_over(s->old) && at_ms != 0 && at_ms <= s->now_ms &&
           at_ms == s->old->schedule->at_ms;
}

// Returns whether the request keeps the time of a one-time schedule that is overdue, because it is
// paused, on hold or blocked. A request that also resumes it would start the run, and does not
// count.
static bool keeps_overdue_time(const struct setting *s) {
    const Nodelink__V1__Schedule *asked = s->request->schedule;
    if (s->old == NULL || asked->at_ms == 0 || asked->at_ms > s->now_ms) {
        return false;
    }
    bool resumes = s->old->paused && !s->old->held && s->request->pause == PAUSE(RESUME);
    return !resumes && asked->at_ms == s->old->schedule->at_ms &&
           strcmp(asked->timezone, s->old->schedule->timezone) == 0;
}

// Steps are planned only when a run starts, so their rules are read from their jobs here.
static bool validate_step_rules(const struct setting *s) {
    char why[NL_SAVED_JOB_WHY];
    return nl_schedule_step_rules_ok(s->state, &s->schedule, s->schedule.plan, why) ||
           set_invalid_argument(s->problem, "overlap", why);
}

// The dry run of a single schedule does not reach the state machine, so this applies its rules.
static bool would_be_stored(const struct setting *s) {
    if (!s->request->dry_run || s->ret->host_sets != NULL) {
        return true;
    }
    const struct nl_outcome outcome = {
        .code = nl_schedule_set_outcome(s->state, s->ret->command->schedule_set->schedule)};
    return nl_schedule_accepted(s->schedule.name, outcome, s->problem);
}

static bool prepare_definition(struct setting *s) {
    Record fresh = NODELINK__V1__SCHEDULE_RECORD__INIT;
    bool is_overdue = keeps_overdue_time(s);
    uint64_t next_ms = is_overdue ? s->old->next_ms : 0;
    fresh.schedule = &s->schedule;
    s->ret->is_over = is_past_one_time_schedule(s) || keeps_finished_time(s);
    return complete_schedule(s) && validate_schedule(&s->schedule, s->problem) &&
           may_set_schedule(s) && validate_step_rules(s) && validate_notify_settings(s) &&
           (s->ret->is_over || is_overdue ||
            list_times(&fresh, s->now_ms, 0, &next_ms, 1, s->problem)) &&
           make_command(s, next_ms) && validate_agents(s) && would_be_stored(s);
}

static bool prepare_schedule_command(struct setting *s) {
    if (is_schedule_unchanged(s)) {
        return s->old->held ? prepare_held_schedule(s) : prepare_pause(s);
    }
    return only_rotates_secrets(s) ? prepare_secret_rotation(s) : prepare_definition(s);
}

// A shallow copy of a request.
struct amended_request {
    Nodelink__V1__SetScheduleRequest request;
    Nodelink__V1__Schedule schedule;
    struct nl_plan_copy plan;
    Nodelink__V1__Secrets names;
};

// If the request omits the secrets of an unchanged command, replaces it with a copy in `room` that
// names them, as an export does.
static void name_inherited_secrets(struct setting *s, struct amended_request *room) {
    const Nodelink__V1__Schedule *schedule = s->request->schedule;
    if (s->old == nullptr || !may_keep_hidden(s) ||
        !nl_spec_inherits_secrets(schedule->plan->spec, s->old->schedule->plan->spec,
                                  &s->request->base, s->ret)) {
        return;
    }
    room->names = *s->old->schedule->plan->spec->secrets;
    room->names.sealed = (ProtobufCBinaryData){};
    nl_plan_copy(schedule->plan, &room->plan);
    room->plan.spec.secrets = &room->names;
    room->schedule = *schedule;
    room->schedule.plan = &room->plan.plan;
    room->request = *s->request;
    room->request.schedule = &room->schedule;
    s->request = &room->request;
}

bool nl_prepare_schedule(const struct nl_state *state, const struct nl_who *who, uint64_t now_ms,
                         const Nodelink__V1__SetScheduleRequest *request, struct nl_prepared *ret) {
    const Nodelink__V1__Schedule *schedule = request->schedule;
    if (schedule == NULL || schedule->plan == NULL || schedule->plan->spec == NULL) {
        return set_invalid_argument(
            &ret->problem, NULL, schedule == NULL ? "schedule is missing" : "plan.spec is missing");
    }
    if ((unsigned)request->pause > PAUSE(RESUME)) {
        return set_invalid_argument(&ret->problem, NULL, "pause: unknown value");
    }
    struct setting s = {.state = state,
                        .caller = who,
                        .now_ms = now_ms,
                        .request = request,
                        .old = nl_state_schedule(state, schedule->name),
                        .ret = ret,
                        .problem = &ret->problem};
    struct amended_request room;
    if (!choose_owner(&s)) {
        return false;
    }
    name_inherited_secrets(&s, &room);
    bool ok = prepare_schedule_command(&s) &&
              (s.old == NULL || nl_plan_rules_kept(s.old->schedule->plan, schedule->plan,
                                                   request->client_version, &ret->problem));
    nl_rollout_close(&s.rollout);
    return ok;
}

bool nl_schedule_accepted(const char *name, struct nl_outcome outcome, struct nl_problem *problem) {
    if (outcome.code == NL_OUTCOME_OK || outcome.code == NL_OUTCOME_NOTHING) {
        return true;
    }
    if (outcome.code == NL_OUTCOME_NO_TASK) {
        return nl_problem_set(problem, NL_RPC_NOT_FOUND, "name", "no schedule is called %s", name);
    }
    if (outcome.code == NL_OUTCOME_LIMIT) {
        return nl_problem_set(problem, NL_RPC_RESOURCE_EXHAUSTED, NULL,
                              "failed: schedule %s is refused (%s): there are at most %u schedules "
                              "in a cluster; remove some",
                              name, nl_outcome_name(outcome.code), NL_STATE_SCHEDULES_MAX);
    }
    return nl_problem_set(problem, NL_RPC_INVALID_ARGUMENT, NULL,
                          "failed: schedule %s is refused (%s)", name,
                          nl_outcome_name(outcome.code));
}
