#include "common/trace/post.h"

#include <curl/curl.h>
#include <dlfcn.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/config/value.h"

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

// ---- libcurl ---------------------------------------------------------------

// The first request loads libcurl, so the agent starts without it and runs where it is missing.
static struct {
    __typeof__(&curl_easy_init) easy_init;
    __typeof__(&curl_easy_setopt) easy_setopt;
    __typeof__(&curl_easy_perform) easy_perform;
    __typeof__(&curl_easy_getinfo) easy_getinfo;
    __typeof__(&curl_easy_cleanup) easy_cleanup;
    __typeof__(&curl_slist_append) slist_append;
    __typeof__(&curl_slist_free_all) slist_free_all;
    bool loaded;
} curl;

#define FIND(name) ((*(void **)&curl.name = dlsym(library, "curl_" #name)) != NULL)

static void load_curl(void) {
    void *library = dlopen("libcurl.so.4", RTLD_NOW);
    curl.loaded = library != NULL && FIND(easy_init) && FIND(easy_setopt) && FIND(easy_perform) &&
                  FIND(easy_getinfo) && FIND(easy_cleanup) && FIND(slist_append) &&
                  FIND(slist_free_all);
}

// ---- request ---------------------------------------------------------------

#define SET(option, value) (curl.easy_setopt(easy, CURLOPT_##option, (value)) == CURLE_OK)

static size_t on_body(char *data, size_t one, size_t len, void *user) {
    (void)data, (void)one, (void)user;
    return len;
}

static int on_progress(void *user, curl_off_t a, curl_off_t b, curl_off_t c, curl_off_t d) {
    const struct nl_post *post = user;
    (void)a, (void)b, (void)c, (void)d;
    return post->is_over(post->user);
}

// libcurl does not read OpenSSL's environment variables.
static bool set_trust(CURL *easy) {
    const char *file = getenv("SSL_CERT_FILE"), *dir = getenv("SSL_CERT_DIR");
    return (file == NULL || SET(CAINFO, file)) && (dir == NULL || SET(CAPATH, dir));
}

void nl_post(const struct nl_post *post, struct nl_post_answer *ret) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    const struct nl_post_url *to = post->url;
    struct nl_buf url = {0}, body = {0};
    long status = 0;
    curl_off_t seconds = 0;
    *ret = (struct nl_post_answer){.retry_after_ms = UINT64_MAX};
    pthread_once(&once, load_curl);
    if (!curl.loaded) {
        snprintf(ret->why, sizeof ret->why, "libcurl.so.4 is missing; install it or use grpc://");
        return;
    }
    CURL *easy = curl.easy_init();
    struct curl_slist *headers = curl.slist_append(NULL, "Content-Type: application/x-protobuf");
    if (easy != NULL && headers != NULL && curl.slist_append(headers, "Expect:") != NULL &&
        nl_buf_printf(&url, "http%s://%s%s/v1/traces", to->tls ? "s" : "", to->address, to->path) ==
            NL_OK &&
        nl_buf_append(&url, "", 1) == NL_OK &&
        nl_buf_append(&body, post->head, post->head_len) == NL_OK &&
        nl_buf_append(&body, post->body, post->body_len) == NL_OK && SET(ERRORBUFFER, ret->why) &&
        SET(URL, url.data) && SET(PROXY, "") && SET(USERAGENT, "nodelink") &&
        SET(HTTPHEADER, headers) && SET(POSTFIELDS, body.data) &&
        SET(POSTFIELDSIZE, (long)body.len) && SET(WRITEFUNCTION, on_body) && SET(NOSIGNAL, 1L) &&
        SET(TIMEOUT_MS, (long)post->timeout_ms) && SET(XFERINFOFUNCTION, on_progress) &&
        SET(XFERINFODATA, post) && SET(NOPROGRESS, 0L) && set_trust(easy)) {
        curl.easy_perform(easy);
        curl.easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &status);
        curl.easy_getinfo(easy, CURLINFO_RETRY_AFTER, &seconds);
    }
    ret->status = status >= 200 ? (unsigned)status : 0;
    ret->retry_after_ms =
        seconds > 0 ? (uint64_t)(seconds < UINT32_MAX ? seconds : UINT32_MAX) * 1000 : UINT64_MAX;
    curl.easy_cleanup(easy);
    curl.slist_free_all(headers);
    nl_buf_close(&url);
    nl_buf_close(&body);
}
