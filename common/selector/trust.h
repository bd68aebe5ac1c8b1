// The labels and facts that an agent reports select it for plain commands, but grant it nothing.
#ifndef NODELINK_COMMON_SELECTOR_TRUST_H
#define NODELINK_COMMON_SELECTOR_TRUST_H

#include "common/selector/selector.h"

enum { NL_SELECTOR_TRUST_WHY = 512 };

// For an agent that the selector matches: whether it still does without its facts and with only the
// labels that the cluster assigned. If not, `why` names the agent and the command that assigns the
// missing labels. `what` is the thing that is withheld, in the plural: "secrets".
bool nl_selector_trusts(struct nl_selector *c, const struct nl_selector_agent *agent,
                        Nodelink__V1__Label *const *assigned, size_t n_assigned, const char *what,
                        char why[NL_SELECTOR_TRUST_WHY]);

#endif
