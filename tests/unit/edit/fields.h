// The test values and the expected behavior of every field of every kind of definition.
//
// Values are JSON with single quotes. A set of fields is an object whose keys are paths, such as
// 'check.cmd'. The value null omits a field, and '@' stands for the prefix of the section.
#ifndef NODELINK_TESTS_UNIT_EDIT_FIELDS_H
#define NODELINK_TESTS_UNIT_EDIT_FIELDS_H

enum behavior {
    OPTIONAL,    // an edit that omits the field removes it
    REQUIRED,    // an edit that omits or empties the field is refused
    KEPT,        // an edit that omits the field keeps its value
    REJECTED,    // an edit that sets the field to `new_value` is refused
    NOT_STORED,  // an edit that sets the field to `new_value` is accepted, and changes nothing
};

struct field {
    const char *path;  // NULL ends the table
    enum behavior behavior;
    const char *old_value, *new_value;
    const char *needs;         // other fields that this field requires; or NULL
    const char *confirmation;  // fields that an edit must set to remove this field; or NULL
    const char *new_needs;     // other fields that must change with `new_value`; or NULL
};

// A table of fields at one place in a definition.
struct section {
    const struct field *fields;  // NULL ends the list
    const char *prefix;
    const char *needs;  // fields that all of these fields require; or NULL
};

struct kind {
    const char *list;     // the key in a YAML file
    const char *url;      // of the object named x
    const char *schema;   // in the OpenAPI document
    const char *show;     // the arguments that print the definition of x
    const char *edit;     // the arguments that edit x, without flags
    const char *replace;  // the arguments that save `base` as x
    const char *base;     // the fields of the smallest valid object
    // Whether removing a restriction needs the field's confirmation. This applies to the objects
    // that limit what other users may do.
    bool needs_confirmation;
    const struct section *sections;
};

extern const struct kind KINDS[];  // ended by list NULL

// The jobs, targets and users that the values refer to, as a file for `nodelink apply`.
extern const char REFERENCED_OBJECTS[];

#endif
