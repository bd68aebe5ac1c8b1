// ListChangeProblems tests a sequence of changes on a scratch copy of the state (the draft),
// working for a few milliseconds in each event loop iteration. It then looks for jobs, targets and
// schedules that work now but that the changes would break. On request, it also lists the effects
// of the changes (impact.h). ApplyChanges runs the same check, and then proposes all changes as one
// command. A request that sets one object uses the check only for its report (problems.h).
#include "server/control/config/problems.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/draft.h"
#include "cluster/state/notify.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/text.h"
#include "common/json/definition.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "server/auth/auth.h"
#include "server/auth/ci_identity.h"
#include "server/control/config/batch.h"
#include "server/control/config/edit_report.h"
#include "server/control/config/impact.h"
#include "server/control/config/prepare.h"
#include "server/control/config/schedule_rights.h"
#include "server/control/mistakes.h"
#include "server/jobs/job_steps.h"
#include "server/jobs/mistakes/exclusions.h"
#include "server/jobs/schedule_job.h"
#include "server/jobs/selection.h"
#include "server/notify/job.h"

enum { TURN_MS = 5, PROBLEMS_MAX = 100, EFFECTS_MAX = 4000, KEY_SIZE = NL_STATE_USER_NAME_MAX + 3 };
#define NO_CHANGE UINT32_MAX

typedef Nodelink__V1__ConfigChange Change;
typedef Nodelink__V1__ScheduleRecord Record;

enum phase { COPYING, INDEXING, CHANGES, USERS, MAPPINGS, JOBS, TARGETS, SCHEDULES, DONE };

struct nl_trial {
    struct nl_draft *draft;
    uint64_t deadline_ms;  // monotonic; other long reads wait until this check ends
    enum phase phase;
    Change *const *changes;  // borrowed from the request
    size_t n_changes;
    bool is_edit;  // the request sets one object; edit.c refuses it for the mistakes in `found`
    Change edit, *edit_list;
    uint32_t change;  // index of the change that is being tested
    // The last record of each kind that was examined, from which the next step continues. These
    // pointers stay valid, because the draft no longer changes in those phases.
    const Nodelink__V1__AccessRecord *access;
    const Nodelink__V1__JobSet *job;
    const Nodelink__V1__NotifyTargetRecord *target;
    const Record *schedule;
    json_t *changed;  // "KIND:NAME" of changed objects -> index of the change
    bool repeats;     // the effects on the current job or schedule need more time
    bool affects_others, changes_access, denied;
    bool strict;
    struct nl_mistakes found;  // has the request's no_warn; is filled only for an edit
    size_t n, n_errors;
    Nodelink__V1__ChangeProblem problems[2 * PROBLEMS_MAX], *pointers[2 * PROBLEMS_MAX];
    bool applies, is_too_large;
    struct nl_config_steps steps;  // a dry run collects them too, to check their size
    struct nl_host_index *index;
    struct nl_impact impact;
    bool with_effects;
    Nodelink__V1__ChangeEffect *effects[EFFECTS_MAX];
    uint32_t n_effects, effects_omitted, warnings_omitted;
    // These fields are valid only during the current event loop iteration.
    struct nl_control_op *op;
    const struct nl_state *live, *state;
};

// Each of these parts can take many milliseconds to free, and is not needed after the checks.
static void free_next_part(struct nl_trial *t) {
    if (t->draft != NULL) {
        nl_draft_free(t->draft);
        t->draft = NULL;
    } else if (t->changed != NULL) {
        json_decref(t->changed);
        t->changed = NULL;
    } else {
        nl_host_sets_clear(&t->impact.hosts_before);
        nl_host_sets_clear(&t->impact.hosts_after);
        nl_host_index_free(t->index);
        t->index = NULL;
    }
}

void nl_trial_free(struct nl_trial *t) {
    if (t == NULL) {
        return;
    }
    for (size_t i = 0; i < t->n; i++) {
        free(t->problems[i].text);
    }
    for (size_t i = 0; i < t->n_effects; i++) {
        nl_rpc_message_free(&t->effects[i]->base);
    }
    while (t->draft != NULL || t->changed != NULL || t->index != NULL) {
        free_next_part(t);
    }
    nl_config_steps_close(&t->steps);
    free(t);
}

static void free_trial(void *kept) {
    nl_trial_free(kept);
}

// Adds a problem to the reply. A problem with the code NL_RPC_OK is a warning or a note. May return
// NL_ENOMEM.
static int add_problem(struct nl_trial *t, uint32_t change, const struct nl_problem *problem) {
    bool error = problem->code != NL_RPC_OK;
    if ((error ? t->n_errors : t->n - t->n_errors) == PROBLEMS_MAX) {
        t->warnings_omitted += !error;
        return NL_OK;
    }
    Nodelink__V1__ChangeProblem *added = &t->problems[t->n];
    nodelink__v1__change_problem__init(added);
    added->text = strdup(problem->text);
    if (added->text == NULL) {
        return NL_ENOMEM;
    }
    added->change = change;
    added->code = (uint32_t)problem->code;
    added->field = nl_message_text(problem->field);
    t->pointers[t->n++] = added;
    t->n_errors += error;
    if (problem->verb != NULL && !t->denied && !t->is_edit) {
        t->denied = true;
        nl_problem_note(t->op, problem);
    }
    return NL_OK;
}

static int record_effect(void *user, bool is_problem, enum nl_kind kind, const char *name,
                         const char *text) {
    struct nl_trial *t = user;
    Nodelink__V1__ChangeEffect effect = NODELINK__V1__CHANGE_EFFECT__INIT;
    char whole[NL_IMPACT_TEXT_SIZE];
    if (is_problem) {
        struct nl_problem problem;
        nl_problem_set(&problem, NL_RPC_OK, NULL, "%s %s %s", NL_KIND_INFO[kind].name, name, text);
        return add_problem(t, NO_CHANGE, &problem);
    }
    if (t->n_effects == EFFECTS_MAX) {
        t->effects_omitted++;
        return NL_OK;
    }
    snprintf(whole, sizeof whole, "%s", text);
    nl_text_utf8_mend(whole);  // truncation may have split a character
    effect.kind = nl_message_text(NL_KIND_INFO[kind].name);
    effect.name = nl_message_text(name);
    effect.text = whole;
    t->effects[t->n_effects] = (void *)nl_message_clone(&effect.base);
    if (t->effects[t->n_effects] == NULL) {
        return NL_ENOMEM;
    }
    t->n_effects++;
    return NL_OK;
}

static void record_changed_object(struct nl_trial *t, enum nl_kind kind, const char *name) {
    char key[KEY_SIZE];
    snprintf(key, sizeof key, "%c:%s", 'a' + (int)kind, name);
    json_object_set_new(t->changed, key, json_integer(t->change));
}

static uint32_t find_change_index(const struct nl_trial *t, enum nl_kind kind, const char *name) {
    char key[KEY_SIZE];
    snprintf(key, sizeof key, "%c:%s", 'a' + (int)kind, name);
    const json_t *index = json_object_get(t->changed, key);
    return index != NULL ? (uint32_t)json_integer_value(index) : NO_CHANGE;
}

// ---- likely mistakes ---------------------------------------------------------

// A likely mistake that shows in the effect of the changes on one object.
struct finding {
    enum nl_mistake_rule rule;
    enum nl_mistake_level level;
    enum nl_kind kind;
    const char *name, *text, *fix;
};

// Adds the mistake as a warning or an error. If its rule is off, a note remains, because the effect
// is still worth knowing.
static int add_mistake(struct nl_trial *t, uint32_t change, const struct finding *f) {
    struct nl_mistakes found = {.silenced = t->found.silenced};
    struct nl_problem problem;
    char line[NL_MISTAKE_LINE_SIZE];
    nl_silence_rules_of_object(t->state, f->kind, f->name, &found);
    if (t->is_edit || change != NO_CHANGE) {
        nl_silence_rules_of_change(t->changes[t->is_edit ? 0 : change], &found);
    }
    // No other object may prevent an administrator from changing permissions.
    if (!t->changes_access || find_change_index(t, f->kind, f->name) != NO_CHANGE) {
        nl_mistakes_add(&found, f->rule, f->level, "", f->text, f->fix);
    }
    if (found.count == 0) {
        nl_problem_set(&problem, NL_RPC_OK, NULL, "%s; %s", f->text, f->fix);
        return add_problem(t, change, &problem);
    }
    nl_mistake_format(&found.items[0], line);
    enum nl_rpc_code code = NL_RPC_OK;
    if (t->is_edit) {
        nl_mistakes_add(&t->found, f->rule, f->level, "", f->text, f->fix);
    } else if (nl_mistakes_refusal(&found, t->strict, line)) {
        code = NL_RPC_INVALID_ARGUMENT;
    }
    nl_problem_set(&problem, code, NULL, "%s", line);
    return add_problem(t, change, &problem);
}

static int record_mistake(void *user, enum nl_mistake_rule rule, enum nl_mistake_level level,
                          enum nl_kind kind, const char *name, const char *text, const char *fix) {
    char whole[NL_IMPACT_TEXT_SIZE];
    nl_text_format(whole, sizeof whole, "%s %s %s", NL_KIND_INFO[kind].name, name, text);
    return add_mistake(user, NO_CHANGE, &(struct finding){rule, level, kind, name, whole, fix});
}

// Reports that a change breaks this object. With `is_error`, not even `no_warn` lets a sequence of
// changes do that, because the sequence can fix the object too.
static int add_broken(struct nl_trial *t, uint32_t change, enum nl_kind kind, const char *name,
                      const char *text, bool is_error) {
    char fix[64];
    struct nl_problem problem;
    snprintf(fix, sizeof fix, "change or remove that %s too", NL_KIND_INFO[kind].name);
    if (t->is_edit || !is_error) {
        return add_mistake(
            t, change,
            &(struct finding){NL_RULE_BROKEN_DEPENDENT, NL_MISTAKE_HARMFUL, kind, name, text, fix});
    }
    nl_problem_set(&problem, NL_RPC_FAILED_PRECONDITION, NULL, "%s; %s", text, fix);
    return add_problem(t, change, &problem);
}

// ---- one change --------------------------------------------------------------

static bool prepare_removal(const struct nl_trial *t,
                            const Nodelink__V1__ChangeScheduleRequest *request,
                            struct nl_prepared *ret) {
    Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    m.name = request->name;
    m.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    if (t->applies && nl_state_schedule(t->state, m.name) == NULL) {
        return true;  // a repeated request may already have removed the schedule
    }
    return nl_schedule_find(t->state, &t->op->who, m.name, NL_SCHEDULE_TO_REPLACE, t->index,
                            &ret->problem) != NULL &&
           nl_prepared_set(ret, NULL, &command);
}

static bool prepare_change(const struct nl_trial *t, const Change *c, struct nl_prepared *ret) {
    const struct nl_who *who = &t->op->who;
    char why[NL_ACCESS_WHY];
    int requests = (c->group != NULL) + (c->job != NULL) + (c->access != NULL) +
                   (c->schedule != NULL) + (c->remove_schedule != NULL) + (c->target != NULL) +
                   (c->remove_target != NULL);
    if (requests != 1) {
        return nl_problem_set(&ret->problem, NL_RPC_INVALID_ARGUMENT, NULL,
                              "a change must contain exactly one request that this node knows");
    }
    if (c->schedule != NULL) {
        uint64_t now_ms = nl_cluster_wall_ms(t->op->control->server->cluster);
        return nl_prepare_schedule(t->state, who, now_ms, c->schedule, ret);
    }
    if (c->remove_schedule != NULL) {
        return prepare_removal(t, c->remove_schedule, ret);
    }
    const char *role = NULL;
    if (!nl_access_allows(t->state, who, &(struct nl_wish){.verb = "admin"}, &role, why)) {
        nl_problem_set(&ret->problem, NL_RPC_PERMISSION_DENIED, NULL, "%s", why);
        ret->problem.verb = "admin";
        return false;
    }
    snprintf(ret->role, sizeof ret->role, "%s", nl_message_text(role));
    return c->group != NULL    ? nl_prepare_group(who, c->group, ret)
           : c->job != NULL    ? nl_prepare_job(t->state, who, c->job, ret)
           : c->access != NULL ? nl_prepare_access(t->state, c->access, ret)
           : c->target != NULL ? nl_prepare_target(t->op->control->server, t->state, c->target, ret)
                               : nl_prepare_target_removal(c->remove_target->name, ret);
}

static bool is_change_accepted(struct nl_trial *t, const Change *c, struct nl_outcome outcome,
                               struct nl_problem *problem) {
    if (c->schedule != NULL || c->remove_schedule != NULL) {
        const char *name =
            c->schedule != NULL ? c->schedule->schedule->name : c->remove_schedule->name;
        record_changed_object(t, NL_KIND_SCHEDULE, name);
        return nl_schedule_accepted(name, outcome, problem);
    }
    if (c->target != NULL || c->remove_target != NULL) {
        return nl_target_accepted(
            t->state, c->target != NULL ? c->target->target->name : c->remove_target->name, outcome,
            problem);
    }
    t->affects_others = true;
    nl_host_sets_clear(&t->impact.hosts_after);
    if (c->access != NULL) {
        const Nodelink__V1__User *user = c->access->set_user;
        t->changes_access = true;
        record_changed_object(t, NL_KIND_USER, user != NULL ? user->name : c->access->remove_user);
        return nl_access_accepted(c->access, outcome, problem);
    }
    enum nl_kind kind = c->group != NULL ? NL_KIND_GROUP : NL_KIND_JOB;
    const char *name = c->group != NULL ? c->group->group->name : c->job->job->name;
    record_changed_object(t, kind, name);
    return nl_named_accepted(NL_KIND_INFO[kind].name, name, outcome, problem);
}

// Returns whether a valid change needs a note, and stores it in prepared->problem.
static bool has_note(const struct nl_trial *t, const Change *c, struct nl_prepared *prepared) {
    const Nodelink__V1__Role *role = c->access != NULL ? c->access->set_role : NULL;
    struct nl_problem *note = &prepared->problem;
    for (size_t i = 0; role != NULL && i < role->n_jobs; i++) {
        if (nl_state_job(t->state, role->jobs[i]) == NULL) {
            return !nl_problem_set(note, NL_RPC_OK, "jobs", "there is no job %s", role->jobs[i]);
        }
    }
    if (t->is_edit) {
        return false;  // the reply describes the schedule's times and hosts
    }
    char text[NL_CI_WARNING_SIZE];
    if (prepared->command != NULL &&
        nl_ci_grants_to_reusable_name(t->op->control->server->settings, prepared->command, text)) {
        return !nl_problem_set(note, NL_RPC_OK, "name", "%s", text);
    }
    if (prepared->is_over) {
        return !nl_problem_set(
            note, NL_RPC_OK, "at_ms",
            "its time is in the past; it is stored as finished, and will not run");
    }
    return prepared->no_agents &&
           !nl_problem_set(note, NL_RPC_OK, "selection",
                           "the selector matches no agent that the owner may use; the schedule "
                           "fails until it does");
}

// Call this before the draft has the change, because the check compares it with the old definition.
static int check_exclusions(struct nl_trial *t, const Change *c,
                            const Nodelink__V1__Command *command) {
    const char *method = NULL;
    bool strict =
        t->strict || nl_control_is_strict(t->op->control->server, nl_change_request(c, &method));
    if (t->is_edit) {
        return NL_OK;  // edit.c checks it
    }
    const struct nl_exclusion_check check = {
        .state = t->state, .who = &t->op->who, .index = t->index, .brief = t->n >= PROBLEMS_MAX};
    struct nl_mistakes found = {.silenced = t->found.silenced};
    struct nl_problem problem;
    char text[NL_MISTAKE_LINE_SIZE];
    int rv = nl_find_saved_exclusion(&check, command, &found);
    if (rv != NL_OK || found.count == 0) {
        return rv;
    }
    nl_mistake_format(&found.items[0], text);
    bool refused = nl_mistakes_refusal(&found, strict, text);
    nl_problem_set(&problem, refused ? NL_RPC_INVALID_ARGUMENT : NL_RPC_OK, "selection", "%s",
                   text);
    return add_problem(t, t->change, &problem);
}

static int try_change(struct nl_trial *t, const Change *c) {
    struct nl_prepared prepared = {.host_sets = &t->impact.hosts_after,
                                   .silenced = t->found.silenced};
    struct nl_outcome outcome = {.code = NL_OUTCOME_NOTHING};
    int rv = NL_OK;
    bool ok = prepare_change(t, c, &prepared);
    if (prepared.again) {
        nl_prepared_close(&prepared);
        return 1;
    }
    if (ok && prepared.command != NULL && !t->is_edit) {
        // This rule is about the effect of all changes together, so any of them can accept it.
        struct nl_mistakes own = {};
        nl_silence_rules_of_change(c, &own);
        t->found.silenced |= own.silenced & NL_RULE_BIT(NL_RULE_BROKEN_DEPENDENT);
        ok = nl_check_for_mistakes(
            t->state, prepared.command, t->op->control->server->settings->strict,
            &(struct nl_mistakes){.silenced = t->found.silenced}, &prepared.problem);
    }
    if (ok && prepared.command != NULL) {
        rv = check_exclusions(t, c, prepared.command);
        rv = rv == NL_OK && !t->is_edit ? nl_prepared_omit_job_command(&prepared, t->state) : rv;
        rv = rv == NL_OK ? nl_draft_apply(t->draft, t->live, prepared.command, &outcome) : rv;
        ok = rv == NL_OK ? is_change_accepted(t, c, outcome, &prepared.problem)
                         : nl_problem_set(&prepared.problem, NL_RPC_INVALID_ARGUMENT, NULL,
                                          "too large (at most 4 MiB), or not valid");
    }
    if (ok && c->access != NULL && !t->is_edit && !nl_is_admin(t->state, &t->op->who, NULL)) {
        ok = nl_problem_set(&prepared.problem, NL_RPC_FAILED_PRECONDITION, NULL,
                            "this change would take the admin permission from you (user %s); keep "
                            "it in the files, or let another administrator apply them",
                            t->op->who.user);
        t->phase = DONE;
    }
    if (ok && prepared.command != NULL && !t->is_edit) {
        rv = nl_config_steps_add(&t->steps, c, &prepared, outcome);
        t->is_too_large = rv == NL_ETOOBIG;
        t->phase = t->is_too_large ? DONE : t->phase;
        ok = rv == NL_OK;
    }
    if (ok && prepared.command != NULL && (t->with_effects || t->applies)) {
        rv = nl_impact_on_secrets(&t->impact, c);
    }
    if (!ok && t->is_edit) {
        t->phase = DONE;  // the method reports its own refusal
    } else if (rv != NL_ENOMEM) {
        rv =
            !ok || has_note(t, c, &prepared) ? add_problem(t, t->change, &prepared.problem) : NL_OK;
    }
    nl_prepared_close(&prepared);
    return rv;
}

// ---- what the changes break --------------------------------------------------

struct lookup {
    const struct nl_trial *trial;
    uint32_t removal;  // index of the change that removes a group named in the selector
};

static const char *find_group(void *user, const char *name) {
    struct lookup *lookup = user;
    const Nodelink__V1__GroupSet *group = nl_state_group(lookup->trial->state, name);
    if (group == NULL) {
        lookup->removal = find_change_index(lookup->trial, NL_KIND_GROUP, name);
    }
    return group != NULL ? group->selection : NULL;
}

static int check_selector_groups(struct nl_trial *t, enum nl_kind kind, const char *name,
                                 const char *text) {
    struct lookup lookup = {t, NO_CHANGE};
    struct nl_selector_error ignored;
    char broken[NL_IMPACT_TEXT_SIZE];
    if (strchr(text, '@') == NULL) {
        return NL_OK;
    }
    struct nl_selector *selector = nl_selector_new();
    if (selector == NULL) {
        return NL_ENOMEM;
    }
    nl_selector_kept_groups(selector, find_group, &lookup);
    int rv = nl_selector_add(selector, text, &ignored);
    nl_selector_free(selector);
    if (rv != NL_EINVAL || lookup.removal == NO_CHANGE) {
        return rv == NL_ENOMEM ? rv : NL_OK;
    }
    nl_text_format(broken, sizeof broken, "%s %s still uses it", NL_KIND_INFO[kind].name, name);
    return add_broken(t, lookup.removal, kind, name, broken, true);
}

static int check_target(struct nl_trial *t, const Nodelink__V1__NotifyTarget *target) {
    uint32_t job = find_change_index(t, NL_KIND_JOB, target->job);
    char why[NL_NOTIFY_JOB_WHY], text[NL_IMPACT_TEXT_SIZE];
    int rv = check_selector_groups(t, NL_KIND_TARGET, target->name, target->selection);
    if (rv != NL_OK || job == NO_CHANGE || nl_notify_job_check(t->live, target, why) != NL_OK ||
        nl_notify_job_check(t->state, target, why) != NL_EINVAL) {
        return rv;
    }
    nl_text_format(text, sizeof text, "target %s would fail: %s", target->name, why);
    return add_broken(t, job, NL_KIND_TARGET, target->name, text, true);
}

// Returns the change of the job, or else of one of its steps.
static uint32_t find_change_of_steps(const struct nl_trial *t, const Nodelink__V1__JobSet *job) {
    uint32_t change = find_change_index(t, NL_KIND_JOB, job->name);
    for (size_t i = 0; change == NO_CHANGE && i < job->rollout->n_steps; i++) {
        change = find_change_index(t, NL_KIND_JOB, job->rollout->steps[i]);
    }
    return change;
}

// This runs after the last change, so that a job and its steps can change together, in any order.
static int check_steps(struct nl_trial *t, const Nodelink__V1__JobSet *job) {
    uint32_t change = nl_job_has_steps(job) ? find_change_of_steps(t, job) : NO_CHANGE;
    char why[NL_SAVED_JOB_WHY], old_why[NL_SAVED_JOB_WHY], text[NL_IMPACT_TEXT_SIZE];
    struct nl_problem problem;
    if (change == NO_CHANGE) {
        return NL_OK;
    }
    const Nodelink__V1__JobSet *old = nl_state_job(t->live, job->name);
    if (nl_job_steps_savable(t->state, job, why)) {
        if (nl_job_steps_accept_values(t->state, job, why)) {
            return NL_OK;
        }
        if (nl_job_has_steps(old) && nl_job_steps_savable(t->live, old, old_why) &&
            nl_job_steps_accept_values(t->live, old, old_why)) {
            return add_broken(t, change, NL_KIND_JOB, job->name, why, false);
        }
        nl_problem_set(&problem, NL_RPC_OK, NULL, "%s", why);
    } else if (find_change_index(t, NL_KIND_JOB, job->name) != NO_CHANGE) {
        nl_problem_set(&problem, NL_RPC_INVALID_ARGUMENT, "steps", "%s", why);
    } else if (nl_job_steps_savable(t->live, job, old_why)) {
        nl_text_format(text, sizeof text, "job %s would fail: %s", job->name, why);
        return add_broken(t, change, NL_KIND_JOB, job->name, text, true);
    } else {
        return NL_OK;
    }
    return add_problem(t, change, &problem);
}

static int check_scheduled_steps(struct nl_trial *t, const Record *record) {
    const Nodelink__V1__JobSet *job = nl_state_job(t->state, record->schedule->plan->spec->job);
    uint32_t change = nl_job_has_steps(job) ? find_change_of_steps(t, job) : NO_CHANGE;
    const Record *old = nl_state_schedule(t->live, record->name);
    char why[NL_SAVED_JOB_WHY], old_why[NL_SAVED_JOB_WHY], text[NL_IMPACT_TEXT_SIZE];
    int rv = change != NO_CHANGE ? nl_schedule_try_steps(t->state, record->schedule, why) : NL_OK;
    if (rv != NL_EINVAL) {
        return rv;
    }
    if (old != NULL && nl_schedule_try_steps(t->live, old->schedule, old_why) == NL_EINVAL &&
        strcmp(why, old_why) == 0) {
        return NL_OK;
    }
    nl_text_format(text, sizeof text, "schedule %s would fail: %s", record->name, why);
    return add_broken(t, change, NL_KIND_SCHEDULE, record->name, text, false);
}

// `change` is the index of the change that sets the schedule's job.
static int warn_of_conflict(struct nl_trial *t, uint32_t change, const Record *record,
                            const char *why) {
    const Nodelink__V1__SetJobRequest *request = t->changes[change]->job;
    struct nl_mistakes found = {.silenced = t->found.silenced};
    struct nl_problem problem;
    char text[NL_MISTAKE_LINE_SIZE];
    nl_add_schedule_conflict(nl_state_job(t->state, request->job->name), record->name, why, &found);
    if (found.count == 0) {
        return NL_OK;
    }
    nl_mistake_format(&found.items[0], text);
    bool refused = nl_mistakes_refusal(&found, t->strict || request->strict, text);
    nl_problem_set(&problem, refused ? NL_RPC_INVALID_ARGUMENT : NL_RPC_OK, NULL, "%s", text);
    return add_problem(t, change, &problem);
}

static int check_schedule(struct nl_trial *t, const Record *record) {
    const Nodelink__V1__TaskSpec *spec = record->schedule->plan->spec;
    uint32_t job = find_change_index(t, NL_KIND_JOB, spec->job);
    struct nl_problem problem;
    char why[NL_SAVED_JOB_WHY], owner_why[NL_RIGHTS_WHY], text[NL_IMPACT_TEXT_SIZE];
    if (nl_schedule_is_over(record)) {
        return NL_OK;  // a finished schedule never runs again
    }
    int rv = check_selector_groups(t, NL_KIND_SCHEDULE, record->name, record->schedule->selection);
    enum nl_job_fit fit = NL_JOB_FITS;
    if (rv == NL_OK && job != NO_CHANGE) {
        fit = nl_job_change_fit(record->schedule, nl_state_job(t->live, spec->job),
                                nl_state_job(t->state, spec->job), why);
    }
    if (fit == NL_JOB_HINDERS) {
        rv = warn_of_conflict(t, job, record, why);
    } else if (fit != NL_JOB_FITS) {
        nl_text_format(text, sizeof text, "schedule %s would fail: %s", record->name, why);
        rv = add_broken(t, job, NL_KIND_SCHEDULE, record->name, text, true);
    } else if (rv == NL_OK) {
        rv = check_scheduled_steps(t, record);
    }
    // If the schedule's owner loses the permission to run it, only report that. A schedule must not
    // prevent an administrator from revoking access.
    if (rv == NL_OK && nl_owner_may_start(t->live, spec, NULL, NULL) &&
        !nl_owner_may_start(t->state, spec, NULL, owner_why)) {
        nl_problem_set(&problem, NL_RPC_OK, NULL,
                       "schedule %s will stop: %s; give the schedule another owner", record->name,
                       owner_why);
        rv = add_problem(t, find_change_index(t, NL_KIND_USER, spec->submitted_by), &problem);
    }
    return rv;
}

// ---- steps -------------------------------------------------------------------

static bool wants_effects(const struct nl_trial *t) {
    return t->with_effects && (t->n_errors == 0 || t->is_edit);
}

// Chooses the phase that follows the changes. Only administrators make changes that affect other
// objects, and they may see all objects, so those phases need no permission checks.
static enum phase phase_after_changes(const struct nl_trial *t) {
    if (t->affects_others && t->n_errors == 0) {
        return t->with_effects ? USERS : JOBS;
    }
    return wants_effects(t) ? SCHEDULES : DONE;
}

static int check_next_access_record(struct nl_trial *t, enum nl_access_kind kind,
                                    enum phase afterwards) {
    t->access =
        nl_state_access_next(t->state, kind, t->access != NULL ? nl_access_name(t->access) : NULL);
    if (t->access == NULL) {
        t->phase = afterwards;
        return NL_OK;
    }
    return nl_impact_on_rights(&t->impact, t->access);
}

static int check_next_job(struct nl_trial *t) {
    if (t->repeats) {
        return nl_impact_on_job(&t->impact, t->job);
    }
    t->job = nl_state_job_next(t->state, t->job != NULL ? t->job->name : NULL);
    if (t->job == NULL) {
        t->phase = TARGETS;
        return NL_OK;
    }
    int rv = check_selector_groups(t, NL_KIND_JOB, t->job->name, t->job->selection);
    rv = rv == NL_OK ? check_steps(t, t->job) : rv;
    return rv == NL_OK && wants_effects(t) ? nl_impact_on_job(&t->impact, t->job) : rv;
}

static int check_next_schedule(struct nl_trial *t) {
    t->schedule = t->repeats ? t->schedule : nl_state_schedule_next(t->state, t->schedule);
    if (t->schedule == NULL) {
        t->phase = DONE;
        return NL_OK;
    }
    bool changed = find_change_index(t, NL_KIND_SCHEDULE, t->schedule->name) != NO_CHANGE;
    size_t errors = t->n_errors;
    int rv = t->affects_others && !t->repeats ? check_schedule(t, t->schedule) : NL_OK;
    if (rv == NL_OK && wants_effects(t) && t->n_errors == errors && errors < PROBLEMS_MAX &&
        (changed || t->affects_others)) {
        rv = nl_impact_on_schedule(&t->impact, t->schedule, changed);
    }
    return rv;
}

static int advance_trial(struct nl_trial *t) {
    int rv = NL_OK;
    if (t->phase == COPYING) {
        rv = nl_draft_copy(t->draft, t->live);
        t->phase = rv == 0 ? INDEXING : COPYING;
    } else if (t->phase == INDEXING) {
        rv = nl_host_index_fill(t->index, t->live, NULL);
        t->phase = rv == 0 ? CHANGES : INDEXING;
    } else if (t->phase == CHANGES && t->change < t->n_changes) {
        rv = try_change(t, t->changes[t->change]);
        t->change += rv != 1;
        t->phase = t->n_errors == PROBLEMS_MAX ? DONE : t->phase;
    } else if (t->phase == CHANGES) {
        t->phase = phase_after_changes(t);
    } else if (t->phase == USERS) {
        rv = check_next_access_record(t, NL_ACCESS_USER, MAPPINGS);
    } else if (t->phase == MAPPINGS) {
        rv = check_next_access_record(t, NL_ACCESS_MAPPING, JOBS);
    } else if (t->phase == JOBS) {
        rv = check_next_job(t);
    } else if (t->phase == TARGETS) {
        t->target = nl_state_target_next(t->state, t->target != NULL ? t->target->name : NULL);
        t->phase = t->target != NULL ? TARGETS : SCHEDULES;
        rv = t->target != NULL ? check_target(t, t->target->target) : NL_OK;
    } else {
        rv = check_next_schedule(t);
    }
    t->repeats = rv > 0;
    return rv < 0 ? rv : NL_OK;
}

static void reply_problems(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__ListChangeProblemsReply reply = NODELINK__V1__LIST_CHANGE_PROBLEMS_REPLY__INIT;
    struct nl_trial *t = op->kept;
    reply.header = header;
    reply.problems = t->pointers;
    reply.n_problems = t->n;
    reply.warnings_omitted = t->warnings_omitted;
    reply.with_effects = t->with_effects;
    reply.effects = t->effects;
    reply.n_effects = t->n_effects;
    reply.effects_omitted = t->effects_omitted;
    nl_rpc_call_reply(op->call, &reply.base);
}

static void on_batch_written(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    (void)NL_FAILPOINT("config.committed");
    if (outcome.code == NL_OUTCOME_OK) {
        reply_problems(op, header);
    } else {
        nl_control_fail(op->call, NL_RPC_ABORTED,
                        "failed: another request changed the configuration at the same time");
    }
}

static void propose_batch(struct nl_control_op *op) {
    struct nl_trial *t = op->kept;
    // The write does not need a copy of the changes.
    Nodelink__V1__ListChangeProblemsRequest empty =
        NODELINK__V1__LIST_CHANGE_PROBLEMS_REQUEST__INIT;
    struct nl_control_op without_changes = *op;
    without_changes.request = &empty.base;
    struct nl_control_op *write = nl_control_op_again(&without_changes);
    if (write == NULL) {
        return;
    }
    op->kept = NULL;
    write->kept = t;
    write->drop = free_trial;
    write->what = op->what;
    write->write_done = on_batch_written;
    Nodelink__V1__ConfigBatch batch = nl_config_steps_batch(&t->steps);
    Nodelink__V1__Command command = nl_control_command(&batch.base);
    (void)NL_FAILPOINT("config.checked");
    nl_control_write(write, &command);
}

static struct nl_trial *new_trial(struct nl_control_op *op) {
    struct nl_trial *t = calloc(1, sizeof *t);
    if (t == NULL) {
        return NULL;
    }
    t->op = op;
    t->strict = nl_control_is_strict(op->control->server, op->request);
    t->found.silenced = nl_control_silenced_rules(op->request);
    t->draft = nl_draft_new(nl_control_state(op));
    t->changed = json_object();
    t->index = nl_host_index_new();
    t->impact = (struct nl_impact){.hosts_before = {.index = t->index},
                                   .hosts_after = {.index = t->index},
                                   .note = record_effect,
                                   .mistake = record_mistake,
                                   .user = t};
    nl_auth_caller(op->control->server, op->call, &op->who);
    if (t->draft == NULL || t->changed == NULL || t->index == NULL) {
        nl_trial_free(t);
        return NULL;
    }
    return t;
}

static struct nl_trial *start_trial(struct nl_control_op *op, bool applies) {
    const Nodelink__V1__ListChangeProblemsRequest *request = (const void *)op->request;
    struct nl_trial *t = new_trial(op);
    if (t == NULL) {
        return NULL;
    }
    t->deadline_ms = nl_clock_mono_ms() + nl_control_timeout_ms(op->call);
    t->changes = request->changes;
    t->n_changes = request->n_changes;
    t->applies = applies;
    t->with_effects = request->with_effects && !applies;
    op->kept = t;
    op->drop = free_trial;
    return t;
}

static int work_for_one_turn(struct nl_trial *t) {
    uint64_t end_ms = nl_clock_mono_ms() + TURN_MS;
    int rv = NL_OK;
    t->impact.before = t->live = nl_control_state(t->op);
    t->impact.after = t->state = t->draft != NULL ? nl_draft_state(t->draft, t->live) : NULL;
    while (rv == NL_OK && t->index != NULL) {
        if (t->phase != DONE) {
            rv = advance_trial(t);
        } else {
            free_next_part(t);
        }
        if (nl_clock_mono_ms() >= end_ms) {
            break;
        }
    }
    return rv;
}

static void run_trial_slice(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                            bool applies) {
    struct nl_trial *t = op->kept != NULL ? op->kept : start_trial(op, applies);
    int rv = t != NULL ? work_for_one_turn(t) : NL_ENOMEM;
    bool done = rv == NL_OK && t->index == NULL;  // the index is freed last
    if (rv != NL_OK) {
        nl_control_no_memory(op->call);
    } else if (done && applies && t->n_errors == 0 && t->steps.bytes > 0) {
        propose_batch(op);
    } else if (done && applies && t->n_errors > 0) {
        const Nodelink__V1__ChangeProblem *first = t->problems;
        while (first->code == NL_RPC_OK) {
            first++;
        }
        char change[32] = "";
        if (first->change != NO_CHANGE) {
            snprintf(change, sizeof change, "change %u: ", first->change + 1);
        }
        nl_control_fail(op->call, t->is_too_large ? NL_RPC_INVALID_ARGUMENT : NL_RPC_ABORTED,
                        "failed: %s%s", change, first->text);
    } else if (done) {
        reply_problems(op, header);
    } else if (t->phase != DONE && nl_clock_mono_ms() >= t->deadline_ms) {
        nl_control_fail(op->call, NL_RPC_DEADLINE_EXCEEDED,
                        "failed: the changes could not be checked in time; allow up to a minute "
                        "with --timeout, or apply fewer files at once");
    } else {
        op->again = true;
    }
}

static void continue_check_changes(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    run_trial_slice(op, header, false);
}

static void continue_apply_changes(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    run_trial_slice(op, header, true);
}

void nl_control_apply_changes(struct nl_control_op *op) {
    op->what = "the changes";
    op->is_scan = true;
    nl_control_read(op, NULL, continue_apply_changes);
}

void nl_control_list_problems(struct nl_control_op *op) {
    const Nodelink__V1__ListChangeProblemsRequest *request = (const void *)op->request;
    op->what = "the changes";
    op->is_scan = true;
    nl_control_read(op, request->read, continue_check_changes);
}

// ---- a request that sets one object ------------------------------------------

bool nl_trial_takes(const ProtobufCMessage *request) {
    Change change;
    return nl_change_of_request(request, &change);
}

struct nl_trial *nl_trial_of_edit(struct nl_control_op *op) {
    struct nl_trial *t = new_trial(op);
    if (t == NULL) {
        return NULL;
    }
    // The other half of the time is for the write.
    t->deadline_ms = nl_clock_mono_ms() + nl_control_timeout_ms(op->call) / 2;
    t->is_edit = t->with_effects = true;
    t->edit_list = &t->edit;
    t->changes = &t->edit_list;
    t->n_changes = nl_change_of_request(op->request, &t->edit);
    return t;
}

int nl_trial_continue(struct nl_trial *t) {
    int rv = work_for_one_turn(t);
    if (rv != NL_OK || t->index == nullptr) {
        return rv;
    }
    // A slow check must not prevent an edit, so the edit continues without it. Only the deletion of
    // secrets cannot be undone, and the change itself shows that.
    return nl_clock_mono_ms() < t->deadline_ms ||
           (t->phase <= CHANGES && (t->found.silenced & NL_RULE_BIT(NL_RULE_LOST_SECRETS)) == 0 &&
            nl_change_replaces_secrets(t->live, &t->edit));
}

const struct nl_mistakes *nl_trial_mistakes(const struct nl_trial *t) {
    return &t->found;
}

int nl_trial_report(const struct nl_trial *t, Nodelink__V1__EditReport *report) {
    enum { NOTES_MAX = 40 };
    size_t all = t->n + t->warnings_omitted + t->n_effects + t->effects_omitted, shown = 0;
    bool ok = true;
    for (size_t i = 0; ok && i < t->n && shown < NOTES_MAX; i++, shown++) {
        ok = nl_edit_report_add_problem(report, t->problems[i].text);
    }
    for (size_t i = 0; ok && i < t->n_effects && shown < NOTES_MAX; i++, shown++) {
        const Nodelink__V1__ChangeEffect *e = t->effects[i];
        ok = nl_edit_report_add_note(report, "Effect: %s %s %s", e->kind, e->name, e->text);
    }
    if (ok && shown < all) {
        ok = nl_edit_report_add_note(report, "%zu more effects and warnings are not shown.",
                                     all - shown);
    }
    if (ok && t->phase != DONE) {
        ok = nl_edit_report_add_problem(report,
                                        "the node ran out of time, so there may be more effects");
    }
    return ok ? NL_OK : NL_ENOMEM;
}
