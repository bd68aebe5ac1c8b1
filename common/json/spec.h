// Converts a TaskSpec, which describes what a task runs, from and to JSON. Any thread.
#ifndef NODELINK_COMMON_JSON_SPEC_H
#define NODELINK_COMMON_JSON_SPEC_H

#include <jansson.h>
#include <nodelink/v1/command.pb-c.h>

// The context in which a spec is used, which determines its fields from NL_TASK_FIELDS. All kinds
// but NL_SPEC_SUBMIT also have `script`, a shorthand for the `cmd` and `argv` that run a script
// with its #! line.
enum nl_spec_kind {
    NL_SPEC_SUBMIT,  // all
    NL_SPEC_CHECK,   // without a job
    NL_SPEC_OF_RUN,  // without an agent, because a run has many
    NL_SPEC_OF_JOB,  // without an agent, a job, a terminal, a container and fixed deadlines
};

// Returns NL_EINVAL with a message if the field is an empty string, or an object that contains one.
// An unset variable would otherwise select the default, such as the agent's user or no lock.
int nl_json_refuse_empty(const char *key, json_t *value, char *error_text, size_t error_size);

// Parses a spec. *ret is set even on failure; unless it is NULL, free it with
// protobuf_c_message_free_unpacked(m, NULL). Returns NL_EINVAL with a message, or NL_ENOMEM.
int nl_json_spec_take(json_t *object, enum nl_spec_kind kind, Nodelink__V1__TaskSpec **ret,
                      char *error_text, size_t error_size);
// Returns the shortest JSON object from which nl_json_spec_take makes the same spec. It has the
// names of secrets but not their values, and no upload id. The caller owns the result.
json_t *nl_json_spec(const Nodelink__V1__TaskSpec *spec, enum nl_spec_kind kind);
// Returns the JSON schema of the input of nl_json_spec_take. The caller owns the result.
json_t *nl_json_spec_schema(enum nl_spec_kind kind);

#endif
