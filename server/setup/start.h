// Starts a node's systemd service, for `setup` and `rejoin`.
#ifndef NODELINK_SERVER_SETUP_START_H
#define NODELINK_SERVER_SETUP_START_H

#include "common/systemd/unit.h"

// If the other nodes answer, waits until they have accepted or refused the node. Prints the result
// and returns an exit code. With `restored`, a refusal is only a warning, because nodes from before
// the restore may still run at the other addresses.
int nl_setup_start_node(const struct nl_unit *unit, bool restored);

#endif
