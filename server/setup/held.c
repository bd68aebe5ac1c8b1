#include "server/setup/held.h"

#include <inttypes.h>
#include <stdio.h>

enum { SHOWN_MAX = 50 };

static void print_held_item(void *user, const char *kind, const char *id, const char *agents,
                            const Nodelink__V1__TaskSpec *spec) {
    uint64_t *shown = user;
    (void)agents;
    (void)spec;
    if (++*shown <= SHOWN_MAX) {
        fprintf(stderr, "  %-8s  %s\n", kind, id);
    }
}

void nl_setup_report_hold(const struct nl_state *state) {
    uint64_t shown = 0, n = nl_state_held(state, NULL, NULL);
    fflush(stdout);
    if (n > 0) {
        fputs(
            "The following work is on hold, because it may have run or been cancelled since this "
            "data was written:\n",
            stderr);
        nl_state_held(state, print_held_item, &shown);
        if (n > SHOWN_MAX) {
            fprintf(stderr, "  and %" PRIu64 " more\n", n - SHOWN_MAX);
        }
        fputs(
            "When the cluster is up, review it with `nodelink hold list`, cancel what must not "
            "run, "
            "then run `nodelink hold release`.\n",
            stderr);
    }
    fputs(
        "note: user, agent and join tokens that were revoked after this data was written are "
        "valid again, and removed users are back. Revoke and remove them again.\n",
        stderr);
}
