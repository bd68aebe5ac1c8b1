// What `restore` and `recover` tell the operator about the work that they put on hold.
#ifndef NODELINK_SERVER_SETUP_HELD_H
#define NODELINK_SERVER_SETUP_HELD_H

#include "cluster/state/state.h"

// Prints the work that is on hold to stderr.
void nl_setup_report_hold(const struct nl_state *state);

#endif
