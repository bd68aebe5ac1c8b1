// Converts a crontab to schedule definitions with the same meaning. This module does no I/O, except
// that it looks up the zone of CRON_TZ in the time zone database.
#ifndef NODELINK_TOOLS_CONFIG_CRONTAB_CONVERT_H
#define NODELINK_TOOLS_CONFIG_CRONTAB_CONVERT_H

#include <jansson.h>
#include <stddef.h>

enum { NL_CRONTAB_PREFIX_MAX = 24 };

enum nl_cron_tz { NL_CRON_TZ_UNDECIDED, NL_CRON_TZ_USE, NL_CRON_TZ_IGNORE };

struct nl_crontab_finding {
    size_t line;
    bool is_error;           // the line was not converted; otherwise a warning
    const char *text, *fix;  // valid during the call
};

// Set the public fields and zero the others. Close the struct even after an error.
struct nl_crontab_import {
    const char *selection, *timezone, *prefix;
    const char *user;         // the owner of a user's crontab; NULL: the file has a user column
    const char *notify;       // the target that replaces mail; or NULL
    bool has_no_user_column;  // certain, and not only claimed by `user`
    enum nl_cron_tz cron_tz;
    void (*report)(void *context, const struct nl_crontab_finding *finding);
    void *context;
    // Results.
    json_t *schedules;  // an array of definitions
    json_t *comments;   // for each schedule, the comment above its line
    size_t errors;
    bool has_root, has_boot, loses_mail, notifies;
    // The remaining fields are private.
    json_t *environment, *variables, *names;
    size_t line;
};
void nl_crontab_import_close(struct nl_crontab_import *import);

// Reads a copy of /etc/environment, whose variables apply to the crontab that is converted
// afterwards. Modifies `text`. Can fail with NL_ENOMEM.
int nl_crontab_add_environment(struct nl_crontab_import *import, char *text);
// Converts the crontab, and reports each line that it leaves out. Modifies `text`. Can fail with
// NL_ENOMEM.
int nl_crontab_convert(struct nl_crontab_import *import, char *text);
// Returns the schedules and their comments as YAML, or NULL if out of memory. The caller frees it.
char *nl_crontab_yaml(const struct nl_crontab_import *import);

#endif
