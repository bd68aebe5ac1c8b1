// The rollout settings of a run (batches, stop rule, check, verify, reboot): from the command line
// into a plan, and from a plan to text.
#ifndef NODELINK_TOOLS_RUN_BATCHES_H
#define NODELINK_TOOLS_RUN_BATCHES_H

#include "tools/run/run.h"

enum { NL_RUN_BATCHES_MAX = 100 };

// A plan without command and agents. It points into the rest, and into what it was made from.
struct nl_run_batches {
    Nodelink__V1__RunPlan plan;
    Nodelink__V1__TaskSpec check, verify;
    Nodelink__V1__Notify notify;
    uint32_t sizes[NL_RUN_BATCHES_MAX];
};
// From the options of `of`; what they leave open is taken from the run that is retried, if any.
// Reports mistakes on stderr. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_read_batches(const struct nl_cli *cli, const struct nl_run_plan *of,
                        struct nl_run_batches *ret);
// Whether the command line has a rollout setting.
bool nl_run_has_batches(const struct nl_run_options *options);

// One line of `run show` or `schedule show`. Prints nothing if the text is empty.
void nl_run_print_field(FILE *out, const char *name, const char *text);
// The command and every setting that the plan has, one on each line.
void nl_run_print_plan(FILE *out, const Nodelink__V1__RunPlan *plan);
// "web-[1-20]". Owned; NULL: no memory.
char *nl_run_fold(const char **agents, size_t n);

#endif
