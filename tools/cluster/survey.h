// One look at the whole cluster: every node is asked, and what they say is put together.
#ifndef NODELINK_TOOLS_CLUSTER_SURVEY_H
#define NODELINK_TOOLS_CLUSTER_SURVEY_H

#include "tools/cluster/overview.h"
#include "tools/core/cli.h"

enum { NL_LOOK_MS = 1500 };  // usual time for each node

struct nl_look {
    struct nl_probes probes;
    struct nl_overview overview;  // borrows from the probes
};

// NL_ENOMEM: not all were asked. To be closed in every case.
int nl_look(const struct nl_cli *cli, struct nl_client *client, uint64_t timeout_ms,
            struct nl_look *ret);
// No node answered: says why, of each, on stderr.
void nl_look_say_unreachable(const struct nl_cli *cli, const struct nl_look *look);
void nl_look_close(struct nl_look *look);

#endif
