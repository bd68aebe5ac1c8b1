#include "server/control/config/edit_report.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/edits.h"
#include "cluster/state/rights.h"
#include "common/base/err.h"
#include "common/json/changes.h"
#include "common/mistakes/mistakes.h"
#include "common/proto/messages.h"
#include "server/control/config/restrictions.h"

#define BODY(name) NODELINK__V1__COMMAND__BODY_##name
#define KIND(name) NODELINK__V1__NOTIFY_TARGET__KIND__##name
#define PAUSE(name) NODELINK__V1__SCHEDULE_SET__PAUSE__##name
#define VERB(name) NODELINK__V1__SCHEDULE_CHANGE__VERB__##name

typedef Nodelink__V1__Command Command;
typedef Nodelink__V1__EditReport Report;
typedef Nodelink__V1__ScheduleRecord Schedule;
typedef Nodelink__V1__TaskSpec Spec;

enum { NOTES_MAX = 2 };

// ---- the record after the command --------------------------------------------

union storage {
    Nodelink__V1__User user;
    Nodelink__V1__NotifyTargetRecord target;
    Schedule schedule;
};

static const void *user_after_command(const Nodelink__V1__User *old, char *name, char **roles,
                                      size_t n_roles, Nodelink__V1__User *ret) {
    nodelink__v1__user__init(ret);
    ret->name = old != NULL ? old->name : name;
    ret->roles = roles;
    ret->n_roles = n_roles;
    return ret;
}

static const void *schedule_after_command(const struct nl_state *state, const Command *c,
                                          const Schedule *old, Schedule *ret) {
    if (c->body_case == BODY(SCHEDULE_CHANGE)) {
        if (old == NULL) {
            return NULL;
        }
        *ret = *old;
        if (c->schedule_change->verb == VERB(PAUSE) || c->schedule_change->verb == VERB(RESUME)) {
            ret->paused = c->schedule_change->verb == VERB(PAUSE);
        }
        return ret;
    }
    const Nodelink__V1__ScheduleSet *m = c->schedule_set;
    bool keeps = m->pause == PAUSE(KEEP) && old != NULL;
    nodelink__v1__schedule_record__init(ret);
    ret->schedule = m->schedule;
    ret->owner_removed = nl_owner_was_removed(state, m->schedule->plan->spec);
    if (!nl_schedule_keep_hold(state, m, old, ret)) {
        ret->paused = m->pause == PAUSE(PAUSE) || (keeps && old->paused);
        ret->held = keeps && old->held;
    }
    return ret;
}

// Returns the record that the command would store, or NULL if the command removes an object or sets
// no definition.
static const void *record_after_command(const struct nl_state *state, const Command *c,
                                        const void *old, union storage *storage,
                                        enum nl_kind *ret_kind) {
    switch (c->body_case) {
        case BODY(GROUP_SET):
            *ret_kind = NL_KIND_GROUP;
            return c->group_set->selection[0] != '\0' ? c->group_set : NULL;
        case BODY(JOB_SET):
            *ret_kind = NL_KIND_JOB;
            return c->job_set->spec != NULL ? c->job_set : NULL;
        case BODY(NOTIFY_TARGET_SET):
            *ret_kind = NL_KIND_TARGET;
            nodelink__v1__notify_target_record__init(&storage->target);
            storage->target.target = c->notify_target_set->target;
            return &storage->target;
        case BODY(ROLE_SET):
            *ret_kind = NL_KIND_ROLE;
            return c->role_set->role;
        case BODY(USER_SET):
            *ret_kind = NL_KIND_USER;
            if (c->user_set->restore_sso && old != NULL) {
                return old;  // restoring never changes an existing user
            }
            return user_after_command(old, c->user_set->user->name, c->user_set->user->roles,
                                      c->user_set->user->n_roles, &storage->user);
        case BODY(USER_INVITE):
            *ret_kind = NL_KIND_USER;
            return c->user_invite->n_roles > 0
                       ? user_after_command(old, c->user_invite->user, c->user_invite->roles,
                                            c->user_invite->n_roles, &storage->user)
                       : NULL;
        case BODY(GROUP_MAPPING_SET):
            *ret_kind = NL_KIND_MAPPING;
            return c->group_mapping_set->mapping->n_roles > 0 ? c->group_mapping_set->mapping
                                                              : NULL;
        case BODY(SCHEDULE_SET):
        case BODY(SCHEDULE_CHANGE):
            *ret_kind = NL_KIND_SCHEDULE;
            return schedule_after_command(state, c, old, &storage->schedule);
        default:
            return NULL;
    }
}

// ---- secrets -----------------------------------------------------------------

// Reports a change if the encrypted secrets differ. Encrypting the same values again produces
// different bytes, so that also counts as a change.
static int compare_secrets(Report *report, const char *field, const Spec *old, const Spec *now) {
    if (old == NULL || old->secrets == NULL || now == NULL || now->secrets == NULL) {
        return NL_OK;  // the list of secret names already shows the change
    }
    const ProtobufCBinaryData *a = &old->secrets->sealed, *b = &now->secrets->sealed;
    bool same = a->len == b->len && (a->len == 0 || memcmp(a->data, b->data, a->len) == 0);
    return same ? NL_OK : nl_report_add_secret(report, field);
}

static int compare_sealed(Report *report, enum nl_kind kind, const void *old, const void *now) {
    if (kind == NL_KIND_JOB) {
        const Nodelink__V1__JobSet *a = old, *b = now;
        int rv = compare_secrets(report, "secrets", a->spec, b->spec);
        return rv == NL_OK && a->rollout != NULL && b->rollout != NULL
                   ? compare_secrets(report, "verify.secrets", a->rollout->verify,
                                     b->rollout->verify)
                   : rv;
    }
    if (kind != NL_KIND_SCHEDULE) {
        return NL_OK;
    }
    const Nodelink__V1__RunPlan *a = ((const Schedule *)old)->schedule->plan;
    const Nodelink__V1__RunPlan *b = ((const Schedule *)now)->schedule->plan;
    int rv = compare_secrets(report, "spec.secrets", a->spec, b->spec);
    rv = rv == NL_OK ? compare_secrets(report, "check.secrets", a->check, b->check) : rv;
    return rv == NL_OK ? compare_secrets(report, "verify.secrets", a->verify, b->verify) : rv;
}

// A notification target's definition omits its secret URL and key. If changing the target's kind
// deletes them, this adds placeholders to the old definition so that the report shows the deletion.
static bool add_deleted_secrets(json_t *before, const Nodelink__V1__NotifyTargetRecord *old,
                                const Nodelink__V1__NotifyTargetRecord *now) {
    bool url = old->target->kind != KIND(JOB) && now->target->kind == KIND(JOB);
    bool key = old->target->kind == KIND(WEBHOOK) && now->target->kind != KIND(WEBHOOK);
    return (!url || json_object_set_new(before, "url", json_string("(secret)")) == 0) &&
           (!key || json_object_set_new(before, "key", json_string("(secret)")) == 0);
}

// ---- the report --------------------------------------------------------------

bool nl_edit_report_add_note(Report *report, const char *fmt, ...) {
    char **notes = reallocarray((void *)report->notes, report->n_notes + 1, sizeof *notes);
    if (notes == NULL) {
        return false;
    }
    report->notes = notes;
    va_list args;
    va_start(args, fmt);
    bool ok = vasprintf(&notes[report->n_notes], fmt, args) >= 0;
    va_end(args);
    report->n_notes += ok;
    return ok;
}

bool nl_edit_report_add_problem(Report *report, const char *text) {
    if (nl_mistake_is_named_in(text)) {
        return nl_edit_report_add_note(report, "Warning: %s", text);
    }
    return nl_edit_report_add_note(report, "Note: %s", text);
}

static int add_notes(Report *report, enum nl_kind kind, const void *now) {
    const Nodelink__V1__Role *role = kind == NL_KIND_ROLE ? now : NULL;
    const Schedule *schedule = kind == NL_KIND_SCHEDULE ? now : NULL;
    const char *notes[NOTES_MAX];
    size_t n = 0;
    if (role != NULL && role->n_labels == 0) {
        notes[n++] = "It applies to all hosts.";
    }
    if (role != NULL && nl_role_has_verb(role, "run") && role->n_jobs + role->n_argv == 0) {
        notes[n++] = "It allows all commands.";
    }
    if (schedule != NULL && schedule->paused) {
        notes[n++] = schedule->held ? "It stays on hold." : "It is paused.";
    }
    report->notes = calloc(NOTES_MAX, sizeof(char *));
    for (size_t i = 0; report->notes != NULL && i < n; i++) {
        report->notes[i] = strdup(notes[i]);
        if (report->notes[i] == NULL) {
            return NL_ENOMEM;
        }
        report->n_notes++;
    }
    return report->notes != NULL ? NL_OK : NL_ENOMEM;
}

static int compare_definitions(Report *report, enum nl_kind kind, const void *old,
                               const void *now) {
    json_t *before = old != NULL ? nl_definition(kind, old) : json_object();
    json_t *after = nl_definition(kind, now);
    bool ok = before != NULL && after != NULL &&
              (kind != NL_KIND_TARGET || old == NULL || add_deleted_secrets(before, old, now));
    int rv = ok ? nl_report_compare(report, before, after) : NL_ENOMEM;
    json_decref(before);
    json_decref(after);
    report->existed = old != NULL;
    return rv == NL_OK && old != NULL ? compare_sealed(report, kind, old, now) : rv;
}

int nl_edit_report_make(const struct nl_state *state, const Command *command,
                        const char *const *new_secrets, struct nl_edit_report *ret) {
    const ProtobufCMessage *old = nl_state_edited(state, command);
    struct nl_schedule_view view;
    union storage storage;
    if (old != NULL && old->descriptor == &nodelink__v1__schedule_record__descriptor) {
        nl_state_schedule_view(state, (const void *)old, &view);
        old = &view.record.base;
    }
    const ProtobufCMessage *now = record_after_command(state, command, old, &storage, &ret->kind);
    if (now == NULL) {
        return NL_OK;
    }
    ret->name = nl_definition_name(ret->kind, now);
    ret->report = (void *)nl_message_new(&nodelink__v1__edit_report__descriptor);
    int rv =
        ret->report != NULL ? compare_definitions(ret->report, ret->kind, old, now) : NL_ENOMEM;
    for (; rv == NL_OK && new_secrets != NULL && *new_secrets != NULL; new_secrets++) {
        rv = nl_report_add_secret(ret->report, *new_secrets);
    }
    return rv == NL_OK ? add_notes(ret->report, ret->kind, now) : rv;
}
