// nodelinkd: configuration, log and loop, then rpc, cluster and services, until a signal.
#include <signal.h>
#include <unistd.h>

#include "common/metrics/process.h"
#include "server/program.h"

static void exit_by_signal(int number) {
    _exit(128 + number);
}

// The kernel discards the signals that process 1 of a container has no handler for. These handlers
// serve the subcommands, and a starting node until it installs its own.
static void stay_stoppable_as_init(void) {
    if (getpid() == 1) {
        signal(SIGTERM, exit_by_signal);
        signal(SIGINT, exit_by_signal);
    }
}

int main(int argc, char **argv) {
    nl_process_fill_stdio();
    nl_process_reset_signals();
    stay_stoppable_as_init();
    nl_process_keep_memory();
    struct nl_program p = {.argc = argc, .argv = argv};
    int exit_code = NL_EXIT_OK;
    if (nl_program_answer(&p, &exit_code)) {
        return exit_code;
    }
    nl_process_hold_reloads(true);
    exit_code = nl_program_configure(&p);
    if (exit_code == NL_EXIT_OK) {
        exit_code = nl_program_prepare(&p);
    }
    if (exit_code == NL_EXIT_OK) {
        exit_code = nl_program_open(&p);
    }
    if (exit_code == NL_EXIT_OK) {
        nl_program_run(&p);  // drains and closes on TERM or INT
    }
    nl_program_close(&p);
    return exit_code;
}
