#include "tools/terminal/raw.h"

#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

#include "common/base/err.h"

enum { LOOK_MS = 50 };

static struct {
    struct termios before, raw;
    atomic_bool entered, away;
    atomic_bool waits;  // waiting to be in the foreground
    struct words {
        char text[256];
        size_t len;
    } reset[2], restore[2];  // double-buffered for the signal handlers
    atomic_int which;
} terminal;

// Fatal signals that must restore the terminal first. INT, TERM and HUP are missing because the
// command handles them and exits cleanly (tools/core/interrupt.h).
static const int DEADLY[] = {SIGQUIT, SIGABRT, SIGSEGV, SIGBUS,  SIGFPE,  SIGILL,
                             SIGALRM, SIGUSR1, SIGUSR2, SIGXCPU, SIGXFSZ, SIGSYS};

// This function and the signal handlers below must stay async-signal-safe.
static void write_mode_sequence(const struct words *w) {
    if (w->len > 0) {
        ssize_t n = write(STDOUT_FILENO, w->text, w->len);
        (void)n;
    }
}

static void restore_terminal(void) {
    write_mode_sequence(&terminal.reset[atomic_load(&terminal.which)]);
    // TCSADRAIN, unlike TCSAFLUSH, keeps the keys that the user typed ahead for the shell.
    tcsetattr(STDIN_FILENO, TCSADRAIN, &terminal.before);
}

static void on_fatal_signal(int number) {
    if (atomic_exchange(&terminal.entered, false)) {
        restore_terminal();
    }
    signal(number, SIG_DFL);
    raise(number);
}

static void on_stop(int number) {
    (void)number;
    if (atomic_load(&terminal.entered)) {
        restore_terminal();
    }
    raise(SIGSTOP);
}

static void set_signal_handler(int number, void (*handler)(int number)) {
    struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
    sigemptyset(&action.sa_mask);
    sigaction(number, &action, NULL);
}

// Stops the job until `fg`, as the kernel does for a background read, because the terminal belongs
// to the shell meanwhile. Without a shell, this has no effect.
static void wait_for_foreground(void) {
    // The signal can be blocked by an inherited mask, or by ThreadSanitizer inside a handler.
    sigset_t stop;
    sigemptyset(&stop);
    sigaddset(&stop, SIGTTIN);
    pthread_sigmask(SIG_UNBLOCK, &stop, NULL);
    pid_t front;
    while ((front = tcgetpgrp(STDIN_FILENO)) > 0 && front != getpgrp()) {
        kill(0, SIGTTIN);
        poll(NULL, 0, LOOK_MS);
    }
}

static bool is_raw(void) {
    struct termios now;
    return tcgetattr(STDIN_FILENO, &now) == 0 && (now.c_lflag & (ICANON | ECHO)) == 0;
}

// Handles SIGCONT. It may run on any thread, and on several at once if several signals arrive.
static void on_continue(int number) {
    (void)number;
    if (!atomic_load(&terminal.entered) || atomic_exchange(&terminal.waits, true)) {
        return;
    }
    wait_for_foreground();
    if (!is_raw()) {  // If the terminal is still in raw mode, no other job has used it.
        tcsetattr(STDIN_FILENO, TCSADRAIN, &terminal.raw);
        write_mode_sequence(&terminal.restore[atomic_load(&terminal.which)]);
    }
    atomic_store(&terminal.away, true);
    atomic_store(&terminal.waits, false);
    raise(SIGWINCH);
}

static void set_handlers(bool ours) {
    for (size_t i = 0; i < sizeof DEADLY / sizeof DEADLY[0]; i++) {
        set_signal_handler(DEADLY[i], ours ? on_fatal_signal : SIG_DFL);
    }
    set_signal_handler(SIGTSTP, ours ? on_stop : SIG_DFL);
    set_signal_handler(SIGCONT, ours ? on_continue : SIG_DFL);
    // Ignore SIGTTOU, which would stop a background job when it changes the terminal's mode.
    set_signal_handler(SIGTTOU, ours ? SIG_IGN : SIG_DFL);
}

int nl_raw_enter(void) {
    if (tcgetattr(STDIN_FILENO, &terminal.before) != 0) {
        return NL_EIO;
    }
    terminal.raw = terminal.before;
    cfmakeraw(&terminal.raw);
    atomic_store(&terminal.entered, true);
    set_handlers(true);
    return tcsetattr(STDIN_FILENO, TCSADRAIN, &terminal.raw) == 0 ? NL_OK : NL_EIO;
}

static void store_mode_sequence(struct words *w, const char *text, size_t len) {
    w->len = len < sizeof w->text ? len : sizeof w->text;
    memcpy(w->text, text, w->len);
}

void nl_raw_set_modes(const char *reset, size_t reset_len, const char *restore,
                      size_t restore_len) {
    int other = 1 - atomic_load(&terminal.which);
    store_mode_sequence(&terminal.reset[other], reset, reset_len);
    store_mode_sequence(&terminal.restore[other], restore, restore_len);
    atomic_store(&terminal.which, other);
}

void nl_raw_leave(void) {
    if (atomic_exchange(&terminal.entered, false)) {
        restore_terminal();
        set_handlers(false);
    }
}

void nl_raw_suspend(void) {
    // Stop the whole job, as Ctrl-Z does. Otherwise a script that runs this program would keep
    // waiting for it, and the shell would keep waiting for the script.
    set_signal_handler(SIGTSTP, SIG_IGN);
    kill(0, SIGTSTP);
    set_signal_handler(SIGTSTP, on_stop);
    raise(SIGTSTP);
}

bool nl_raw_was_away(void) {
    return atomic_exchange(&terminal.away, false);
}
