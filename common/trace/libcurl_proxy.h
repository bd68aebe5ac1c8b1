// Tells whether a libcurl request failed at its proxy. Reads the environment. Any thread.
#ifndef NODELINK_COMMON_TRACE_LIBCURL_PROXY_H
#define NODELINK_COMMON_TRACE_LIBCURL_PROXY_H

#include <curl/curl.h>
#include <stddef.h>

// The message for status 407 in place of the server's response. Only a proxy sends that status.
#define NL_PROXY_INTERCEPTED "a proxy in front of the server requires authentication (HTTP 407)"

// Returns true and fills `why` if the proxy caused the failure of a request to an https:// URL.
// `address` is the HOST:PORT that was set as CURLOPT_PROXY, or NULL if libcurl chose the proxy from
// the environment. `connect_status` is CURLINFO_HTTP_CONNECTCODE.
//
// Use `why` instead of libcurl's error text, which quotes a malformed proxy URL with its password.
bool nl_proxy_explain_failure(const char *address, CURLcode code, long connect_status, char *why,
                              size_t why_size);

#endif
