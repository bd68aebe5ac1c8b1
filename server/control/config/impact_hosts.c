// Reports how configuration changes affect the hosts, implied rules and secrets of schedules and
// jobs.
#include <stdio.h>
#include <string.h>

#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "common/term/columns.h"
#include "common/tls/seal.h"
#include "server/control/config/impact.h"
#include "server/jobs/job_access.h"
#include "server/jobs/rollout.h"
#include "server/jobs/schedule_job.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/selection.h"

enum { NAMES_SHOWN = NL_IMPACT_NAMES_SHOWN, NAMES_SIZE = 400 };

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__Schedule Schedule;
typedef Nodelink__V1__ScheduleRecord Record;
typedef Nodelink__V1__TaskSpec Spec;

// ---- lists of hosts ----------------------------------------------------------

static void add_name(struct nl_impact_names *names, char *name) {
    if (names->n < NAMES_SHOWN) {
        names->first[names->n] = name;
    }
    names->n++;
}

// Formats the first few names as a sorted list, such as "a1, a2, ...".
static const char *join_names(struct nl_impact_names *names, char out[NAMES_SIZE]) {
    size_t shown = names->n < NAMES_SHOWN ? names->n : NAMES_SHOWN;
    nl_selection_sort(names->first, shown);
    out[0] = '\0';
    for (size_t i = 0; i < shown; i++) {
        nl_text_append(out, NAMES_SIZE, i > 0 ? ", " : "");
        nl_text_append(out, NAMES_SIZE, names->first[i]);
    }
    nl_text_append(out, NAMES_SIZE, shown < names->n ? ", ..." : "");
    return out;
}

// Returns whether the sorted set contains `id`. *at is a cursor that starts at 0, so the caller
// must look up ids in ascending order.
static bool host_set_contains(const struct nl_host_set *set, size_t *at, const char *id) {
    // The steps grow, so that a few lookups do not visit every host of a large set.
    size_t step = 1;
    while (step > 0) {
        size_t last = *at + step - 1;
        bool passes = last < set->n && set->ids[last] != id && strcmp(set->ids[last], id) < 0;
        *at += passes ? step : 0;
        step = passes ? step * 2 : step / 2;
    }
    bool found = *at < set->n && set->ids[*at] == id;
    *at += found;
    return found;
}

static size_t count_common_hosts(const struct nl_host_set *a, const struct nl_host_set *b) {
    const struct nl_host_set *small = a->n < b->n ? a : b, *large = a->n < b->n ? b : a;
    size_t n = 0;
    for (size_t i = 0, at = 0; i < small->n; i++) {
        n += host_set_contains(large, &at, small->ids[i]);
    }
    return n;
}

static struct nl_impact_names subtract_hosts(struct nl_impact *impact, const struct nl_host_set *of,
                                             const struct nl_host_set *other) {
    struct nl_host_difference *known =
        &impact->differences[(of->digest + 3 * other->digest) % NL_IMPACT_DIFFERENCES];
    if (known->of == of->digest && known->other == other->digest) {
        return known->names;
    }
    *known = (struct nl_host_difference){.of = of->digest, .other = other->digest};
    size_t n = of->n - count_common_hosts(of, other);
    for (size_t i = 0, at = 0; known->names.n < n && known->names.n < NAMES_SHOWN; i++) {
        if (!host_set_contains(other, &at, of->ids[i])) {
            add_name(&known->names, of->ids[i]);
        }
    }
    known->names.n = n;
    return known->names;
}

// Reports the hosts that are in the set `of` but not in the set `other`.
static int report_host_difference(struct nl_impact *impact, enum nl_kind kind, const char *name,
                                  const char *verb, const struct nl_host_set *of,
                                  const struct nl_host_set *other) {
    char text[NL_IMPACT_TEXT_SIZE], list[NAMES_SIZE];
    struct nl_impact_names names = subtract_hosts(impact, of, other);
    if (names.n == 0) {
        return NL_OK;
    }
    snprintf(text, sizeof text, "%s %zu host%s: %s", verb, names.n, names.n == 1 ? "" : "s",
             join_names(&names, list));
    return impact->note(impact->user, false, kind, name, text);
}

static int report_host_changes(struct nl_impact *impact, enum nl_kind kind, const char *name,
                               const struct nl_host_set *before, const struct nl_host_set *after) {
    if (before->n == after->n && before->digest == after->digest) {
        return NL_OK;
    }
    int rv = report_host_difference(impact, kind, name, "gains", after, before);
    return rv == NL_OK ? report_host_difference(impact, kind, name, "loses", before, after) : rv;
}

static bool can_decrypt(const struct nl_agent *agent, const Spec *spec) {
    return spec == NULL || spec->secrets == NULL ||
           (agent->sealing_certificate != NULL &&
            nl_sealed_names(spec->secrets->sealed.data, spec->secrets->sealed.len,
                            agent->sealing_certificate));
}

// Warns of the gained hosts for which the plan's secrets are not encrypted.
static int warn_of_missing_secrets(const struct nl_impact *impact, enum nl_kind kind,
                                   const char *name, const Plan *plan,
                                   const struct nl_host_set *before,
                                   const struct nl_host_set *after) {
    char text[NL_IMPACT_TEXT_SIZE], list[NAMES_SIZE];
    struct nl_impact_names names = {0};
    if (plan->spec->secrets == NULL && (plan->verify == NULL || plan->verify->secrets == NULL)) {
        return NL_OK;
    }
    for (size_t i = 0, at = 0; i < after->n && names.n <= NAMES_SHOWN; i++) {
        char *id = after->ids[i];
        const struct nl_agent *agent =
            host_set_contains(before, &at, id) ? NULL : nl_state_agent(impact->after, id);
        if (agent != NULL &&
            !(can_decrypt(agent, plan->spec) && can_decrypt(agent, plan->verify))) {
            add_name(&names, id);
        }
    }
    if (names.n == 0) {
        return NL_OK;
    }
    snprintf(text, sizeof text, "will fail on hosts that cannot decrypt its secrets: %s",
             join_names(&names, list));
    return impact->mistake(impact->user, NL_RULE_MISSING_SECRETS, NL_MISTAKE_MINOR, kind, name,
                           text,
                           "set the secrets again after this change, with nodelink secret rotate");
}

// ---- implied rules -----------------------------------------------------------

static const char *name_source_of_rules(const Plan *asked, bool of_stop_rule) {
    if (asked->reboot_if != NULL) {
        return "reboot_if";
    }
    if (asked->reboot) {
        return "reboot";
    }
    if (asked->before != NULL || asked->after != NULL) {
        return asked->before != NULL ? "before" : "after";
    }
    return of_stop_rule && asked->verify != NULL ? "verify" : "its job";
}

// Warns of limits that `before` has and `after` lacks, unless the definition `asked` had set them,
// in which case the changed fields show their removal. The two plans have their defaults.
static int warn_of_lost_rules(const struct nl_impact *impact, enum nl_kind kind, const char *name,
                              const Plan *asked, const Plan *before, const Plan *after,
                              size_t n_hosts) {
    enum { DEFAULT_PARALLEL = 50 };  // of the client
    char text[NL_IMPACT_TEXT_SIZE];
    int rv = NL_OK;
    if (asked->failures_max == 0 && before->failures_max != 0 && after->failures_max == 0) {
        snprintf(text, sizeof text,
                 "will no longer stop when a host fails, because that rule came with %s",
                 name_source_of_rules(asked, true));
        // A stop rule spares no host if all of them start together.
        bool is_staged = n_hosts > DEFAULT_PARALLEL || nl_plan_has_batches(before) ||
                         before->parallel != 0 || nl_plan_has_batches(after) ||
                         after->parallel != 0;
        rv = impact->mistake(impact->user, NL_RULE_LOST_LIMIT,
                             is_staged ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, kind, name, text,
                             "to keep it, set stop_after (--stop-after 1)");
    }
    if (rv == NL_OK && asked->n_batches == 0 && before->n_batches > 0 && after->n_batches == 0 &&
        after->parallel != 1) {
        snprintf(text, sizeof text,
                 "will run on more hosts at once, because its batch size came with %s",
                 name_source_of_rules(asked, false));
        rv = impact->mistake(impact->user, NL_RULE_LOST_LIMIT, NL_MISTAKE_HARMFUL, kind, name, text,
                             "to keep it, set batches (--batch 1)");
    }
    return rv;
}

static Plan plan_of_job(const Nodelink__V1__JobSet *job) {
    static const Plan NONE = NODELINK__V1__RUN_PLAN__INIT;
    Plan plan = job->rollout != NULL ? *job->rollout : NONE;
    plan.spec = job->spec;
    return plan;
}

// ---- jobs --------------------------------------------------------------------

static int hosts_of_job(struct nl_host_sets *sets, const struct nl_state *state,
                        const Nodelink__V1__JobSet *job, struct nl_host_set *ret) {
    Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Spec spec = NODELINK__V1__TASK_SPEC__INIT;
    schedule.selection = nl_message_text(job->selection[0] != '\0' ? job->selection : "*");
    schedule.plan = &plan;
    plan.spec = &spec;
    return nl_host_sets_get(sets, state, &schedule, ret);
}

int nl_impact_on_job(struct nl_impact *impact, const Nodelink__V1__JobSet *job) {
    const Nodelink__V1__JobSet *old = nl_state_job(impact->before, job->name);
    struct nl_host_set before, after;
    if (old == NULL) {
        return NL_OK;
    }
    int rv = hosts_of_job(&impact->hosts_before, impact->before, old, &before);
    rv = rv == NL_OK ? hosts_of_job(&impact->hosts_after, impact->after, job, &after) : rv;
    rv = rv == NL_OK ? report_host_changes(impact, NL_KIND_JOB, job->name, &before, &after) : rv;
    if (rv != NL_OK || nl_job_has_steps(job)) {
        return rv;
    }
    Plan asked = plan_of_job(old), had = asked, has = plan_of_job(job);
    nl_plan_default_limits(&had);
    nl_plan_default_limits(&has);
    rv = warn_of_lost_rules(impact, NL_KIND_JOB, job->name, &asked, &had, &has, after.n);
    return rv == NL_OK
               ? warn_of_missing_secrets(impact, NL_KIND_JOB, job->name, &has, &before, &after)
               : rv;
}

// ---- schedules ---------------------------------------------------------------

// A schedule in one version of the configuration.
struct version {
    const struct nl_state *state;
    const Schedule *schedule;  // NULL: it does not exist, is finished, or its owner may not run it
    struct nl_host_set hosts;
};

static int load_schedule_version(struct nl_host_sets *sets, const struct nl_state *state,
                                 const Record *record, struct version *ret) {
    *ret = (struct version){.state = state};
    if (record == NULL || nl_schedule_is_over(record) ||
        !nl_owner_may_start(state, record->schedule->plan->spec, NULL, NULL)) {
        return NL_OK;
    }
    ret->schedule = record->schedule;
    return nl_host_sets_get(sets, state, ret->schedule, &ret->hosts);
}

// Checks whether the schedule could start a run, as server/jobs/runs.c does when it is due. Returns
// NL_EINVAL with the reason in `why`, or NL_ENOMEM.
static int check_schedule_can_start(const struct version *v, const struct nl_host_index *index,
                                    char why[NL_SAVED_JOB_WHY]) {
    const struct nl_who owner = nl_schedule_owner(v->schedule);
    Schedule planned = *v->schedule;
    struct nl_rollout rollout;
    if (v->hosts.n == 0) {
        snprintf(why, NL_SAVED_JOB_WHY, "%s",
                 v->hosts.error != NULL ? v->hosts.error
                                        : "no agent matches, or none that its owner may use");
        return NL_EINVAL;
    }
    if (nl_job_is_hidden(v->state, &owner, nl_state_job(v->state, planned.plan->spec->job), index,
                         why)) {
        return NL_EINVAL;
    }
    size_t n = nl_schedule_plan_needs_hosts(v->state, v->schedule) ? v->hosts.n : 1;
    int rv = nl_rollout_of_schedule(v->state, v->schedule, v->hosts.ids, n, &rollout);
    planned.plan = &rollout.made.plan;
    if (rv == NL_EINVAL || rv == NL_EPERM) {
        nl_text_format(why, NL_SAVED_JOB_WHY, "%s", rollout.why);
        rv = NL_EINVAL;
    } else if (rv == NL_OK && !nl_schedule_check_ok(v->state, &planned)) {
        snprintf(why, NL_SAVED_JOB_WHY, "its owner may not run its check");
        rv = NL_EINVAL;
    }
    nl_rollout_close(&rollout);
    return rv;
}

static int warn_if_stopped(const struct nl_impact *impact, const struct version *before,
                           const struct version *after, bool changed) {
    const struct nl_host_index *index = impact->hosts_after.index;
    char why[NL_SAVED_JOB_WHY], old_why[NL_SAVED_JOB_WHY], text[NL_IMPACT_TEXT_SIZE];
    // Skip a changed schedule that matches no hosts, because saving it already produces a note.
    int rv = changed && after->hosts.n == 0 ? NL_OK : check_schedule_can_start(after, index, why);
    if (rv != NL_EINVAL) {
        return rv;
    }
    snprintf(text, sizeof text, "will not be able to run: %s", why);
    if (before->schedule != NULL && check_schedule_can_start(before, index, old_why) == NL_OK) {
        // A schedule that waits for hosts to join or boot needs none now.
        bool waits = nl_schedule_is_trigger(after->schedule) && after->hosts.n == 0 &&
                     after->hosts.error == nullptr;
        return impact->mistake(impact->user, NL_RULE_BROKEN_DEPENDENT,
                               waits ? NL_MISTAKE_MINOR : NL_MISTAKE_HARMFUL, NL_KIND_SCHEDULE,
                               after->schedule->name, text, "change or remove that schedule");
    }
    if (!changed) {
        return NL_OK;
    }
    return impact->note(impact->user, true, NL_KIND_SCHEDULE, after->schedule->name, text);
}

static int warn_of_schedule_rules(const struct nl_impact *impact, const struct version *before,
                                  const struct version *after) {
    struct nl_rollout had, has;
    int rv = nl_rollout_of_schedule(before->state, before->schedule, NULL, 0, &had);
    int other = nl_rollout_of_schedule(after->state, after->schedule, NULL, 0, &has);
    if (rv == NL_OK && other == NL_OK && has.made.plan.n_steps == 0) {
        rv = warn_of_lost_rules(impact, NL_KIND_SCHEDULE, after->schedule->name,
                                before->schedule->plan, &had.made.plan, &has.made.plan,
                                after->hosts.n);
    }
    nl_rollout_close(&had);
    nl_rollout_close(&has);
    return rv == NL_ENOMEM || other == NL_ENOMEM ? NL_ENOMEM : NL_OK;
}

static int warn_of_schedule_secrets(const struct nl_impact *impact, const struct version *before,
                                    const struct version *after, bool changed) {
    const Nodelink__V1__JobSet *job = nl_state_job(after->state, after->schedule->plan->spec->job);
    const Plan plan = job != NULL ? plan_of_job(job) : *after->schedule->plan;
    if (job != NULL && !changed) {
        return NL_OK;  // the job has its own warning
    }
    return warn_of_missing_secrets(impact, NL_KIND_SCHEDULE, after->schedule->name, &plan,
                                   &before->hosts, &after->hosts);
}

// Warns if a one-time schedule gets another time zone but keeps its time. `old` may be NULL.
static int warn_of_kept_time(const struct nl_impact *impact, const Record *old, const Record *now) {
    char time[32], text[NL_IMPACT_TEXT_SIZE];
    if (old == NULL || now->schedule->at_ms == 0 || now->schedule->at_ms != old->schedule->at_ms ||
        strcmp(now->schedule->timezone, old->schedule->timezone) == 0) {
        return NL_OK;
    }
    nl_text_time(time, now->schedule->at_ms);
    snprintf(text, sizeof text,
             "keeps its time, %s, because a new time zone does not move a one-time schedule", time);
    return impact->mistake(impact->user, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, NL_KIND_SCHEDULE,
                           now->name, text, "to move it, also set --at (the field at_ms)");
}

// Reports if the schedule's owner still lacks permission after the changes. For example, restoring
// a pruned group mapping gives its members no roles until they log in.
static int report_if_still_denied(const struct nl_impact *impact, const Record *record) {
    const Spec *spec = record->schedule->plan->spec;
    char why[NL_RIGHTS_WHY], text[NL_IMPACT_TEXT_SIZE];
    if (nl_schedule_is_over(record) || record->paused ||
        nl_owner_was_removed(impact->after, spec) ||
        nl_owner_may_start(impact->after, spec, NULL, why)) {
        return NL_OK;
    }
    snprintf(text, sizeof text, "still cannot run: %s; see nodelink user list", why);
    return impact->note(impact->user, true, NL_KIND_SCHEDULE, record->name, text);
}

int nl_impact_on_schedule(struct nl_impact *impact, const Record *record, bool changed) {
    struct version before, after;
    const Record *old = nl_state_schedule(impact->before, record->name);
    int rv = load_schedule_version(&impact->hosts_before, impact->before, old, &before);
    rv = rv == NL_OK ? load_schedule_version(&impact->hosts_after, impact->after, record, &after)
                     : rv;
    rv = rv == NL_OK ? warn_of_kept_time(impact, old, record) : rv;
    if (rv == NL_OK) {
        rv = report_host_changes(impact, NL_KIND_SCHEDULE, record->name, &before.hosts,
                                 &after.hosts);
    }
    if (rv != NL_OK) {
        return rv;
    }
    if (after.schedule == NULL) {
        return before.schedule == NULL ? report_if_still_denied(impact, record) : NL_OK;
    }
    rv = warn_if_stopped(impact, &before, &after, changed);
    if (rv == NL_OK && changed && before.schedule != NULL) {
        rv = warn_of_schedule_rules(impact, &before, &after);
    }
    return rv == NL_OK ? warn_of_schedule_secrets(impact, &before, &after, changed) : rv;
}

// ---- secrets -----------------------------------------------------------------

enum { COMMAND, CHECK, VERIFY, SPECS };

static void get_specs_with_secrets(const struct nl_state *state, enum nl_kind kind,
                                   const char *name, const Spec *ret[SPECS]) {
    const Record *record = kind == NL_KIND_SCHEDULE ? nl_state_schedule(state, name) : NULL;
    const Nodelink__V1__JobSet *job = kind == NL_KIND_JOB ? nl_state_job(state, name) : NULL;
    ret[COMMAND] = ret[CHECK] = ret[VERIFY] = NULL;
    if (job != NULL) {
        ret[COMMAND] = job->spec;
        ret[VERIFY] = plan_of_job(job).verify;
    } else if (record != NULL) {
        const Nodelink__V1__RunPlan *plan = record->schedule->plan;
        // If the schedule runs a saved job, the secrets belong to that job and not to the schedule.
        ret[COMMAND] = plan->spec->job[0] == '\0' ? plan->spec : NULL;
        ret[CHECK] = plan->check;
        ret[VERIFY] = plan->verify;
    }
}

static size_t count_secrets(const Spec *spec) {
    return spec != NULL && spec->secrets != NULL ? spec->secrets->n_names : 0;
}

static bool has_secret(const Spec *spec, const char *name) {
    for (size_t i = 0; i < count_secrets(spec); i++) {
        if (strcmp(spec->secrets->names[i], name) == 0) {
            return true;
        }
    }
    return false;
}

static bool verify_lacks_secrets(const Spec *const specs[SPECS]) {
    return count_secrets(specs[COMMAND]) > 0 && specs[VERIFY] != NULL &&
           count_secrets(specs[VERIFY]) == 0;
}

static bool target_has_url(const struct nl_state *state, const char *name) {
    const Nodelink__V1__NotifyTargetRecord *record = nl_state_target(state, name);
    return record != NULL && record->sealed.len > 0;
}

static bool target_has_key(const struct nl_state *state, const char *name) {
    const Nodelink__V1__NotifyTargetRecord *record = nl_state_target(state, name);
    return record != NULL && record->target->kind == NODELINK__V1__NOTIFY_TARGET__KIND__WEBHOOK;
}

static int report_verify_without_secrets(const struct nl_impact *impact, enum nl_kind kind,
                                         const char *name, const Spec *verify) {
    static const char LACKS[] = "has secrets, but its verify command gets no copy of them";
    char fix[NL_MISTAKE_TEXT_SIZE], text[NL_IMPACT_TEXT_SIZE];
    snprintf(fix, sizeof fix, "set them again with nodelink %s edit %s --secret",
             NL_KIND_INFO[kind].name, name);
    bool reads_them = strstr(verify->cmd, "NODELINK_SECRETS") != NULL;
    for (size_t i = 0; i < verify->n_argv; i++) {
        reads_them = reads_them || strstr(verify->argv[i], "NODELINK_SECRETS") != NULL;
    }
    if (reads_them) {
        return impact->mistake(impact->user, NL_RULE_MISSING_SECRETS, NL_MISTAKE_HARMFUL, kind,
                               name, LACKS, fix);
    }
    snprintf(text, sizeof text, "%s; if it needs them, %s", LACKS, fix);
    return impact->note(impact->user, true, kind, name, text);
}

static int report_secrets(const struct nl_impact *impact, enum nl_kind kind, const char *name) {
    char text[NL_IMPACT_TEXT_SIZE], list[NAMES_SIZE];
    const Spec *before[SPECS], *after[SPECS];
    struct nl_impact_names lost = {0};
    if (kind == NL_KIND_TARGET && target_has_url(impact->before, name) &&
        !target_has_url(impact->after, name)) {
        return impact->note(impact->user, true, kind, name,
                            "will lose its stored URL and key; an export does not contain them");
    }
    if (kind == NL_KIND_TARGET && target_has_key(impact->before, name) &&
        !target_has_key(impact->after, name)) {
        return impact->note(impact->user, true, kind, name,
                            "will lose its stored signing key; an export does not contain it");
    }
    get_specs_with_secrets(impact->before, kind, name, before);
    get_specs_with_secrets(impact->after, kind, name, after);
    for (size_t i = 0; i < SPECS && lost.n == 0; i++) {
        for (size_t k = 0; k < count_secrets(before[i]); k++) {
            char *secret = before[i]->secrets->names[k];
            // A health check can lose its copy, while the command keeps the secret.
            if (!has_secret(after[i], secret) && !has_secret(after[COMMAND], secret)) {
                add_name(&lost, secret);
            }
        }
    }
    if (lost.n == 0) {
        return verify_lacks_secrets(after) && !verify_lacks_secrets(before)
                   ? report_verify_without_secrets(impact, kind, name, after[VERIFY])
                   : NL_OK;
    }
    snprintf(text, sizeof text,
             "will lose its stored secrets: %s; applying the old files will not restore them",
             join_names(&lost, list));
    bool is_removed = kind == NL_KIND_JOB ? nl_state_job(impact->after, name) == nullptr
                                          : nl_state_schedule(impact->after, name) == nullptr;
    if (is_removed) {
        return impact->note(impact->user, true, kind, name, text);
    }
    return impact->mistake(
        impact->user, NL_RULE_LOST_SECRETS, NL_MISTAKE_HARMFUL, kind, name, text,
        kind == NL_KIND_JOB
            ? "give --secret again, or delete them with nodelink job edit --unset secrets"
            : "give --secret again, or delete them with nodelink schedule edit --unset "
              "spec.secrets");
}

bool nl_change_replaces_secrets(const struct nl_state *state, const Nodelink__V1__ConfigChange *c) {
    const Spec *specs[SPECS] = {};
    if (c->job != nullptr) {
        get_specs_with_secrets(state, NL_KIND_JOB, c->job->job->name, specs);
    } else if (c->schedule != nullptr) {
        get_specs_with_secrets(state, NL_KIND_SCHEDULE, c->schedule->schedule->name, specs);
    }
    return count_secrets(specs[COMMAND]) > 0;
}

int nl_impact_on_secrets(const struct nl_impact *impact, const Nodelink__V1__ConfigChange *c) {
    if (c->schedule != NULL || c->remove_schedule != NULL) {
        return report_secrets(
            impact, NL_KIND_SCHEDULE,
            c->schedule != NULL ? c->schedule->schedule->name : c->remove_schedule->name);
    }
    if (c->target != NULL || c->remove_target != NULL) {
        return report_secrets(impact, NL_KIND_TARGET,
                              c->target != NULL ? c->target->target->name : c->remove_target->name);
    }
    return c->job != NULL ? report_secrets(impact, NL_KIND_JOB, c->job->job->name) : NL_OK;
}
