// The commands for existing runs, such as `run list` and `run show`, and the helpers that they
// share with `run --retry-failed` and `failures`.
#ifndef NODELINK_TOOLS_RUN_RUNS_H
#define NODELINK_TOOLS_RUN_RUNS_H

#include "tools/run/run.h"

// Fetches a run with its plan. Free it with nl_rpc_message_free(*ret_message). On failure, prints
// an error, sets *ret_exit and returns NULL. To prepare a retry, pass the retry's run ID as
// `retry_id`. Each host's result then includes earlier retries.
const Nodelink__V1__Run *nl_run_get(struct nl_cli *cli, const char *id, const char *retry_id,
                                    ProtobufCMessage **ret_message, int *ret_exit);

// Calls `each` for the runs that match the request, newest first, until it returns false.
// Returns an exit code; failures are reported.
int nl_runs_each(struct nl_cli *cli, Nodelink__V1__ListRunsRequest request,
                 bool (*each)(void *user, const Nodelink__V1__Run *run), void *user);

// Calls `each` once for every group of hosts with the same result (mark) and note.
typedef void (*nl_run_hosts_cb)(void *user, Nodelink__V1__RunMark mark, const char *note,
                                const char *agents, size_t n);
void nl_run_each_result(const Nodelink__V1__Run *run, nl_run_hosts_cb each, void *user);

// Implements `run --retry-failed` (retry.c). Closes the plan.
int nl_run_retry(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_operands *operands);
// Applies --unset by giving each named flag an empty value. Returns an exit code.
int nl_run_unset_flags(const struct nl_cli *cli, const struct nl_operands *operands,
                       struct nl_run_options *options);

#endif
