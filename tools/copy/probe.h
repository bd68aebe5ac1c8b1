// Asks several agents what a copy would change, by running the agent's `receive --dry-run` with an
// upload. The agents answer without writing anything. Each task is submitted separately, not as a
// run, so that the client can stop waiting at any time.
#ifndef NODELINK_TOOLS_COPY_PROBE_H
#define NODELINK_TOOLS_COPY_PROBE_H

#include "common/base/buf.h"
#include "tools/copy/copy.h"

struct nl_copy_probe_result {
    size_t index;        // index of the agent in `agents`
    const char *reason;  // why the agent could not be asked, or NULL
    bool refused;        // `reason` is a refusal by the cluster or the agent
    bool succeeded;
    json_t *output;              // borrowed; the first line of the task's standard output, or NULL
    const char *errors;          // the task's standard error
    const struct nl_buf *bytes;  // its whole standard output
};

struct nl_copy_probe {
    const struct nl_copy *copy;
    const struct nl_selected *agents;
    const char *upload;
    // Ask for a survey (common/tree/survey.h) instead. Only a survey can be about a download.
    bool survey;
    // Set if one answer is enough. Another agent is then asked only if the earlier ones are slow.
    bool one_by_one;
    // How long to wait for the first result. Later results may take a few times as long as the
    // slowest so far. If this is 0, the probe waits for all results, and waits for disconnected
    // agents as long as the copy's options allow.
    uint64_t first_result_ms;
    bool (*on_result)(void *user, const struct nl_copy_probe_result *result);  // false: stop
    void *user;
};

// Returns NL_OK if every result was delivered or on_result stopped the probe. Otherwise returns
// NL_ETIMEOUT, NL_ENOMEM, or NL_ECANCELED after Ctrl-C, which is already reported. Cancels the
// unfinished tasks.
int nl_copy_probe(struct nl_cli *cli, const struct nl_copy_probe *probe);

#endif
