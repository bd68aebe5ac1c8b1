// Parses a run's rollout settings (batches, stop rule, check, verify, reboot) from the command line
// into a plan, and prints a plan as text.
#ifndef NODELINK_TOOLS_RUN_BATCHES_H
#define NODELINK_TOOLS_RUN_BATCHES_H

#include "common/base/buf.h"
#include "tools/run/run.h"

// The command of a dry run that has not read its script.
#define NL_RUN_UNREAD_COMMAND "(not read)"

// The rollout settings of a run request, without its command and agents. The plan points into this
// struct and into the options that it was read from.
struct nl_run_batches {
    Nodelink__V1__RunPlan plan;
    union {
        Nodelink__V1__TaskSpec extras[NL_PLAN_EXTRAS];
        struct {
            Nodelink__V1__TaskSpec check, before, after, verify, reboot_if;
        };
    };
    Nodelink__V1__Notify notify;
    struct nl_rollout_value sizes, targets;
    bool parallel_is_default;
};
// Sets `ret` to the `inherited` rules, which may be nullptr, and changes them as the flags say. If
// a value is invalid, returns false and writes a message to `why`.
[[nodiscard]] bool nl_run_apply_flags(const struct nl_run_options *options,
                                      const Nodelink__V1__RunPlan *inherited,
                                      struct nl_run_batches *ret, char why[NL_ROLLOUT_WHY_SIZE]);
// Reads the rollout settings from the options of `of`. For a retry, unset options are inherited
// from the earlier run. Prints any error, and returns NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_read_batches(const struct nl_cli *cli, const struct nl_run_plan *of,
                        struct nl_run_batches *ret);
// Whether the command line has a rollout setting.
bool nl_run_has_batches(const struct nl_run_options *options);
// Returns true if only the cluster can execute the run, because the run or its job has rollout
// settings, because it is a retry, or because the node must check --if-plan.
bool nl_run_is_rollout(const struct nl_run_plan *plan);
// Writes to `out` a selector for the agents that match both the selector `given` (NULL means all
// agents) and the --label flags. Returns an exit code.
int nl_run_selector(const struct nl_cli *cli, const struct nl_arg_list *given_labels,
                    const char *given, struct nl_buf *out);

// Prints one line of `run show` or `schedule show`, unless the text is empty.
void nl_run_print_field(FILE *out, const char *name, const char *text);
// Prints the plan's command and settings, one per line.
void nl_run_print_plan(FILE *out, const Nodelink__V1__RunPlan *plan);
// Tells on stderr which changes of a job its retry follows or ignores without showing it in `plan`.
void nl_run_print_retry_notes(const Nodelink__V1__Run *retried, const Nodelink__V1__RunPlan *plan);
// Prints an empty line, and then the name and the plan of the step that has this host.
void nl_run_print_step(FILE *out, const Nodelink__V1__RunPlan *plan, uint32_t host);
// Prints a dry run's plan on stderr, including the defaults and the hosts of each batch.
void nl_run_print_preview(const Nodelink__V1__RunPlan *plan);
// Prints the fields of a plan or a step that concern earlier runs.
void nl_run_print_recovery(FILE *out, const Nodelink__V1__RunPlan *plan);
// Prints a note about the hosts that come first in each step.
void nl_run_note_first_hosts(const struct nl_cli *cli, const Nodelink__V1__RunPlan *plan);
// Prints a note about the unfinished hosts in `reply` that `plan` does not select.
void nl_run_note_unselected(const struct nl_cli *cli, const Nodelink__V1__CreateRunReply *reply,
                            const Nodelink__V1__RunPlan *plan);
// Folds agent names into ranges such as "web-[1-20]". The caller frees the result. Returns NULL if
// out of memory.
char *nl_run_fold(const char *const *agents, size_t n);
// Like nl_run_fold, for the hosts of a plan or a selection.
char *nl_run_fold_copy(char *const *agents, size_t n);
// Like nl_run_fold, for the keys of an object. Returns NULL if there are none.
char *nl_run_fold_set(json_t *set);
// Refuses a --verify-timeout or --reboot-timeout in `given` if `plan` has nothing that it limits.
// Returns an exit code.
int nl_run_check_timeouts(const struct nl_cli *cli, const Nodelink__V1__RunPlan *given,
                          const Nodelink__V1__RunPlan *plan);

#endif
