// A program's own service under systemd: is it there, start it, end it. Blocking; as root.
#ifndef NODELINK_COMMON_SYSTEMD_UNIT_H
#define NODELINK_COMMON_SYSTEMD_UNIT_H

struct nl_unit {
    const char *name;     // "nodelink-agent.service"
    const char *conf;     // the settings that it has to start with: else it is another one's
    const char *what;     // "agent", with `called` for what is printed
    const char *called;   // "web-1"
    const char *program;  // in front of errors: "nodelink-agent"
};

enum nl_unit_state {
    NL_UNIT_NONE,  // systemd isn't process 1 here, or has no such service with these settings
    NL_UNIT_THERE,
    NL_UNIT_RUNS,  // or is just being started
};
enum nl_unit_state nl_unit_state(const struct nl_unit *unit);

// Enables and starts it, and waits until it says that it is up; prints how that went, with the last
// lines of its log if it failed. Returns an exit code.
int nl_unit_start(const struct nl_unit *unit);
// Stops it, also for the next boot. Exit code; a failure is said.
int nl_unit_stop(const struct nl_unit *unit);

#endif
