// Asks systemd whether the host is shutting down, without blocking. systemd stops a service in the
// same way for a restart and for a shutdown, but only a shutdown has a start job for
// shutdown.target. `systemctl is-system-running` is not used, because older versions of systemd
// answer "starting" until the boot has finished, even during a shutdown.
#ifndef NODELINK_COMMON_SYSTEMD_SHUTDOWN_H
#define NODELINK_COMMON_SYSTEMD_SHUTDOWN_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum nl_shutdown_answer {
    NL_SHUTDOWN_PENDING,
    NL_SHUTDOWN_UNKNOWN,  // systemctl failed or took too long
    NL_SHUTDOWN_NO,
    NL_SHUTDOWN_YES,
};

struct nl_shutdown_query {
    pid_t pid;  // of systemctl; 0: no query is open
    int fd;     // readable when nl_shutdown_query_read can make progress
    uint64_t deadline_ms;
    size_t len;
    char text[512];
};

// Returns false if the host has no systemd, or systemctl cannot be started. The caller reaps the
// child process, or exits soon.
bool nl_shutdown_query_start(struct nl_shutdown_query *query);
// Call it until the answer is no longer pending, and then close the query.
enum nl_shutdown_answer nl_shutdown_query_read(struct nl_shutdown_query *query);
void nl_shutdown_query_close(struct nl_shutdown_query *query);  // also if none is open

#endif
