// Which agents a command line means: its selection (common/selector), --label, --all, --hosts-from.
#ifndef NODELINK_TOOLS_SELECT_SELECT_H
#define NODELINK_TOOLS_SELECT_SELECT_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stddef.h>

#include "common/proto/labels.h"
#include "tools/core/cli.h"

struct nl_wanted {
    const char *selection;             // or NULL
    const struct nl_arg_list *labels;  // narrow it, or all agents; or NULL
    const char *hosts_from;            // a file with names, which narrow, too; "-": standard input
    bool all;
    bool stale;          // of what one node knows
    const char *nobody;  // what else may be wrong if nobody matches; or NULL
    // What the agents are to get. Secrets, and a job under a job-only role, are refused if an agent
    // matches only by labels that it declares itself.
    bool secrets;
    const char *job;  // or NULL
    // Optional: called for each that is chosen, sorted by id, before it is certain that all is
    // well.
    int (*each)(void *user, const Nodelink__V1__Agent *agent);
    void *user;
};

// For commands with `const char *hosts_from` or `bool dry_run` in their options.
#define NL_HOSTS_FROM_ARG(options)                                                              \
    {                                                                                           \
        "hosts-from", 0, NL_ARG_STRING, offsetof(options, hosts_from), "FILE", NULL,            \
            "Read agent names or an Ansible inventory (file or directory); - is standard input" \
    }
#define NL_DRY_RUN_ARG(options)                                            \
    {                                                                      \
        "dry-run", 0, NL_ARG_BOOL, offsetof(options, dry_run), NULL, NULL, \
            "Print the selected agents without doing anything"             \
    }

struct nl_selected {
    char **ids;  // owned, in the order of people: a2 before a10; one or more
    size_t n;
    bool unreachable;  // no node could be asked
};

// To be closed in every case. Says on stderr what is wrong; the exit code is as of `run`:
// NL_EXIT_USAGE, NL_EXIT_AGENT (an unknown one, or nobody), NL_EXIT_CLUSTER.
int nl_select_agents(struct nl_cli *cli, struct nl_client *client, const struct nl_wanted *wanted,
                     struct nl_selected *ret);
// The same with a client of its own.
int nl_select_single(struct nl_cli *cli, const struct nl_wanted *wanted, struct nl_selected *ret);
void nl_selected_close(struct nl_selected *chosen);
// The same for a command whose failures all are 1.
int nl_selected_exit(const struct nl_selected *chosen, int run_exit);

// A node looks for agents that have all labels; where a key has two values, either will do.
bool nl_select_one_each(const struct nl_labels *labels);

// For --dry-run: prints the agents, one on a line. NL_EXIT_OK.
int nl_selected_print(const struct nl_cli *cli, const struct nl_selected *chosen);

// Chooses agents and calls act(cli, id, user) for one after the other, or with dry_run prints them.
// The exit code is the first that is not 0.
int nl_select_each(struct nl_cli *cli, const struct nl_wanted *wanted, bool dry_run,
                   int (*act)(struct nl_cli *cli, const char *id, void *user), void *user);

#endif
