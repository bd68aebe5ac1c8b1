// One small HTTP request (a download or a POST), made by libcurl on a separate thread.
//
// Call all functions from the same thread. None of them waits for the network.
#ifndef NODELINK_SERVER_BASE_DOWNLOAD_H
#define NODELINK_SERVER_BASE_DOWNLOAD_H

#include <stddef.h>
#include <stdint.h>

struct nl_download;

// Returns NULL if the URL is secure (HTTPS, or HTTP on loopback), otherwise the reason.
const char *nl_download_url_problem(const char *url);

// Starts a download. A NULL `ca_file` selects the host's CAs. Both strings are copied. Returns NULL
// if memory runs out or no thread can be started.
struct nl_download *nl_download_begin(const char *url, const char *ca_file, size_t bytes_max);
// Like nl_download_begin, with a bearer token, which must be printable ASCII. Redirects are not
// followed.
struct nl_download *nl_download_with_token(const char *url, const char *ca_file, size_t bytes_max,
                                           const char *token);
// Like nl_download_begin, but sends a copy of `form` in a POST request. Redirects are not followed.
// `basic` is USER:PASSWORD for HTTP Basic authentication, or NULL.
struct nl_download *nl_download_with_form(const char *url, const char *ca_file, size_t bytes_max,
                                          const char *form, const char *basic);
// Returns whether the request has finished, which it does within ten seconds.
bool nl_download_is_over(const struct nl_download *download);
// Call once the download is over. Returns NULL and sets *ret on success, or returns an error
// message. The download owns both strings.
const char *nl_download_result(const struct nl_download *download, const char **ret,
                               size_t *ret_len);
// Cancels the download if it is in progress. NULL is allowed.
void nl_download_free(struct nl_download *download);

// A POST to a URL that is a secret: no error returned here contains a part of it. Redirects are not
// followed, and only the start of the response is kept.
struct nl_download_post {
    const char *url;
    const char *ca;              // PEM; "": the CAs of the host
    const char *const *headers;  // "Name: value", ended by NULL
    const char *body;
};
// As nl_download_url_problem, but the URL may contain a user name and password.
const char *nl_download_post_url_problem(const char *url);
// Starts the POST request and copies all its data. Returns NULL if memory runs out or no thread can
// be started.
struct nl_download *nl_download_post(const struct nl_download_post *post);
struct nl_download_answer {
    unsigned status;         // 0: there was no answer, and `error` says why
    uint64_t retry_after_s;  // 0: no Retry-After header
    bool proxy_failed;       // `error` names a proxy, and `status` is 0
    const char *error;
    const char *start;  // the first bytes of the body, which may quote the secret URL
};
struct nl_download_answer nl_download_answer(
    const struct nl_download *download);  // call after the request has finished

#endif
