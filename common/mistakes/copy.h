// The rules of the mistake check for the target of a file copy. Pure; any thread.
#ifndef NODELINK_COMMON_MISTAKES_COPY_H
#define NODELINK_COMMON_MISTAKES_COPY_H

#include "common/mistakes/mistakes.h"

// What the user asked for.
struct nl_copy_intent {
    const char *target;
    bool empty_input;  // the only source is a pipe that has ended without data
    bool may_nest;     // the only source may be a directory, and the target has no final slash
};

// What a copy would do on one machine (see common/tree/survey.h). A string may be NULL
// only if the number next to it is 0.
struct nl_copy_effects {
    const char *host;  // empty for the local machine
    bool unknown;      // the host has not answered
    bool creates_directory;
    const char *nested;  // NULL or empty if there is none
    const char *replaced;
    uint64_t replaced_bytes;
};

// Returns whether the last component of the path looks as if a shell should have expanded it.
bool nl_target_looks_unexpanded(const char *target);
// Returns whether the last component of the target is the name of this source in the stream.
bool nl_target_repeats_name(const char *target, const char *name);
// Returns whether a rule that is on may apply. If not, the target need not be examined.
bool nl_copy_may_be_mistaken(const struct nl_copy_intent *intent, const struct nl_mistakes *found);
// Applies the rules literal-target, nested-copy and empty-input.
void nl_mistakes_of_copy(const struct nl_copy_intent *intent, const struct nl_copy_effects *effects,
                         struct nl_mistakes *found);

#endif
