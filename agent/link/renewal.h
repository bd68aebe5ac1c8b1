// The certificate that this host got when it joined is renewed when two thirds of its time are
// over, or when the cluster has a new CA: by `nodelink-agent renew`, as a person would. New
// connections use the new one. Loop thread.
#ifndef NODELINK_AGENT_LINK_RENEWAL_H
#define NODELINK_AGENT_LINK_RENEWAL_H

#include <stdbool.h>
#include <stdint.h>
#include <uv.h>

#include "agent/link/settings.h"

struct nl_link_renewal {
    const struct nl_link_settings *settings;  // borrowed, may change
    const char *self_exe;                     // borrowed
    uv_timer_t timer;                         // until it is looked at again
    uv_process_t process;
    bool runs, closing;
};

// settings and self_exe are set.
void nl_link_renewal_start(struct nl_link_renewal *renewal, uv_loop_t *loop);
void nl_link_renewal_look(struct nl_link_renewal *renewal);  // soon, not in its turn
// Ends one under way. The loop ends after it.
void nl_link_renewal_close(struct nl_link_renewal *renewal);

enum { NL_LINK_RENEWAL_NOTHING = 4 };  // exit code of `renew --if-due`: it was not time
// In how many milliseconds two thirds of the certificate's time are over; 0: they are, or it has
// not begun, as a clock was wrong. UINT64_MAX: it can't be read.
uint64_t nl_link_renewal_due_in(const char *cert_file);

#endif
