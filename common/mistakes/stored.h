// Finds the mistakes that keep a stored group, job or schedule from starting work. Such an object
// was saved by a version that only warned. It can still be edited, and only its own `no_warn` lets
// it start, so a user who may only run a job cannot override a rule. Pure; any thread.
#ifndef NODELINK_COMMON_MISTAKES_STORED_H
#define NODELINK_COMMON_MISTAKES_STORED_H

#include <nodelink/v1/command.pb-c.h>

#include "common/mistakes/mistakes.h"
#include "common/selector/selector.h"

// The work does no damage despite these rules, and stopping it could.
static constexpr uint64_t NL_STORED_HARMLESS =
    NL_RULE_BIT(NL_RULE_IGNORED_TIMEZONE) | NL_RULE_BIT(NL_RULE_NO_EFFECT) |
    NL_RULE_BIT(NL_RULE_SOFT_REBOOT) | NL_RULE_BIT(NL_RULE_FORCED_REBOOT);

// What the check reads from the cluster. The lookups return NULL for an unknown name.
struct nl_stored_view {
    const void *user;
    const Nodelink__V1__GroupSet *(*group)(const void *user, const char *name);
    const Nodelink__V1__JobSet *(*job)(const void *user, const char *name);
    bool (*has_agent)(const void *user, const char *id);
    // The hosts that the work may reach. One without an id is skipped.
    size_t n_hosts;
    struct nl_selector_agent (*host)(const void *user, size_t index);
    bool ids_only;  // `host` gives no labels, so every host counts as selected
};

enum { NL_STORED_SELECTOR_SIZE = 1024, NL_STORED_REFUSAL_SIZE = 512 };

// It borrows from the object.
struct nl_stored {
    const char *kind, *name, *selector;
    const Nodelink__V1__TaskSpec *spec;  // NULL for a group
    const Nodelink__V1__RunPlan *rules;  // or NULL
    struct nl_mistakes found;
    char corrected[NL_STORED_SELECTOR_SIZE];  // the selector without its mistakes; or empty
};

// Takes a GroupSet, JobSet or Schedule, and checks nothing.
struct nl_stored nl_stored_describe(const ProtobufCMessage *definition);
// Checks such an object, and then the groups, the job and the steps that it uses.
// Returns whether it must not start. *ret then describes the first object with a mistake.
bool nl_stored_is_refused(const struct nl_stored_view *view, const ProtobufCMessage *definition,
                          struct nl_stored *ret);
// The same for the groups in a selector, except for the rules in `silenced`.
bool nl_stored_group_is_refused(const struct nl_stored_view *view, const char *selector,
                                uint64_t silenced, struct nl_stored *ret);
// A job with steps has no field `no_warn`.
bool nl_stored_takes_no_warn(const struct nl_stored *stored);
// Writes the error message for a refused object.
void nl_stored_refusal(const struct nl_stored *stored, char out[NL_STORED_REFUSAL_SIZE]);

#endif
