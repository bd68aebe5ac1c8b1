#include "tools/client/provider_http.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/net/proxy.h"
#include "common/trace/libcurl.h"
#include "common/trace/libcurl_proxy.h"

enum { TIMEOUT_MS = 30000 };

struct request {
    const struct nl_libcurl *curl;
    CURL *easy;
    struct curl_slist *headers, *proxy_headers;
    bool may_use_proxy;
    const char *proxy;  // HOST:PORT of the cluster's proxy if that is used, otherwise NULL
    char error[CURL_ERROR_SIZE];
};

#define SET(option, value) (r->curl->easy_setopt(r->easy, CURLOPT_##option, (value)) == CURLE_OK)

static size_t on_body(char *data, size_t one, size_t len, void *user) {
    (void)one;
    return nl_buf_append(user, data, len) == NL_OK ? len : 0;
}

// Chooses the proxy for the identity provider. HTTPS_PROXY takes precedence, as in the browser.
// Otherwise the proxy for the nodes is used, because the provider probably needs it too. Plain HTTP
// uses no proxy, because it must not leave this machine.
static bool set_proxy(struct request *r, const char *url) {
    char header[NL_PROXY_HEADER_SIZE];
    if (strncmp(url, "https://", strlen("https://")) != 0) {
        return SET(PROXY, "");
    }
    r->may_use_proxy = true;
    if (nl_proxy_address() == NULL || nl_environment("https_proxy") != NULL ||
        nl_environment("HTTPS_PROXY") != NULL) {
        return true;
    }
    nl_proxy_header(NULL, header);
    r->proxy_headers = header[0] != '\0' ? r->curl->slist_append(NULL, header) : NULL;
    explicit_bzero(header, sizeof header);
    r->proxy = nl_proxy_address();
    return SET(PROXY, r->proxy) && SET(PROXYHEADER, r->proxy_headers);
}

// Passes SSL_CERT_FILE and SSL_CERT_DIR to libcurl, which does not read these OpenSSL variables
// itself.
static bool set_trusted_cas(struct request *r) {
    const char *file = nl_environment("SSL_CERT_FILE"), *dir = nl_environment("SSL_CERT_DIR");
    return (file == NULL || SET(CAINFO, file)) && (dir == NULL || SET(CAPATH, dir));
}

static bool set_request_options(struct request *r, const struct nl_provider_call *call,
                                struct nl_buf *body) {
    long timeout_ms = call->timeout_ms != 0 ? call->timeout_ms : TIMEOUT_MS;
    r->headers = r->curl->slist_append(NULL, "Accept: application/json");
    return SET(ERRORBUFFER, r->error) && SET(URL, call->url) && SET(USERAGENT, "nodelink") &&
           SET(HTTPHEADER, r->headers) && SET(NOSIGNAL, 1L) && SET(TIMEOUT_MS, timeout_ms) &&
           SET(WRITEFUNCTION, on_body) && SET(WRITEDATA, body) &&
           (call->form == NULL || SET(POSTFIELDS, call->form)) &&
           (call->bearer == NULL ||
            (SET(HTTPAUTH, CURLAUTH_BEARER) && SET(XOAUTH2_BEARER, call->bearer)));
}

static void describe_failure(const struct request *r, CURLcode code, char *why, size_t why_size) {
    long connect_status = 0;
    if (r->may_use_proxy) {
        r->curl->easy_getinfo(r->easy, CURLINFO_HTTP_CONNECTCODE, &connect_status);
        if (nl_proxy_explain_failure(r->proxy, code, connect_status, why, why_size)) {
            return;
        }
    }
    const char *text = r->error[0] != '\0' ? r->error : "the request could not be started";
    nl_text_format(
        why, why_size, "%.200s%s", code == CURLE_WRITE_ERROR ? "the response is too large" : text,
        code == CURLE_PEER_FAILED_VERIFICATION ? "; name its CA with SSL_CERT_FILE" : "");
}

long nl_provider_http(const struct nl_provider_call *call, struct nl_buf *body, char *why,
                      size_t why_size) {
    struct request r = {.curl = nl_libcurl()};
    CURLcode code = CURLE_FAILED_INIT;
    long status = 0;
    if (r.curl == NULL) {
        nl_text_format(why, why_size, "libcurl.so.4 could not be loaded; install libcurl");
        return 0;
    }
    r.easy = r.curl->easy_init();
    if (r.easy != NULL && set_request_options(&r, call, body) && set_proxy(&r, call->url) &&
        set_trusted_cas(&r)) {
        code = r.curl->easy_perform(r.easy);
    }
    if (code == CURLE_OK) {
        r.curl->easy_getinfo(r.easy, CURLINFO_RESPONSE_CODE, &status);
    }
    describe_failure(&r, code, why, why_size);
    if (status == 407) {
        nl_text_format(why, why_size, "%s", NL_PROXY_INTERCEPTED);
        status = 0;
    }
    r.curl->easy_cleanup(r.easy);
    r.curl->slist_free_all(r.headers);
    r.curl->slist_free_all(r.proxy_headers);
    return status;
}
