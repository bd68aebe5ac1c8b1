#include "agent/docker/driver.h"

#include <curl/curl.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "agent/docker/duplex.h"
#include "agent/docker/login.h"
#include "agent/docker/mux.h"
#include "agent/docker/proc.h"
#include "agent/docker/resume.h"
#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/err.h"

enum {
    ANSWER_BYTES_MAX = 64 << 20,
    OUTPUT_BYTES_HIGH = 256 * 1024,  // then the engine is not read: it slows the container
    POLL_MS_MAX = 1000,
    CONNECT_MS = 10000,
    LOGIN_MS = 30000,  // of a credential helper; nothing else is under way then
    CANCELLED_FLUSH_MS = 5000,
    LOG_LAG_MS = 2000,  // so much later than its bytes went out a line may be logged
    STATUS_NOT_UNDERSTOOD = 599,
    URL_SIZE = 4200,
    NS_PER_MS = 1000000,
};

struct output {
    int fd;
    struct nl_buf pending;
    struct dk_last last;  // of the stream, what was in the spool at the beginning included
    uint64_t skip;        // of the request under way: so much of it went out already
};

struct driver;

struct transfer {
    struct driver *d;
    CURL *easy;  // NULL: none
    enum dk_slot slot;
    enum dk_sink sink;
    struct nl_buf body;
    struct curl_slist *headers;
    char *sent_body;
    struct dk_mux mux;
    struct dk_place places[DK_N_STREAMS];
    struct dk_resume resume;
    char no_login[DK_WHY_SIZE];  // "": it was sent, or not asked for
    bool accepted;               // its head says 200 or so
    bool open_due;               // DK_EV_OPEN was not given yet
    bool paused;
    bool bad;
};

struct driver {
    CURLM *multi;
    struct dk_op *op;
    const char *socket;
    int start_fd;  // -1: the start needs no confirmation, or has been confirmed
    struct transfer transfers[DK_N_SLOTS];
    struct output out[DK_N_STREAMS];
    struct dk_duplex duplex;  // of an exec that reads: in place of the stream's curl
    bool reads;               // there is such an exec
    bool unheard;             // its output goes nowhere
    int unreached;            // why there is no connection for it; NL_OK
    int signal_fd;
    uint64_t timer_ms, flush_until_ms;  // 0: none
    uint64_t output_ms;                 // wall clock: when output came last
    bool finished, failed;
};

// ---- output ----------------------------------------------------------------

static void put(void *user, enum dk_stream stream, const uint8_t *data, size_t len) {
    struct driver *d = user;
    struct output *o = &d->out[stream];
    size_t n = len < o->skip ? len : (size_t)o->skip;
    o->skip -= n;
    dk_last_add(&o->last, data + n, len - n);
    d->output_ms = len > n ? nl_clock_wall_ms() : d->output_ms;
    if (len > n && nl_buf_append(&o->pending, data + n, len - n) != NL_OK) {
        d->failed = true;
    }
}

static void count(void *user, enum dk_stream stream, const uint8_t *data, size_t len) {
    struct transfer *t = user;
    dk_place_feed(&t->places[stream], &t->d->out[stream].last, data, len);
}

static void flush(struct driver *d, struct output *o) {
    size_t done = 0;
    while (done < o->pending.len) {
        ssize_t n = write(o->fd, o->pending.data + done, o->pending.len - done);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n < 0 && errno != EAGAIN) {  // the supervisor is gone
            d->failed = d->failed || !d->reads;
            d->unheard = d->reads;  // nobody can type to the command any more: it is ended first
            done = d->reads ? o->pending.len : done;
        }
        if (n < 0) {
            break;
        }
        done += (size_t)n;
    }
    nl_buf_consume(&o->pending, done);
}

static bool is_full(const struct driver *d) {
    return d->out[0].pending.len >= OUTPUT_BYTES_HIGH || d->out[1].pending.len >= OUTPUT_BYTES_HIGH;
}

static void flush_all(struct driver *d) {
    flush(d, &d->out[DK_STDOUT]);
    flush(d, &d->out[DK_STDERR]);
    for (int i = 0; i < DK_N_SLOTS; i++) {
        struct transfer *t = &d->transfers[i];
        if (t->easy != NULL && t->paused && !is_full(d)) {
            t->paused = false;
            curl_easy_pause(t->easy, CURLPAUSE_CONT);
        }
    }
}

// ---- what curl calls -------------------------------------------------------

static size_t take_head(char *data, size_t size, size_t n, void *user) {
    struct transfer *t = user;
    long status = 0;
    if (size * n == 2 && memcmp(data, "\r\n", 2) == 0) {
        curl_easy_getinfo(t->easy, CURLINFO_RESPONSE_CODE, &status);
        t->accepted = status >= 200 && status < 300;
        t->open_due = t->accepted && t->sink != DK_SINK_BODY;
    }
    return size * n;
}

// False: it is no output.
static bool take_output(struct transfer *t, const uint8_t *data, size_t len) {
    if (t->sink == DK_SINK_RAW) {
        put(t->d, DK_STDOUT, data, len);
        return true;
    }
    t->bad = dk_mux_feed(&t->mux, data, len, put, t->d) != NL_OK;
    return !t->bad;
}

static bool compares(const struct transfer *t) {
    return t->sink == DK_SINK_COUNT || t->sink == DK_SINK_COUNT_RAW;
}

static size_t take_body(char *data, size_t size, size_t n, void *user) {
    struct transfer *t = user;
    size_t len = size * n;
    bool output = t->accepted && (t->sink == DK_SINK_MUX || t->sink == DK_SINK_RAW);
    if (t->accepted && t->sink == DK_SINK_COUNT_RAW) {
        count(t, DK_STDOUT, (const uint8_t *)data, len);
        return len;
    }
    if (t->accepted && t->sink == DK_SINK_COUNT) {
        t->bad = dk_mux_feed(&t->mux, (const uint8_t *)data, len, count, t) != NL_OK;
        return t->bad ? 0 : len;
    }
    if (t->accepted && t->sink == DK_SINK_SEARCH) {
        t->bad = dk_resume_feed(&t->resume, (const uint8_t *)data, len) != NL_OK;
        return t->bad ? 0 : len;
    }
    if (!output) {
        return nl_buf_append(&t->body, data, len) == NL_OK ? len : 0;
    }
    if (is_full(t->d)) {
        t->paused = true;
        return CURL_WRITEFUNC_PAUSE;
    }
    return take_output(t, (const uint8_t *)data, len) ? len : 0;
}

// ---- requests --------------------------------------------------------------

static void drop(struct driver *d, struct transfer *t) {
    if (t == &d->transfers[DK_STREAM]) {
        dk_duplex_close(&d->duplex);
        d->unreached = NL_OK;
    }
    if (t->easy != NULL) {
        curl_multi_remove_handle(d->multi, t->easy);
        curl_easy_cleanup(t->easy);
        t->easy = NULL;
    }
    curl_slist_free_all(t->headers);
    t->headers = NULL;
    free(t->sent_body);
    t->sent_body = NULL;
    nl_buf_close(&t->body);
}

static void set_method(struct transfer *t, const char *method) {
    if (strcmp(method, "POST") == 0) {
        const char *body = t->sent_body != NULL ? t->sent_body : "";
        curl_easy_setopt(t->easy, CURLOPT_POST, 1L);
        curl_easy_setopt(t->easy, CURLOPT_POSTFIELDS, body);
        curl_easy_setopt(t->easy, CURLOPT_POSTFIELDSIZE, (long)strlen(body));
    } else if (strcmp(method, "GET") != 0) {
        curl_easy_setopt(t->easy, CURLOPT_CUSTOMREQUEST, method);
    }
}

// Every request has a connection of its own: none meets one that an earlier engine left, so none is
// sent twice by the library.
static void set_options(struct driver *d, struct transfer *t, const char *url) {
    curl_easy_setopt(t->easy, CURLOPT_URL, url);
    curl_easy_setopt(t->easy, CURLOPT_UNIX_SOCKET_PATH, d->socket);
    curl_easy_setopt(t->easy, CURLOPT_PROXY, "");
    curl_easy_setopt(t->easy, CURLOPT_FRESH_CONNECT, 1L);
    curl_easy_setopt(t->easy, CURLOPT_FORBID_REUSE, 1L);
    curl_easy_setopt(t->easy, CURLOPT_CONNECTTIMEOUT_MS, (long)CONNECT_MS);
    curl_easy_setopt(t->easy, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(t->easy, CURLOPT_HTTPHEADER, t->headers);
    curl_easy_setopt(t->easy, CURLOPT_HEADERFUNCTION, take_head);
    curl_easy_setopt(t->easy, CURLOPT_HEADERDATA, t);
    curl_easy_setopt(t->easy, CURLOPT_WRITEFUNCTION, take_body);
    curl_easy_setopt(t->easy, CURLOPT_WRITEDATA, t);
    curl_easy_setopt(t->easy, CURLOPT_PRIVATE, t);
}

static void add_login(struct driver *d, struct transfer *t, const char *registry) {
    char *login = dk_login(registry, LOGIN_MS, d->signal_fd, t->no_login), *line = NULL;
    if (login != NULL && asprintf(&line, "X-Registry-Auth: %s", login) > 0) {
        struct curl_slist *more = curl_slist_append(t->headers, line);
        t->headers = more != NULL ? more : t->headers;
    }
    free(line);
    free(login);
}

static void add_time(char *url, size_t size, const char *name, uint64_t ns) {
    size_t len = strlen(url);
    snprintf(url + len, size - len, "&%s=%llu.%09u", name, (unsigned long long)(ns / 1000000000),
             (unsigned)(ns % 1000000000));
}

// Who can't be reached now was there a moment ago: the stream is broken before its beginning.
static void begin_duplex(struct driver *d, const struct dk_action *a, const char *body) {
    int fd = dk_duplex_connect(d->socket);
    d->failed =
        d->failed || (fd >= 0 && !dk_duplex_begin(&d->duplex, fd, STDIN_FILENO, a->path, body));
    d->unreached = fd < 0 ? fd : NL_OK;
}

// The engine's log does not contain the preface, so it is supplied whenever the output is read from
// its start. It is then skipped or compared like the container's own bytes.
static void add_preface(struct driver *d, struct transfer *t, const struct dk_action *a) {
    const uint8_t *text = (const uint8_t *)a->preface;
    if (text != NULL && a->from_start) {
        put(d, DK_STDERR, text, strlen(a->preface));
    } else if (text != NULL && compares(t)) {
        count(t, DK_STDERR, text, strlen(a->preface));
    }
}

static void request(struct driver *d, struct dk_action *a) {
    struct transfer *t = &d->transfers[a->slot];
    char url[URL_SIZE];
    uint64_t estimate_ns = (d->output_ms + 1) * NS_PER_MS;  // the clock counts whole milliseconds
    uint64_t since_ns = t->sink == DK_SINK_SEARCH ? dk_resume_since_ns(&t->resume) : estimate_ns;
    drop(d, t);
    *t = (struct transfer){.d = d, .slot = a->slot, .sink = a->sink, .sent_body = a->body};
    a->body = NULL;
    nl_buf_init(&t->body, ANSWER_BYTES_MAX);
    dk_mux_init(&t->mux);
    dk_resume_init(&t->resume, &d->out[DK_STDOUT].last, &d->out[DK_STDERR].last, estimate_ns);
    if (a->both_ways) {
        begin_duplex(d, a, t->sent_body);
        return;
    }
    for (int i = 0; i < DK_N_STREAMS && a->slot == DK_STREAM; i++) {
        d->out[i].skip = a->from_start ? d->out[i].last.end : 0;
    }
    add_preface(d, t, a);
    snprintf(url, sizeof url, "http://docker%s", a->path);
    if (a->since_last) {
        add_time(url, sizeof url, "since", since_ns);
    }
    if (a->until_last) {
        add_time(url, sizeof url, "until", (d->output_ms + LOG_LAG_MS) * NS_PER_MS);
    }
    t->easy = curl_easy_init();
    t->headers = curl_slist_append(NULL, "Content-Type: application/json");
    if (t->easy == NULL || t->headers == NULL) {
        d->failed = true;
        return;
    }
    if (a->registry != NULL) {
        add_login(d, t, a->registry);
    }
    set_options(d, t, url);
    set_method(t, a->method);
    d->failed = d->failed || curl_multi_add_handle(d->multi, t->easy) != CURLM_OK;
}

// ---- actions and events ----------------------------------------------------

static void do_action(struct driver *d, struct dk_action *a) {
    switch (a->type) {
        case DK_DO_REQUEST:
            request(d, a);
            break;
        case DK_DO_ABORT:
            drop(d, &d->transfers[a->slot]);
            break;
        case DK_DO_TIMER:
            d->timer_ms = nl_clock_mono_ms() + a->ms;
            break;
        case DK_DO_OUTPUT:
            put(d, DK_STDOUT, a->data, a->len);
            break;
        case DK_DO_SIGNAL:
            dk_proc_signal(a->pid, a->text, a->sig);
            break;
        case DK_DO_FINISH:
            d->finished = true;
            break;
    }
}

static void step(struct driver *d, const struct dk_event *e) {
    struct dk_action a;
    dk_op_step(d->op, nl_clock_mono_ms(), e);
    if (d->start_fd >= 0 && dk_op_started(d->op) && write(d->start_fd, "", 1) == 1) {
        close(d->start_fd);
        d->start_fd = -1;
    }
    while (dk_op_next(d->op, &a)) {
        do_action(d, &a);
        dk_action_close(&a);
    }
}

static void give_lines(struct driver *d, struct transfer *t, bool last) {
    size_t done = 0;
    while (t->easy != NULL && t->sink == DK_SINK_LINES && t->accepted && done < t->body.len) {
        const uint8_t *from = t->body.data + done, *end = memchr(from, '\n', t->body.len - done);
        if (end == NULL && !last) {
            break;
        }
        size_t len = end != NULL ? (size_t)(end - from) : t->body.len - done;
        struct dk_event e = {.type = DK_EV_LINE, .slot = t->slot, .data = from, .len = len};
        done += len + (end != NULL);
        if (len > 1) {
            step(d, &e);  // may drop the transfer, and with it the body
        }
    }
    if (t->easy != NULL && done > 0) {
        nl_buf_consume(&t->body, done);
    }
}

// Takes the transfer's memory away first: the step may begin the next one in its place. wrong, or
// NULL: static.
static void end_transfer(struct driver *d, struct transfer *t, int status, const char *wrong) {
    char no_login[DK_WHY_SIZE];
    bool cut = t->accepted && !dk_mux_whole(&t->mux);  // other sinks leave it as it was
    const struct dk_mux mux = t->mux;
    memcpy(no_login, t->no_login, sizeof no_login);
    struct dk_event e = {
        .type = DK_EV_REPLY, .slot = t->slot, .status = status, .wall_ms = nl_clock_wall_ms()};
    e.text = no_login[0] != '\0' ? no_login : NULL;
    e.error = mux.has_error ? mux.error : NULL;
    e.error_len = mux.error_len;
    for (int i = 0; i < DK_N_STREAMS && compares(t); i++) {
        enum dk_log log = dk_place_is(&t->places[i], &d->out[i].last);
        e.log = log > e.log ? log : e.log;
    }
    struct nl_buf body = t->body;
    nl_buf_init(&t->body, 0);
    if (t->bad) {
        e.status = STATUS_NOT_UNDERSTOOD;
    } else if (wrong != NULL || status == 0 || cut) {
        e.type = DK_EV_BROKEN;
        e.text = wrong != NULL ? wrong : "the connection was closed";
    }
    e.data = body.data;
    e.len = body.len;
    drop(d, t);
    step(d, &e);
    nl_buf_close(&body);
}

static void transfer_done(struct driver *d, struct transfer *t, CURLcode result) {
    long status = 0;
    give_lines(d, t, true);
    if (t->easy != NULL) {
        curl_easy_getinfo(t->easy, CURLINFO_RESPONSE_CODE, &status);
        end_transfer(d, t, (int)status, result != CURLE_OK ? curl_easy_strerror(result) : NULL);
    }
}

static void take_said(void *user, const uint8_t *data, size_t len) {
    struct transfer *t = user;
    t->accepted = dk_duplex_accepted(&t->d->duplex);
    if (t->accepted) {
        take_output(t, data, len);
    } else if (nl_buf_append(&t->body, data, len) != NL_OK) {
        t->bad = true;
    }
}

static void turn_duplex(struct driver *d) {
    struct transfer *t = &d->transfers[DK_STREAM];
    struct dk_duplex *x = &d->duplex;
    if (d->unreached != NL_OK) {
        end_transfer(d, t, 0, nl_strerror(d->unreached));
    }
    if (x->fd < 0) {
        return;
    }
    bool before = dk_duplex_accepted(x), goes_on = dk_duplex_turn(x, !is_full(d), take_said, t);
    if (!before && dk_duplex_accepted(x)) {
        step(d, &(struct dk_event){.type = DK_EV_OPEN, .slot = DK_STREAM});
    }
    if (x->fd >= 0 && (!goes_on || t->bad)) {
        end_transfer(d, t, x->status, NULL);
    }
}

static void take_results(struct driver *d) {
    int left = 0;
    for (int i = 0; i < DK_N_SLOTS; i++) {
        struct transfer *t = &d->transfers[i];
        if (t->easy != NULL && t->open_due) {
            t->open_due = false;
            step(d, &(struct dk_event){.type = DK_EV_OPEN, .slot = t->slot});
        }
        give_lines(d, t, false);
    }
    for (CURLMsg *m = curl_multi_info_read(d->multi, &left); m != NULL;
         m = curl_multi_info_read(d->multi, &left)) {
        struct transfer *t = NULL;
        CURLcode result = m->data.result;
        curl_easy_getinfo(m->easy_handle, CURLINFO_PRIVATE, &t);
        transfer_done(d, t, result);
    }
}

// ---- the loop --------------------------------------------------------------

static void tell_size(struct driver *d) {
    struct winsize size;
    if (ioctl(STDIN_FILENO, TIOCGWINSZ, &size) == 0) {
        struct dk_size now = {size.ws_col, size.ws_row};
        step(d, &(struct dk_event){.type = DK_EV_SIZE, .size = now});
    }
}

static void take_signal(struct driver *d) {
    struct signalfd_siginfo info;
    while (read(d->signal_fd, &info, sizeof info) == (ssize_t)sizeof info) {
        if (info.ssi_signo == SIGWINCH) {
            tell_size(d);
        } else {
            step(d, &(struct dk_event){.type = DK_EV_CANCEL});
        }
    }
    if (d->unheard) {
        step(d, &(struct dk_event){.type = DK_EV_CANCEL});
    }
}

static int until(uint64_t at_ms) {
    uint64_t now = nl_clock_mono_ms();
    return at_ms <= now ? 0 : at_ms - now < POLL_MS_MAX ? (int)(at_ms - now) : POLL_MS_MAX;
}

static void wait_for_something(struct driver *d) {
    struct curl_waitfd fds[3 + DK_DUPLEX_FDS] = {{.fd = d->signal_fd, .events = CURL_WAIT_POLLIN}};
    struct pollfd wants[DK_DUPLEX_FDS];
    unsigned n = 1;
    for (int i = 0; i < DK_N_STREAMS; i++) {
        if (d->out[i].pending.len > 0) {
            fds[n++] = (struct curl_waitfd){.fd = d->out[i].fd, .events = CURL_WAIT_POLLOUT};
        }
    }
    for (size_t i = dk_duplex_wants(&d->duplex, !is_full(d), wants); i > 0; i--) {
        short events = (short)((wants[i - 1].events & POLLIN ? CURL_WAIT_POLLIN : 0) |
                               (wants[i - 1].events & POLLOUT ? CURL_WAIT_POLLOUT : 0));
        fds[n++] = (struct curl_waitfd){.fd = wants[i - 1].fd, .events = events};
    }
    int wait = d->unreached != NL_OK ? 0 : d->timer_ms != 0 ? until(d->timer_ms) : POLL_MS_MAX;
    curl_multi_poll(d->multi, fds, n, wait, NULL);
}

static bool is_written(const struct driver *d) {
    return d->out[0].pending.len == 0 && d->out[1].pending.len == 0;
}

// Output that nobody takes does not hold up a cancel.
static bool is_over(struct driver *d) {
    if (d->failed || (d->finished && is_written(d))) {
        return true;
    }
    if (d->finished && dk_op_cancelled(d->op)) {
        if (d->flush_until_ms == 0) {
            d->flush_until_ms = nl_clock_mono_ms() + CANCELLED_FLUSH_MS;
        }
        return nl_clock_mono_ms() >= d->flush_until_ms;
    }
    return false;
}

static void run(struct driver *d) {
    int running = 0;
    tell_size(d);
    step(d, &(struct dk_event){.type = DK_EV_BEGIN});
    while (!is_over(d)) {
        wait_for_something(d);
        take_signal(d);
        if (d->timer_ms != 0 && nl_clock_mono_ms() >= d->timer_ms) {
            d->timer_ms = 0;
            step(d, &(struct dk_event){.type = DK_EV_TIMER});
        }
        if (curl_multi_perform(d->multi, &running) != CURLM_OK) {
            d->failed = true;
        }
        flush_all(d);
        turn_duplex(d);
        take_results(d);
        flush_all(d);
    }
}

int dk_drive(const Nodelink__V1__DockerJob *job, struct dk_op *op, int signal_fd, int start_fd) {
    struct driver d = {
        .op = op, .socket = job->socket, .signal_fd = signal_fd, .output_ms = job->output_ms};
    const uint64_t offsets[] = {job->stdout_offset, job->stderr_offset};
    const ProtobufCBinaryData *const last[] = {&job->stdout_last, &job->stderr_last};
    d.start_fd = start_fd;
    d.reads = job->input;
    d.duplex.fd = -1;
    for (int i = 0; i < DK_N_STREAMS; i++) {
        d.out[i].fd = STDOUT_FILENO + i;
        dk_last_init(&d.out[i].last, offsets[i], last[i]->data, last[i]->len);
        nl_buf_init(&d.out[i].pending, 0);
        fcntl(d.out[i].fd, F_SETFL, fcntl(d.out[i].fd, F_GETFL) | O_NONBLOCK);
    }
    d.multi = curl_global_init(CURL_GLOBAL_NOTHING) == CURLE_OK ? curl_multi_init() : NULL;
    if (d.multi != NULL) {
        run(&d);
    }
    for (int i = 0; i < DK_N_SLOTS; i++) {
        drop(&d, &d.transfers[i]);
    }
    bool ok = d.multi != NULL && !d.failed;
    curl_multi_cleanup(d.multi);
    curl_global_cleanup();
    nl_buf_close(&d.out[0].pending);
    nl_buf_close(&d.out[1].pending);
    return ok ? NL_OK : NL_EIO;
}
