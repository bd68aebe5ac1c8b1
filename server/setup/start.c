#include "server/setup/start.h"

#include <poll.h>
#include <stdio.h>

#include "common/base/clock.h"
#include "server/base/admission.h"

enum { JOIN_MS = 60000, PAUSE_MS = 250 };

// Returns false if the service has stopped.
static bool wait_while_joining(const struct nl_unit *unit, char status[NL_ADMISSION_TEXT_SIZE]) {
    uint64_t until_ms = nl_clock_mono_ms() + JOIN_MS;
    while (nl_unit_read_status(unit, status, NL_ADMISSION_TEXT_SIZE)) {
        if (nl_admission_parse(status) != NL_ADMISSION_JOINING || nl_clock_mono_ms() >= until_ms) {
            return true;
        }
        poll(NULL, 0, PAUSE_MS);
    }
    return false;
}

int nl_setup_start_node(const struct nl_unit *unit, bool restored) {
    char status[NL_ADMISSION_TEXT_SIZE], problem[NL_ADMISSION_TEXT_SIZE + 32];
    uint64_t began_ms = nl_clock_wall_ms();
    int rc = nl_unit_start(unit);
    if (rc != 0) {
        return rc;
    }
    if (!wait_while_joining(unit, status) || nl_admission_parse(status) == NL_ADMISSION_STOPPING) {
        return nl_unit_report_failure(unit, began_ms, "it has stopped", NULL);
    }
    enum nl_admission admission = nl_admission_parse(status);
    if (admission == NL_ADMISSION_JOINING) {
        snprintf(problem, sizeof problem, "it is still %s", status);
        return nl_unit_report_failure(unit, began_ms, problem,
                                      "the node keeps trying; check `nodelink status`, and that "
                                      "the nodes can reach each other's ports");
    }
    if (admission == NL_ADMISSION_REFUSED && !restored) {
        snprintf(problem, sizeof problem, "it is %s", status);
        return nl_unit_report_failure(
            unit, began_ms, problem,
            "if the node file is outdated, create a new one with `nodelink node replace`; if the "
            "other nodes belong to an earlier cluster, stop them");
    }
    nl_unit_report_running(unit);
    if (admission == NL_ADMISSION_ACCEPTED) {
        puts("The cluster has accepted the node.");
    } else if (admission == NL_ADMISSION_WAITING) {
        printf("The node is %s.\n", status);
    } else if (admission == NL_ADMISSION_REFUSED) {
        fprintf(stderr,
                "%s: note: the node is %s. Set up the other nodes with the files of the same "
                "restore\n",
                unit->program, status);
    }
    return 0;
}
