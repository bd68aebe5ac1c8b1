// What the rules know about a job's parameters, for the node's own checks of jobs and values. Pure;
// any thread.
#ifndef NODELINK_COMMON_MISTAKES_COMMAND_PARAMETERS_H
#define NODELINK_COMMON_MISTAKES_COMMAND_PARAMETERS_H

#include <nodelink/v1/command.pb-c.h>

#include "common/mistakes/mistakes.h"

// Returns whether the rule parameter-as-code refuses the command's use of this parameter.
bool nl_command_executes_parameter(const Nodelink__V1__TaskSpec *spec, const char *name);
// Returns whether {NAME} may be the script's own syntax, as in a Python f-string.
bool nl_script_formats_variable(const char *script, const char *name);
// Returns whether the job's author has declared the empty value as the default, or has listed the
// choices.
bool nl_parameter_may_be_empty(const Nodelink__V1__JobParameter *parameter);

// What a command may do with a parameter that it does not name. A later value outweighs an earlier.
enum nl_unnamed_use {
    NL_UNNAMED_IGNORED,  // it runs only standard utilities
    NL_UNNAMED_READ,     // it runs a program that may read the variable
    NL_UNNAMED_LOST,     // the name is misspelled, or the author's own shell has expanded it
};

enum nl_unnamed_use nl_command_unnamed_use(const Nodelink__V1__TaskSpec *spec);

// Applies the rule empty-value to the NAME=VALUE of an --env flag. In a file, an empty value is
// usually intended.
void nl_mistakes_of_env_flag(const char *entry, struct nl_mistakes *found);

#endif
