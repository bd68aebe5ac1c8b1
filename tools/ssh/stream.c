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
#include "tools/client/owner_node.h"
#include "tools/core/interrupt.h"
#include "tools/core/write.h"

// PATIENCE_MS is long enough to outlast a node failure, which briefly disconnects the agent and the
// client. The agent waits KEEP_MS for a client that is suspended or was killed.
enum { PATIENCE_MS = 60000, KEEP_MS = 15 * 60000 };
// The client reconnects directly to the agent's node only after the stream has carried much data or
// lasted a while. Reconnecting costs a second TLS handshake, which is not worthwhile for a short
// command.
enum { MOVE_BYTES = 512 * 1024, MOVE_CHECK_MS = 20, MOVE_CHECKS_MAX = 100 };

// While standard output is full, the task's output is paused and its input keeps flowing. A
// blocking write would stop both, and deadlock a program that sends everything before it reads.
struct stream {
    struct nl_run_transfer transfer;
    const struct nl_cli *cli;
    struct nl_buf held;  // output for which standard output had no room
    size_t written;      // bytes at the start of `held` that have been written since
    const char *agent;
    struct nl_owner_search search;
    uv_timer_t move;
    unsigned move_checks;
    uint64_t received;
    uv_poll_t poll;
    bool polled;    // standard output is a pipe or socket; `poll` is open
    int fd_flags;   // the original flags of standard output, restored later
    bool failed;    // writing to standard output has failed
    bool framed;    // the output consists of NL_FORWARD_BUILTIN frames
    size_t header;  // bytes of the current frame's header that have arrived
    uint32_t left;  // bytes of the current frame still to arrive
    // the command has closed its output, or the empty frame that marks the end has arrived
    bool ended;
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
        if ((s->fd_flags & O_NONBLOCK) == 0) {
            fcntl(STDOUT_FILENO, F_SETFL, fcntl(STDOUT_FILENO, F_GETFL) & ~O_NONBLOCK);
        }
    }
}

static void close_output(struct stream *s) {
    stop_polling(s);
    if (!s->framed || shutdown(STDOUT_FILENO, SHUT_WR) != 0) {
        nl_close_stdout();
    }
}

static void on_writable(uv_poll_t *handle, int status, int events);

// Returns how many bytes standard output has accepted.
static size_t write_stdout(struct stream *s, const uint8_t *data, size_t len) {
    size_t done = 0;
    while (done < len && !s->failed) {
        ssize_t n = write(STDOUT_FILENO, data + done, len - done);
        if (n < 0 && errno == EAGAIN && s->polled) {
            break;
        }
        s->failed = n < 0 && errno != EINTR;
        if (s->failed && errno != EPIPE && errno != ECONNRESET) {
            nl_cli_fail(s->cli, &(struct nl_failure){.code = "IO"}, "can't write the output: %s",
                        strerror(errno));
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return done;
}

static void write_or_hold(struct stream *s, const uint8_t *data, size_t len) {
    size_t done = s->held.len == 0 ? write_stdout(s, data, len) : 0;
    s->failed = s->failed || nl_buf_append(&s->held, data + done, len - done) != NL_OK;
}

static void flush_stdout(struct stream *s) {
    if (s->held.len > 0) {
        s->written += write_stdout(s, s->held.data + s->written, s->held.len - s->written);
    }
    if (s->failed || s->written == s->held.len) {
        nl_buf_clear(&s->held);
        s->written = 0;
    }
    bool full = s->held.len > 0;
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
    (void)status;  // If polling failed, the following write fails too and reports the error.
    (void)events;
    flush_stdout(handle->data);
}

// Consumes the bytes that belong to a frame header, and returns their number.
static size_t read_frame_header(struct stream *s, const uint8_t *data, size_t len) {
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
    s->received += len;
    while (len > 0 && !s->failed && !s->ended) {
        size_t skip = s->framed ? read_frame_header(s, data, len) : 0;
        size_t n = s->framed && s->left < len - skip ? s->left : len - skip;
        write_or_hold(s, data + skip, n);
        if (s->framed && n > 0 && (s->left -= (uint32_t)n) == 0) {
            s->header = 0;
        }
        data += skip + n;
        len -= skip + n;
    }
    flush_stdout(s);
    return NL_OK;
}

static void on_close(void *user) {
    struct stream *s = user;
    s->ended = true;
    flush_stdout(s);
}

static void on_owner_found(void *user) {
    const struct stream *s = user;
    if (s->transfer.follow != NULL) {
        nl_follow_move(s->transfer.follow);
        nl_console_move(s->transfer.console);
    }
}

static void on_move_check(uv_timer_t *timer) {
    struct stream *s = timer->data;
    if (++s->move_checks == MOVE_CHECKS_MAX ||
        s->received + nl_console_under_way(s->transfer.console) >= MOVE_BYTES) {
        uv_timer_stop(timer);
        nl_owner_search_start(&s->search, s->agent);
    }
}

static void on_begin(void *user, uv_loop_t *loop) {
    struct stream *s = user;
    uv_timer_init(loop, &s->move);
    s->move.data = s;
    uv_timer_start(&s->move, on_move_check, MOVE_CHECK_MS, MOVE_CHECK_MS);
    s->fd_flags = fcntl(STDOUT_FILENO, F_GETFL);
    // A terminal is shared with the shell, and must stay in blocking mode.
    s->polled = isatty(STDOUT_FILENO) != 1 && uv_poll_init(loop, &s->poll, STDOUT_FILENO) == 0;
    s->poll.data = s;
}

static void on_end(void *user) {
    struct stream *s = user;
    stop_polling(s);
    if (!uv_is_closing((uv_handle_t *)&s->move)) {
        uv_close((uv_handle_t *)&s->move, NULL);
    }
}

static void set_stream_label(struct nl_run_plan *plan, const char *kind) {
    static Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    label.key = nl_message_text(NL_STREAM_LABEL);
    label.value = nl_message_text(kind);
    plan->spec.labels = labels;
    plan->spec.n_labels = 1;
}

bool nl_stream_prepare(const struct nl_cli *cli, struct nl_run_plan *plan, const char *kind) {
    set_stream_label(plan, kind);
    plan->client = nl_cli_client(cli);
    if (plan->client == NULL) {
        return false;
    }
    nl_client_use_large_windows(plan->client);
    if (nl_run_set_terminal(cli, plan) != NL_EXIT_OK ||
        nl_run_set_process(cli, plan) != NL_EXIT_OK) {
        nl_client_free(plan->client);
        return false;
    }
    return true;
}

int nl_stream_run(struct nl_cli *cli, struct nl_run_plan *plan, const char *agent,
                  const char *kind) {
    struct stream s = {
        .transfer = {.write = on_output, .on_begin = on_begin, .on_end = on_end, .user = &s},
        .cli = cli,
        .agent = agent,
        .framed = strcmp(plan->spec.builtin, NL_FORWARD_BUILTIN) == 0};
    s.transfer.on_close = s.framed ? NULL : on_close;
    struct nl_run_plan own = *plan;
    own.transfer = &s.transfer;
    own.is_stream = true;
    cli->output = NULL;
    if (!nl_stream_prepare(cli, &own, kind)) {
        return NL_EXIT_SSH;
    }
    s.search =
        (struct nl_owner_search){.client = own.client, .on_found = on_owner_found, .user = &s};
    int rc = nl_run_one(cli, &own, agent);
    bool interrupted = nl_interrupt_count() > 0;
    if (s.held.len > 0 && !interrupted) {
        size_t len = s.held.len - s.written;
        s.failed = nl_cli_write(cli, STDOUT_FILENO, s.held.data + s.written, len) != NL_OK;
    }
    nl_buf_close(&s.held);
    if (interrupted && !s.transfer.complete) {
        return 128 + SIGINT;
    }
    return s.transfer.complete && !s.failed ? rc : NL_EXIT_SSH;
}
