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
};

// Borrowed; NULL: it is not set.
json_t *nl_field_get(const struct nl_fields *fields, const char *path);

// These print what is wrong, and return an exit code. Setting a field removes its alternatives:
// `cron` replaces `every_ms`, for example. Setting both is refused.

// Takes `value`. NULL stands for text that is not UTF-8.
int nl_field_put(const struct nl_fields *fields, const char *path, json_t *value);
// A text field takes `text` as it is. For any other field it is YAML, as in the files of `apply`.
int nl_field_set(const struct nl_fields *fields, const char *path, const char *text);
int nl_field_unset(const struct nl_fields *fields, const char *path);

#endif
