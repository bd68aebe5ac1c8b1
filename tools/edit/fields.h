// Changes the fields of a definition by their paths, such as "spec.cmd" or "labels.team".
#ifndef NODELINK_TOOLS_EDIT_FIELDS_H
#define NODELINK_TOOLS_EDIT_FIELDS_H

#include "common/json/definition.h"
#include "tools/core/cli.h"

struct nl_fields {
    const struct nl_cli *cli;
    enum nl_kind kind;
    json_t *schema, *definition;  // borrowed
    json_t *given;                // borrowed; an object whose keys are the paths set so far
    bool is_new;                  // the definition started empty
};

// Returns the field's value (borrowed), or NULL if it is not set.
json_t *nl_field_get(const struct nl_fields *fields, const char *path);

// The following functions print their errors and return an exit code. Setting a field removes its
// alternatives: for example, `cron` replaces `every_ms`. Setting both is an error.

// Sets the field and takes ownership of `value`. A NULL value is reported as text that is not
// UTF-8.
int nl_field_put(const struct nl_fields *fields, const char *path, json_t *value);
// Sets the field from text. A string field takes `text` literally. For any other field, `text` is
// YAML, as in the files of `nodelink apply`.
int nl_field_set(const struct nl_fields *fields, const char *path, const char *text);
int nl_field_unset(const struct nl_fields *fields, const char *path);
// Refuses an --unset whose field the cluster would keep. Call this after all other changes.
int nl_field_check_unset(const struct nl_fields *fields, const char *path);

#endif
