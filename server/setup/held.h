// Reports the work that `nodelinkd restore` and `nodelinkd recover` put on hold, so that it does
// not start until the operator releases it.
#ifndef NODELINK_SERVER_SETUP_HELD_H
#define NODELINK_SERVER_SETUP_HELD_H

#include "cluster/state/state.h"

// Prints the work that is on hold to stderr.
void nl_setup_report_hold(const struct nl_state *state);

#endif
