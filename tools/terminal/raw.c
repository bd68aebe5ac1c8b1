#include "tools/terminal/raw.h"

#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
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
    } reset[2], restore[2];  // double-buffered; the active ones are never written
    atomic_int which;
} terminal;

// The command handles INT, TERM and HUP itself and exits cleanly (tools/core/interrupt.h).
static const int DEADLY[] = {SIGQUIT, SIGABRT, SIGSEGV, SIGBUS,  SIGFPE,  SIGILL,
                             SIGALRM, SIGUSR1, SIGUSR2, SIGXCPU, SIGXFSZ, SIGSYS};

// All of this is async-signal-safe.
static void tell(const struct words *w) {
    if (w->len > 0) {
        ssize_t n = write(STDOUT_FILENO, w->text, w->len);
        (void)n;
    }
}

static void give_back(void) {
    tell(&terminal.reset[atomic_load(&terminal.which)]);
    // Keep the type-ahead for the shell.
    tcsetattr(STDIN_FILENO, TCSADRAIN, &terminal.before);
}

static void on_deadly(int number) {
    if (atomic_exchange(&terminal.entered, false)) {
        give_back();
    }
    signal(number, SIG_DFL);
    raise(number);
}

static void on_stop(int number) {
    (void)number;
    if (atomic_load(&terminal.entered)) {
        give_back();
    }
    raise(SIGSTOP);
}

static void catch (int number, void (*handler)(int number)) {
    struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
    sigemptyset(&action.sa_mask);
    sigaction(number, &action, NULL);
}

// In the background, the terminal belongs to the shell. Stop the job until `fg`, as the kernel does
// for a background read. Without a shell, this has no effect.
static void wait_for_terminal(void) {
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

// May run on any thread, and on several at once if there are several signals.
static void on_continue(int number) {
    (void)number;
    if (!atomic_load(&terminal.entered) || atomic_exchange(&terminal.waits, true)) {
        return;
    }
    wait_for_terminal();
    if (!is_raw()) {  // otherwise no other job has used it
        tcsetattr(STDIN_FILENO, TCSADRAIN, &terminal.raw);
        tell(&terminal.restore[atomic_load(&terminal.which)]);
    }
    atomic_store(&terminal.away, true);
    atomic_store(&terminal.waits, false);
    raise(SIGWINCH);
}

static void set_handlers(bool ours) {
    for (size_t i = 0; i < sizeof DEADLY / sizeof DEADLY[0]; i++) {
        catch (DEADLY[i], ours ? on_deadly : SIG_DFL);
    }
    catch (SIGTSTP, ours ? on_stop : SIG_DFL);
    catch (SIGCONT, ours ? on_continue : SIG_DFL);
    // Otherwise a background job would be stopped for changing the terminal.
    catch (SIGTTOU, ours ? SIG_IGN : SIG_DFL);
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

static void set_words(struct words *w, const char *text, size_t len) {
    w->len = len < sizeof w->text ? len : sizeof w->text;
    memcpy(w->text, text, w->len);
}

void nl_raw_set_modes(const char *reset, size_t reset_len, const char *restore,
                      size_t restore_len) {
    int other = 1 - atomic_load(&terminal.which);
    set_words(&terminal.reset[other], reset, reset_len);
    set_words(&terminal.restore[other], restore, restore_len);
    atomic_store(&terminal.which, other);
}

void nl_raw_leave(void) {
    if (atomic_exchange(&terminal.entered, false)) {
        give_back();
        set_handlers(false);
    }
}

void nl_raw_suspend(void) {
    // Stop the whole job, as the key does. Otherwise a script that runs this program would keep
    // waiting for it, and the shell for the script.
    catch (SIGTSTP, SIG_IGN);
    kill(0, SIGTSTP);
    catch (SIGTSTP, on_stop);
    raise(SIGTSTP);
}

bool nl_raw_was_away(void) {
    return atomic_exchange(&terminal.away, false);
}
