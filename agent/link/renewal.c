#include "agent/link/renewal.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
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

// Returns the directory of the files that `join` wrote (owned), or NULL if it did not write them.
static char *find_join_directory(const struct nl_link_settings *s) {
    static const char CA[] = "/agent-ca.pem", TOKEN[] = "/agent.token";
    size_t len = s->tls_ca_file != NULL ? strlen(s->tls_ca_file) : 0;
    if (len < sizeof CA || strcmp(s->tls_ca_file + len - (sizeof CA - 1), CA) != 0) {
        return NULL;
    }
    size_t dir_len = len - (sizeof CA - 1);
    return strncmp(s->token_file, s->tls_ca_file, dir_len) == 0 &&
                   strcmp(s->token_file + dir_len, TOKEN) == 0
               ? strndup(s->tls_ca_file, dir_len)
               : NULL;
}

uint64_t nl_link_renewal_due_in(const char *cert_file) {
    uint64_t from_s, until_s, now_ms = nl_clock_wall_ms();
    if (nl_tls_cert_times(cert_file, &from_s, &until_s) != NL_OK) {
        return UINT64_MAX;
    }
    uint64_t due_ms = (from_s + 2 * until_s) * 1000 / 3;
    return due_ms > now_ms && until_s > from_s && from_s * 1000 <= now_ms ? due_ms - now_ms : 0;
}

// Schedules the next check, just after the due time if that is before the next regular check.
static void schedule_next_check(struct nl_link_renewal *r) {
    const char *cert = r->settings->tls_cert_file;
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

static void on_renewal_finished(struct nl_link_renewal *r, int64_t status) {
    const char *cert = r->settings->tls_cert_file;
    const struct nl_safe_text path = nl_safe_path(cert != NULL ? cert : "");
    const char *file = cert != NULL ? path.s : "none";
    uv_close((uv_handle_t *)&r->process, on_process_closed);
    if (status == 0) {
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

// Runs `nodelink-agent renew` in a child process, which has its own event loop and prints its
// errors on stderr.
static void spawn_renewal(struct nl_link_renewal *r, char *dir) {
    char *args[] = {(char *)(uintptr_t)r->self_exe, (char *)(uintptr_t) "renew",
                    (char *)(uintptr_t) "--dir",    dir,
                    (char *)(uintptr_t) "--if-due", NULL};
    uv_stdio_container_t stdio[3] = {{.flags = UV_IGNORE},
                                     {.flags = UV_IGNORE},
                                     {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO}};
    const uv_process_options_t options = {.exit_cb = on_process_exit,
                                          .file = r->self_exe,
                                          .args = args,
                                          .stdio_count = 3,
                                          .stdio = stdio};
    r->runs = true;
    r->process.data = r;
    if (uv_spawn(r->timer.loop, &r->process, &options) != 0) {
        on_renewal_finished(r, -1);
    }
}

static void on_check_timer(uv_timer_t *timer) {
    struct nl_link_renewal *r = timer->data;
    char *dir = find_join_directory(r->settings);
    if (dir != NULL && !r->runs) {
        spawn_renewal(r, dir);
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
