#include "tools/core/interrupt.h"

#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <unistd.h>

#include "common/base/err.h"

static struct {
    uv_async_t wake;
    atomic_uint count;
    unsigned told;
    void (*callback)(void *user, unsigned count);
    void *user;
    atomic_int first;  // signal; 0: none
    struct sigaction before[3];
} watcher;

static const int SIGNALS[3] = {SIGINT, SIGTERM, SIGHUP};

// uv_async_send is async-signal-safe.
static void on_signal(int number) {
    int none = 0;
    atomic_compare_exchange_strong(&watcher.first, &none, number);
    // Nobody is there any more to wait for the end.
    atomic_fetch_add(&watcher.count, number == SIGHUP ? 2 : 1);
    uv_async_send(&watcher.wake);
}

void nl_interrupt_tell(void) {
    if (watcher.told == 0 && atomic_load(&watcher.first) == SIGHUP) {
        watcher.told = 1;  // the first one cancels, and this is to leave the task alone
    }
    while (watcher.told < atomic_load(&watcher.count)) {
        watcher.callback(watcher.user, ++watcher.told);
    }
}

static void on_wake(uv_async_t *handle) {
    (void)handle;
    nl_interrupt_tell();
}

int nl_interrupt_watch(uv_loop_t *loop, void (*callback)(void *user, unsigned count), void *user) {
    // Not restarting: a blocked write has to notice.
    struct sigaction action = {.sa_handler = on_signal};
    watcher.callback = callback;
    watcher.user = user;
    watcher.told = 0;
    atomic_store(&watcher.count, 0);
    if (uv_async_init(loop, &watcher.wake, on_wake) != 0) {
        return NL_EIO;
    }
    sigemptyset(&action.sa_mask);
    for (size_t i = 0; i < 3; i++) {
        sigaction(SIGNALS[i], NULL, &watcher.before[i]);
        if (SIGNALS[i] != SIGHUP || watcher.before[i].sa_handler != SIG_IGN) {  // else nohup
            sigaction(SIGNALS[i], &action, NULL);
        }
    }
    return NL_OK;
}

unsigned nl_interrupt_count(void) {
    return atomic_load(&watcher.count);
}

void nl_interrupt_close(void) {
    for (size_t i = 0; i < 3; i++) {
        sigaction(SIGNALS[i], &watcher.before[i], NULL);
    }
    uv_close((uv_handle_t *)&watcher.wake, NULL);
}

int nl_interrupt_exit(int exit_code) {
    int number = atomic_load(&watcher.first);
    if (number == SIGHUP) {
        return 128 + SIGHUP;
    }
    if (number == 0 || exit_code != 128 + SIGINT) {
        return exit_code;
    }
    if (number == SIGINT && isatty(STDIN_FILENO) == 1) {
        signal(SIGINT, SIG_DFL);
        raise(SIGINT);
    }
    return 128 + number;
}

const char *nl_interrupt_left(bool goes_on) {
    int number = atomic_load(&watcher.first);
    return number == SIGHUP    ? goes_on ? "detached after a hangup; it is still running"
                                         : "interrupted by a hangup"
           : number == SIGTERM ? "interrupted by SIGTERM"
           : number == SIGINT  ? "interrupted by Ctrl-C"
                               : "left";
}
