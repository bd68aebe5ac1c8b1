// Compares the object that a command would store with the one that it replaces. Pure.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_EDIT_REPORT_H
#define NODELINK_SERVER_CONTROL_CONFIG_EDIT_REPORT_H

#include "cluster/state/state.h"
#include "common/json/definition.h"

struct nl_edit_report {
    Nodelink__V1__EditReport *report;  // owned, also after an error; NULL: it sets no definition
    enum nl_kind kind;
    const char *name;  // borrowed from the state or the command
};

// For `new_secrets`, see nl_edit_compare. NL_ENOMEM.
int nl_edit_report_make(const struct nl_state *state, const Nodelink__V1__Command *command,
                        const char *const *new_secrets, struct nl_edit_report *ret);

#endif
