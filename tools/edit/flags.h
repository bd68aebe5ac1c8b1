// The flags of the `edit` commands. Each changes one field of a definition.
#ifndef NODELINK_TOOLS_EDIT_FLAGS_H
#define NODELINK_TOOLS_EDIT_FLAGS_H

#include "tools/edit/fields.h"

// How a flag's value is converted to the field's value.
enum nl_flag_form {
    NL_FORM_VALUE,      // as with --set
    NL_FORM_TRUE,       // the flag takes no value and sets the field to true
    NL_FORM_NAME,       // an enum value, written with '-' instead of '_'
    NL_FORM_WORDS,      // comma-separated values; all occurrences together replace the list
    NL_FORM_LABELS,     // KEY=VALUE[,...]; other keys are kept
    NL_FORM_PAIR,       // one KEY=VALUE; other keys are kept
    NL_FORM_ENV,        // like NL_FORM_PAIR, but the field is a list of KEY=VALUE strings
    NL_FORM_ENV_FILE,   // a file of values for NL_FORM_ENV
    NL_FORM_PARAMETER,  // NAME[=DEFAULT]
    NL_FORM_CHOICES,    // NAME=VALUE,...
    NL_FORM_CPUS,
    NL_FORM_PAUSE,      // a duration, or "ask"
    NL_FORM_HOOK_HOST,  // the agent of both hooks
    NL_FORM_TIME,       // a duration from now, or a time in the schedule's zone
    NL_FORM_FILE,       // a path; the field gets the file's contents
};

struct nl_edit_flag {
    const char *name;  // NULL ends a table
    const char *path;
    enum nl_flag_form form;
};

// Applies --unset, then the other flags in their order, then the command after `--`. Prints any
// error and returns an exit code.
int nl_edit_apply_flags(const struct nl_fields *fields, const struct nl_edit_flag *flags,
                        const struct nl_operands *operands);

#endif
