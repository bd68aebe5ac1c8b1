// `nodelink cp`: what was asked for, and one agent's part of it.
#ifndef NODELINK_TOOLS_COPY_COPY_H
#define NODELINK_TOOLS_COPY_COPY_H

#include <sys/types.h>

#include "tools/core/cli.h"
#include "tools/core/format.h"
#include "tools/run/run.h"
#include "tools/select/select.h"

struct nl_copy_options {
    bool all, preserve;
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
    const struct nl_operands *typed;  // its flags
    bool put;                         // to agents; else from them
    char **paths;                     // the sources, without their agent
    size_t n_paths;
    const char *target;  // the same
    bool literal;        // the sources are not patterns, because the agent is too old for those
    // Of a copy from agents; those that get one know their users themselves.
    bool set_mode;
    mode_t mode;
    uid_t uid;  // -1: not asked for
    gid_t gid;
};

// In the environment of a copy with -o json: it says on standard output how far it is.
#define NL_COPY_TELL "NODELINK_CP_TELL"

// In the environment of a fetch from one agent: the task that a run has started for it. The fetch
// reads that task's output instead of submitting a task.
#define NL_COPY_TASK "NODELINK_CP_TASK"

#define NL_COPY_SUMS "100"  // files of an agent's result whose digests are told one by one

// ", sha256 ..." of one file, and the end of the line. Of several each as sha256sum has it, but no
// more than fit a screen. On stderr.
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
