#include "tools/ssh/stream.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/streams.h"
#include "tools/core/interrupt.h"
#include "tools/core/write.h"

// A node failure takes the agent and the client away for a moment. KEEP_MS also ends the task of a
// client that was killed.
enum { PATIENCE_MS = 60000, KEEP_MS = 60000 };

// While standard output is full, the task's output is paused and its input keeps flowing. A
// blocking write would stop both, and deadlock a program that sends everything before it reads.
struct stream {
    struct nl_run_transfer transfer;
    struct nl_buf unwritten;
    uv_poll_t poll;
    bool polled;    // standard output is a pipe or socket; `poll` is open
    int fd_flags;   // of standard output, to restore
    bool failed;    // standard output takes no more
    bool framed;    // the output is that of NL_FORWARD_BUILTIN
    size_t header;  // bytes of the current frame's header that have arrived
    uint32_t left;  // bytes of the current frame that have not
    bool ended;     // the command has closed its output, or the empty frame has arrived
};

struct nl_run_options nl_stream_options(void) {
    return (struct nl_run_options){.interactive = true,
                                   .private_output = true,
                                   .escape = "~",
                                   .wait_for_agent = "10s",
                                   .keep_ms = KEEP_MS,
                                   .patience_ms = PATIENCE_MS};
}

static void stop_polling(struct stream *s) {
    if (s->polled) {
        s->polled = false;
        uv_close((uv_handle_t *)&s->poll, NULL);
        fcntl(STDOUT_FILENO, F_SETFL, s->fd_flags);
    }
}

static void close_output(struct stream *s) {
    stop_polling(s);
    if (!s->framed || shutdown(STDOUT_FILENO, SHUT_WR) != 0) {
        nl_close_stdout();
    }
}

static void on_writable(uv_poll_t *handle, int status, int events);

static void flush(struct stream *s) {
    size_t done = 0;
    while (done < s->unwritten.len && !s->failed) {
        ssize_t n = write(STDOUT_FILENO, s->unwritten.data + done, s->unwritten.len - done);
        if (n < 0 && errno == EAGAIN && s->polled) {
            break;
        }
        s->failed = n < 0 && errno != EINTR;
        done += n > 0 ? (size_t)n : 0;
    }
    nl_buf_consume(&s->unwritten, s->failed ? s->unwritten.len : done);
    bool full = s->unwritten.len > 0;
    if (full) {
        uv_poll_start(&s->poll, UV_WRITABLE, on_writable);
    } else if (s->polled) {
        uv_poll_stop(&s->poll);
    }
    nl_follow_pause(s->transfer.follow, full && nl_interrupt_count() == 0);
    if (s->failed) {
        nl_run_transfer_cancel(&s->transfer);
    } else if (s->ended && !full) {
        close_output(s);
    }
}

static void on_writable(uv_poll_t *handle, int status, int events) {
    (void)status;  // the write reports the error
    (void)events;
    flush(handle->data);
}

// Returns how many of the bytes are a frame's header.
static size_t take_header(struct stream *s, const uint8_t *data, size_t len) {
    size_t n = 0;
    for (; n < len && s->header < NL_FORWARD_HEADER; n++, s->header++) {
        s->left = s->left << 8 | data[n];
    }
    s->ended |= s->header == NL_FORWARD_HEADER && s->left == 0;
    return n;
}

static int on_output(void *user, const uint8_t *data, size_t len) {
    struct stream *s = user;
    if (nl_interrupt_count() > 0) {
        return NL_OK;  // the task is being cancelled
    }
    while (len > 0 && !s->failed && !s->ended) {
        size_t skip = s->framed ? take_header(s, data, len) : 0;
        size_t n = s->framed && s->left < len - skip ? s->left : len - skip;
        s->failed = n > 0 && nl_buf_append(&s->unwritten, data + skip, n) != NL_OK;
        if (s->framed && n > 0 && (s->left -= (uint32_t)n) == 0) {
            s->header = 0;
        }
        data += skip + n;
        len -= skip + n;
    }
    flush(s);
    return NL_OK;
}

static void on_close(void *user) {
    struct stream *s = user;
    s->ended = true;
    flush(s);
}

static void on_begin(void *user, uv_loop_t *loop) {
    struct stream *s = user;
    s->fd_flags = fcntl(STDOUT_FILENO, F_GETFL);
    // A terminal is shared with the shell, and must stay in blocking mode.
    s->polled = isatty(STDOUT_FILENO) != 1 && uv_poll_init(loop, &s->poll, STDOUT_FILENO) == 0;
    s->poll.data = s;
}

static void on_end(void *user) {
    stop_polling(user);
}

int nl_stream_run(struct nl_cli *cli, struct nl_run_plan *plan, const char *agent,
                  const char *kind) {
    struct stream s = {
        .transfer = {.write = on_output, .on_begin = on_begin, .on_end = on_end, .user = &s},
        .framed = strcmp(plan->spec.builtin, NL_FORWARD_BUILTIN) == 0};
    s.transfer.on_close = s.framed ? NULL : on_close;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    struct nl_run_plan own = *plan;
    label.key = nl_message_text(NL_STREAM_LABEL);
    label.value = nl_message_text(kind);
    own.spec.labels = labels;
    own.spec.n_labels = 1;
    own.transfer = &s.transfer;
    own.is_stream = true;
    cli->output = NULL;
    int rc = nl_run_set_terminal(cli, &own);
    rc = rc == NL_EXIT_OK ? nl_run_set_process(cli, &own) : rc;
    rc = rc == NL_EXIT_OK ? nl_run_one(cli, &own, agent) : rc;
    bool interrupted = nl_interrupt_count() > 0;
    if (s.unwritten.len > 0 && !interrupted) {
        s.failed = nl_cli_write(cli, STDOUT_FILENO, s.unwritten.data, s.unwritten.len) != NL_OK;
    }
    nl_buf_close(&s.unwritten);
    if (interrupted && !s.transfer.complete) {
        return 128 + SIGINT;
    }
    return s.transfer.complete && !s.failed ? rc : NL_EXIT_SSH;
}
