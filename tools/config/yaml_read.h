// Reads YAML as JSON. A JSON schema, not the spelling, decides the type of each scalar: `no`, `010`
// and `1e3` stay text where text is expected. Pure.
#ifndef NODELINK_TOOLS_CONFIG_YAML_READ_H
#define NODELINK_TOOLS_CONFIG_YAML_READ_H

#include <jansson.h>
#include <stddef.h>

struct nl_yaml_error {
    size_t line;  // from 1
    char text[512];
};

struct nl_yaml_handler {
    // Each document is a mapping, and this is its schema. Its values are lists of objects. Keys
    // that start with "x-" are skipped, as are properties marked readOnly at any depth.
    json_t *schema;
    // Called for each list, and then for each of its objects. `lines` maps each key of the object
    // to its line, and "" to the object's own line. Both are borrowed. NL_EINVAL needs *error.
    int (*list)(void *user, const char *key);
    int (*object)(void *user, json_t *object, json_t *lines, struct nl_yaml_error *error);
    void *user;
};

// `text` is the result of nl_textfile_clean. NL_EINVAL with *error; NL_ENOMEM.
int nl_yaml_read(const char *text, const struct nl_yaml_handler *handler,
                 struct nl_yaml_error *error);
// Sets *error and returns NL_EINVAL.
int nl_yaml_fail(struct nl_yaml_error *error, size_t line, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

#endif
