// Diagnoses the agent's TLS problems: unusable files and failed connections. Call on the loop
// thread. Connections are diagnosed on the libuv thread pool.
#ifndef NODELINK_AGENT_LINK_TLS_H
#define NODELINK_AGENT_LINK_TLS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "agent/link/settings.h"

// Checks the TLS files with small blocking reads. Returns NL_OK if they are usable or not
// configured, and error->text is then "" or a warning. Otherwise error->text names the setting, the
// file and the cause.
int nl_link_tls_check(const struct nl_link_settings *settings, struct nl_config_error *error);

struct nl_link_tls_inquiry {
    void (*on_tls_problem)(void *user);  // called after a problem with TLS is logged; or NULL
    void *user;
    uv_work_t work;
    bool busy;
    // The earliest time of the next diagnosis. Repeating it sooner would give the same result.
    uint64_t next_ms;
    struct nl_tls_question *q;  // the diagnosis in progress; owned
};

// Logs whether TLS or the proxy made a connection to `address` fail. Does nothing if a diagnosis is
// running or ran recently. A zeroed struct is ready for use. Delays the loop's exit by at most a
// second.
void nl_link_tls_inquire(struct nl_link_tls_inquiry *inquiry, uv_loop_t *loop,
                         const struct nl_link_settings *settings, const char *address);

#endif
