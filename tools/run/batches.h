// The rollout settings of a run (batches, stop rule, check, verify, reboot): from the command line
// into a plan, and from a plan to text.
#ifndef NODELINK_TOOLS_RUN_BATCHES_H
#define NODELINK_TOOLS_RUN_BATCHES_H

#include "common/base/buf.h"
#include "tools/run/run.h"

enum { NL_RUN_BATCHES_MAX = 100 };

// A request without command and agents. It points into itself and into its source.
struct nl_run_batches {
    Nodelink__V1__RunPlan plan;
    Nodelink__V1__TaskSpec check, verify;
    Nodelink__V1__Notify notify;
    uint32_t sizes[NL_RUN_BATCHES_MAX];
    bool older_nodes;  // see nl_run_fit_nodes
};
// From the options of `of`; what they leave open is taken from the run that is retried, if any.
// Reports mistakes on stderr. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_read_batches(const struct nl_cli *cli, const struct nl_run_plan *of,
                        struct nl_run_batches *ret);
// Whether the command line has a rollout setting.
bool nl_run_has_batches(const struct nl_run_options *options);
// Whether only the cluster can execute the run: it or its job has rollout settings, or it is a
// retry.
bool nl_run_is_rollout(const struct nl_run_plan *plan);
// Call it once the request has its command and agents. Refuses options that older nodes would
// ignore, and applies the defaults for them. Prints failures and returns an exit code like
// nl_cli_call.
int nl_run_fit_nodes(const struct nl_cli *cli, struct nl_client *client,
                     struct nl_run_batches *request);
// Writes one selector for `given` (NULL: all agents), narrowed by --label. An exit code.
int nl_run_selector(const struct nl_cli *cli, const struct nl_arg_list *given_labels,
                    const char *given, struct nl_buf *out);

// One line of `run show` or `schedule show`. Prints nothing if the text is empty.
void nl_run_print_field(FILE *out, const char *name, const char *text);
// The command and every setting that the plan has, one on each line.
void nl_run_print_plan(FILE *out, const Nodelink__V1__RunPlan *plan);
// For a dry run, on stderr: the same with the defaults spelled out, and the hosts of each batch.
void nl_run_print_preview(const Nodelink__V1__RunPlan *plan);
// "web-[1-20]". Owned; NULL: no memory.
char *nl_run_fold(const char **agents, size_t n);
// The same without reordering the list.
char *nl_run_fold_copy(char *const *agents, size_t n);

#endif
