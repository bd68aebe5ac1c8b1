// A run over many agents that the cluster carries out: it begins the tasks, batch after batch, and
// goes on without this program, which follows those that have begun.
#ifndef NODELINK_TOOLS_RUN_ROLLOUT_H
#define NODELINK_TOOLS_RUN_ROLLOUT_H

#include "tools/run/many.h"

enum { NL_RUN_ID_SIZE = 129, NL_RUN_BATCHES_MAX = 100 };

// --batch, --pause, --stop-after, --check as a plan, which points into the rest.
struct nl_run_batches {
    Nodelink__V1__RunPlan plan;
    Nodelink__V1__TaskSpec check;
    uint32_t sizes[NL_RUN_BATCHES_MAX];
};
// Says on stderr what is wrong. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_read_batches(const struct nl_cli *cli, const struct nl_run_options *options,
                        struct nl_run_batches *ret);
// Whether the command line says more of a run than which agents and what.
bool nl_run_has_batches(const struct nl_run_options *options);

struct nl_run_roll;

// Begins it on the agents of the jobs, or with plan->run finds the one that is there; so it does
// with an --idempotency-key that began the same one before. *ret is owned. Exit codes as of `run`;
// what went wrong is said. Nodes of an earlier version know no runs: then, unless it `has_to` be
// one, *ret is NULL and all is well.
int nl_run_roll_begin(struct nl_run_many *m, bool has_to, struct nl_run_roll **ret);
void nl_run_roll_free(
    struct nl_run_roll *roll);  // the loop has turned since the end; NULL: nothing
const char *nl_run_roll_id(const struct nl_run_roll *roll);
// For who does not wait for it: its id, or an object.
void nl_run_roll_print(const struct nl_run_roll *roll, const struct nl_cli *cli);
// Asks now and then how far it is.
void nl_run_roll_watch(struct nl_run_roll *roll);
void nl_run_roll_unwatch(struct nl_run_roll *roll);
// The job's task has begun, or never will: *ret_why says why. false: it waits.
bool nl_run_roll_has_begun(const struct nl_run_roll *roll, size_t job, const char **ret_why);
bool nl_run_roll_is_over(const struct nl_run_roll *roll);
void nl_run_roll_cancel(struct nl_run_roll *roll);
// "stopped: it did not succeed on 2 of 6 agents"; NULL: nothing to say.
const char *nl_run_roll_verdict(const struct nl_run_roll *roll, char *out, size_t size);

#endif
