// The parsed request of `nodelink cp`, and the functions that execute it.
#ifndef NODELINK_TOOLS_COPY_COPY_H
#define NODELINK_TOOLS_COPY_COPY_H

#include <sys/types.h>

#include "common/tree/exclude.h"
#include "tools/core/cli.h"
#include "tools/core/format.h"
#include "tools/run/run.h"
#include "tools/select/select.h"

struct nl_copy_options {
    struct nl_run_options run;  // must be first; only its rollout flags are set
    bool all, preserve, allow_paused;
    bool recursive;  // set by -r, which is accepted but has no effect
    const char *mode, *owner, *as_user;
    uint64_t parallel;  // agents that this process itself probes or reads from at a time
    uint64_t patience_ms;
    uint64_t wait_for_agent_ms;  // 0: fail immediately if the agent is disconnected
    struct nl_arg_list labels, excludes;
    struct nl_arg_list hosts_from;
    bool dry_run;
};

struct nl_copy {
    const struct nl_copy_options *options;
    const struct nl_operands *typed;  // the parsed command line, including its flags
    bool put;                         // true: copy to agents; false: copy from agents
    char **paths;                     // the source paths, without the "AGENT:" prefix
    size_t n_paths;
    const char *target;                       // the target path, without the "AGENT:" prefix
    const struct nl_tree_excludes *excludes;  // may be NULL
    bool may_nest;                            // the user has turned off or confirmed nested-copy
    bool allows_no_effect;                    // the user has turned off or confirmed no-effect
    // Set if a copy to many agents is a step of another command. It is called for each agent on
    // which the copy has failed, in place of a report. The copy then succeeds if it has reached any
    // agent, unless this returns an error.
    int (*on_failure)(void *user, const char *agent);
    void *user;
    // The mode and owner below apply to a copy from agents. In a copy to agents, each agent looks
    // up the user itself.
    bool set_mode;
    mode_t mode;
    uid_t uid;  // -1: not requested
    gid_t gid;
};

// If this variable is set, a copy with -o json prints its progress on standard output.
#define NL_COPY_TELL "NODELINK_CP_TELL"

// When a run copies from many agents, this variable gives each child process the ID of its agent's
// task. The child reads that task's output instead of submitting a task.
#define NL_COPY_TASK "NODELINK_CP_TASK"

#define NL_COPY_SUMS "100"  // the number of files per agent whose digests are listed

// Ends the current line on stderr, with ", sha256 ..." for a single file. For several files, lists
// the digests in the format of sha256sum, unless there are too many to fit on a screen.
void nl_copy_print_sums(const json_t *result);

// Adds the columns CHANGED and UNCHANGED of an agent's result, which may be NULL.
void nl_copy_add_counts(struct nl_table *table, const json_t *result);

// Returns the options for the run that copies to or from several agents.
struct nl_run_options nl_copy_run_options(const struct nl_copy_options *options);

// Reports the likely mistakes of the copy. `many` is as for nl_copy_dry_run. Returns NL_EXIT_OK if
// the copy may start. Sets copy->may_nest and copy->allows_no_effect.
int nl_copy_check_mistakes(struct nl_cli *cli, struct nl_copy *copy,
                           const struct nl_selected *agents, bool many);

// These functions perform the copy and return an exit code.
int nl_copy_one(struct nl_cli *cli, const struct nl_copy *copy, const char *agent);
int nl_copy_to_many(struct nl_cli *cli, const struct nl_copy *copy,
                    const struct nl_selected *chosen);
int nl_copy_from_many(struct nl_cli *cli, const struct nl_copy *copy,
                      const struct nl_selected *chosen);

// Reports what the copy would change. `many` means that a copy from agents would use a separate
// directory for each agent. Returns an exit code.
int nl_copy_dry_run(struct nl_cli *cli, const struct nl_copy *copy,
                    const struct nl_selected *agents, bool many);
// Builds the result of a dry run on one agent. `reason` explains why the agent could not be asked,
// or is NULL.
json_t *nl_copy_dry_run_check(const char *agent, json_t *totals, bool succeeded,
                              const char *reason);
// These functions do a dry run of a copy from agents. If they return NL_EXIT_OK, they have appended
// one result for each agent to `list`.
int nl_copy_check_from_one(struct nl_cli *cli, const struct nl_copy *copy, const char *agent,
                           json_t *list);
int nl_copy_check_from_many(struct nl_cli *cli, const struct nl_copy *copy,
                            const struct nl_selected *chosen, json_t *list);

#endif
