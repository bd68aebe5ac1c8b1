// Tasks and agents as rows of a table; one alone, and as JSON: common/json.
#ifndef NODELINK_TOOLS_CORE_VIEW_H
#define NODELINK_TOOLS_CORE_VIEW_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>

#include "common/json/fields.h"
#include "common/json/view.h"
#include "common/proto/labels.h"
#include "tools/core/cli.h"
#include "tools/core/format.h"

// Like nl_table_add_cut, for the command of a task from a brief list.
void nl_table_add_brief_cmd(struct nl_table *table, const char *cmd, size_t columns);
extern const char *const NL_TASK_TITLES[];
void nl_task_row(struct nl_table *table, const Nodelink__V1__Task *task);
extern const char *const NL_AGENT_TITLES[];
void nl_agent_row(struct nl_table *table, const Nodelink__V1__Agent *agent);

// For commands that read: with `bool stale` in their options, an answer without a quorum.
#define NL_STALE_ARG(options)                                                                     \
    {                                                                                             \
        "stale", 0, NL_ARG_BOOL, offsetof(options, stale), NULL, NULL,                            \
            "Read one node's own copy of the data, which works without a quorum; the result may " \
            "be out of date"                                                                      \
    }
// Labels what was read so: a line on stderr, unless the JSON has its "stale".
void nl_stale_label(const struct nl_cli *cli, bool stale);

#endif
