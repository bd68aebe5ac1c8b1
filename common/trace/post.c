#include "common/trace/post.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/config/value.h"
#include "common/net/tcp.h"

enum { ANSWER_HEAD_MAX = 16384, ANSWER_BODY_MAX = 65536 };

// ---- where to --------------------------------------------------------------

static bool url_chars_ok(const char *text) {
    for (; *text != '\0'; text++) {
        if ((unsigned char)*text <= ' ' || (unsigned char)*text >= 0x7f) {
            return false;
        }
    }
    return true;
}

// The ports are those of OTLP, and HTTP's own.
static const struct scheme {
    const char *text;
    bool tls, grpc;
    uint16_t port;
} SCHEMES[] = {{"http://", false, false, 80},
               {"https://", true, false, 443},
               {"grpc://", false, true, 4317},
               {"grpcs://", true, true, 4317},
               {NULL, false, false, 0}};

int nl_post_url_parse(const char *url, struct nl_post_url *ret, const char **why) {
    const struct scheme *s = SCHEMES;
    while (s->text != NULL && strncmp(url, s->text, strlen(s->text)) != 0) {
        s++;
    }
    *ret = (struct nl_post_url){.tls = s->tls, .grpc = s->grpc};
    *why = "is not of the form http://HOST:PORT or grpc://HOST:PORT (with TLS https, grpcs)";
    if (s->text == NULL || !url_chars_ok(url)) {
        return NL_EINVAL;
    }
    const char *host = url + strlen(s->text);
    size_t len = strcspn(host, "/?#"), path_len = strlen(host + len);
    if (len == 0 || memchr(host, '@', len) != NULL || strpbrk(host + len, "?#") != NULL) {
        return NL_EINVAL;
    }
    while (path_len > 0 && host[len + path_len - 1] == '/') {
        path_len--;
    }
    if (s->grpc && path_len > 0) {
        *why = "must not have a path when the scheme is gRPC";
        return NL_EINVAL;
    }
    char *given = strndup(host, len);
    ret->path = strndup(host + len, path_len);
    if (given == NULL || ret->path == NULL) {
        free(given);
        return NL_ENOMEM;
    }
    int rv = nl_complete_address(given, s->port, &ret->address);
    free(given);
    return rv == NL_OK ? nl_parse_address(ret->address, &ret->host, &ret->port) : rv;
}

void nl_post_url_close(struct nl_post_url *url) {
    free(url->host);
    free(url->address);
    free(url->path);
    *url = (struct nl_post_url){0};
}

// ---- connection ------------------------------------------------------------

struct conn {
    int fd;
    SSL_CTX *ctx;
    SSL *ssl;  // NULL: plain
    uint64_t deadline_ms;
};

static bool in_time(const struct conn *c) {
    return nl_clock_mono_ms() < c->deadline_ms;
}

static bool send_all(struct conn *c, const void *data, size_t len) {
    const char *at = data;
    while (len > 0) {
        int part = len < 1 << 20 ? (int)len : 1 << 20;
        ssize_t n = !in_time(c)      ? -1
                    : c->ssl != NULL ? SSL_write(c->ssl, at, part)
                                     : send(c->fd, at, (size_t)part, MSG_NOSIGNAL);
        if (n <= 0) {
            return false;
        }
        at += n;
        len -= (size_t)n;
    }
    return true;
}

static size_t receive(struct conn *c, char *out, size_t size) {
    ssize_t n = !in_time(c)      ? -1
                : c->ssl != NULL ? SSL_read(c->ssl, out, (int)size)
                                 : recv(c->fd, out, size, 0);
    return n > 0 ? (size_t)n : 0;
}

static bool shake_hands(struct conn *c, const struct nl_post_url *url, struct nl_post_answer *ret) {
    c->ctx = SSL_CTX_new(TLS_client_method());
    bool ok = c->ctx != NULL && SSL_CTX_set_default_verify_paths(c->ctx) == 1;
    c->ssl = ok ? SSL_new(c->ctx) : NULL;
    if (c->ssl == NULL) {
        snprintf(ret->why, sizeof ret->why, "no memory for TLS");
        return false;
    }
    SSL_set_verify(c->ssl, SSL_VERIFY_PEER, NULL);
    bool is_address = X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(c->ssl), url->host) == 1;
    ok = SSL_set_fd(c->ssl, c->fd) == 1 &&
         (is_address || (SSL_set1_host(c->ssl, url->host) == 1 &&
                         SSL_set_tlsext_host_name(c->ssl, url->host) == 1));
    if (!ok || SSL_connect(c->ssl) != 1) {
        long verdict = SSL_get_verify_result(c->ssl);
        snprintf(
            ret->why, sizeof ret->why, "no TLS with %s: %s", url->address,
            verdict != X509_V_OK ? X509_verify_cert_error_string(verdict) : "the handshake failed");
        ERR_clear_error();
        return false;
    }
    return true;
}

// ---- answer ----------------------------------------------------------------

// Seconds, or a date.
static uint64_t parse_retry_after(const char *text) {
    struct tm tm = {0};
    uint64_t seconds = 0;
    char copy[40];
    snprintf(copy, sizeof copy, "%.*s", (int)strcspn(text, "\r\n"), text);
    if (nl_parse_u64(copy, &seconds) == NL_OK) {
        return seconds < UINT32_MAX ? seconds * 1000 : (uint64_t)UINT32_MAX * 1000;
    }
    if (strptime(copy, "%a, %d %b %Y %H:%M:%S GMT", &tm) == NULL) {
        return UINT64_MAX;
    }
    time_t at = timegm(&tm), now = (time_t)(nl_clock_wall_ms() / 1000);
    return at > now ? (uint64_t)(at - now) * 1000 : 0;
}

static const char *header(const char *head, const char *name) {
    size_t len = strlen(name);
    for (const char *at = strchr(head, '\n'); at != NULL; at = strchr(at + 1, '\n')) {
        if (strncasecmp(at + 1, name, len) == 0 && at[1 + len] == ':') {
            at += 2 + len;
            return at + strspn(at, " \t");
        }
    }
    return NULL;
}

// What is read of the body says nothing that matters, but a server may mind if it is not.
static void skip_body(struct conn *c, const char *head, size_t had) {
    const char *length = header(head, "Content-Length");
    char *end = NULL, scrap[1024];
    unsigned long long left = length != NULL ? strtoull(length, &end, 10) : 0;
    left = left > had ? left - had : 0;
    while (left > 0 && left < ANSWER_BODY_MAX) {
        size_t n = receive(c, scrap, left < sizeof scrap ? (size_t)left : sizeof scrap);
        left = n > 0 ? left - n : 0;
    }
}

static void read_answer(struct conn *c, const struct nl_post_url *url, struct nl_post_answer *ret) {
    char head[ANSWER_HEAD_MAX + 1], *end = NULL;
    size_t len = 0, n = 0;
    unsigned status = 0;
    snprintf(ret->why, sizeof ret->why, "%s gave no answer in time", url->address);
    do {
        n = len < ANSWER_HEAD_MAX ? receive(c, head + len, ANSWER_HEAD_MAX - len) : 0;
        len += n;
        head[len] = '\0';
        end = strstr(head, "\r\n\r\n");
    } while (n > 0 && end == NULL);
    if (end == NULL) {
        return;
    }
    size_t had = len - (size_t)(end + 4 - head);
    end[2] = '\0';
    if (sscanf(head, "HTTP/1.%*1[01] %3u", &status) != 1 || status < 200 || status > 599) {
        snprintf(ret->why, sizeof ret->why, "%s doesn't speak HTTP/1.1", url->address);
        return;
    }
    const char *retry = header(head, "Retry-After");
    ret->status = status;
    ret->retry_after_ms = retry != NULL ? parse_retry_after(retry) : UINT64_MAX;
    skip_body(c, head, had);
}

// ---- request ---------------------------------------------------------------

static bool send_request(struct conn *c, const struct nl_post *post) {
    char *head = NULL;
    int len = asprintf(&head,
                       "POST %s%s HTTP/1.1\r\nHost: %s\r\nUser-Agent: nodelink\r\n"
                       "Content-Type: %s\r\nContent-Length: %zu\r\nConnection: close\r\n\r\n",
                       post->url->path, post->path, post->url->address, post->content_type,
                       post->head_len + post->body_len);
    bool ok = len > 0 && send_all(c, head, (size_t)len) &&
              send_all(c, post->head, post->head_len) && send_all(c, post->body, post->body_len);
    if (len > 0) {
        free(head);
    }
    return ok;
}

void nl_post(const struct nl_post *post, struct nl_post_answer *ret) {
    const struct nl_post_url *url = post->url;
    struct conn c = {.deadline_ms = nl_clock_mono_ms() + post->timeout_ms};
    *ret = (struct nl_post_answer){.retry_after_ms = UINT64_MAX};
    c.fd = nl_tcp_connect(url->host, url->port, post->timeout_ms);
    if (c.fd < 0) {
        snprintf(ret->why, sizeof ret->why, "can't connect to %s", url->address);
        return;
    }
    if (post->on_socket != NULL) {
        post->on_socket(post->user, c.fd);
    }
    if (!url->tls || shake_hands(&c, url, ret)) {
        // A server that refuses may answer before it has read all.
        (void)send_request(&c, post);
        read_answer(&c, url, ret);
    }
    SSL_free(c.ssl);
    SSL_CTX_free(c.ctx);
    ERR_clear_error();
    if (post->on_socket != NULL) {
        post->on_socket(post->user, -1);
    }
    close(c.fd);
}
