// Error output of the `nodelinkd` setup commands. Any thread may call these functions.
#ifndef NODELINK_SERVER_SETUP_REPORT_H
#define NODELINK_SERVER_SETUP_REPORT_H

// Prints "nodelinkd COMMAND: ..." on stderr.
void nl_setup_report(const char *command, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// Like nl_setup_report, but also returns exit_code.
int nl_setup_fail(const char *command, int exit_code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

#endif
