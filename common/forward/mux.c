#include "common/forward/mux.h"

#include <endian.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/err.h"

enum frame { READY = 1, OPEN, DATA, CREDIT, CLOSE, RESET, RETURN };
enum {
    HEADER = 8,
    BATCH = 256 << 10,
    WINDOW_MIN = 64 << 10,
    WINDOW_MAX = 4 << 20,
    GROWTH_MAX = 64 << 20,
    FAST_MS = 500,  // a window grows if half of it is used within this time
    OTHER_FILES = 128,
    IDLE_MS = 1000,     // a connection that sends less than WINDOW_MIN in this time is idle
    TAKES_RETURNS = 1,  // in READY and OPEN: without it, 0.5.0 sends no RETURN
};

struct connection {
    struct nl_mux *mux;
    uint16_t id;
    int fd;  // -1: not connected yet, or closed
    uv_poll_t *poll;
    int polled;  // the events that `poll` waits for
    struct nl_buf unwritten;
    size_t credit;  // bytes that this end may send
    size_t sent;    // bytes since the last check for idle connections
    // The flow-control window, and the bytes written to the socket for which no new credit was sent
    // yet.
    size_t window, written;
    uint64_t credited_ms;
    int write_error;
    bool end_sent, end_received, end_written;
    bool closed, peer_closed, peer_reset;
};

struct nl_mux {
    uv_loop_t *loop;
    enum nl_mux_role role;
    const struct nl_mux_events *events;
    void *user;
    struct connection *connections[NL_MUX_CONNECTIONS_MAX];
    size_t count, capacity, growth;
    uv_timer_t *idle_check;  // NULL until a window has grown
    bool paused;
    uint64_t header;          // header of the frame that is arriving
    size_t header_len, left;  // header bytes received; data bytes still to come
    uint16_t id;
    size_t out_len;
    uint8_t out[BATCH];
};

// ---- sending ---------------------------------------------------------------

void nl_mux_flush(struct nl_mux *m) {
    if (m->out_len > 0) {
        m->events->send(m->user, m->out, m->out_len);
        m->out_len = 0;
    }
}

static void put_frame(struct nl_mux *m, enum frame type, uint16_t id, size_t value) {
    uint64_t header = htobe64((uint64_t)type << 48 | (uint64_t)id << 32 | value);
    if (m->out_len + HEADER > BATCH) {
        nl_mux_flush(m);
    }
    memcpy(m->out + m->out_len, &header, HEADER);
    m->out_len += HEADER;
}

// ---- sockets ---------------------------------------------------------------

static void set_reset_on_close(int fd, bool on) {
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){on, 0}, sizeof(struct linger));
}

void nl_mux_reset_socket(int fd) {
    set_reset_on_close(fd, true);
    close(fd);
}

static void free_handle(uv_handle_t *handle) {
    free(handle);
}

static void close_socket(struct connection *c) {
    if (c->fd >= 0) {
        uv_close((uv_handle_t *)c->poll, free_handle);
        close(c->fd);
        c->fd = -1;
    }
    nl_buf_close(&c->unwritten);
}

static void finish_connection(struct connection *c, enum frame how, int error) {
    struct nl_mux *m = c->mux;
    if (how == CLOSE) {
        set_reset_on_close(c->fd, false);
    }
    close_socket(c);
    c->closed = true;
    put_frame(m, how, c->id, (size_t)error);
}

static void send_credit(struct connection *c) {
    struct nl_mux *m = c->mux;
    if (c->written < c->window / 2 || c->end_received) {
        return;
    }
    bool fast = c->unwritten.len == 0 && uv_now(m->loop) - c->credited_ms < FAST_MS;
    if (fast) {
        size_t more = MIN(MIN(c->window, WINDOW_MAX - c->window), GROWTH_MAX - m->growth);
        c->written += more;
        m->growth += more;
        c->window += more;
    }
    put_frame(m, CREDIT, c->id, c->written);
    c->written = 0;
    c->credited_ms = uv_now(m->loop);
}

static size_t write_socket(struct connection *c, const uint8_t *data, size_t len) {
    if (c->fd < 0 || len == 0 || c->write_error != 0) {
        return 0;
    }
    ssize_t n = send(c->fd, data, len, MSG_NOSIGNAL);
    if (n < 0) {
        c->write_error = errno == EAGAIN || errno == EINTR ? 0 : errno;
        return 0;
    }
    c->written += (size_t)n;
    return (size_t)n;
}

static void flush_to_socket(struct connection *c) {
    size_t n = write_socket(c, c->unwritten.data, c->unwritten.len);
    if (n == c->unwritten.len) {
        nl_buf_close(&c->unwritten);
    } else {
        nl_buf_consume(&c->unwritten, n);
    }
}

static bool may_read(const struct connection *c) {
    return !c->end_sent && c->credit > 0 && !c->mux->paused;
}

static void read_socket(struct connection *c) {
    struct nl_mux *m = c->mux;
    if (m->out_len > BATCH / 2) {
        nl_mux_flush(m);
    }
    size_t at = m->out_len + HEADER;
    ssize_t n = recv(c->fd, m->out + at, MIN(BATCH - at, c->credit), 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    // The kernel reports a reset only once. If a write already received the error, the read looks
    // like a normal end of stream.
    if (n < 0 || (n == 0 && c->write_error != 0 && c->write_error != EPIPE)) {
        finish_connection(c, RESET, 0);
        return;
    }
    put_frame(m, DATA, c->id, (size_t)n);
    m->out_len += (size_t)n;
    c->sent += (size_t)n;
    c->credit -= (size_t)n;
    c->end_sent = n == 0;
}

static void on_socket_ready(uv_poll_t *handle, int status, int events);

// Shuts down, closes or polls the socket, depending on the connection's state. A failed write does
// not reset the connection at once: the program may have answered and closed without reading
// everything, and its answer must be passed on first.
static void update_socket(struct connection *c) {
    if (c->end_received && !c->end_written && c->unwritten.len == 0) {
        c->end_written = true;
        shutdown(c->fd, SHUT_WR);
    }
    if (c->peer_reset || (c->write_error != 0 && (c->end_sent || c->credit == 0))) {
        finish_connection(c, RESET, 0);
    } else if (c->end_sent && c->end_written) {
        finish_connection(c, CLOSE, 0);
    } else {
        bool writes = c->unwritten.len > 0 && c->write_error == 0;
        int events = (may_read(c) ? UV_READABLE : 0) | (writes ? UV_WRITABLE : 0);
        send_credit(c);
        if (events != c->polled) {
            c->polled = events;
            uv_poll_start(c->poll, events, on_socket_ready);
        }
    }
}

// Updates the socket's state, and frees the connection once both ends have closed it.
static void update_connection(struct connection *c) {
    struct nl_mux *m = c->mux;
    if (c->fd >= 0) {
        update_socket(c);
    }
    if (c->closed && c->peer_closed) {
        m->connections[c->id] = NULL;
        m->count--;
        m->growth -= c->window - WINDOW_MIN;
        free(c);
    }
}

static void on_socket_ready(uv_poll_t *handle, int status, int events) {
    struct connection *c = handle->data;
    if (status < 0) {  // libuv has stopped polling; the read or write reports the error
        events = c->polled;
        c->polled = 0;
    }
    if ((events & UV_WRITABLE) != 0) {
        flush_to_socket(c);
    }
    if ((events & UV_READABLE) != 0 && may_read(c)) {
        read_socket(c);
    }
    update_connection(c);
}

static bool new_connection(struct nl_mux *m, uint16_t id) {
    struct connection *c = malloc(sizeof *c);
    if (c != NULL) {
        *c = (struct connection){.mux = m,
                                 .id = id,
                                 .fd = -1,
                                 .credit = WINDOW_MIN,
                                 .window = WINDOW_MIN,
                                 .credited_ms = uv_now(m->loop)};
        m->connections[id] = c;
        m->count++;
    }
    return c != NULL;
}

void nl_mux_connected(struct nl_mux *m, uint16_t id, int fd, int error) {
    struct connection *c = m->connections[id];
    uv_poll_t *poll = fd >= 0 ? malloc(sizeof *poll) : NULL;
    if (fd < 0) {
        finish_connection(c, RESET, error);
    } else if (poll == NULL || uv_poll_init(m->loop, poll, fd) != 0) {
        free(poll);
        nl_mux_reset_socket(fd);
        finish_connection(c, RESET, ENOMEM);
    } else {
        poll->data = c;
        c->poll = poll;
        c->fd = fd;
        set_reset_on_close(fd, true);  // The peer must see a reset even if this process is killed.
        flush_to_socket(c);
    }
    update_connection(c);
}

void nl_mux_add(struct nl_mux *m, int fd) {
    uint16_t id = 0;
    while (id < m->capacity && m->connections[id] != NULL) {
        id++;
    }
    if (id == m->capacity || !new_connection(m, id)) {
        nl_mux_reset_socket(fd);
        return;
    }
    put_frame(m, OPEN, id, TAKES_RETURNS);
    nl_mux_connected(m, id, fd, 0);
}

// ---- idle connections ------------------------------------------------------

// The other end cannot take credit back, so it depends on this to give its budget to the
// connections that are busy now.
static void return_idle_credit(uv_timer_t *timer) {
    struct nl_mux *m = timer->data;
    bool has_spare = false;
    for (size_t i = 0; i < m->capacity; i++) {
        struct connection *c = m->connections[i];
        if (c == NULL || c->closed) {
            continue;
        }
        if (c->credit > WINDOW_MIN && c->sent < WINDOW_MIN && !m->paused) {
            put_frame(m, RETURN, c->id, c->credit - WINDOW_MIN);
            c->credit = WINDOW_MIN;
        }
        c->sent = 0;
        has_spare = has_spare || c->credit > WINDOW_MIN;
    }
    if (!has_spare) {
        uv_timer_stop(timer);
    }
    nl_mux_flush(m);
}

static void take_credit(struct connection *c, size_t bytes) {
    struct nl_mux *m = c->mux;
    c->credit += bytes;
    if (c->credit <= WINDOW_MIN) {
        return;
    }
    // Without memory for the timer, idle connections keep their credit.
    if (m->idle_check == NULL && (m->idle_check = malloc(sizeof *m->idle_check)) != NULL) {
        uv_timer_init(m->loop, m->idle_check);
        m->idle_check->data = m;
    }
    if (m->idle_check != NULL && !uv_is_active((uv_handle_t *)m->idle_check)) {
        uv_timer_start(m->idle_check, return_idle_credit, IDLE_MS, IDLE_MS);
    }
}

// Shrinks the window by the returned credit, and by the credit that was not granted again yet.
static bool take_return(struct connection *c, size_t bytes) {
    if (bytes > c->window - WINDOW_MIN || bytes > c->window - c->written - c->unwritten.len) {
        return false;
    }
    size_t ungranted = MIN(c->written, c->window - WINDOW_MIN - bytes);
    c->written -= ungranted;
    c->window -= bytes + ungranted;
    c->mux->growth -= bytes + ungranted;
    return true;
}

// ---- receiving -------------------------------------------------------------

static void receive_frame_data(struct connection *c, const uint8_t *data, size_t len) {
    if (c == NULL || c->closed) {
        return;
    }
    size_t done = c->unwritten.len == 0 ? write_socket(c, data, len) : 0;
    if (done < len && nl_buf_append(&c->unwritten, data + done, len - done) != NL_OK) {
        c->write_error = ENOMEM;
        c->peer_reset = true;
    }
    update_connection(c);
}

static bool handle_frame(struct connection *c, unsigned type, uint32_t value) {
    struct nl_mux *m = c->mux;
    if (type == DATA && !c->end_received && value <= c->window - c->written - c->unwritten.len) {
        m->left = value;
        c->end_received = value == 0;
    } else if (type == CREDIT && value <= WINDOW_MAX - c->credit) {
        take_credit(c, value);
    } else if (type == RETURN) {
        if (!take_return(c, value)) {
            return false;
        }
    } else if (type == CLOSE && c->end_received && c->end_sent) {
        c->peer_closed = true;
    } else if (type == RESET && value <= NL_MUX_UNKNOWN_HOST) {
        c->peer_closed = c->peer_reset = true;
        if (value != 0 && m->role == NL_MUX_CLIENT) {
            m->events->on_failed(m->user, (int)value);
        }
    } else {
        return false;
    }
    update_connection(c);
    return true;
}

static bool handle_frame_header(struct nl_mux *m) {
    unsigned type = (unsigned)(m->header >> 48);
    uint32_t value = (uint32_t)m->header;
    m->id = (uint16_t)(m->header >> 32);
    m->header = m->header_len = 0;
    if (type == READY && m->capacity == 0) {
        m->capacity = MIN(value, NL_MUX_CONNECTIONS_MAX);
        return value > 0;
    }
    if (m->id >= m->capacity) {
        return false;
    }
    struct connection *c = m->connections[m->id];
    if (c == NULL && type == OPEN && m->role == NL_MUX_AGENT && new_connection(m, m->id)) {
        m->events->on_open(m->user, m->id);
        return true;
    }
    return c != NULL && !c->peer_closed && handle_frame(c, type, value);
}

bool nl_mux_receive(struct nl_mux *m, const uint8_t *data, size_t len) {
    for (size_t at = 0; at < len;) {
        size_t n = MIN(m->left, len - at);
        if (n > 0) {
            receive_frame_data(m->connections[m->id], data + at, n);
            m->left -= n;
            at += n;
            continue;
        }
        m->header = m->header << 8 | data[at++];
        if (++m->header_len == HEADER && !handle_frame_header(m)) {
            return false;
        }
    }
    return true;
}

// ---- the tunnel ------------------------------------------------------------

size_t nl_mux_raise_file_limit(void) {
    struct rlimit limit = {0};
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 &&
        setrlimit(RLIMIT_NOFILE, &(struct rlimit){limit.rlim_max, limit.rlim_max}) == 0) {
        limit.rlim_cur = limit.rlim_max;
    }
    size_t spare = MAX(limit.rlim_cur, OTHER_FILES + 1) - OTHER_FILES;
    return MIN(spare, NL_MUX_CONNECTIONS_MAX);
}

struct nl_mux *nl_mux_new(uv_loop_t *loop, enum nl_mux_role role,
                          const struct nl_mux_events *events, void *user) {
    struct nl_mux *m = calloc(1, sizeof *m);
    if (m == NULL) {
        return NULL;
    }
    m->loop = loop;
    m->role = role;
    m->events = events;
    m->user = user;
    if (role == NL_MUX_AGENT) {
        m->capacity = nl_mux_raise_file_limit();
        put_frame(m, READY, TAKES_RETURNS, m->capacity);
    }
    return m;
}

void nl_mux_free(struct nl_mux *m) {
    for (size_t i = 0; m != NULL && i < m->capacity; i++) {
        if (m->connections[i] != NULL) {
            close_socket(m->connections[i]);
            free(m->connections[i]);
        }
    }
    if (m != NULL && m->idle_check != NULL) {
        uv_close((uv_handle_t *)m->idle_check, free_handle);
    }
    free(m);
}

void nl_mux_pause(struct nl_mux *m, bool paused) {
    bool changed = m->paused != paused;
    m->paused = paused;
    for (size_t i = 0; changed && i < m->capacity; i++) {
        if (m->connections[i] != NULL) {
            update_connection(m->connections[i]);
        }
    }
}

size_t nl_mux_count(const struct nl_mux *m) {
    return m->count;
}

size_t nl_mux_capacity(const struct nl_mux *m) {
    return m->capacity;
}
