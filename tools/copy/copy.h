// `nodelink cp`: the parsed request, and the ways to carry it out.
#ifndef NODELINK_TOOLS_COPY_COPY_H
#define NODELINK_TOOLS_COPY_COPY_H

#include <sys/types.h>

#include "tools/core/cli.h"
#include "tools/core/format.h"
#include "tools/run/run.h"
#include "tools/select/select.h"

struct nl_copy_options {
    bool all, preserve, allow_paused;
    bool recursive;  // has no effect
    const char *mode, *owner, *as_user;
    uint64_t parallel;
    const char *batch, *pause, *stop_after;
    uint64_t patience_ms;
    uint64_t wait_for_agent_ms;  // 0: a disconnected agent fails at once
    struct nl_arg_list labels;
    const char *hosts_from;
    bool dry_run;
};

struct nl_copy {
    const struct nl_copy_options *options;
    const struct nl_operands *typed;  // the command line, for its flags
    bool put;                         // to agents; otherwise from them
    char **paths;                     // the sources, without their agent
    size_t n_paths;
    const char *target;  // without its agent
    bool literal;        // the sources are not patterns, because the agent is too old for those
    bool report_only_failure;  // of a copy to many agents that is a step of another command
    // For a copy from agents. In a copy to agents, each agent looks up the user itself.
    bool set_mode;
    mode_t mode;
    uid_t uid;  // -1: not requested
    gid_t gid;
};

// If this variable is set, a copy with -o json prints its progress on standard output.
#define NL_COPY_TELL "NODELINK_CP_TELL"

// In the environment of a fetch from one agent: the task that a run has started for it. The fetch
// reads that task's output instead of submitting a task.
#define NL_COPY_TASK "NODELINK_CP_TASK"

#define NL_COPY_SUMS "100"  // the number of files per agent whose digests are listed

// Ends the current line on stderr, with ", sha256 ..." for a single file. For several files, lists
// the digests in the format of sha256sum, unless there are too many to fit on a screen.
void nl_copy_print_sums(const json_t *result);

// Adds the columns CHANGED and UNCHANGED of an agent's result, which may be NULL.
void nl_copy_add_counts(struct nl_table *table, const json_t *result);
// An older agent reports no counts, because it replaces every file. This adds them to its result.
void nl_copy_complete_counts(json_t *result);

// The options of the run that copies to or from several agents.
struct nl_run_options nl_copy_run_options(const struct nl_copy_options *options);

// Exit code.
int nl_copy_one(struct nl_cli *cli, const struct nl_copy *copy, const char *agent);
int nl_copy_to_many(struct nl_cli *cli, const struct nl_copy *copy,
                    const struct nl_selected *chosen);
int nl_copy_from_many(struct nl_cli *cli, const struct nl_copy *copy,
                      const struct nl_selected *chosen);

// `many`: a fetch would give each agent a directory of its own. Returns the exit code.
int nl_copy_dry_run(struct nl_cli *cli, const struct nl_copy *copy,
                    const struct nl_selected *agents, bool many);
// The result of a dry run on one agent. `reason`: why the agent could not be asked, or NULL.
json_t *nl_copy_dry_run_check(const char *agent, json_t *totals, bool succeeded,
                              const char *reason);
// The dry runs of a fetch append one such result for each agent to `list`, if they return
// NL_EXIT_OK.
int nl_copy_check_from_one(struct nl_cli *cli, const struct nl_copy *copy, const char *agent,
                           json_t *list);
int nl_copy_check_from_many(struct nl_cli *cli, const struct nl_copy *copy,
                            const struct nl_selected *chosen, json_t *list);

#endif
