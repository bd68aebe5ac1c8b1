#include "tools/terminal/stdin.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/thread.h"

enum { PIECE_MAX = 256 * 1024, LOOK_MS = 50 };

// The reader thread owns `data` from nl_stdin_next until it wakes the event loop. After that, the
// loop owns `data`.
struct nl_stdin {
    pthread_t thread;
    uv_async_t read;
    struct nl_stdin_reader reader;
    nl_stdin_cb callback;
    void *user;
    sem_t wanted;
    int stop[2];  // a pipe; its write end is closed to end the thread
    atomic_bool there, stopped;
    size_t len;
    int error;  // errno of the last read
    uint8_t data[PIECE_MAX];
};

// Returns false if the thread must exit.
static bool wait_for_input(const struct nl_stdin *in) {
    struct pollfd fds[] = {{.fd = STDIN_FILENO, .events = POLLIN},
                           {.fd = in->stop[0], .events = POLLIN}};
    while (poll(fds, 2, -1) < 0 && errno == EINTR) {
    }
    return fds[1].revents == 0;
}

// Returns true for a background job. Its reads from the terminal fail with EIO instead of stopping
// it, because the reader thread blocks signals.
static bool is_in_background(void) {
    pid_t front = tcgetpgrp(STDIN_FILENO);
    return front > 0 && front != getpgrp();
}

// Returns true if the read error is permanent. EIO counts only if it repeats in the foreground,
// because the job may return to the foreground, or be stopped, between the read and this check.
static bool is_permanent_error(int error, unsigned *seen) {
    *seen = error == EIO && is_in_background() ? 0 : *seen + 1;
    return error != EIO || *seen > 1;
}

static size_t read_piece(struct nl_stdin *in) {
    for (unsigned seen = 0;;) {
        ssize_t n = read(STDIN_FILENO, in->data, sizeof in->data);
        if (n >= 0) {
            return (size_t)n;
        }
        int error = errno;
        // Retry after EAGAIN too, because another process may have made standard input
        // non-blocking.
        bool passes = error == EINTR || error == EAGAIN;
        if (!passes && is_permanent_error(error, &seen)) {
            in->error = error;
            return 0;
        }
        if (error == EIO) {
            poll(NULL, 0, LOOK_MS);
        }
        if (!wait_for_input(in)) {
            return 0;
        }
    }
}

static void *run_reader_thread(void *user) {
    struct nl_stdin *in = user;
    for (;;) {
        while (sem_wait(&in->wanted) != 0) {
        }
        if (atomic_load(&in->stopped) || (in->reader.read == NULL && !wait_for_input(in))) {
            return NULL;
        }
        in->len = in->reader.read != NULL
                      ? in->reader.read(in->reader.user, in->data, sizeof in->data)
                      : read_piece(in);
        atomic_store(&in->there, true);
        uv_async_send(&in->read);
    }
}

static void on_read(uv_async_t *handle) {
    struct nl_stdin *in = handle->data;
    if (atomic_exchange(&in->there, false)) {
        in->callback(in->user, in->data, in->len);
    }
}

static void on_closed(uv_handle_t *handle) {
    struct nl_stdin *in = handle->data;
    sem_destroy(&in->wanted);
    close(in->stop[0]);
    free(in);
}

int nl_stdin_error(const struct nl_stdin *in) {
    return in->error;
}

void nl_stdin_next(struct nl_stdin *in) {
    sem_post(&in->wanted);
}

void nl_stdin_stop(struct nl_stdin *in) {
    if (in == NULL) {
        return;
    }
    atomic_store(&in->stopped, true);
    close(in->stop[1]);
    sem_post(&in->wanted);
    pthread_join(in->thread, NULL);
    uv_close((uv_handle_t *)&in->read, on_closed);
}

int nl_stdin_start(uv_loop_t *loop, const struct nl_stdin_reader *reader, nl_stdin_cb callback,
                   void *user, struct nl_stdin **ret) {
    struct nl_stdin *in = calloc(1, sizeof *in);
    if (in == NULL) {
        return NL_ENOMEM;
    }
    in->reader = *reader;
    in->callback = callback;
    in->user = user;
    if (pipe2(in->stop, O_CLOEXEC) != 0) {
        free(in);
        return NL_EIO;
    }
    sem_init(&in->wanted, 0, 1);
    if (uv_async_init(loop, &in->read, on_read) != 0) {
        close(in->stop[0]);
        close(in->stop[1]);
        free(in);
        return NL_EIO;
    }
    in->read.data = in;
    if (nl_thread_start(&in->thread, run_reader_thread, in) != NL_OK) {
        close(in->stop[1]);
        uv_close((uv_handle_t *)&in->read, on_closed);
        return NL_EIO;
    }
    *ret = in;
    return NL_OK;
}
