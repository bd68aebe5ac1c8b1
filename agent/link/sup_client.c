#include "agent/link/sup_client.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/supervisor/client.h"
#include "agent/supervisor/disk/calls.h"
#include "agent/supervisor/supervisor.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/safe_text.h"

enum {
    RETRY_MS_MIN = 20,
    RETRY_MS_MAX = 1000,
    COMPLAIN_AFTER_MS = 5000,
    START_PAUSE_MS = 1000,  // until a new one must have taken its lock
    RECEIVE_BYTES = 64 * 1024,
    WRITE_QUEUE_BYTES_MAX = 8 * 1024 * 1024,
};

// One connection. Lives from connect to the close callback of its handle, so that a new one
// can be begun while the old one still closes.
struct nl_link_sup_pipe {
    uv_pipe_t handle;
    uv_connect_t connect;
    struct nl_link_sup *sup;  // NULL: given up
    struct nl_buf received;
    bool peeked;  // at its first byte
    char chunk[RECEIVE_BYTES];
};

struct write {
    uv_write_t request;
    struct nl_buf frame;
};

static void retry_later(struct nl_link_sup *sup);

// ---- a connection's end ----------------------------------------------------

static void on_pipe_closed(uv_handle_t *handle) {
    struct nl_link_sup_pipe *pipe = handle->data;
    nl_buf_close(&pipe->received);
    free(pipe);
}

static void drop_pipe(struct nl_link_sup *sup) {
    if (sup->pipe != NULL) {
        sup->pipe->sup = NULL;
        uv_close((uv_handle_t *)&sup->pipe->handle, on_pipe_closed);
        sup->pipe = NULL;
    }
}

static void fail(struct nl_link_sup *sup, const char *why) {
    bool was_up = sup->state == NL_LINK_SUP_STATE_UP;
    drop_pipe(sup);
    sup->state = NL_LINK_SUP_STATE_DOWN;
    if (was_up) {
        sup->down_since_ms = nl_clock_mono_ms();
        sup->on_down(sup->user, why);
    }
    if (!sup->closed) {
        retry_later(sup);
    }
}

// ---- start -----------------------------------------------------------------

static void on_process_closed(uv_handle_t *handle) {
    free(handle);
}

static void forget_process(struct nl_link_sup *sup) {
    if (sup->process != NULL) {
        uv_close((uv_handle_t *)sup->process, on_process_closed);
        sup->process = NULL;
    }
}

// Its own word of why is in another file, where nobody looks who only sees that there is none.
static void on_process_exit(uv_process_t *process, int64_t status, int signal) {
    struct nl_link_sup *sup = process->data;
    uint32_t suppressed = 0;
    if (status == NL_SUP_EXIT_FAILED && signal == 0 &&
        nl_log_allow(&sup->end_limit, nl_clock_mono_ms(), 2, 60000, &suppressed)) {
        nl_log(NL_LOG_ERROR, "link",
               "the supervisor can't start, so no task can run; see its log for the cause", "log",
               sup->supervisor_log != NULL ? nl_safe_path(sup->supervisor_log).s : "this one",
               NULL);
    }
    forget_process(sup);
}

// uv_spawn and not nl_supervisor_spawn: gRPC has threads by now, and libuv runs nothing but
// async-signal-safe code between fork and exec.
static int start_again(struct nl_link_sup *sup) {
    uv_process_t *process = calloc(1, sizeof *process);
    if (process == NULL) {
        return NL_ENOMEM;
    }
    process->data = sup;
    int log_fd = nl_supervisor_open_log(sup->supervisor_log);
    uv_stdio_container_t stdio[3] = {{.flags = UV_IGNORE},
                                     {.flags = UV_INHERIT_FD, .data.fd = log_fd},
                                     {.flags = UV_INHERIT_FD, .data.fd = log_fd}};
    if (log_fd < 0) {
        stdio[1].flags = stdio[2].flags = UV_IGNORE;
    }
    uv_process_options_t options = {
        .exit_cb = on_process_exit,
        .file = sup->self_exe,
        .args = (char **)sup->supervisor_args,
        .flags = UV_PROCESS_DETACHED,
        .stdio_count = 3,
        .stdio = stdio,
    };
    int rv = uv_spawn(sup->loop, process, &options);
    sup->process = process;
    if (log_fd >= 0) {
        close(log_fd);
    }
    if (rv != 0) {
        forget_process(sup);
        return NL_EIO;
    }
    return NL_OK;
}

static void start_if_gone(struct nl_link_sup *sup) {
    pid_t pid = 0;
    uint32_t suppressed = 0;
    uint64_t now = nl_clock_mono_ms();
    // One that was started and still lives is on its way to take the directory.
    if (!sup->may_start || sup->process != NULL || now < sup->start_not_before_ms ||
        nl_supervisor_running(sup->state_dir, &pid) != NL_OK || pid != 0) {
        return;
    }
    sup->start_not_before_ms = now + START_PAUSE_MS;
    int rv = start_again(sup);
    bool expected = rv == NL_OK && sup->exit_expected;
    sup->exit_expected = false;
    if (!expected && nl_log_allow(&sup->limit, now, 5, 60000, &suppressed)) {
        nl_log(rv == NL_OK ? NL_LOG_WARN : NL_LOG_ERROR, "link",
               "no supervisor was running; started one", "result", nl_strerror(rv), NULL);
    }
    sup->retry_ms = RETRY_MS_MIN;
}

void nl_link_sup_expect_exit(struct nl_link_sup *sup) {
    sup->exit_expected = true;
    sup->start_not_before_ms = 0;
}

// It holds its directory, and can't be reached: a person has to look.
static void complain(struct nl_link_sup *sup, const char *why) {
    uint64_t now = nl_clock_mono_ms();
    uint32_t suppressed = 0;
    if (now - sup->down_since_ms > COMPLAIN_AFTER_MS &&
        nl_log_allow(&sup->limit, now, 5, 60000, &suppressed)) {
        nl_log(NL_LOG_ERROR, "link", "the supervisor can't be reached", "socket", sup->socket_path,
               "reason", why, NULL);
    }
}

// ---- receive ---------------------------------------------------------------

static void set_windows(struct nl_link_sup *sup, int fd) {
    if (sup->windows_fd >= 0) {
        close(sup->windows_fd);
    }
    sup->windows_fd = fd;
}

// libuv's read would discard the descriptor that comes with the first byte.
static void take_windows(struct nl_link_sup_pipe *pipe) {
    int socket = -1, fd = -1;
    uv_fileno((uv_handle_t *)&pipe->handle, &socket);
    pipe->peeked = nl_sup_receive(socket, pipe->chunk, 1, MSG_PEEK, &fd) > 0;
    if (pipe->peeked) {
        set_windows(pipe->sup, fd);
    }
}

static void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf) {
    (void)suggested;
    struct nl_link_sup_pipe *pipe = handle->data;
    if (!pipe->peeked && pipe->sup != NULL) {
        take_windows(pipe);
    }
    *buf = uv_buf_init(pipe->chunk, sizeof pipe->chunk);
}

// A write to a hanging disk would keep this process from exiting, and so from being restarted.
static void avoid_hanging_disk(const Nodelink__V1__FromSupervisor *message) {
    if (message->body_case == NODELINK__V1__FROM_SUPERVISOR__BODY_OUTAGE) {
        nl_disk_suspend(message->outage->hangs);
    } else if (message->body_case == NODELINK__V1__FROM_SUPERVISOR__BODY_ATTACHED) {
        nl_disk_suspend(message->attached->outage != NULL && message->attached->outage->hangs);
    }
}

// Messages at the front of what was received. The pipe may be dropped by what a message causes.
static int take_messages(struct nl_link_sup_pipe *pipe) {
    size_t at = 0;
    int rv = NL_OK;
    while (rv == NL_OK && pipe->sup != NULL) {
        Nodelink__V1__FromSupervisor *message = NULL;
        size_t used = 0;
        rv = nl_sup_decode_from(pipe->received.data + at, pipe->received.len - at, &message, &used);
        if (rv == NL_OK) {
            at += used;
            avoid_hanging_disk(message);
            pipe->sup->on_message(pipe->sup->user, message);
            nodelink__v1__from_supervisor__free_unpacked(message, NULL);
        }
    }
    nl_buf_consume(&pipe->received, at);
    return rv == NL_EAGAIN ? NL_OK : rv;
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf) {
    struct nl_link_sup_pipe *pipe = stream->data;
    if (pipe->sup == NULL || n == 0) {
        return;
    }
    if (n < 0) {
        fail(pipe->sup, n == UV_EOF ? "the supervisor closed its socket" : uv_strerror((int)n));
        return;
    }
    // Only a word from it ends the backoff: it may take connections and drop them.
    pipe->sup->retry_ms = RETRY_MS_MIN;
    int rv = nl_buf_append(&pipe->received, buf->base, (size_t)n);
    if (rv == NL_OK) {
        rv = take_messages(pipe);
    }
    if (rv != NL_OK && pipe->sup != NULL) {
        fail(pipe->sup, nl_strerror(rv));
    }
}

// ---- connect ---------------------------------------------------------------

static int begin_reading(struct nl_link_sup *sup) {
    int status = uv_read_start((uv_stream_t *)&sup->pipe->handle, on_alloc, on_read);
    if (status == 0) {
        sup->state = NL_LINK_SUP_STATE_UP;
        sup->on_up(sup->user);
    }
    return status;
}

static bool new_pipe(struct nl_link_sup *sup) {
    struct nl_link_sup_pipe *pipe = calloc(1, sizeof *pipe);
    if (pipe == NULL || uv_pipe_init(sup->loop, &pipe->handle, 0) != 0) {
        free(pipe);
        return false;
    }
    pipe->handle.data = pipe;
    pipe->sup = sup;
    nl_buf_init(&pipe->received, NL_SUP_FRAME_BYTES_MAX + NL_SUP_FRAME_HEADER + RECEIVE_BYTES);
    sup->pipe = pipe;
    return true;
}

static bool connect_without_file(struct nl_link_sup *sup) {
    int fd = nl_sup_connect_without_file(sup->state_dir);
    if (fd < 0) {
        return false;
    }
    drop_pipe(sup);
    if (!new_pipe(sup) || uv_pipe_open(&sup->pipe->handle, fd) != 0) {
        close(fd);
        return false;
    }
    return begin_reading(sup) == 0;
}

static void on_connect(uv_connect_t *request, int status) {
    struct nl_link_sup_pipe *pipe = request->handle->data;
    struct nl_link_sup *sup = pipe->sup;
    if (sup == NULL) {
        return;
    }
    if (status == 0) {
        status = begin_reading(sup);
    }
    if (status != 0 && !connect_without_file(sup)) {
        start_if_gone(sup);
        complain(sup, uv_strerror(status));
        fail(sup, uv_strerror(status));
    }
}

void nl_link_sup_connect(struct nl_link_sup *sup) {
    if (!new_pipe(sup)) {
        retry_later(sup);
        return;
    }
    sup->state = NL_LINK_SUP_STATE_CONNECTING;
    uv_pipe_connect(&sup->pipe->connect, &sup->pipe->handle, sup->socket_path, on_connect);
}

static void on_retry(uv_timer_t *timer) {
    nl_link_sup_connect(timer->data);
}

static void retry_later(struct nl_link_sup *sup) {
    uv_timer_start(&sup->retry_timer, on_retry, sup->retry_ms, 0);
    sup->retry_ms = sup->retry_ms * 2 > RETRY_MS_MAX ? RETRY_MS_MAX : sup->retry_ms * 2;
}

// ---- send ------------------------------------------------------------------

static void on_written(uv_write_t *request, int status) {
    struct write *w = (struct write *)request;
    struct nl_link_sup_pipe *pipe = request->handle->data;
    nl_buf_close(&w->frame);
    free(w);
    if (status < 0 && pipe->sup != NULL) {
        fail(pipe->sup, uv_strerror(status));
    }
}

static void on_drop(uv_timer_t *timer) {
    struct nl_link_sup *sup = timer->data;
    fail(sup, sup->drop_why);
}

void nl_link_sup_drop(struct nl_link_sup *sup, const char *why) {
    if (sup->state == NL_LINK_SUP_STATE_UP) {
        sup->drop_why = why;
        uv_timer_start(&sup->retry_timer, on_drop, 0, 0);
    }
}

int nl_link_sup_send(struct nl_link_sup *sup, const Nodelink__V1__ToSupervisor *message) {
    if (sup->state != NL_LINK_SUP_STATE_UP) {
        return NL_ECLOSED;
    }
    if (uv_stream_get_write_queue_size((uv_stream_t *)&sup->pipe->handle) > WRITE_QUEUE_BYTES_MAX) {
        nl_link_sup_drop(sup, "it does not read");
        return NL_EFULL;
    }
    struct write *w = calloc(1, sizeof *w);
    if (w == NULL) {
        return NL_ENOMEM;
    }
    nl_buf_init(&w->frame, 0);
    int rv = nl_sup_frame_encode(&w->frame, &message->base);
    if (rv == NL_OK) {
        uv_buf_t buf = uv_buf_init((char *)w->frame.data, (unsigned)w->frame.len);
        rv = uv_write(&w->request, (uv_stream_t *)&sup->pipe->handle, &buf, 1, on_written) == 0
                 ? NL_OK
                 : NL_ECLOSED;
    }
    if (rv != NL_OK) {
        nl_buf_close(&w->frame);
        free(w);
    }
    return rv;
}

// ---- life ------------------------------------------------------------------

int nl_link_sup_init(struct nl_link_sup *sup, uv_loop_t *loop) {
    int rv = nl_sup_socket_path_check(sup->state_dir);
    if (rv != NL_OK) {
        return rv;
    }
    sup->socket_path = nl_sup_socket_path(sup->state_dir);
    if (sup->socket_path == NULL) {
        return NL_ENOMEM;
    }
    sup->loop = loop;
    sup->windows_fd = -1;
    sup->state = NL_LINK_SUP_STATE_DOWN;
    sup->retry_ms = RETRY_MS_MIN;
    sup->may_start = true;
    sup->down_since_ms = nl_clock_mono_ms();
    sup->start_not_before_ms = nl_clock_mono_ms() + START_PAUSE_MS;
    sup->closed = false;
    uv_timer_init(loop, &sup->retry_timer);
    sup->retry_timer.data = sup;
    return NL_OK;
}

void nl_link_sup_close(struct nl_link_sup *sup) {
    if (sup->socket_path == NULL || sup->closed) {
        return;
    }
    sup->closed = true;
    set_windows(sup, -1);
    drop_pipe(sup);
    forget_process(sup);
    sup->state = NL_LINK_SUP_STATE_DOWN;
    uv_close((uv_handle_t *)&sup->retry_timer, NULL);
    free(sup->socket_path);
    sup->socket_path = NULL;
}

void nl_link_sup_send_input(struct nl_link_sup *sup, uint64_t stream,
                            const Nodelink__V1__TaskRequest *from) {
    Nodelink__V1__SupInput input = NODELINK__V1__SUP_INPUT__INIT;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    input.stream = stream;
    if (from->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_OPEN) {
        input.what_case = NODELINK__V1__SUP_INPUT__WHAT_OPEN;
        input.open = from->input_open;
    } else if (from->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_DATA) {
        input.what_case = NODELINK__V1__SUP_INPUT__WHAT_DATA;
        input.data = from->input_data;
    } else {
        input.what_case = NODELINK__V1__SUP_INPUT__WHAT_CLOSE;
        input.close = from->input_close;
    }
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_INPUT;
    message.input = &input;
    // What is lost with the socket comes again with the writer, who hears that its stream is over.
    if (nl_link_sup_send(sup, &message) == NL_ETOOBIG) {
        nl_log(NL_LOG_WARN, "link", "input too large for the supervisor was dropped", NULL);
    }
}
