// The flags of `job set`, `schedule add` and the `edit` commands. Each changes one field of a
// definition.
#ifndef NODELINK_TOOLS_EDIT_FLAGS_H
#define NODELINK_TOOLS_EDIT_FLAGS_H

#include "tools/edit/fields.h"
#include "tools/run/script.h"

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
    NL_FORM_CRON,       // a cron expression, or "@reboot"
    NL_FORM_FILE,       // a path; the field gets the file's contents
    NL_FORM_ROLLOUT,    // as nl_rollout_convert reads it
    // The remaining forms are numbers. The value 0 removes the field.
    NL_FORM_NUMBER,
    NL_FORM_ATTEMPTS,  // 1 also removes the field
    NL_FORM_SIZE,
    NL_FORM_CPUS,
    NL_FORM_TIME,  // a duration from now, or a time in the schedule's zone
    NL_FORM_DURATION,
    NL_FORM_GRACE,  // a duration; 0 is stored as 1 ms
    NL_FORM_WAIT,   // a duration; 0 sets no_wait
};

// A field that exists only together with another field of the same object.
struct nl_implied_field {
    const char *key;  // NULL ends a table
    uint32_t value;   // its value when the other field is added; 0: none
};

struct nl_edit_flag {
    const char *name;  // NULL ends a table
    const char *path;
    enum nl_flag_form form;
    const char *needs;  // the path of a field that must be set; its last key is also its flag
    const struct nl_implied_field *implies;
    bool of_hooks;    // the last key of `path` is set in both `before` and `after`
    bool of_command;  // it describes the command, so a schedule of a job cannot have it
};

// Returns the flag with this name from `flags` or from the rollout flags. Its name is NULL if there
// is none.
struct nl_edit_flag nl_edit_find_flag(const struct nl_edit_flag *flags, const char *name);
bool nl_edit_takes_duration(const struct nl_edit_flag *flag);

// Applies --unset, then the other flags in their order, then the command after `--`. Reads a script
// into `script`, which the caller closes. Prints any error and returns an exit code.
int nl_edit_apply_flags(const struct nl_fields *fields, const struct nl_edit_flag *flags,
                        const struct nl_operands *operands, struct nl_run_script *script);

#endif
