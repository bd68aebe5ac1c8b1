// Expands abbreviated ids, so that `nodelink task show k3x7qa` works.
//
// Only ids that nodelink generates can be abbreviated. An id that a user chose, such as
// "deploy12", is never taken for the missing "deploy1". A complete id always wins.
#ifndef NODELINK_TOOLS_CORE_RESOLVE_H
#define NODELINK_TOOLS_CORE_RESOLVE_H

#include "tools/core/cli.h"

enum { NL_PREFIX_MIN = 6, NL_ID_SIZE = 129 };

enum nl_id_kind {
    NL_ID_TASK = 1,
    NL_ID_RUN = 2,
    NL_ID_TOKEN = 4,
    NL_ID_JOIN_TOKEN = 8,
};

// Returns the kinds of ID that a placeholder in the command table accepts, such as "TASK|RUN".
// Returns 0 for none.
unsigned nl_id_kinds(const char *placeholder);

// Returns true if `typed` abbreviates `id`. Only the random part may be shortened: "k3x7qa"
// abbreviates the run k3x7qa..., and "k3x7qa-2" abbreviates its second task.
bool nl_id_abbreviates(const char *typed, const char *id);

// Copies the only ID that *id abbreviates to `out`, and points *id at it. If there is no match or
// the search fails, *id is unchanged, and the command reports the failure with its own exit code.
// Returns NL_EXIT_OK, or NL_EXIT_USAGE after reporting that several IDs match.
int nl_resolve_id(const struct nl_cli *cli, unsigned kinds, bool stale, const char **id,
                  char out[NL_ID_SIZE]);

// Like nl_resolve_id, but leaves an ambiguous *id unchanged and reports nothing.
void nl_expand_id(const struct nl_cli *cli, unsigned kinds, const char **id, char out[NL_ID_SIZE]);

// If cli->id was not found, nl_find_other_kind checks whether it names a task, run, schedule or
// agent instead. If so, *ret has the error text and the command that the user probably wants.
struct nl_other_kind {
    char text[2 * NL_ID_SIZE], next[2 * NL_ID_SIZE];
};
bool nl_find_other_kind(const struct nl_cli *cli, struct nl_other_kind *ret);

#endif
