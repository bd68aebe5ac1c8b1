// OTLP over HTTP, with libcurl.
#include "common/trace/post.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zlib.h>

#include "common/base/err.h"
#include "common/trace/libcurl.h"

enum { RESPONSE_BYTES_MAX = 4 << 20, REDIRECTS_MAX = 3 };

// ---- request ---------------------------------------------------------------

#define SET(option, value) (nl_libcurl()->easy_setopt(easy, CURLOPT_##option, (value)) == CURLE_OK)

struct request {
    const struct nl_post *post;
    struct curl_slist *headers;
    struct nl_buf compressed;
    struct nl_otlp_http_response response;
    char error[CURL_ERROR_SIZE];
};

static size_t on_body(char *data, size_t one, size_t len, void *user) {
    (void)one;
    return nl_buf_append(user, data, len) == NL_OK ? len : 0;
}

static int on_progress(void *user, curl_off_t a, curl_off_t b, curl_off_t c, curl_off_t d) {
    const struct nl_post *post = user;
    (void)a, (void)b, (void)c, (void)d;
    return post->is_over(post->user);
}

// Adds a request header. An empty value instead removes a header that libcurl sends by default.
static bool add_header(struct request *r, const char *name, const char *value) {
    char line[NL_OTLP_HEADERS_BYTES_MAX + 4];
    snprintf(line, sizeof line, "%s: %s", name, value);
    struct curl_slist *list = nl_libcurl()->slist_append(r->headers, line);
    explicit_bzero(line, strlen(line));
    r->headers = list != NULL ? list : r->headers;
    return list != NULL;
}

static bool set_headers(CURL *easy, struct request *r) {
    const struct nl_otlp_headers *extra = r->post->headers;
    bool ok = add_header(r, "Content-Type", "application/x-protobuf") &&
              add_header(r, "Expect", "") &&
              (!r->post->config->gzip || add_header(r, "Content-Encoding", "gzip"));
    for (size_t i = 0; ok && i < extra->count; i++) {
        ok = add_header(r, extra->names[i], extra->values[i]);
    }
    return ok && SET(HTTPHEADER, r->headers) && SET(USERAGENT, r->post->user_agent);
}

static bool compress_with_gzip(const struct nl_buf *plain, struct nl_buf *ret) {
    enum { GZIP_WINDOW = MAX_WBITS + 16, MEMORY_LEVEL = 8 };
    z_stream z = {.next_in = plain->data, .avail_in = (uInt)plain->len};
    if (deflateInit2(&z, Z_BEST_SPEED, Z_DEFLATED, GZIP_WINDOW, MEMORY_LEVEL, Z_DEFAULT_STRATEGY) !=
        Z_OK) {
        return false;
    }
    z.avail_out = (uInt)deflateBound(&z, plain->len);
    bool ok = nl_buf_reserve(ret, z.avail_out) == NL_OK;
    z.next_out = ret->data;
    ok = ok && deflate(&z, Z_FINISH) == Z_STREAM_END;
    ret->len = z.total_out;
    deflateEnd(&z);
    return ok;
}

static bool set_body(CURL *easy, struct request *r) {
    bool compress = r->post->config->gzip;
    const struct nl_buf *body = compress ? &r->compressed : r->post->body;
    return (!compress || compress_with_gzip(r->post->body, &r->compressed)) &&
           SET(POSTFIELDS, body->data) && SET(POSTFIELDSIZE, (long)body->len);
}

// Sets the TLS options. libcurl ignores SSL_CERT_FILE and SSL_CERT_DIR, so they are passed
// explicitly.
static bool set_tls_options(CURL *easy, const struct nl_otlp_config *config) {
    bool own_ca = config->ca_file != NULL;
    const char *file = own_ca ? config->ca_file : getenv("SSL_CERT_FILE");
    const char *dir = own_ca ? NULL : getenv("SSL_CERT_DIR");
    return (file == NULL || SET(CAINFO, file)) && ((dir == NULL && !own_ca) || SET(CAPATH, dir)) &&
           SET(SSLCERT, config->cert_file) && SET(SSLKEY, config->key_file) &&
           SET(KEYPASSWD, "");  // an encrypted key fails instead of prompting on a terminal
}

static bool set_options(CURL *easy, struct request *r) {
    const struct nl_otlp_config *config = r->post->config;
    return SET(ERRORBUFFER, r->error) && SET(URL, config->url) && SET(PROXY, "") &&
           SET(NOSIGNAL, 1L) && SET(QUICK_EXIT, 1L) && SET(TIMEOUT_MS, (long)config->timeout_ms) &&
           SET(WRITEFUNCTION, on_body) && SET(WRITEDATA, &r->response.body) &&
           SET(XFERINFOFUNCTION, on_progress) && SET(XFERINFODATA, r->post) &&
           SET(NOPROGRESS, 0L) && set_headers(easy, r) && set_body(easy, r) &&
           set_tls_options(easy, config);
}

// Sends the request and returns the HTTP status, or 0 if there was no response. It follows only
// redirects that keep the method and stay on the collector, because libcurl's own redirect handling
// would send the secret headers to any host.
static unsigned perform_request(CURL *easy, struct request *r) {
    for (unsigned redirects = 0;; redirects++) {
        long status = 0;
        const char *next = NULL;
        nl_buf_clear(&r->response.body);
        nl_libcurl()->easy_perform(easy);
        nl_libcurl()->easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &status);
        nl_libcurl()->easy_getinfo(easy, CURLINFO_REDIRECT_URL, &next);
        if ((status != 307 && status != 308) || next == NULL || redirects == REDIRECTS_MAX ||
            !nl_otlp_same_origin(r->post->config, next) || !SET(URL, next)) {
            return status >= 200 ? (unsigned)status : 0;
        }
    }
}

void nl_http_post(void **connection, const struct nl_post *post, struct nl_otlp_reply *ret) {
    struct request r = {.post = post, .error = "out of memory"};
    if (nl_libcurl() == NULL) {
        nl_otlp_reply_none(NL_OTLP_REFUSED, "libcurl.so.4 could not be loaded",
                           "install libcurl and restart, or use a grpc:// endpoint", ret);
        return;
    }
    CURL *easy = *connection = *connection != NULL ? *connection : nl_libcurl()->easy_init();
    nl_buf_init(&r.response.body, RESPONSE_BYTES_MAX);
    r.response.status = easy != NULL && set_options(easy, &r) ? perform_request(easy, &r) : 0;
    if (r.response.status == 0) {
        nl_otlp_reply_none(NL_OTLP_RETRYABLE, r.error,
                           "check that the collector is running and accepts OTLP over HTTP", ret);
    } else {
        curl_off_t seconds = 0;
        nl_libcurl()->easy_getinfo(easy, CURLINFO_CONTENT_TYPE, &r.response.content_type);
        nl_libcurl()->easy_getinfo(easy, CURLINFO_RETRY_AFTER, &seconds);
        r.response.retry_after_s = seconds;
        nl_otlp_reply_of_http(&r.response, post->headers, ret);
    }
    if (easy != NULL) {
        nl_libcurl()->easy_reset(easy);  // forgets the pointers into `r`, and keeps the connection
    }
    nl_libcurl()->slist_free_all(r.headers);
    nl_buf_close(&r.compressed);
    nl_buf_close(&r.response.body);
}

void nl_http_post_close(void *connection) {
    if (connection != NULL) {
        nl_libcurl()->easy_cleanup(connection);
    }
}
