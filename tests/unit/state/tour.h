// A fixed sequence of the commands that generate.h seldom or never makes. It leaves at least two
// records of every kind, and one that is too large for the decoder's own block.
#ifndef NODELINK_TESTS_UNIT_STATE_TOUR_H
#define NODELINK_TESTS_UNIT_STATE_TOUR_H

#include "tests/unit/state/fixture.h"

#define TOUR_FILLING '~'  // of its long texts

// In a state that is empty.
void tour(struct fx *fx);

#endif
