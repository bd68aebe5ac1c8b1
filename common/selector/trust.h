// The labels and facts that an agent reports about itself are unverified. They can select the agent
// for plain commands, but never give it access to anything, such as secrets.
#ifndef NODELINK_COMMON_SELECTOR_TRUST_H
#define NODELINK_COMMON_SELECTOR_TRUST_H

#include "common/selector/selector.h"

enum { NL_SELECTOR_TRUST_WHY = 512 };

// Returns whether a matching agent still matches without its facts and with only the labels that
// the cluster assigned. If not, `why` names the agent and the command that assigns the missing
// labels. `what` names the withheld resource in the plural, such as "secrets".
bool nl_selector_trusts(struct nl_selector *c, const struct nl_selector_agent *agent,
                        Nodelink__V1__Label *const *assigned, size_t n_assigned, const char *what,
                        char why[NL_SELECTOR_TRUST_WHY]);

#endif
