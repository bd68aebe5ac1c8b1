#include "server/base/web_settings.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/net/url.h"
#include "common/tls/browser_cert.h"
#include "common/tls/errors.h"
#include "common/tls/load.h"
#include "common/tls/tls_files.h"

#define CERT_KEY "http-tls-cert-file"
#define KEY_KEY "http-tls-key-file"

void nl_web_settings_own_url(const struct nl_settings *s, char out[NL_WEB_OWN_URL_SIZE]) {
    const char *port = s->http_listen != NULL ? strrchr(s->http_listen, ':') : NULL;
    const char *host = s->http_listen, *scheme = s->tls_cert_file != NULL ? "https" : "http";
    out[0] = '\0';
    if (port == NULL || strcmp(port, ":0") == 0) {
        return;
    }
    size_t len = (size_t)(port - host);
    if (s->http_advertise_host != NULL) {
        host = s->http_advertise_host;
        len = strlen(host);
    } else if (len == 0 || strncmp(host, "0.0.0.0:", 8) == 0 || strncmp(host, "[::]:", 5) == 0) {
        // The node listens on all addresses, so use the host that it advertises.
        const char *end = s->advertised_grpc != NULL ? strrchr(s->advertised_grpc, ':') : NULL;
        host = s->advertised_grpc;
        len = end != NULL ? (size_t)(end - host) : 0;
    }
    bool usual = strcmp(port, s->tls_cert_file != NULL ? ":443" : ":80") == 0;
    if (len > 0) {
        snprintf(out, NL_WEB_OWN_URL_SIZE, "%s://%.*s%s", scheme, (int)len, host,
                 usual ? "" : port);
    }
}

// ---- the settings ------------------------------------------------------------

static bool is_host(const char *text) {
    char origin[NL_WEB_OWN_URL_SIZE];
    struct nl_url url;
    snprintf(origin, sizeof origin, "https://%s", text);
    return nl_url_parse(origin, &url) && strcmp(url.host, text) == 0;
}

static void derive_path_prefix(struct nl_settings *s) {
    struct nl_url url;
    if (s->http_public_url != NULL && nl_url_parse(s->http_public_url, &url)) {
        int len = (int)strlen(url.path);
        snprintf(s->http_path_prefix, sizeof s->http_path_prefix, "%.*s",
                 len - (len > 0 && url.path[len - 1] == '/'), url.path);
    }
}

int nl_web_settings_check(struct nl_settings *s, struct nl_config_error *error) {
    bool cert = s->http_tls_cert_file != NULL, key = s->http_tls_key_file != NULL;
    derive_path_prefix(s);
    if (s->http_advertise_host != NULL && !is_host(s->http_advertise_host)) {
        return nl_config_refuse(
            &s->origins, error, "http-advertise-host",
            "must be a host such as n1.example.org; omit the scheme and the port");
    }
    if (cert != key) {
        return nl_config_refuse(&s->origins, error, cert ? KEY_KEY : CERT_KEY,
                                "is missing; set both " CERT_KEY " and " KEY_KEY);
    }
    if (cert && (s->tls_cert_file == NULL || s->http_listen == NULL)) {
        return nl_config_refuse(&s->origins, error, CERT_KEY, "requires %s",
                                s->http_listen == NULL ? "http-listen" : "tls-cert-file");
    }
    return NL_OK;
}

// ---- the files ---------------------------------------------------------------

static bool covers_url(X509 *cert, const char *text) {
    struct nl_url url;
    return text != NULL && nl_url_parse(text, &url) && nl_tls_browser_cert_covers(cert, url.host);
}

// The public URL may lead to a proxy with its own certificate, so one of both names is enough.
static void describe_doubt(const struct nl_settings *s, X509 *cert, char *text, size_t size) {
    char own[NL_WEB_OWN_URL_SIZE], why[128];
    nl_web_settings_own_url(s, own);
    if (nl_tls_date_problem(cert, why, sizeof why)) {
        nl_text_format(text, size, "%s %s", s->http_tls_cert_file, why);
    } else if (!covers_url(cert, s->http_public_url) && !covers_url(cert, own)) {
        nl_text_format(text, size,
                       "%s is not valid for %s, to which links lead; set http-public-url or "
                       "http-advertise-host to one of its names",
                       s->http_tls_cert_file,
                       s->http_public_url != NULL ? s->http_public_url : own);
    }
}

int nl_web_settings_check_files(const struct nl_settings *s, struct nl_config_error *error,
                                char *warning, size_t size) {
    const char *const paths[] = {NULL, s->http_tls_cert_file, s->http_tls_key_file};
    struct nl_tls_files *files = NULL;
    char text[sizeof error->text];
    warning[0] = '\0';
    if (s->http_tls_cert_file == NULL) {
        return NL_OK;
    }
    if (nl_tls_files_open(NULL, s->http_tls_cert_file, s->http_tls_key_file, &files, text,
                          sizeof text) != NL_OK) {
        enum nl_tls_file bad = NL_TLS_CERT;
        char again[sizeof text];
        (void)nl_tls_files_check(paths, &bad, again, sizeof again);
        return nl_config_refuse(&s->origins, error, bad == NL_TLS_KEY ? KEY_KEY : CERT_KEY, "%s",
                                text);
    }
    X509 *cert = nl_tls_parse_cert(nl_tls_files_pem(files).cert);
    const char *problem = cert != NULL ? nl_tls_browser_cert_problem(cert) : "can't be parsed";
    if (problem == NULL) {
        describe_doubt(s, cert, warning, size);
    }
    X509_free(cert);
    nl_tls_files_close(files);
    if (problem != NULL) {
        return nl_config_refuse(&s->origins, error, CERT_KEY, "%s %s", s->http_tls_cert_file,
                                problem);
    }
    return NL_OK;
}

void nl_web_settings_log_problems(const struct nl_settings *s) {
    struct nl_config_error error;
    char warning[sizeof error.text];
    if (nl_web_settings_check_files(s, &error, warning, sizeof warning) != NL_OK) {
        nl_log(NL_LOG_ERROR, "http", "browser certificate not usable; keeping the previous one",
               "why", error.text, NULL);
    } else if (warning[0] != '\0') {
        nl_log(NL_LOG_WARN, "http", "browsers may reject the browser certificate", "why", warning,
               NULL);
    }
}
