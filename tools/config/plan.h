// The changes that make a cluster match the files.
#ifndef NODELINK_TOOLS_CONFIG_PLAN_H
#define NODELINK_TOOLS_CONFIG_PLAN_H

#include "tools/config/current.h"
#include "tools/config/files.h"

enum nl_step_result { NL_STEP_NOT_APPLIED, NL_STEP_APPLIED, NL_STEP_FAILED, NL_STEP_UNKNOWN };

struct nl_step {
    enum nl_kind kind;
    const char *name;
    const struct nl_declared *declared;  // NULL: a removal
    json_t *before, *after;              // definitions, owned; NULL: it does not exist
    Nodelink__V1__ConfigChange *change;  // owned only by a removal
    enum nl_step_result result;
};

// Starts zeroed, and is closed in every case. Borrows from the files and from `current`.
struct nl_plan {
    struct nl_step *steps;  // in the order in which they are applied
    size_t n, unchanged;
    json_t *warnings;  // an array of strings
    json_t *effects;   // an array of objects with kind, name and text; the node's check fills it
};
// Reads the kinds that the files have, and compares. false: see current->error.
bool nl_plan_make(struct nl_plan *plan, const struct nl_files *files, struct nl_current *current,
                  bool prune);
void nl_plan_close(struct nl_plan *plan);

#endif
