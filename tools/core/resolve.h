// Expands abbreviated ids, so that `nodelink task show k3x7qa` works.
//
// Only ids that nodelink generates can be abbreviated. An id that a user chose, such as
// "deploy12", is never taken for the missing "deploy1". A complete id always wins.
#ifndef NODELINK_TOOLS_CORE_RESOLVE_H
#define NODELINK_TOOLS_CORE_RESOLVE_H

#include <stdbool.h>

#include "tools/core/cli.h"

enum { NL_PREFIX_MIN = 6, NL_ID_SIZE = 129 };

enum nl_id_kind {
    NL_ID_TASK = 1,
    NL_ID_RUN = 2,
    NL_ID_TOKEN = 4,
    NL_ID_JOIN_TOKEN = 8,
};

// The kinds of id that a placeholder of the command table stands for ("TASK|RUN"); 0: none.
unsigned nl_id_kinds(const char *placeholder);

// Whether `typed` is short for `id`. The random part may be cut short, and the rest has to be
// there: "k3x7qa-2" is short for the second task of run k3x7qa..., "k3x7qa" for the run.
bool nl_id_abbreviates(const char *typed, const char *id);

// Sets `out` to the only id that *id abbreviates, and points *id at it. If there is none, or the
// cluster can't tell, *id stays: the command then reports the failure with its own exit code.
// Returns NL_EXIT_OK, or NL_EXIT_USAGE after reporting that several ids match.
int nl_resolve_id(const struct nl_cli *cli, unsigned kinds, bool stale, const char **id,
                  char out[NL_ID_SIZE]);

// The same, but an ambiguous *id stays, and nothing is reported.
void nl_expand_id(const struct nl_cli *cli, unsigned kinds, const char **id, char out[NL_ID_SIZE]);

// For a cli->id that was not found: asks whether it names a task, run, schedule or agent instead.
// If so, *ret has the error and the command that the user probably wants.
struct nl_other_kind {
    char text[2 * NL_ID_SIZE], next[2 * NL_ID_SIZE];
};
bool nl_find_other_kind(const struct nl_cli *cli, struct nl_other_kind *ret);

#endif
