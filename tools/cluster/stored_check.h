// Lists the stored groups, jobs and schedules that behave differently in this version than in the
// last release. It only reads lists, so it works with the nodes of that release.
#ifndef NODELINK_TOOLS_CLUSTER_STORED_CHECK_H
#define NODELINK_TOOLS_CLUSTER_STORED_CHECK_H

#include <jansson.h>

#include "tools/core/cli.h"

// Returns an array with an entry for each difference, as docs/reference/json-output.md describes
// it, or NULL and the error. The caller owns the array.
json_t *nl_stored_check(const struct nl_cli *cli, struct nl_client *client,
                        struct nl_client_error *ret_error);
bool nl_stored_check_has_refusal(const json_t *entries);
void nl_stored_check_print(const json_t *entries);

#endif
