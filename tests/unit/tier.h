// Lets a long sweep take a sample in the default tier of scripts/test. With --full, or when the
// program is started directly, it tries every case.
#ifndef NODELINK_TESTS_UNIT_TIER_H
#define NODELINK_TESTS_UNIT_TIER_H

#include <stdlib.h>
#include <string.h>

static inline unsigned by_tier(unsigned in_default, unsigned in_full) {
    const char *tier = getenv("NL_TIER");
    return tier != NULL && strcmp(tier, "default") == 0 ? in_default : in_full;
}

#endif
