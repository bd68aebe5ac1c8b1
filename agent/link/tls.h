// Diagnoses the agent's TLS problems: unusable files and failed connections. Call on the loop
// thread. Connections are diagnosed on the libuv thread pool.
#ifndef NODELINK_AGENT_LINK_TLS_H
#define NODELINK_AGENT_LINK_TLS_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "agent/link/settings.h"
#include "common/tls/diagnose.h"

// Checks the TLS files with small blocking reads. Returns NL_OK if they are usable or not
// configured, and error->text is then "" or a warning. Otherwise error->text names the setting, the
// file and the cause.
int nl_link_tls_check(const struct nl_link_settings *settings, struct nl_config_error *error);

struct nl_link_profile;

// One diagnosis at a time. Zero it, and set the first two fields.
struct nl_link_tls_inquiry {
    // Called with the diagnosis, or with NULL if there is no problem with TLS or the proxy.
    void (*on_done)(void *user, const struct nl_tls_diagnosis *diagnosis);
    void *user;
    uv_work_t work;
    uint64_t began_ms;
    // Of the diagnosis in progress, until on_done has returned. Owned; otherwise NULL.
    struct nl_link_profile *profile;
    char *address;
    bool found;
    struct nl_tls_diagnosis answer;
};

// Logs whether TLS or the proxy made a connection to `address` fail. Does nothing if a diagnosis is
// running or began less than `pause_ms` ago. Delays the loop's exit by at most a second.
void nl_link_tls_inquire(struct nl_link_tls_inquiry *inquiry, uv_loop_t *loop,
                         struct nl_link_profile *profile, const char *address, uint64_t pause_ms);

#endif
