// One look at the whole cluster: every node is asked, and what they say is put together.
#ifndef NODELINK_TOOLS_CLUSTER_SURVEY_H
#define NODELINK_TOOLS_CLUSTER_SURVEY_H

#include "tools/cluster/overview.h"
#include "tools/core/cli.h"

enum { NL_SURVEY_MS = 1500 };  // usual time for each node

struct nl_survey {
    struct nl_probes probes;
    struct nl_overview overview;  // borrows from the probes
};

// NL_ENOMEM: not all were asked. To be closed in every case.
int nl_survey(const struct nl_cli *cli, struct nl_client *client, uint64_t timeout_ms,
              struct nl_survey *ret);
// No node answered: says why, of each, on stderr.
void nl_survey_report_unreachable(const struct nl_cli *cli, const struct nl_survey *look);
void nl_survey_close(struct nl_survey *look);

#endif
