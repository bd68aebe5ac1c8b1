#include "server/base/download.h"

#include <arpa/inet.h>
#include <curl/curl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/thread.h"
#include "common/trace/libcurl_proxy.h"

enum { TIMEOUT_MS = 10000, REDIRECTS_MAX = 3 };

struct nl_download {
    pthread_t thread;
    atomic_bool cut, over;
    // Used only by the thread until `over` is set.
    CURLM *multi;
    CURL *easy;
    struct nl_buf body;
    struct curl_slist *headers;
    CURLcode code;
    bool may_use_proxy, proxy_failed;
    size_t bytes_max;
    char start[64];             // the first bytes of the response to a POST
    char why[CURL_ERROR_SIZE];  // the error message; "" on success
};

// ---- URLs --------------------------------------------------------------------

// Returns whether the host is a loopback address. "localhost" counts, because libcurl always
// resolves it to loopback, regardless of DNS (see its lib/hostip.c).
static bool is_loopback(const char *host) {
    struct in_addr address;
    return strcmp(host, "localhost") == 0 || strcmp(host, "[::1]") == 0 ||
           (inet_pton(AF_INET, host, &address) == 1 && ntohl(address.s_addr) >> 24 == 127);
}

static bool is_plain_http(const char *url) {
    return strncmp(url, "http://", strlen("http://")) == 0;
}

static const char *find_url_problem(const char *url, unsigned flags, const char *without_tls) {
    CURLU *parts = curl_url();
    char *host = NULL;
    const char *problem = NULL;
    CURLUcode code = curl_url_set(parts, CURLUPART_URL, url, flags);
    if (code == CURLUE_USER_NOT_ALLOWED) {
        problem = "contains a user name or password, which would appear in the log; remove them";
    } else if (code != CURLUE_OK || curl_url_get(parts, CURLUPART_HOST, &host, 0) != CURLUE_OK ||
               (!is_plain_http(url) && strncmp(url, "https://", strlen("https://")) != 0)) {
        problem = "is not of the form https://HOST/PATH";
    } else if (is_plain_http(url) && !is_loopback(host)) {
        problem = without_tls;
    }
    curl_free(host);
    curl_url_cleanup(parts);
    return problem;
}

const char *nl_download_url_problem(const char *url) {
    return find_url_problem(url, CURLU_DISALLOW_USER,
                            "does not use TLS, so the response could be forged; use https://");
}

const char *nl_download_post_url_problem(const char *url) {
    return find_url_problem(url, 0, "does not use TLS, so others could read it; use https://");
}

// ---- the thread --------------------------------------------------------------

static size_t on_body_data(char *data, size_t one, size_t len, void *user) {
    struct nl_download *d = user;
    (void)one;
    return nl_buf_append(&d->body, data, len) == NL_OK ? len : 0;
}

static size_t keep_response_start(char *data, size_t one, size_t len, void *user) {
    struct nl_download *d = user;
    size_t used = strlen(d->start), room = sizeof d->start - 1 - used;
    (void)one;
    memcpy(d->start + used, data, len < room ? len : room);
    return len;
}

static void record_result(struct nl_download *d, CURLcode code) {
    long status = 0, connect_status = 0;
    d->code = code;
    curl_easy_getinfo(d->easy, CURLINFO_HTTP_CONNECTCODE, &connect_status);
    d->proxy_failed = d->may_use_proxy &&
                      nl_proxy_explain_failure(NULL, code, connect_status, d->why, sizeof d->why);
    if (d->proxy_failed) {
        return;
    }
    curl_easy_getinfo(d->easy, CURLINFO_RESPONSE_CODE, &status);
    if (code == CURLE_OK && status == 200) {
        d->why[0] = '\0';
    } else if (code == CURLE_OK && status == 407) {
        d->proxy_failed = true;
        snprintf(d->why, sizeof d->why, "%s", NL_PROXY_INTERCEPTED);
    } else if (code == CURLE_OK) {
        snprintf(d->why, sizeof d->why, "the server answered with status %ld", status);
    } else if (code == CURLE_WRITE_ERROR) {
        snprintf(d->why, sizeof d->why, "the response is larger than %zu bytes", d->bytes_max);
    } else if (code == CURLE_UNSUPPORTED_PROTOCOL && status / 100 == 3) {
        snprintf(d->why, sizeof d->why, "the server redirects to an address without https://");
    } else if (d->why[0] == '\0') {
        snprintf(d->why, sizeof d->why, "%s", curl_easy_strerror(code));
    }
}

static void *run_transfer_thread(void *user) {
    struct nl_download *d = user;
    int running = 0, left = 0;
    CURLMcode code = curl_multi_add_handle(d->multi, d->easy);
    while (code == CURLM_OK && !atomic_load(&d->cut) &&
           curl_multi_perform(d->multi, &running) == CURLM_OK && running > 0) {
        code = curl_multi_poll(d->multi, NULL, 0, TIMEOUT_MS, NULL);
    }
    const CURLMsg *end = curl_multi_info_read(d->multi, &left);
    record_result(d, end != NULL ? end->data.result : CURLE_FAILED_INIT);
    curl_multi_remove_handle(d->multi, d->easy);
    atomic_store(&d->over, true);
    return NULL;
}

// ---- setup and cleanup -------------------------------------------------------

#define SET(option, value) (curl_easy_setopt(d->easy, CURLOPT_##option, (value)) == CURLE_OK)

static bool set_tls_and_proxy(struct nl_download *d, const char *url, const char *ca_file) {
    // Never use a proxy for plain HTTP, because it would carry unencrypted traffic off the host.
    d->may_use_proxy = !is_plain_http(url);
    return (d->may_use_proxy || SET(PROXY, "")) && SET(REDIR_PROTOCOLS_STR, "https") &&
           (ca_file == NULL || (SET(CAINFO, ca_file) && SET(CAPATH, NULL)));
}

static bool set_get_options(struct nl_download *d, const char *url) {
    return SET(URL, url) && SET(USERAGENT, "nodelink") && SET(FOLLOWLOCATION, 1L) &&
           SET(MAXREDIRS, (long)REDIRECTS_MAX) && SET(WRITEFUNCTION, on_body_data) &&
           SET(WRITEDATA, d) && SET(ERRORBUFFER, d->why);
}

// Without QUICK_EXIT, cleanup waits for an unresponsive name server (CURLOPT_QUICK_EXIT(3)).
static bool set_shutdown_options(struct nl_download *d) {
    return SET(TIMEOUT_MS, (long)TIMEOUT_MS) && SET(NOSIGNAL, 1L) && SET(QUICK_EXIT, 1L) &&
           SET(FORBID_REUSE, 1L);
}

static void destroy_download(struct nl_download *d) {
    curl_easy_cleanup(d->easy);
    curl_multi_cleanup(d->multi);
    nl_buf_close(&d->body);
    curl_slist_free_all(d->headers);
    free(d);
}

static struct nl_download *create_download(size_t bytes_max) {
    struct nl_download *d = calloc(1, sizeof *d);
    if (d == NULL) {
        return NULL;
    }
    nl_buf_init(&d->body, bytes_max);
    d->bytes_max = bytes_max;
    d->easy = curl_easy_init();  // initializes the library on first use
    d->multi = curl_multi_init();
    if (d->easy == NULL || d->multi == NULL) {
        destroy_download(d);
        return NULL;
    }
    return d;
}

static struct nl_download *start_download_thread(struct nl_download *d, bool is_set_up) {
    if (!is_set_up || !set_shutdown_options(d) ||
        nl_thread_start(&d->thread, run_transfer_thread, d) != NL_OK) {
        destroy_download(d);
        return NULL;
    }
    return d;
}

struct nl_download *nl_download_begin(const char *url, const char *ca_file, size_t bytes_max) {
    struct nl_download *d = create_download(bytes_max);
    return d != NULL ? start_download_thread(
                           d, set_get_options(d, url) && set_tls_and_proxy(d, url, ca_file))
                     : NULL;
}

struct nl_download *nl_download_with_token(const char *url, const char *ca_file, size_t bytes_max,
                                           const char *token) {
    struct nl_download *d = create_download(bytes_max);
    if (d == NULL) {
        return NULL;
    }
    return start_download_thread(d, set_get_options(d, url) && set_tls_and_proxy(d, url, ca_file) &&
                                        SET(FOLLOWLOCATION, 0L) && SET(HTTPAUTH, CURLAUTH_BEARER) &&
                                        SET(XOAUTH2_BEARER, token));
}

struct nl_download *nl_download_with_form(const char *url, const char *ca_file, size_t bytes_max,
                                          const char *form, const char *basic) {
    struct nl_download *d = create_download(bytes_max);
    if (d == NULL) {
        return NULL;
    }
    return start_download_thread(d, set_get_options(d, url) && set_tls_and_proxy(d, url, ca_file) &&
                                        SET(FOLLOWLOCATION, 0L) && SET(COPYPOSTFIELDS, form) &&
                                        (basic == NULL || SET(USERPWD, basic)));
}

static bool set_post_options(struct nl_download *d, const struct nl_download_post *post) {
    struct curl_blob ca = {(void *)(uintptr_t)post->ca, strlen(post->ca), CURL_BLOB_COPY};
    // Without an empty Expect header, libcurl may wait for "100 Continue" before it sends the body.
    bool ok = (d->headers = curl_slist_append(NULL, "Expect:")) != NULL;
    for (size_t i = 0; ok && post->headers[i] != NULL; i++) {
        ok = curl_slist_append(d->headers, post->headers[i]) != NULL;
    }
    return ok && SET(URL, post->url) && SET(USERAGENT, "nodelink") && SET(HTTPHEADER, d->headers) &&
           SET(COPYPOSTFIELDS, post->body) && SET(WRITEFUNCTION, keep_response_start) &&
           SET(WRITEDATA, d) && set_tls_and_proxy(d, post->url, NULL) &&
           (ca.len == 0 || (SET(CAINFO_BLOB, &ca) && SET(CAINFO, NULL) && SET(CAPATH, NULL)));
}

struct nl_download *nl_download_post(const struct nl_download_post *post) {
    struct nl_download *d = create_download(0);
    return d != NULL ? start_download_thread(d, set_post_options(d, post)) : NULL;
}

struct nl_download_answer nl_download_answer(const struct nl_download *d) {
    long status = 0;
    curl_off_t seconds = 0;
    if (d->proxy_failed) {
        return (struct nl_download_answer){.proxy_failed = true, .error = d->why, .start = ""};
    }
    curl_easy_getinfo(d->easy, CURLINFO_RESPONSE_CODE, &status);
    curl_easy_getinfo(d->easy, CURLINFO_RETRY_AFTER, &seconds);
    return (struct nl_download_answer){.status = status >= 200 ? (unsigned)status : 0,
                                       .retry_after_s = seconds > 0 ? (uint64_t)seconds : 0,
                                       .start = d->start,
                                       .error = curl_easy_strerror(d->code)};
}

bool nl_download_is_over(const struct nl_download *d) {
    return atomic_load(&d->over);
}

const char *nl_download_result(const struct nl_download *d, const char **ret, size_t *ret_len) {
    *ret = d->body.len > 0 ? (const char *)d->body.data : "";
    *ret_len = d->body.len;
    return d->why[0] != '\0' ? d->why : NULL;
}

void nl_download_free(struct nl_download *d) {
    if (d != NULL) {
        atomic_store(&d->cut, true);
        curl_multi_wakeup(d->multi);
        pthread_join(d->thread, NULL);
        destroy_download(d);
    }
}
