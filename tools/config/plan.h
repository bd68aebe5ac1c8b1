// Computes the changes that make a cluster match the configuration files.
#ifndef NODELINK_TOOLS_CONFIG_PLAN_H
#define NODELINK_TOOLS_CONFIG_PLAN_H

#include "tools/config/current.h"
#include "tools/config/files.h"

enum nl_step_result { NL_STEP_NOT_APPLIED, NL_STEP_APPLIED, NL_STEP_UNKNOWN };

struct nl_step {
    enum nl_kind kind;
    const char *name;
    const struct nl_declared *declared;  // NULL if the step removes an object
    json_t *before, *after;              // owned definitions; NULL: no such object
    Nodelink__V1__ConfigChange *change;  // owned if the step is a removal, otherwise borrowed
    enum nl_step_result result;
};

// Zero-initialize this struct, and close it even after an error. It points into the files and
// `current`, which must outlive it.
struct nl_plan {
    struct nl_step *steps;  // in the order in which they are applied
    size_t n, unchanged;
    bool skips_incomplete;  // input: leave out new schedules that lack their secrets or script
    bool has_incomplete;    // the steps include such a schedule
    json_t *warnings;       // an array of strings
    json_t *effects;        // array of {kind, name, text}, filled when a node validates the changes
};
// Reads the cluster's objects of the kinds in the files, and plans the differences. On failure,
// returns false and sets current->error.
bool nl_plan_make(struct nl_plan *plan, const struct nl_files *files, struct nl_current *current,
                  bool prune);
void nl_plan_close(struct nl_plan *plan);

#endif
