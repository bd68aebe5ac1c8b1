#include "agent/link/renewal.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
#include "common/tls/renew.h"
#include "common/tls/tls_files.h"

// Delays before a renewal check. A random delay of up to the same length is added, so that hosts do
// not all renew at the same time.
enum { FIRST_MS = 2000, LOOK_MS = 600000, AGAIN_MS = 60000, SOON_MS = 100 };

static void on_check_timer(uv_timer_t *timer);

static void schedule_check_after(struct nl_link_renewal *r, uint64_t ms) {
    uint32_t chance;
    nl_random_bytes(&chance, sizeof chance);
    if (!r->closing) {
        uv_timer_start(&r->timer, on_check_timer, ms + chance % ms, 0);
    }
}

static uint64_t get_due_in(uint64_t from_s, uint64_t until_s) {
    uint64_t now_ms = nl_clock_wall_ms(), due_ms = (from_s + 2 * until_s) * 1000 / 3;
    return due_ms > now_ms && until_s > from_s && from_s * 1000 <= now_ms ? due_ms - now_ms : 0;
}

uint64_t nl_link_renewal_due_in(const char *cert_file) {
    uint64_t from_s = 0, until_s = 0;
    bool ok = nl_tls_cert_times(cert_file, &from_s, &until_s) == NL_OK;
    return ok ? get_due_in(from_s, until_s) : UINT64_MAX;
}

uint64_t nl_link_renewal_pem_due_in(const char *cert) {
    uint64_t from_s = 0, until_s = 0;
    bool ok = nl_tls_turn_times(cert, nl_clock_wall_ms() / 1000, &from_s, &until_s);
    return ok ? get_due_in(from_s, until_s) : UINT64_MAX;
}

// Schedules the next check, just after the due time if that is before the next regular check.
static void schedule_next_check(struct nl_link_renewal *r) {
    const char *cert = r->profiles->settings->tls_cert_file;
    uint64_t due_ms = cert != NULL ? nl_link_renewal_due_in(cert) : UINT64_MAX;
    if (due_ms > 0 && due_ms < LOOK_MS) {
        if (!r->closing) {
            uv_timer_start(&r->timer, on_check_timer, due_ms + SOON_MS, 0);
        }
    } else {
        schedule_check_after(r, LOOK_MS);
    }
}

static void on_process_closed(uv_handle_t *handle) {
    struct nl_link_renewal *r = handle->data;
    r->runs = false;
}

// Takes the result of `renew-proven`, unless the proven profile has changed in the meantime.
static void finish_proven_renewal(struct nl_link_renewal *r, int64_t status) {
    struct nl_link_profiles *p = r->profiles;
    struct nl_link_profile *renewed = nl_link_profile_load(p->state_dir, NL_LINK_RENEWAL_FILE);
    nl_link_profile_delete(p->state_dir, NL_LINK_RENEWAL_FILE);
    nl_link_profiles_reread(p);
    if (status == 0 && renewed != NULL && p->proven == r->renewing) {
        // A CA that the configured file lacks would leave the agent without any.
        struct nl_link_profile *allowed = nl_link_profile_fallback(renewed, p->wanted);
        if (allowed != NULL) {
            nl_log(NL_LOG_INFO, "link", "certificate or CA of the proven settings renewed", NULL);
            nl_link_profiles_adopt(p, renewed);
        }
        nl_link_profile_unref(allowed);
    }
    nl_link_profile_unref(renewed);
    nl_link_profile_unref(r->renewing);
    r->renewing = NULL;
    r->proven_is_done = true;
    schedule_check_after(r, SOON_MS);
}

static void on_renewal_finished(struct nl_link_renewal *r, int64_t status) {
    const char *cert = r->profiles->settings->tls_cert_file;
    const struct nl_safe_text path = nl_safe_path(cert != NULL ? cert : "");
    const char *file = cert != NULL ? path.s : "none";
    uv_close((uv_handle_t *)&r->process, on_process_closed);
    if (r->renewing != NULL) {
        finish_proven_renewal(r, status);
        r->on_renewed(r->user);
        return;
    }
    if (status == 0) {
        nl_link_profiles_reread(r->profiles);
        r->on_renewed(r->user);
        nl_log(NL_LOG_INFO, "link", "certificate renewed or CA updated", "file", file, NULL);
    } else if (status != NL_LINK_RENEWAL_NOTHING && !r->closing) {
        nl_log(NL_LOG_WARN, "link", "certificate not renewed; will retry", "file", file, "by_hand",
               "nodelink-agent renew", NULL);
        schedule_check_after(r, AGAIN_MS);
        return;
    }
    schedule_next_check(r);
}

static void on_process_exit(uv_process_t *process, int64_t status, int signal) {
    on_renewal_finished(process->data, signal == 0 ? status : -1);
}

// Runs a child process, which has its own event loop and prints its errors on stderr.
static void spawn_renewal(struct nl_link_renewal *r, const char *const *args) {
    uv_stdio_container_t stdio[3] = {{.flags = UV_IGNORE},
                                     {.flags = UV_IGNORE},
                                     {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO}};
    const uv_process_options_t options = {.exit_cb = on_process_exit,
                                          .file = r->self_exe,
                                          .args = (char **)(uintptr_t)args,
                                          .stdio_count = 3,
                                          .stdio = stdio};
    r->runs = true;
    r->process.data = r;
    if (uv_spawn(r->timer.loop, &r->process, &options) != 0) {
        on_renewal_finished(r, -1);
    }
}

static bool start_proven_renewal(struct nl_link_renewal *r) {
    const struct nl_link_profiles *p = r->profiles;
    if (r->runs || p->cause[0] == '\0' || p->fallback == NULL) {
        return false;
    }
    char *dir = nl_link_profile_join_dir(p->fallback);
    bool starts = dir != NULL &&
                  nl_link_profile_save(p->fallback, p->state_dir, NL_LINK_RENEWAL_FILE) == NL_OK;
    free(dir);
    if (starts) {
        r->renewing = nl_link_profile_ref(p->proven);
        spawn_renewal(r, (const char *[]){r->self_exe, "renew-proven", p->state_dir, NULL});
    }
    return starts;
}

static void on_check_timer(uv_timer_t *timer) {
    struct nl_link_renewal *r = timer->data;
    if (!r->proven_is_done && start_proven_renewal(r)) {
        return;
    }
    r->proven_is_done = false;
    char *dir = nl_link_profile_join_dir(r->profiles->wanted);
    if (dir != NULL && !r->runs) {
        spawn_renewal(r, (const char *[]){r->self_exe, "renew", "--dir", dir, "--if-due", NULL});
    } else {
        schedule_check_after(r, LOOK_MS);
    }
    free(dir);
}

void nl_link_renewal_start(struct nl_link_renewal *r, uv_loop_t *loop) {
    uv_timer_init(loop, &r->timer);
    r->timer.data = r;
    schedule_check_after(r, FIRST_MS);
}

void nl_link_renewal_look(struct nl_link_renewal *r) {
    if (!r->runs && !r->closing) {
        uv_timer_start(&r->timer, on_check_timer, SOON_MS, 0);
    }
}

void nl_link_renewal_close(struct nl_link_renewal *r) {
    r->closing = true;
    uv_close((uv_handle_t *)&r->timer, NULL);
    if (r->runs && !uv_is_closing((uv_handle_t *)&r->process)) {
        uv_process_kill(&r->process, SIGTERM);
    }
}
