// Queries, starts and stops the program's own systemd service. Blocking; needs root.
#ifndef NODELINK_COMMON_SYSTEMD_UNIT_H
#define NODELINK_COMMON_SYSTEMD_UNIT_H

#include <stddef.h>
#include <stdint.h>

struct nl_unit {
    const char *name;     // "nodelink-agent.service"
    const char *conf;     // the service is ours only if it uses this configuration file
    const char *what;     // the kind of program, such as "agent", for messages
    const char *called;   // "web-1"
    const char *program;  // prefix of errors: "nodelink-agent"
};

enum nl_unit_state {
    NL_UNIT_NONE,  // systemd is not running, or has no such service with this configuration
    NL_UNIT_THERE,
    NL_UNIT_RUNS,  // running or starting
};
enum nl_unit_state nl_unit_state(const struct nl_unit *unit);

// Enables and starts the service, and waits until it reports readiness. Prints any failure with
// the last lines of the service's log. Returns an exit code.
int nl_unit_start(const struct nl_unit *unit);
// Returns whether the service is active, and writes its status text (STATUS=), which may be empty.
bool nl_unit_read_status(const struct nl_unit *unit, char *out, size_t size);
// These print what became of a started service. A failure includes its log since `since_ms` (wall
// clock), and returns an exit code. If `next` is NULL, the advice is to repeat the command.
void nl_unit_report_running(const struct nl_unit *unit);
int nl_unit_report_failure(const struct nl_unit *unit, uint64_t since_ms, const char *problem,
                           const char *next);
// Stops and disables the service. Prints any failure and returns an exit code.
int nl_unit_stop(const struct nl_unit *unit);
// Like nl_unit_stop, but the service stays enabled.
int nl_unit_pause(const struct nl_unit *unit);
// Makes a running systemd read the unit's files again. Prints any failure and returns an exit code.
int nl_unit_reread(const struct nl_unit *unit);

#endif
