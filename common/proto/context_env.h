// The variables that give a command its host's labels and its job's parameters: their names, and
// the places where a command's text uses them. Pure; any thread.
#ifndef NODELINK_COMMON_PROTO_CONTEXT_ENV_H
#define NODELINK_COMMON_PROTO_CONTEXT_ENV_H

#include <nodelink/v1/command.pb-c.h>
#include <stddef.h>

#define NL_LABEL_PREFIX "NODELINK_LABEL_"
#define NL_PARAM_PREFIX "NODELINK_PARAM_"

enum { NL_CONTEXT_NAME_SIZE = 96 };

// Writes the prefix and the key in upper case. Characters other than letters and digits become _.
void nl_context_name(const char *prefix, const char *key, char out[NL_CONTEXT_NAME_SIZE]);
// Returns the value of the last NAME=VALUE entry with this name, or NULL.
const char *nl_env_value(char *const *env, size_t n_env, const char *name);
// Whether spec->env[i] holds a parameter of a saved job.
bool nl_context_is_parameter(const Nodelink__V1__TaskSpec *spec, size_t i);

// Iterates over the uses of these variables in a command. It skips variables that the command's own
// `env` sets. A comment counts as a use, because the text may not be for a shell. Initialize it
// with
// {.spec = SPEC}; the spec may be NULL.
struct nl_context_use {
    const Nodelink__V1__TaskSpec *spec;
    char name[NL_CONTEXT_NAME_SIZE];
    bool expanded;     // it is $NAME or ${NAME...}, and not a bare name
    bool has_default;  // it is ${NAME:-...}, another test for an unset variable, or NAME=
    // Private.
    size_t word;
    const char *at;
};
bool nl_context_next_use(struct nl_context_use *use);

// Returns whether the command uses any of these variables.
bool nl_context_is_used(const Nodelink__V1__TaskSpec *spec);
// Returns whether the command expands a variable that is not in `env`, and nowhere provides for
// that case. Only names that start with `prefix` count. The first such name is written to `out`.
bool nl_context_find_missing(const Nodelink__V1__TaskSpec *spec, const char *prefix,
                             char *const *env, size_t n_env, char out[NL_CONTEXT_NAME_SIZE]);
// Returns the number of the first line on which a shell could split or evaluate the variable's
// value for lack of double quotes, or 0. The spec may be NULL.
size_t nl_context_unquoted_line(const Nodelink__V1__TaskSpec *spec, const char *name);

#endif
