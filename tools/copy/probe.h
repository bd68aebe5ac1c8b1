// Sends an upload to `receive --dry-run` on several agents, which answer without writing anything.
// An agent that is too old refuses the flag. The tasks are not a run, so that the client can stop
// waiting for them at any time.
#ifndef NODELINK_TOOLS_COPY_PROBE_H
#define NODELINK_TOOLS_COPY_PROBE_H

#include "tools/copy/copy.h"

struct nl_copy_probe_result {
    size_t index;        // of the agent
    const char *reason;  // why the agent could not be asked; NULL: it was
    bool succeeded;
    json_t *output;      // borrowed; the first line of its standard output, or NULL
    const char *errors;  // its standard error
};

struct nl_copy_probe {
    const struct nl_copy *copy;
    const struct nl_selected *agents;
    const char *upload;
    // One answer is enough: another agent is asked only while the earlier ones are slow.
    bool one_by_one;
    // How long to wait for the first result. Later ones may take a few times as long as the slowest
    // so far. 0: wait for all, and for disconnected agents as the copy's options allow.
    uint64_t first_result_ms;
    bool (*on_result)(void *user, const struct nl_copy_probe_result *result);  // false: stop
    void *user;
};

// NL_OK: every result was delivered, or on_result stopped it. NL_ETIMEOUT. NL_ECANCELED: Ctrl-C,
// which was reported. NL_ENOMEM. Unfinished tasks are cancelled.
int nl_copy_probe(struct nl_cli *cli, const struct nl_copy_probe *probe);

#endif
