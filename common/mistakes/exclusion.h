// The rule unknown-exclusion, and the guess at what an unknown host name stands for. Pure; any
// thread.
#ifndef NODELINK_COMMON_MISTAKES_EXCLUSION_H
#define NODELINK_COMMON_MISTAKES_EXCLUSION_H

#include <nodelink/v1/command.pb-c.h>

#include "common/mistakes/mistakes.h"

enum { NL_GUESS_SIZE = 256 };

// Set `name` and zero the rest.
struct nl_name_guess {
    const char *name;
    bool is_group;                // the caller sets this if a group has the name
    char label[NL_GUESS_SIZE];    // KEY=VALUE of the first label that the name describes, or empty
    char nearest[NL_GUESS_SIZE];  // the most similar agent, or empty
    size_t distance;              // of `nearest`
};

// Considers one agent that the user may see.
void nl_name_guess_add(struct nl_name_guess *guess, const char *id,
                       Nodelink__V1__Label *const *labels, size_t n_labels);
// Considers only its labels.
void nl_name_guess_add_labels(struct nl_name_guess *guess, Nodelink__V1__Label *const *labels,
                              size_t n_labels);

// Adds the mistake of excluding guess->name, and `more` other names, which no agent has.
void nl_mistakes_of_exclusion(const struct nl_name_guess *guess, size_t more,
                              struct nl_mistakes *found);

#endif
