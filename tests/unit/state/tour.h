// A fixed sequence of the state machine commands that the random generator (generate.h) rarely or
// never produces. The sequence creates at least two records of every kind, and one record that is
// too large for the decoder's preallocated block.
#ifndef NODELINK_TESTS_UNIT_STATE_TOUR_H
#define NODELINK_TESTS_UNIT_STATE_TOUR_H

#include "tests/unit/state/fixture.h"

#define TOUR_FILLING '~'  // the character that fills the long strings in these commands

// Applies the command sequence. The state of `fx` must be empty.
void tour(struct fx *fx);

#endif
