// Compares the object that a command would store with the object that it replaces. Has no side
// effects.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_EDIT_REPORT_H
#define NODELINK_SERVER_CONTROL_CONFIG_EDIT_REPORT_H

#include "cluster/state/state.h"
#include "common/json/definition.h"

struct nl_edit_report {
    // Owned, even after an error. NULL if the command sets no definition.
    Nodelink__V1__EditReport *report;
    enum nl_kind kind;
    const char *name;  // borrowed from the state or the command
};

// Builds the report for `command`. For `new_secrets`, see nl_edit_compare. May return NL_ENOMEM.
int nl_edit_report_make(const struct nl_state *state, const Nodelink__V1__Command *command,
                        const char *const *new_secrets, struct nl_edit_report *ret);

// These append to the report's notes, and return false if memory runs out. A problem is labeled as
// a warning if its text names a rule, and otherwise as a note.
bool nl_edit_report_add_note(Nodelink__V1__EditReport *report, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
bool nl_edit_report_add_problem(Nodelink__V1__EditReport *report, const char *text);

#endif
