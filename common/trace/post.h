// One request over HTTP or HTTPS by libcurl, for a thread that may block. Each has a connection of
// its own.
#ifndef NODELINK_COMMON_TRACE_POST_H
#define NODELINK_COMMON_TRACE_POST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct nl_post_url {
    bool tls;   // by the system's CAs, or those of SSL_CERT_FILE
    bool grpc;  // for nl_grpc_post
    char *host;
    uint16_t port;
    char *address;  // HOST:PORT
    char *path;     // "" or as given, without a '/' at its end
};
// NL_OK; NL_EINVAL with a sentence; NL_ENOMEM. `ret` is closed by the caller in every case.
int nl_post_url_parse(const char *url, struct nl_post_url *ret, const char **why);
void nl_post_url_close(struct nl_post_url *url);

struct nl_post {
    const struct nl_post_url *url;
    const void *head, *body;  // sent one after the other
    size_t head_len, body_len;
    uint32_t timeout_ms;          // of the whole, but for the look-up of the name
    bool (*is_over)(void *user);  // polled during the request; true cancels it
    void *user;
};
struct nl_post_answer {
    unsigned status;          // 0: there was none
    uint64_t retry_after_ms;  // UINT64_MAX: it was not said
    char why[256];            // there was none
};
// SIGPIPE must be ignored.
void nl_post(const struct nl_post *post, struct nl_post_answer *ret);

#endif
