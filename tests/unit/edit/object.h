// Edits the object named x through each front end, and checks the report against the stored object.
//
// "Fields" are a JSON object whose keys are paths, such as "check.cmd". The value null omits a
// field. A set of paths is a JSON object whose values are all true.
#ifndef NODELINK_TESTS_UNIT_EDIT_OBJECT_H
#define NODELINK_TESTS_UNIT_EDIT_OBJECT_H

#include <jansson.h>

#include "tests/unit/edit/fields.h"

enum front_end {
    FLAGS,    // `edit` with --set and --unset
    YAML,     // `apply`
    HTTP,     // PUT
    REPLACE,  // `add` or `set` with the kind's base fields; takes no changes
};

// All members are owned.
struct object {
    const struct kind *kind;
    json_t *start;   // the fields that every edit starts from
    json_t *before;  // the stored definition if it matches `start`, or NULL
    // The last edit. Either `reported` or `refusal` is set.
    char *description;
    json_t *reported;  // the paths that were reported as changed
    char *refusal;
    json_t *stored;  // the fields after the edit
};

// Resets the object to its start fields and applies the changes. Fails the test if a refused edit
// changed the object, or if the report differs from the actual changes.
void object_edit(struct object *x, enum front_end front_end, const json_t *changes);
// Deletes the object from the node and frees the members. Returns the HTTP status.
int object_delete(struct object *x);

// Fails the test with a description of the last edit.
#define object_expect(x, condition) object_expect_at(x, condition, #condition, __FILE__, __LINE__)
void object_expect_at(const struct object *x, bool ok, const char *condition, const char *file,
                      int line);

// Runs the client with space-separated arguments, and requires that it succeeds.
void run_command(const char *command, const char *input);
// Whether the nested object with this key is tested as one field instead of one field for each key.
bool is_single_field(const char *key);
// Whether the field is never shown.
bool is_secret(const char *path);

#endif
