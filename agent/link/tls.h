// What is wrong with the agent's TLS, by the words of common/base: with its files, and with a
// connection that could not be had. Loop thread; the latter is looked into on uv's pool.
#ifndef NODELINK_AGENT_LINK_TLS_H
#define NODELINK_AGENT_LINK_TLS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "agent/link/settings.h"

// Blocking reads of small files. NL_OK: they can be used, or there are none; then error->text is ""
// or a warning. Otherwise it says which setting, file and why.
int nl_link_tls_check(const struct nl_link_settings *settings, struct nl_config_error *error);

struct nl_link_tls_inquiry {
    uv_work_t work;
    bool busy;
    uint64_t next_ms;           // not before then: every round of attempts fails alike
    struct nl_tls_question *q;  // of the one under way; owned
};

// Finds out whether TLS or the proxy made a connection to `address` fail, and logs it. Nothing if
// one is under way or was made lately. A zeroed inquiry is ready; the loop ends after it, within a
// second.
void nl_link_tls_inquire(struct nl_link_tls_inquiry *inquiry, uv_loop_t *loop,
                         const struct nl_link_settings *settings, const char *address);

#endif
