// One selector term about a host fact, such as ".os=debian" or ".cpus>=8".
#ifndef NODELINK_COMMON_SELECTOR_FACT_H
#define NODELINK_COMMON_SELECTOR_FACT_H

#include <stddef.h>
#include <stdint.h>

#include "common/proto/facts.h"
#include "common/selector/selector.h"

// An operator is a bit set of the comparison results that it accepts. For example, >= is
// NL_FACT_GREATER | NL_FACT_EQUAL.
enum { NL_FACT_LESS = 1, NL_FACT_EQUAL = 2, NL_FACT_GREATER = 4 };

struct nl_fact_term {
    unsigned fact;  // identifies the fact; terms about the same fact have the same number
    unsigned accepts;
    char text[NL_FACT_TEXT_MAX + 1];  // the value as it was written
    uint64_t number;
};

// Returns whether the text is meant as a fact term. No label key or id starts with a dot, so older
// nodes and clients reject the term instead of treating it as a label that no agent has.
bool nl_fact_is_term(const char *text, size_t len);
// Parses a fact term. Returns NL_EINVAL with a message in `error` if the term is invalid.
int nl_fact_parse(const char *text, size_t len, struct nl_fact_term *ret, char *error,
                  size_t error_size);
// False if the agent has never connected, or is too old to report this fact.
bool nl_fact_is_known(const struct nl_fact_term *term, const struct nl_selector_agent *agent);
// Call this only if nl_fact_is_known is true. A value that the host does not provide matches no
// term.
bool nl_fact_matches(const struct nl_fact_term *term, const struct nl_selector_agent *agent);
void nl_fact_format(const struct nl_fact_term *term, char *out, size_t size);

#endif
