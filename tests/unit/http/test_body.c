// Tests request bodies of any length and truncated responses. The server runs on an event loop, and
// the client uses plain sockets on a thread.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>

#include <arpa/inet.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/http/http.h"
#include "tests/unit/http/plain.h"

enum { BODY_MAX = 1000, TIMEOUT_MS = 1000, STEP = 1500, ENOUGH = 100000, LARGE = 8 << 20 };

struct fixture {
    uv_loop_t loop;
    uv_async_t done;
    uv_timer_t timer;
    struct nl_http_server *server;
    uint16_t port;
    void (*client)(struct fixture *f);
    struct nl_http_request *held;
    void (*due)(struct fixture *f);
    // What the server received.
    uint64_t bytes;
    uint32_t sum;
    unsigned ends, gone;
    struct nl_http_stats stats;  // the server's final statistics
};

// ---- server ----------------------------------------------------------------

static void on_timer(uv_timer_t *timer) {
    struct fixture *f = timer->data;
    f->due(f);
}

static void after(struct fixture *f, void (*due)(struct fixture *f)) {
    f->due = due;
    uv_timer_start(&f->timer, on_timer, 1, 0);
}

static void resume(struct fixture *f) {
    nl_http_body_resume(f->held);
}

static uint32_t add(uint32_t sum, const uint8_t *data, size_t len) {
    for (size_t i = 0; i < len; i++) {
        sum = sum * 31 + data[i];
    }
    return sum;
}

// Consumes at most STEP bytes of the body and resumes later, to simulate a slow handler.
static size_t on_piece(struct nl_http_request *request, void *user, const void *data, size_t len) {
    struct fixture *f = user;
    size_t n = len < STEP ? len : STEP;
    assert_true(len > 0);
    assert_ptr_equal(request, f->held);
    f->sum = add(f->sum, data, n);
    f->bytes += n;
    if (n < len) {
        after(f, resume);
    }
    return n;
}

static size_t on_too_much(struct nl_http_request *request, void *user, const void *data,
                          size_t len) {
    struct fixture *f = user;
    (void)data;
    f->bytes += len;
    if (f->bytes > ENOUGH) {
        nl_http_fail(request, 507, "RESOURCE_EXHAUSTED", NULL, "enough");
    }
    return len;
}

static void on_end(struct nl_http_request *request, void *user) {
    struct fixture *f = user;
    char text[64];
    f->ends++;
    snprintf(text, sizeof text, "%llu %u", (unsigned long long)f->bytes, f->sum);
    nl_http_reply(request, 200, "text/plain", text, strlen(text));
}

static const struct nl_http_body_events TAKE = {on_piece, on_end};
static const struct nl_http_body_events REFUSE = {on_too_much, on_end};

static void on_gone(struct nl_http_request *request, void *user) {
    struct fixture *f = user;
    assert_true(nl_http_request_is_closed(request));
    f->gone++;
}

static void take(struct fixture *f) {
    nl_http_body_begin(f->held, &TAKE, f);
}

static void refuse(struct fixture *f) {
    nl_http_fail(f->held, 409, "FAILED_PRECONDITION", NULL, "not now");
}

static void hold(struct fixture *f, struct nl_http_request *request) {
    f->bytes = f->sum = 0;
    f->held = request;  // valid while the client is connected
    nl_http_on_gone(request, on_gone, f);
}

static void put(struct nl_http_request *request, void *user) {
    struct fixture *f = user;
    const char *how = nl_http_request_param(request, 0);
    hold(f, request);
    if (strcmp(how, "now") == 0) {
        take(f);
    } else if (strcmp(how, "enough") == 0) {
        nl_http_body_begin(request, &REFUSE, f);
    } else if (strcmp(how, "later") == 0) {
        after(f, take);
    } else if (strcmp(how, "not") == 0) {
        after(f, refuse);
    }  // any other path gets no response
}

static void broken(struct nl_http_request *request, void *user) {
    static const struct nl_http_stream_events events = {NULL, NULL};
    nl_http_stream_begin(request, "text/plain", 0, &events, user);
    assert_int_equal(nl_http_stream_write(request, "the first half", 14), NL_OK);
    if (strcmp(nl_http_request_param(request, 0), "whole") == 0) {
        nl_http_stream_trailer(request, "X-Behind", "it");
        nl_http_stream_end(request);
    } else {
        nl_http_stream_break(request);
    }
}

static const struct nl_http_route ROUTES[] = {
    {"PUT", "/{how}", put, NL_HTTP_ANY_BODY},
    {"GET", "/{how}", broken, 0},
    {NULL, NULL, NULL, 0},
};

// ---- the two sides ---------------------------------------------------------

static void on_stopped(void *user) {
    struct fixture *f = user;
    uv_close((uv_handle_t *)&f->done, NULL);
    uv_close((uv_handle_t *)&f->timer, NULL);
}

static void on_done(uv_async_t *async) {
    struct fixture *f = async->data;
    nl_http_server_stats(f->server, &f->stats);
    nl_http_server_stop(f->server, 100, on_stopped, f);
}

static void *run_client(void *arg) {
    struct fixture *f = arg;
    f->client(f);
    uv_async_send(&f->done);
    return NULL;
}

static void run(struct fixture *f, void (*client)(struct fixture *f)) {
    struct nl_http_options options = {.address = "127.0.0.1:0",
                                      .routes = ROUTES,
                                      .user = f,
                                      .body_bytes_max = BODY_MAX,
                                      .request_timeout_ms = TIMEOUT_MS,
                                      .reply_timeout_ms = 10000};
    char text[256];
    pthread_t thread;
    *f = (struct fixture){.client = client};
    uv_loop_init(&f->loop);
    uv_async_init(&f->loop, &f->done, on_done);
    uv_timer_init(&f->loop, &f->timer);
    f->done.data = f->timer.data = f;
    assert_int_equal(nl_http_server_new(&f->loop, &options, &f->server, text, sizeof text), NL_OK);
    f->port = nl_http_server_port(f->server);
    pthread_create(&thread, NULL, run_client, f);
    uv_run(&f->loop, UV_RUN_DEFAULT);
    pthread_join(thread, NULL);
    assert_int_equal(uv_loop_close(&f->loop), 0);
}

static int dial(const struct fixture *f, const char *text) {
    int fd = plain_dial(f->port);
    plain_say(fd, text);
    return fd;
}

// Reads until `want` appears or the connection ends. Returns errno if a read failed, otherwise 0.
static int hear(int fd, char *out, size_t size, const char *want) {
    size_t len = 0;
    ssize_t n = 1;
    out[0] = '\0';
    while (n > 0 && (want == NULL || strstr(out, want) == NULL)) {
        n = recv(fd, out + len, size - 1 - len, 0);
        len += n > 0 ? (size_t)n : 0;
        out[len] = '\0';
    }
    return n < 0 ? errno : 0;
}

static bool send_all(int fd, const void *data, size_t len) {
    const char *at = data;
    while (len > 0) {
        ssize_t n = send(fd, at, len, MSG_NOSIGNAL);
        if (n <= 0) {
            return false;
        }
        at += n;
        len -= (size_t)n;
    }
    return true;
}

static uint8_t *some_bytes(size_t len) {
    uint8_t *data = malloc(len);
    must(data != NULL);
    for (size_t i = 0; i < len; i++) {
        data[i] = (uint8_t)(i * 7 + i / 251);
    }
    return data;
}

// ---- tests -----------------------------------------------------------------

#define H " HTTP/1.1\r\nHost: x\r\n"

// Sends bodies of several sizes, up to more than the server buffers, to a slow handler.
static void send_much(struct fixture *f) {
    static const size_t SIZES[] = {0, 1, STEP, 300000};
    uint8_t *data = some_bytes(300000);
    char head[200], want[64], out[4096];
    for (size_t i = 0; i < 2 * sizeof SIZES / sizeof SIZES[0]; i++) {
        size_t len = SIZES[i / 2];
        snprintf(head, sizeof head, "PUT /%s" H "Content-Length: %zu\r\n\r\n",
                 i % 2 == 0 ? "now" : "later", len);
        int fd = dial(f, head);
        must(send_all(fd, data, len));
        snprintf(want, sizeof want, "\r\n\r\n%zu %u", len, add(0, data, len));
        must(hear(fd, out, sizeof out, want) == 0);
        must(strstr(out, want) != NULL);
        close(fd);
    }
    free(data);
}

static void a_body_of_any_length(void **state) {
    struct fixture f;
    (void)state;
    run(&f, send_much);
    assert_int_equal(f.ends, 8);
    assert_int_equal(f.gone, 0);
}

static void send_chunks(struct fixture *f) {
    uint8_t *data = some_bytes(40 * 5000);
    char out[4096], want[64];
    int fd = dial(f, "PUT /now" H "Transfer-Encoding: chunked\r\n\r\n");
    for (int i = 0; i < 40; i++) {
        must(send_all(fd, "1388\r\n", 6));
        must(send_all(fd, data + i * 5000, 5000));
        must(send_all(fd, "\r\n", 2));
    }
    must(send_all(fd, "0\r\n\r\n", 5));
    snprintf(want, sizeof want, "\r\n\r\n%d %u", 40 * 5000, add(0, data, 40 * 5000));
    must(hear(fd, out, sizeof out, want) == 0);
    must(strstr(out, want) != NULL);
    close(fd);
    free(data);
}

static void chunks(void **state) {
    struct fixture f;
    (void)state;
    run(&f, send_chunks);
}

// A client that sends "Expect: 100-continue" gets the server's decision before it sends the body.
static void ask_first(struct fixture *f) {
    char out[4096];
    int fd = dial(f, "PUT /later" H "Content-Length: 3\r\nExpect: 100-continue\r\n\r\n");
    must(hear(fd, out, sizeof out, "\r\n\r\n") == 0);
    must(strstr(out, " 100 Continue") != NULL);
    must(send_all(fd, "abc", 3));
    must(hear(fd, out, sizeof out, "\r\n\r\n3 ") == 0);
    close(fd);
    fd = dial(f, "PUT /not" H "Content-Length: 3000000000\r\nExpect: 100-continue\r\n\r\n");
    must(hear(fd, out, sizeof out, "}}") == 0);
    must(strstr(out, " 409 ") != NULL && strstr(out, " 100 ") == NULL);
    close(fd);
}

static void expected(void **state) {
    struct fixture f;
    (void)state;
    run(&f, ask_first);
    assert_int_equal(f.ends, 1);
    assert_int_equal(f.gone, 0);
}

// The server rejects the body while the client is still sending. The client can keep sending until
// it reads the response.
static void send_too_much(struct fixture *f) {
    uint8_t *data = some_bytes(LARGE);
    char out[4096];
    int fd = dial(f, "PUT /enough" H "Content-Length: 9000000\r\n\r\n");
    must(send_all(fd, data, LARGE));
    must(hear(fd, out, sizeof out, "enough") == 0);
    must(strstr(out, " 507 ") != NULL && strstr(out, "Connection: close") != NULL);
    close(fd);
    // If the body is only slightly too large, the response follows the body as usual.
    fd = dial(f, "PUT /enough" H "Content-Length: 100100\r\n\r\n");
    must(send_all(fd, data, 100100));
    must(hear(fd, out, sizeof out, "enough") == 0);
    must(strstr(out, " 507 ") != NULL);
    close(fd);
    free(data);
}

static void refused_on_the_way(void **state) {
    struct fixture f;
    (void)state;
    run(&f, send_too_much);
    assert_int_equal(f.ends, 0);
    assert_int_equal(f.gone, 0);
}

// The client disconnects mid-body, stalls, or disconnects before the handler reads the body. The
// server must never treat such a body as complete.
static void break_off(struct fixture *f) {
    char out[4096];
    int fd = dial(f, "PUT /now" H "Content-Length: 10\r\n\r\nabc");
    close(fd);
    fd = dial(f, "PUT /now" H "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n");
    shutdown(fd, SHUT_WR);
    hear(fd, out, sizeof out, NULL);
    must(out[0] == '\0');
    close(fd);
    fd = dial(f, "PUT /now" H "Content-Length: 10\r\n\r\nabc");
    hear(fd, out, sizeof out, NULL);
    must(out[0] == '\0');
    close(fd);
    fd = dial(f, "PUT /never" H "Content-Length: 3\r\n\r\nabc");
    shutdown(fd, SHUT_WR);
    hear(fd, out, sizeof out, NULL);
    must(out[0] == '\0');
    close(fd);
}

static void broken_off(void **state) {
    struct fixture f;
    (void)state;
    run(&f, break_off);
    assert_int_equal(f.ends, 0);
    assert_int_equal(f.gone, 4);
    // Only the stalled client timed out. The other three clients disconnected.
    assert_int_equal(f.stats.timeouts, 1);
}

// A truncated response must end differently from a complete one, in both HTTP/1.1 and HTTP/1.0. A
// connection reset may discard bytes that were already sent.
static void compare_ends(struct fixture *f) {
    static const struct {
        const char *how, *version, *last;
        int error;
    } TABLE[] = {
        {"whole", "1.1", "\r\n0\r\nX-Behind: it\r\n\r\n", 0},
        {"half", "1.1", "half\r\n", 0},
        {"whole", "1.0", "half", 0},
        {"half", "1.0", "", ECONNRESET},
    };
    char text[200], out[4096];
    for (size_t i = 0; i < sizeof TABLE / sizeof TABLE[0]; i++) {
        snprintf(text, sizeof text, "GET /%s HTTP/%s\r\nHost: x\r\nConnection: close\r\n\r\n",
                 TABLE[i].how, TABLE[i].version);
        int fd = dial(f, text);
        must(hear(fd, out, sizeof out, NULL) == TABLE[i].error);
        size_t len = strlen(out), last = strlen(TABLE[i].last);
        must(len >= last && strcmp(out + len - last, TABLE[i].last) == 0);
        close(fd);
    }
}

static void ends_of_replies(void **state) {
    struct fixture f;
    (void)state;
    run(&f, compare_ends);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_body_of_any_length),
        cmocka_unit_test(chunks),
        cmocka_unit_test(expected),
        cmocka_unit_test(refused_on_the_way),
        cmocka_unit_test(broken_off),
        cmocka_unit_test(ends_of_replies),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
