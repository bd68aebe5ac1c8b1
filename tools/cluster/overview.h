// The cluster's health (common/health) from the responses that this program collected.
#ifndef NODELINK_TOOLS_CLUSTER_OVERVIEW_H
#define NODELINK_TOOLS_CLUSTER_OVERVIEW_H

#include <stdio.h>

#include "common/health/overview.h"
#include "tools/cluster/probe.h"

// As nl_overview_judge. The overview borrows from the probes.
void nl_overview_make(const struct nl_probes *probes, bool one_node, struct nl_overview *ret);
void nl_overview_print(const struct nl_overview *overview, bool color, FILE *out);

#endif
