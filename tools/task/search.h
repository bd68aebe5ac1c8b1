// Finds tasks by the filters that `task list`, `task cancel` and `session list` share.
#ifndef NODELINK_TOOLS_TASK_SEARCH_H
#define NODELINK_TOOLS_TASK_SEARCH_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/core/cli.h"

struct nl_task_filter {
    const char *agent;
    struct nl_arg_list states, labels, exits;
    const char *since, *until, *by, *command, *run;
};

// For a command whose options start with a struct nl_task_filter. `verb` starts each help text.
// clang-format off
#define NL_TASK_FILTER(f) offsetof(struct nl_task_filter, f)
#define NL_TASK_FILTER_ARGS(verb, state_names) \
    {"agent", 'a', NL_ARG_STRING, NL_TASK_FILTER(agent), "AGENTS", NULL, \
     verb " tasks on these agents"}, \
    {"state", 's', NL_ARG_LIST, NL_TASK_FILTER(states), "STATE", NULL, \
     verb " tasks in this state: " state_names}, \
    {"label", 'l', NL_ARG_LIST, NL_TASK_FILTER(labels), "KEY=VALUE", NULL, \
     verb " tasks with this label"}, \
    {"since", 0, NL_ARG_STRING, NL_TASK_FILTER(since), "WHEN", NULL, \
     verb " tasks submitted since this time, or this long ago"}, \
    {"until", 0, NL_ARG_STRING, NL_TASK_FILTER(until), "WHEN", NULL, \
     verb " tasks submitted before this time, or this long ago"}, \
    {"by", 0, NL_ARG_STRING, NL_TASK_FILTER(by), "USER", NULL, \
     verb " tasks submitted by this user"}, \
    {"command", 'c', NL_ARG_STRING, NL_TASK_FILTER(command), "TEXT", NULL, \
     verb " tasks whose command contains this text"}, \
    {"run", 0, NL_ARG_STRING, NL_TASK_FILTER(run), "RUN", NULL, \
     verb " the tasks of this run"}
// clang-format on
// The filters that take one value, for nl_command.single_filters.
#define NL_TASK_SINGLE_FILTERS "agent", "by", "command", "run"
#define NL_TASK_OPEN_STATES "pending, dispatched, running, unknown"
#define NL_TASK_STATES NL_TASK_OPEN_STATES ", completed, failed, timed_out, cancelled"

struct nl_task_search {
    const struct nl_task_filter *filter;
    uint64_t limit;  // 0: none
    bool *ret_more;  // set if more tasks match than the limit; may be NULL
    bool stale;
    bool brief;          // as in ListTasksRequest
    bool only_open;      // only tasks that have not ended
    bool only_sessions;  // only tasks with a terminal
    // Called with the matching tasks of each page, newest first. Returns false if out of memory.
    bool (*each)(void *user, Nodelink__V1__Task *const *tasks, size_t n,
                 const Nodelink__V1__ReplyHeader *header);
    void *user;
};

// Prints errors and returns an exit code. Stops early if standard output cannot be written.
int nl_task_search(struct nl_cli *cli, const struct nl_task_search *search);

#endif
