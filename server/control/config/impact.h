// Compares the configuration before and after a sequence of changes, and describes the indirect
// effects, such as hosts that a schedule gains. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_IMPACT_H
#define NODELINK_SERVER_CONTROL_CONFIG_IMPACT_H

#include "common/json/definition.h"
#include "common/mistakes/mistakes.h"
#include "server/control/config/host_sets.h"

enum { NL_IMPACT_TEXT_SIZE = 640, NL_IMPACT_NAMES_SHOWN = 10, NL_IMPACT_DIFFERENCES = 256 };

struct nl_impact_names {
    char *first[NL_IMPACT_NAMES_SHOWN];
    size_t n;  // also counts the others
};

// The hosts that are in one set but not in another. The sets are identified by their digests.
struct nl_host_difference {
    uint64_t of, other;
    struct nl_impact_names names;
};

struct nl_impact {
    const struct nl_state *before, *after;
    struct nl_host_sets hosts_before, hosts_after;
    struct nl_host_difference differences[NL_IMPACT_DIFFERENCES];  // a cache; initially zero
    // Receives one effect. `text` is the rest of a sentence that starts with "KIND NAME ".
    // `is_problem` means that something fails or is lost. May return NL_ENOMEM.
    int (*note)(void *user, bool is_problem, enum nl_kind kind, const char *name, const char *text);
    // The same for an effect that is probably not intended.
    int (*mistake)(void *user, enum nl_mistake_rule rule, enum nl_mistake_level level,
                   enum nl_kind kind, const char *name, const char *text, const char *fix);
    void *user;
};

// Each function below reports the effects on one object of impact->after, and may return NL_ENOMEM.
// The first two return 1, and report nothing, if they need more time. Repeat the call then.

// Reports the hosts that a schedule gains or loses, and whether it can still run. `changed` means
// that the schedule itself was saved and has passed validation.
int nl_impact_on_schedule(struct nl_impact *impact, const Nodelink__V1__ScheduleRecord *record,
                          bool changed);
// Reports the hosts that an existing job gains or loses, and the implied rules that it loses.
int nl_impact_on_job(struct nl_impact *impact, const Nodelink__V1__JobSet *job);
// Reports the permissions gained by a user, or by the members of an identity provider's group.
int nl_impact_on_rights(const struct nl_impact *impact, const Nodelink__V1__AccessRecord *record);

// Reports the stored secrets that the change deletes, and a new verify
// command that has no copy of them. May return NL_ENOMEM.
int nl_impact_on_secrets(const struct nl_impact *impact, const Nodelink__V1__ConfigChange *c);
// Returns whether the change replaces a job or schedule whose command has secrets.
bool nl_change_replaces_secrets(const struct nl_state *state, const Nodelink__V1__ConfigChange *c);

#endif
