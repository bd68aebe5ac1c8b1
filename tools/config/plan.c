#include "tools/config/plan.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/json/plan.h"
#include "common/proto/messages.h"
#include "common/proto/users.h"
#include "tools/config/sso_users.h"
#include "tools/core/warnings.h"

#define PAUSE(name) NODELINK__V1__SCHEDULE_SET__PAUSE__##name

void nl_plan_close(struct nl_plan *plan) {
    for (size_t i = 0; i < plan->n; i++) {
        json_decref(plan->steps[i].before);
        json_decref(plan->steps[i].after);
        nl_change_free(plan->steps[i].declared == NULL ? plan->steps[i].change : NULL);
    }
    free(plan->steps);
    json_decref(plan->warnings);
    json_decref(plan->effects);
}

// ---- objects in the files ----------------------------------------------------

static void inherit_field(json_t *after, const json_t *before, const char *key) {
    json_t *value = json_object_get(before, key);
    if (value != NULL) {
        json_object_set(after, key, value);
    }
}

// Returns the schedule's removed owner if the files create that user again, for example after a
// mistaken --prune. Otherwise returns NULL.
static const char *find_recreated_owner(const struct nl_step *step, const struct nl_files *files,
                                        const struct nl_current *current) {
    const char *owner = json_string_value(json_object_get(step->before, "owner"));
    if (owner == NULL || json_object_get(step->before, "owner_removed") == NULL ||
        json_object_get(current->objects[NL_KIND_USER], owner) != NULL) {
        return NULL;
    }
    const json_t *index = json_object_get(files->names[NL_KIND_USER], owner);
    return index != NULL && !nl_is_sso_user_change(files->objects[json_integer_value(index)].change)
               ? owner
               : NULL;
}

static bool restore_owner(struct nl_plan *plan, const struct nl_step *step,
                          const struct nl_files *files, const struct nl_current *current) {
    Nodelink__V1__SetScheduleRequest *request = step->change->schedule;
    const char *owner = request->owner == NULL ? find_recreated_owner(step, files, current) : NULL;
    if (owner == NULL) {
        return true;
    }
    request->owner = (void *)nl_message_new(&nodelink__v1__schedule_owner__descriptor);
    if (request->owner == NULL || (request->owner->user = strdup(owner)) == NULL) {
        return false;
    }
    inherit_field(step->after, step->before, "owner");
    json_array_append_new(plan->warnings,
                          json_sprintf("schedule %s will run again as user %s, who was removed and "
                                       "is created again by the files",
                                       step->name, owner));
    return true;
}

static void warn_of_removed_owner(struct nl_plan *plan, const struct nl_step *step) {
    const char *owner = json_string_value(json_object_get(step->after, "owner"));
    if (owner != NULL && json_object_get(step->after, "owner_removed") != NULL) {
        json_array_append_new(plan->warnings,
                              json_sprintf("schedule %s is unchanged, but does not run: its owner, "
                                           "user %s, was removed; name a user in the field owner",
                                           step->name, owner));
    }
}

// Keeps a schedule's current owner and paused state, unless the file sets them.
static bool keep_owner_and_pause(const struct nl_step *step, const struct nl_current *current) {
    Nodelink__V1__SetScheduleRequest *request = step->change->schedule;
    if (request->owner == NULL) {
        request->owner = (void *)nl_message_new(&nodelink__v1__schedule_owner__descriptor);
        if (request->owner == NULL) {
            return false;
        }
        request->owner->keep = true;
        inherit_field(step->after, step->before, "owner");
        inherit_field(step->after, step->before, "owner_removed");
        if (step->before == NULL && current->user[0] != '\0') {
            json_object_set_new(step->after, "owner", json_string(current->user));
        }
    }
    const char *owner = json_string_value(json_object_get(step->before, "owner"));
    if (owner != NULL && nl_user_names_match(owner, request->owner->user) &&
        json_object_get(current->objects[NL_KIND_USER], request->owner->user) == NULL) {
        inherit_field(step->after, step->before, "owner");
    }
    if (request->pause == PAUSE(IF_UNCHANGED)) {
        request->pause = PAUSE(KEEP);
        inherit_field(step->after, step->before, "paused");
    }
    return true;
}

// Both arguments are the fields of a command. Compare nl_spec_same_command.
static bool inherit_secrets(json_t *after, const json_t *before) {
    static const char *const BOUND[] = {"cmd",     "argv",  "script", "env",  "working_dir",
                                        "as_user", "input", "shell",  "login"};
    for (size_t i = 0; i < sizeof BOUND / sizeof *BOUND; i++) {
        const json_t *a = json_object_get(after, BOUND[i]), *b = json_object_get(before, BOUND[i]);
        if (a != b && !json_equal(a, b)) {
            return false;
        }
    }
    if (json_object_get(after, "secrets") == nullptr) {
        inherit_field(after, before, "secrets");
    }
    return true;
}

// The node keeps the secrets of an unchanged command, so their absence in a file is no difference.
static void keep_secrets(const struct nl_step *step, const struct nl_cli *cli) {
    bool is_job = step->kind == NL_KIND_JOB;
    const Nodelink__V1__TaskSpec *spec =
        is_job ? step->change->job->job->spec : step->change->schedule->schedule->plan->spec;
    struct nl_mistakes rules = nl_warnings_begin(cli);
    if (spec == nullptr) {
        return;
    }
    nl_mistakes_silence(&rules, spec->no_warn, spec->n_no_warn);
    if ((rules.silenced & NL_RULE_BIT(NL_RULE_LOST_SECRETS)) == 0 &&
        inherit_secrets(is_job ? step->after : json_object_get(step->after, "spec"),
                        is_job ? step->before : json_object_get(step->before, "spec"))) {
        inherit_secrets(json_object_get(step->after, "verify"),
                        json_object_get(step->before, "verify"));
    }
}

// Asks a node whether a notification target's URL or key has changed, because the client cannot
// read them back. If the node refuses the request, both count as new, and the later validation
// reports the problem with its line number.
static bool mark_new_secrets(const struct nl_step *step, struct nl_current *current) {
    Nodelink__V1__SetNotifyTargetRequest request = *step->change->target;
    bool new_url = request.url.len > 0, new_key = request.key.len > 0;
    ProtobufCMessage *message = NULL;
    request.dry_run = true;
    const struct nl_client_call call = {
        .method = "SetNotifyTarget", .request = &request.base, .repeat = NL_CLIENT_READ};
    if (step->before != NULL && (new_url || new_key)) {
        if (nl_current_call(current, call, &message)) {
            const Nodelink__V1__SetNotifyTargetReply *reply = (const void *)message;
            new_url = reply->url_changed;
            new_key = reply->key_changed;
            nl_rpc_message_free(message);
        } else if (current->error.code != NL_RPC_INVALID_ARGUMENT) {
            return false;
        }
    }
    if (new_url) {
        json_object_set_new(step->after, "url", json_string("(new secret)"));
    }
    if (new_key) {
        json_object_set_new(step->after, "key", json_string("(new secret)"));
    }
    return true;
}

// Adds the cluster's defaults to the planned schedule, so that the diff shows them. If the cluster
// keeps a schedule that was stored without them, adds its warning from nl_schedule_warning.
static void add_cluster_defaults(struct nl_plan *plan, struct nl_step *step,
                                 const struct nl_current *current) {
    const Nodelink__V1__Schedule *schedule = step->change->schedule->schedule;
    const char *warning = NULL;
    if (schedule->plan->spec->job[0] == '\0' &&
        json_equal(step->after, json_object_get(current->shown_schedules, step->name))) {
        json_decref(step->after);
        step->after = json_deep_copy(step->before);
    }
    if (nl_json_plan_as_stored(step->after, schedule->plan, step->before)) {
        warning = json_string_value(json_object_get(current->unsafe_schedules, step->name));
    }
    if (warning != NULL) {
        json_array_append_new(plan->warnings, json_sprintf("schedule %s: %s", step->name, warning));
    }
}

// Returns the stored name of the existing object that matches `name`, or `name` itself if there is
// none.
static const char *find_stored_name(const struct nl_current *current, enum nl_kind kind,
                                    const char *name) {
    json_t *objects = current->objects[kind], *value;
    const char *key;
    if (kind == NL_KIND_USER && nl_is_email_address(name) &&
        json_object_get(objects, name) == NULL) {
        json_object_foreach(objects, key, value) {
            if (nl_user_names_match(key, name)) {
                return key;
            }
        }
    }
    return name;
}

static bool is_declared(const struct nl_files *files, const struct nl_current *current,
                        enum nl_kind kind, const char *name) {
    json_t *value;
    const char *key;
    if (json_object_get(files->names[kind], name) != NULL) {
        return true;
    }
    if (kind != NL_KIND_USER || !nl_is_email_address(name)) {
        return false;
    }
    json_object_foreach(files->names[kind], key, value) {
        if (nl_user_names_match(key, name) &&
            strcmp(find_stored_name(current, kind, key), name) == 0) {
            return true;
        }
    }
    return false;
}

// Rejects two spellings of the same e-mail address, because one user would overwrite the other.
// They are allowed if both users already exist.
static bool is_declared_once(const struct nl_declared *user, const struct nl_files *files,
                             struct nl_current *current) {
    json_t *value;
    const char *key;
    if (user->kind != NL_KIND_USER || !nl_is_email_address(user->name) ||
        json_object_get(current->objects[NL_KIND_USER], user->name) != NULL) {
        return true;
    }
    json_object_foreach(files->names[NL_KIND_USER], key, value) {
        if (nl_user_names_match(key, user->name) && strcmp(key, user->name) != 0) {
            current->error = (struct nl_client_error){.code = NL_RPC_INVALID_ARGUMENT};
            nl_text_format(current->error.text, sizeof current->error.text,
                           "%.100s:%zu: user %.64s is also defined as %.64s; remove one of them",
                           user->file, nl_declared_line(user, "name"), user->name, key);
            return false;
        }
    }
    return true;
}

static bool plan_declared_object(struct nl_plan *plan, const struct nl_declared *object,
                                 const struct nl_files *files, struct nl_current *current) {
    struct nl_step *step = &plan->steps[plan->n++];
    const char *name = find_stored_name(current, object->kind, object->name);
    *step = (struct nl_step){
        .kind = object->kind,
        .name = name,
        .declared = object,
        .before = json_incref(json_object_get(current->objects[object->kind], name)),
        .after = nl_definition_of_change(object->kind, object->change),
        .change = object->change};
    if (step->after == NULL ||
        (step->kind == NL_KIND_SCHEDULE &&
         (!restore_owner(plan, step, files, current) || !keep_owner_and_pause(step, current)))) {
        return nl_current_no_memory(current);
    }
    if (name != object->name) {
        inherit_field(step->after, step->before, "name");
    }
    if (step->kind == NL_KIND_TARGET && !mark_new_secrets(step, current)) {
        return false;
    }
    if (step->kind == NL_KIND_SCHEDULE) {
        add_cluster_defaults(plan, step, current);
    }
    if (step->kind == NL_KIND_JOB || step->kind == NL_KIND_SCHEDULE) {
        keep_secrets(step, current->cli);
    }
    if (json_equal(step->before, step->after)) {
        warn_of_removed_owner(plan, step);
        json_decref(step->before);
        json_decref(step->after);
        plan->n--;
        plan->unchanged++;
    } else if (json_is_true(json_object_get(step->before, "sso"))) {
        json_array_append_new(plan->warnings,
                              json_sprintf("user %s was created by single sign-on; from now on its "
                                           "roles come from the files, not from group mappings",
                                           step->name));
    }
    return true;
}

static bool is_owned_by(const json_t *schedule, const char *user) {
    const char *owner = json_string_value(json_object_get(schedule, "owner"));
    return owner != NULL && nl_user_names_match(owner, user) &&
           json_object_get(schedule, "owner_removed") == NULL;
}

// Returns true if the files make `user` the owner of a schedule that the user does not own yet.
// With `only_new`, only schedules that do not exist yet count.
static bool gains_schedule(const char *user, bool only_new, const struct nl_files *files,
                           const struct nl_current *current) {
    for (size_t i = 0; i < files->n; i++) {
        const Nodelink__V1__SetScheduleRequest *request = files->objects[i].change->schedule;
        if (request == NULL || request->owner == NULL ||
            !nl_user_names_match(request->owner->user, user)) {
            continue;
        }
        const json_t *stored =
            json_object_get(current->objects[NL_KIND_SCHEDULE], files->objects[i].name);
        if (stored == NULL || (!only_new && !is_owned_by(stored, user))) {
            return true;
        }
    }
    return false;
}

// Plans a single sign-on user. The identity provider maintains such a user, so the files can only
// create it, and only together with a schedule that it owns. Applying old files therefore does not
// restore a removed user.
static bool add_sso_user(struct nl_plan *plan, const struct nl_declared *user,
                         const struct nl_files *files, struct nl_current *current) {
    const char *name = find_stored_name(current, NL_KIND_USER, user->name);
    bool exists = json_object_get(current->objects[NL_KIND_USER], name) != NULL;
    if (!exists && gains_schedule(name, true, files, current)) {
        return is_declared_once(user, files, current) &&
               plan_declared_object(plan, user, files, current);
    }
    json_t *declared = nl_definition_of_change(NL_KIND_USER, user->change);
    const json_t *stored = json_object_get(current->sso_users, name);
    const json_t *identity = json_object_get(declared, "identity");
    const json_t *linked = json_object_get(current->identities, name);
    bool is_other = identity != NULL && linked != NULL && !json_equal(identity, linked);
    bool same = json_equal(declared, stored) != 0;
    json_decref(declared);
    if (is_other && gains_schedule(name, false, files, current)) {
        current->error = (struct nl_client_error){.code = NL_RPC_INVALID_ARGUMENT};
        nl_text_format(
            current->error.text, sizeof current->error.text,
            "%.100s:%zu: user %.64s is linked to another identity in this cluster; correct "
            "the identity, or give the user's schedules another owner",
            user->file, nl_declared_line(user, "identity"), name);
        return false;
    }
    if (!same) {
        json_array_append_new(
            plan->warnings,
            json_sprintf("user %s is skipped: %s", name,
                         exists ? "it exists, and sso_groups and identity apply only to a new user"
                                : "a single sign-on user is created only with a new schedule"));
    }
    plan->unchanged += same;
    return true;
}

// Returns what the command needs that files never contain, or NULL.
static const char *find_missing_part(const Nodelink__V1__TaskSpec *spec) {
    if (spec != NULL && spec->secrets != NULL && spec->secrets->sealed.len == 0) {
        return "the values of its secrets";
    }
    if (spec != NULL && spec->input && spec->upload[0] == '\0') {
        return "its uploaded script";
    }
    return NULL;
}

// Returns the job with this name if only the files have it, or else NULL.
static const Nodelink__V1__JobSet *find_new_job(const char *name, const struct nl_current *current,
                                                const struct nl_files *files) {
    if (name[0] == '\0' || json_object_get(current->objects[NL_KIND_JOB], name) != NULL) {
        return NULL;
    }
    const json_t *index = json_object_get(files->names[NL_KIND_JOB], name);
    return index != NULL ? files->objects[json_integer_value(index)].change->job->job : NULL;
}

// Returns whether a job or schedule runs a new job, or a step, whose secrets the files lack.
static bool uses_skipped_job(const struct nl_declared *object, const struct nl_current *current,
                             const struct nl_files *files) {
    const Nodelink__V1__JobSet *job =
        object->kind == NL_KIND_JOB
            ? object->change->job->job
            : find_new_job(object->change->schedule->schedule->plan->spec->job, current, files);
    for (size_t i = 0; job != NULL && job->rollout != NULL && i < job->rollout->n_steps; i++) {
        const Nodelink__V1__JobSet *step = find_new_job(job->rollout->steps[i], current, files);
        if (step != NULL && find_missing_part(step->spec) != NULL) {
            return true;
        }
    }
    return job != NULL && find_missing_part(job->spec) != NULL;
}

// Returns true if the object is a new job or schedule that only `job set` or `schedule add` can
// create, and the plan skips those.
static bool skip_if_incomplete(struct nl_plan *plan, const struct nl_declared *object,
                               const struct nl_files *files, const struct nl_current *current) {
    bool is_job = object->kind == NL_KIND_JOB;
    if ((!is_job && object->kind != NL_KIND_SCHEDULE) ||
        json_object_get(current->objects[object->kind], object->name) != NULL) {
        return false;
    }
    const Nodelink__V1__TaskSpec *specs[3] = {0};
    if (is_job) {
        specs[0] = object->change->job->job->spec;
    } else {
        const Nodelink__V1__RunPlan *run = object->change->schedule->schedule->plan;
        specs[0] = run->spec;
        specs[1] = run->verify;
        specs[2] = run->check;
    }
    const char *missing = NULL, *adder = is_job ? "job set" : "schedule add";
    for (size_t i = 0; missing == NULL && i < sizeof specs / sizeof *specs; i++) {
        missing = find_missing_part(specs[i]);
    }
    if (missing == NULL && plan->skips_incomplete && uses_skipped_job(object, current, files)) {
        missing = "the secrets of a job that it runs";
        adder = "job set";
    }
    if (missing == NULL || !plan->skips_incomplete) {
        plan->has_incomplete = plan->has_incomplete || missing != NULL;
        return false;
    }
    json_array_append_new(
        plan->warnings,
        json_sprintf("%s %s is skipped, because the files lack %s; use "
                     "nodelink %s, then apply again",
                     NL_KIND_INFO[object->kind].name, object->name, missing, adder));
    return true;
}

// Plans the declared objects of one kind. Single sign-on users are created after the group
// mappings, because their roles come from those.
static bool plan_objects_of_kind(struct nl_plan *plan, enum nl_kind kind,
                                 const struct nl_files *files, struct nl_current *current) {
    bool ok = true;
    for (size_t i = 0; ok && i < files->n; i++) {
        const struct nl_declared *object = &files->objects[i];
        if (object->kind == kind && !nl_is_sso_user_change(object->change) &&
            !skip_if_incomplete(plan, object, files, current)) {
            ok = is_declared_once(object, files, current) &&
                 plan_declared_object(plan, object, files, current);
        }
    }
    for (size_t i = 0; ok && kind == NL_KIND_MAPPING && i < files->n; i++) {
        ok = !nl_is_sso_user_change(files->objects[i].change) ||
             add_sso_user(plan, &files->objects[i], files, current);
    }
    return ok;
}

// ---- objects that are not in the files ---------------------------------------

static bool is_owned_by_other_user(const json_t *definition, const struct nl_current *current) {
    const char *owner = json_string_value(json_object_get(definition, "owner"));
    return strcmp(nl_message_text(owner), current->user) != 0;
}

static bool add_removals(struct nl_plan *plan, enum nl_kind kind, const struct nl_files *files,
                         struct nl_current *current) {
    const char *name, *list = NL_KIND_INFO[kind].list;
    json_t *definition;
    size_t kept = 0;
    json_object_foreach(current->objects[kind], name, definition) {
        if (nl_is_automatic(kind, definition) || is_declared(files, current, kind, name)) {
            continue;
        }
        if (files->names[kind] == NULL || (kind == NL_KIND_SCHEDULE && !current->is_admin &&
                                           is_owned_by_other_user(definition, current))) {
            kept++;
            continue;
        }
        struct nl_step *step = &plan->steps[plan->n++];
        *step = (struct nl_step){.kind = kind,
                                 .name = name,
                                 .before = json_incref(definition),
                                 .change = nl_definition_removal(kind, name)};
        if (step->change == NULL) {
            return nl_current_no_memory(current);
        }
    }
    if (kept > 0) {
        json_array_append_new(
            plan->warnings,
            files->names[kind] == NULL
                ? json_sprintf(
                      "%s are not pruned (the cluster has %zu), because no file has a list "
                      "of them; '%s: []' removes them all",
                      list, kept, list)
                : json_sprintf("schedules of other users are not pruned (%zu are not in the "
                               "files); only an administrator can prune them",
                               kept));
    }
    return true;
}

// ---- the plan ----------------------------------------------------------------

// Reads the cluster's objects of each kind in the files. With --prune, also reads the other kinds,
// but only to warn that they are not pruned.
static bool read_current_objects(const struct nl_files *files, struct nl_current *current,
                                 bool prune, size_t *ret_count) {
    for (int kind = 0; kind < NL_KINDS; kind++) {
        bool needed = files->names[kind] != NULL;
        if ((needed || (prune && current->is_admin)) &&
            !nl_current_read(current, (enum nl_kind)kind)) {
            return false;
        }
        *ret_count += json_object_size(current->objects[kind]);
    }
    return true;
}

// Jobs and targets are saved in the order of this rank. A notification target can run a job,
// another job can notify that target, and either job can be a step.
static int rank_of(const struct nl_step *step) {
    const json_t *definition = step->declared != NULL ? step->after : step->before;
    if (step->kind == NL_KIND_TARGET) {
        return 1;
    }
    if (json_object_get(definition, "steps") != NULL) {
        return 3;
    }
    return json_object_get(definition, "notify") != NULL ? 2 : 0;
}

static bool is_ranked(const struct nl_step *step) {
    return step->kind == NL_KIND_JOB || step->kind == NL_KIND_TARGET;
}

// Returns true if `step` must move after `next`. Objects are removed in the reverse order.
static bool is_out_of_order(const struct nl_step *step, const struct nl_step *next) {
    if (!is_ranked(step) || !is_ranked(next) ||
        (step->declared != NULL) != (next->declared != NULL)) {
        return false;
    }
    return step->declared != NULL ? rank_of(step) > rank_of(next) : rank_of(step) < rank_of(next);
}

static void order_jobs(struct nl_plan *plan) {
    for (size_t i = 1; i < plan->n; i++) {
        for (size_t k = i; k > 0 && is_out_of_order(&plan->steps[k - 1], &plan->steps[k]); k--) {
            struct nl_step step = plan->steps[k];
            plan->steps[k] = plan->steps[k - 1];
            plan->steps[k - 1] = step;
        }
    }
}

bool nl_plan_make(struct nl_plan *plan, const struct nl_files *files, struct nl_current *current,
                  bool prune) {
    size_t existing = 0;
    if (!read_current_objects(files, current, prune, &existing)) {
        return false;
    }
    plan->steps = calloc(files->n + existing + 1, sizeof *plan->steps);
    plan->warnings = json_array();
    plan->effects = json_array();
    bool ok = (plan->steps != NULL && plan->warnings != NULL && plan->effects != NULL) ||
              nl_current_no_memory(current);
    nl_files_warn_of_skipped(files, plan->warnings);
    // An object is created before those that refer to it, and removed after them.
    for (int kind = 0; ok && kind < NL_KINDS; kind++) {
        ok = plan_objects_of_kind(plan, (enum nl_kind)kind, files, current);
    }
    for (int kind = NL_KINDS - 1; ok && prune && kind >= 0; kind--) {
        ok = add_removals(plan, (enum nl_kind)kind, files, current);
    }
    if (ok) {
        order_jobs(plan);
    }
    return ok;
}
