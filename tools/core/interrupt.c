#include "tools/core/interrupt.h"

#include <signal.h>
#include <stdatomic.h>
#include <stddef.h>
#include <unistd.h>

#include "common/base/err.h"

static struct {
    uv_async_t wake;
    atomic_uint cancels, hangups;  // SIGINT and SIGTERM; SIGHUP
    atomic_bool detached;          // the callback was told of a hangup before any other signal
    unsigned told;
    void (*callback)(void *user, unsigned count);
    void *user;
    atomic_int first_cancel;  // signal; 0: none
    atomic_bool ctrl_c;
    bool ignores_ctrl_c;
    struct sigaction before[3];
} watcher;

static const int SIGNALS[3] = {SIGINT, SIGTERM, SIGHUP};

void nl_interrupt_init(void) {
    struct sigaction inherited;
    sigaction(SIGINT, NULL, &inherited);
    watcher.ignores_ctrl_c = inherited.sa_handler == SIG_IGN;
}

bool nl_interrupt_note_ctrl_c(const siginfo_t *info) {
    // Only the terminal driver sends SIGINT from the kernel. kill() results in SI_USER.
    bool typed = info->si_signo == SIGINT && info->si_code == SI_KERNEL;
    if (typed && !watcher.ignores_ctrl_c) {
        atomic_store(&watcher.ctrl_c, true);
    }
    return typed;
}

bool nl_interrupt_was_ctrl_c(void) {
    return atomic_load(&watcher.ctrl_c);
}

// Ctrl-C can end the session's leader, which causes a hangup. The two signals then arrive almost
// together, and their handlers may run in either order. A hangup therefore counts only if no other
// signal has arrived by the time the command acts on it.
bool nl_interrupt_was_hangup(void) {
    return atomic_load(&watcher.detached) ||
           (atomic_load(&watcher.hangups) > 0 && atomic_load(&watcher.cancels) == 0);
}

// Returns the signal that decides how the command ends, or 0.
static int deciding_signal(void) {
    return nl_interrupt_was_hangup() ? SIGHUP : atomic_load(&watcher.first_cancel);
}

// uv_async_send is async-signal-safe.
static void on_signal(int number, siginfo_t *info, void *context) {
    (void)context;
    if (nl_interrupt_note_ctrl_c(info) && watcher.ignores_ctrl_c) {
        return;
    }
    if (number == SIGHUP) {
        atomic_fetch_add(&watcher.hangups, 1);
    } else {
        int none = 0;
        atomic_compare_exchange_strong(&watcher.first_cancel, &none, number);
        atomic_fetch_add(&watcher.cancels, 1);
    }
    uv_async_send(&watcher.wake);
}

void nl_interrupt_tell(void) {
    while (watcher.told < nl_interrupt_count()) {
        if (watcher.told == 0 && nl_interrupt_was_hangup()) {
            atomic_store(&watcher.detached, true);
            watcher.told = 1;  // the first one cancels, and this is to leave the task alone
        }
        watcher.callback(watcher.user, ++watcher.told);
    }
}

static void on_wake(uv_async_t *handle) {
    (void)handle;
    nl_interrupt_tell();
}

int nl_interrupt_watch(uv_loop_t *loop, void (*callback)(void *user, unsigned count), void *user) {
    // Not restarting: a blocked write has to notice.
    struct sigaction action = {.sa_sigaction = on_signal, .sa_flags = SA_SIGINFO};
    watcher.callback = callback;
    watcher.user = user;
    watcher.told = 0;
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
    if (nl_interrupt_count() > 0) {  // it arrived just as the command's previous step ended
        uv_async_send(&watcher.wake);
    }
    return NL_OK;
}

unsigned nl_interrupt_count(void) {
    // After a hangup, nobody is there to wait for the end.
    unsigned hangups = nl_interrupt_was_hangup() ? atomic_load(&watcher.hangups) : 0;
    return atomic_load(&watcher.cancels) + 2 * hangups;
}

void nl_interrupt_close(void) {
    bool cancelling = nl_interrupt_count() > 0 && !nl_interrupt_was_hangup();
    for (size_t i = 0; i < 3; i++) {
        if (SIGNALS[i] == SIGHUP && cancelling) {
            signal(SIGHUP, SIG_IGN);  // the command may still have to clean up
        } else {
            sigaction(SIGNALS[i], &watcher.before[i], NULL);
        }
    }
    uv_close((uv_handle_t *)&watcher.wake, NULL);
}

int nl_interrupt_exit(int exit_code) {
    int number = deciding_signal();
    bool cancelled = number != 0 && exit_code == 128 + SIGINT;
    // A program that runs this one in a terminal of its own, such as sudo, relays Ctrl-C with kill.
    bool relayed = cancelled && number == SIGINT && isatty(STDIN_FILENO) == 1;
    if (nl_interrupt_was_ctrl_c() || relayed) {
        signal(SIGINT, SIG_DFL);
        raise(SIGINT);
        return 128 + SIGINT;  // process 1 of a container cannot kill itself
    }
    return cancelled || number == SIGHUP ? 128 + number : exit_code;
}

const char *nl_interrupt_left(bool goes_on) {
    int number = deciding_signal();
    return number == SIGHUP    ? goes_on ? "detached after a hangup; it is still running"
                                         : "interrupted by a hangup"
           : number == SIGTERM ? "interrupted by SIGTERM"
           : number == SIGINT  ? "interrupted by Ctrl-C"
                               : "left";
}
