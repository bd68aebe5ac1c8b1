#include "cluster/state/edits.h"

#include "cluster/state/internal.h"
#include "cluster/state/notify.h"
#include "cluster/state/users.h"
#include "common/proto/revision.h"

#define BODY(name) NODELINK__V1__COMMAND__BODY_##name

static const void *find_user(const struct nl_state *state, const char *name) {
    bool ambiguous;
    return nl_state_find_user(state, name, &ambiguous);
}

static const void *find_mapping(const struct nl_state *state, const char *group) {
    const Nodelink__V1__AccessRecord *record = nl_state_access(state, NL_ACCESS_MAPPING, group);
    return record != NULL ? record->mapping : NULL;
}

static const void *find_edited_object(const struct nl_state *state,
                                      const Nodelink__V1__Command *c) {
    switch (c->body_case) {
        case BODY(GROUP_SET):
            return nl_state_group(state, c->group_set->name);
        case BODY(JOB_SET):
            return nl_state_job(state, c->job_set->name);
        case BODY(NOTIFY_TARGET_SET):
            return c->notify_target_set->target != NULL
                       ? nl_state_target(state, c->notify_target_set->target->name)
                       : NULL;
        case BODY(ROLE_SET):
            return c->role_set->role != NULL ? nl_state_role(state, c->role_set->role->name) : NULL;
        case BODY(USER_SET):
            return c->user_set->user != NULL ? find_user(state, c->user_set->user->name) : NULL;
        case BODY(USER_INVITE):
            return find_user(state, c->user_invite->user);
        case BODY(GROUP_MAPPING_SET):
            return c->group_mapping_set->mapping != NULL
                       ? find_mapping(state, c->group_mapping_set->mapping->group)
                       : NULL;
        case BODY(SCHEDULE_SET):
            return c->schedule_set->schedule != NULL
                       ? nl_state_schedule(state, c->schedule_set->schedule->name)
                       : NULL;
        case BODY(SCHEDULE_CHANGE):
            return nl_state_schedule(state, c->schedule_change->name);
        default:
            return NULL;
    }
}

const ProtobufCMessage *nl_state_edited(const struct nl_state *state,
                                        const Nodelink__V1__Command *command) {
    return find_edited_object(state, command);
}

bool nl_state_revision_ok(const struct nl_state *state, const Nodelink__V1__Command *command) {
    char revision[NL_REVISION_SIZE];
    if (command->if_revision[0] == '\0' || command->rules < NL_STATE_RULES_PLANS) {
        return true;
    }
    nl_revision(nl_state_edited(state, command), revision);
    return strcmp(revision, command->if_revision) == 0;
}

bool nl_schedule_keep_hold(const struct nl_state *state, const Nodelink__V1__ScheduleSet *m,
                           const Nodelink__V1__ScheduleRecord *old,
                           Nodelink__V1__ScheduleRecord *record) {
    if (old == NULL || !old->held || !nl_state_has_plans(state)) {
        return false;
    }
    record->paused = record->held = true;
    record->paused_after_hold =
        m->pause == NODELINK__V1__SCHEDULE_SET__PAUSE__PAUSE ||
        (m->pause != NODELINK__V1__SCHEDULE_SET__PAUSE__RESUME && old->paused_after_hold);
    return true;
}
