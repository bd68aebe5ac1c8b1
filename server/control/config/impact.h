// Compares the configuration before and after a sequence of changes, and describes what their text
// does not show. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_IMPACT_H
#define NODELINK_SERVER_CONTROL_CONFIG_IMPACT_H

#include "common/json/definition.h"
#include "server/control/config/host_sets.h"

enum { NL_IMPACT_TEXT_SIZE = 640 };

struct nl_impact {
    const struct nl_state *before, *after;
    struct nl_host_sets hosts_before, hosts_after;
    // The text continues "KIND NAME ". A warning is about something that breaks or is lost.
    // NL_ENOMEM.
    int (*note)(void *user, bool warning, enum nl_kind kind, const char *name, const char *text);
    void *user;
};

// Each of these is about one object of impact->after. NL_ENOMEM.

// The hosts that a schedule gains or loses, and whether it can still run. `changed`: the schedule
// itself was saved, and has passed the checks for that.
int nl_impact_on_schedule(struct nl_impact *impact, const Nodelink__V1__ScheduleRecord *record,
                          bool changed);
// The hosts on which an existing job may newly run, or may no longer run.
int nl_impact_on_job(struct nl_impact *impact, const Nodelink__V1__JobSet *job);
// The permissions that a user, or the members of a mapped group, gain.
int nl_impact_on_rights(const struct nl_impact *impact, const Nodelink__V1__AccessRecord *record);

// The stored secrets that are deleted by the change or removal of this object. NL_ENOMEM.
int nl_impact_on_secrets(const struct nl_impact *impact, enum nl_kind kind, const char *name);

#endif
