// Renews the certificate that this host received when it joined, by running `nodelink-agent renew`.
// Renewal is due after two thirds of the lifetime, or when the cluster has a new CA. While
// the configured connection settings do not work, `renew-proven` first does the same for the proven
// ones, whose certificate would otherwise expire. Loop thread only.
#ifndef NODELINK_AGENT_LINK_RENEWAL_H
#define NODELINK_AGENT_LINK_RENEWAL_H

#include <stdint.h>
#include <uv.h>

#include "agent/link/profiles.h"

struct nl_link_renewal {
    struct nl_link_profiles *profiles;  // borrowed
    const char *self_exe;               // borrowed
    void (*on_renewed)(void *user);     // the profiles may have changed
    void *user;
    struct nl_link_profile *renewing;  // the proven profile while `renew-proven` runs; or NULL
    bool proven_is_done;               // in this check
    uv_timer_t timer;                  // fires at the next check
    uv_process_t process;
    bool runs, closing;
};

// Starts the periodic renewal checks. Set the first four fields before.
void nl_link_renewal_start(struct nl_link_renewal *renewal, uv_loop_t *loop);
void nl_link_renewal_look(struct nl_link_renewal *renewal);  // schedules an early check
// Stops a renewal in progress. The loop can then exit.
void nl_link_renewal_close(struct nl_link_renewal *renewal);

enum { NL_LINK_RENEWAL_NOTHING = 4 };  // exit code of `renew --if-due` when nothing is due
// Returns the milliseconds until two thirds of the certificate's lifetime have passed. 0: renewal
// is due, or the certificate is not valid yet because a clock was wrong. UINT64_MAX: unreadable.
uint64_t nl_link_renewal_due_in(const char *cert_file);
uint64_t nl_link_renewal_pem_due_in(const char *cert);

#endif
