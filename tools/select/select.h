// Selects the agents that a command line names with a selector (common/selector), --label, --all or
// --hosts-from.
#ifndef NODELINK_TOOLS_SELECT_SELECT_H
#define NODELINK_TOOLS_SELECT_SELECT_H

#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>

#include "common/mistakes/mistakes.h"
#include "common/proto/labels.h"
#include "tools/core/cli.h"

struct nl_wanted {
    const char *selection;             // or NULL
    const struct nl_arg_list *labels;  // labels that the agents must have; or NULL
    // files of names that together limit the selection; "-": standard input
    struct nl_arg_list hosts_from;
    bool all;
    bool gone;           // include ephemeral agents that are gone, as a .state term does
    bool stale;          // allow a stale read from one node
    const char *nobody;  // a further hint if no agent matches; or NULL
    bool read_only;      // the command changes nothing, so a likely mistake is never refused
    bool stored;         // the selector is that of a definition, which is checked as a whole
    // Optional: the command's likely mistakes, which are reported with those of the selector.
    const struct nl_mistakes *mistakes;
    // The next two fields describe what the agents will receive. If an agent matches only by labels
    // that it declares itself, the selection fails for secrets. For a job, the node decides.
    bool secrets;
    bool job;
    // Optional. Called for each selected agent in ID order. The selection may still fail after some
    // calls.
    int (*each)(void *user, const Nodelink__V1__Agent *agent);
    void *user;
};

// For commands with `struct nl_arg_list hosts_from` or `bool dry_run` in their options.
#define NL_HOSTS_FROM_ARG(options)                                                                 \
    {                                                                                              \
        "hosts-from", 0, NL_ARG_LIST, offsetof(options, hosts_from), "FILE", NULL,                 \
            "Select the agents in this list of names or Ansible inventory (a file or directory); " \
            "'-' reads standard input"                                                             \
    }
#define NL_DRY_RUN_ARG(options)                                            \
    {                                                                      \
        "dry-run", 0, NL_ARG_BOOL, offsetof(options, dry_run), NULL, NULL, \
            "Print the selected agents without doing anything"             \
    }

struct nl_selected {
    char **ids;  // owned, in natural order (a2 before a10); at least one
    size_t n;
    bool unreachable;  // no node could be asked
    // Owned. The selector and labels, with the inventory groups that they use, for the cluster to
    // check again when each host starts. NULL: the agents were not selected here.
    Nodelink__V1__RunSelector *selector;
};

// Prints errors on stderr and returns an exit code as for `run`: NL_EXIT_USAGE, NL_EXIT_AGENT (an
// unknown agent, or no match) or NL_EXIT_CLUSTER. Close *ret in every case. A NULL `client`
// selects the shared one.
int nl_select_agents(struct nl_cli *cli, struct nl_client *client, const struct nl_wanted *wanted,
                     struct nl_selected *ret);
// Like nl_select_agents, on the shared client.
int nl_select_single(struct nl_cli *cli, const struct nl_wanted *wanted, struct nl_selected *ret);
void nl_selected_close(struct nl_selected *chosen);
// Converts the exit code of nl_select_agents for commands other than `run`: a failure becomes
// NL_EXIT_FAILED or NL_EXIT_UNREACHABLE.
int nl_selected_exit(const struct nl_selected *chosen, int run_exit);

// Returns true if each label key occurs only once, so that a node can do the filtering. A node
// requires all labels to match, whereas the client treats two values of one key as alternatives.
bool nl_select_one_each(const struct nl_labels *labels);

// For --dry-run: prints one agent per line. Returns NL_EXIT_OK.
int nl_selected_print(const struct nl_cli *cli, const struct nl_selected *chosen);

// Selects agents and calls act(cli, id, user) for each in turn, or prints them with dry_run.
// Returns the first nonzero exit code.
int nl_select_each(struct nl_cli *cli, const struct nl_wanted *wanted, bool dry_run,
                   int (*act)(struct nl_cli *cli, const char *id, void *user), void *user);

#endif
