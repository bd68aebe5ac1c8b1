// The task that writes or reads the files on an agent.
#ifndef NODELINK_TOOLS_COPY_TASK_H
#define NODELINK_TOOLS_COPY_TASK_H

#include <nodelink/v1/command.pb-c.h>

#include "tools/copy/copy.h"

enum { NL_COPY_KEEP_MS = 3600 * 1000 };  // how long a copy waits for a client that has left

struct nl_copy_task {
    Nodelink__V1__TaskSpec spec;  // without agent_id; borrows the copy's strings
    char **argv, *cmd;            // owned
};

// Can fail with NL_ENOMEM. Close the task even after an error.
int nl_copy_task_init(struct nl_copy_task *task, const struct nl_copy *copy);
// The same for a task that only asks about the copy, and therefore lists no copied names.
int nl_copy_task_init_probe(struct nl_copy_task *task, const struct nl_copy *copy);
// Puts internal flags, which task lists do not show, before the arguments. Call it at most once.
enum { NL_COPY_OWN_FLAGS_MAX = 5 };
void nl_copy_task_add_flags(struct nl_copy_task *task, const char *const *flags, size_t n);
void nl_copy_task_close(struct nl_copy_task *task);
// Checks that the sources of a copy to agents exist and do not overwrite each other. If not,
// prints an error and returns NL_EXIT_FAILED.
int nl_copy_check(struct nl_cli *cli, const struct nl_copy *copy);
bool nl_copy_any_source(const struct nl_copy *copy, bool (*test)(const char *path));
// Returns whether an upload gives a directory the target's own name if the target is missing. Only
// then can an earlier try change the meaning of the target.
bool nl_copy_may_name_directory(const struct nl_copy *copy);
bool nl_copy_is_stdio(const char *path);

#define NL_COPY_FIX_EXCLUDES "correct the patterns of --exclude, or add --no-warn no-effect"

#endif
