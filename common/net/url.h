// Parses HTTP URLs (RFC 3986) and handles form encoding, to the extent that login needs. Any
// thread.
#ifndef NODELINK_COMMON_NET_URL_H
#define NODELINK_COMMON_NET_URL_H

#include <stdint.h>

#include "common/base/buf.h"

struct nl_url {
    bool https;
    char host[256];    // an IPv6 address keeps its brackets
    uint16_t port;     // 0 if the URL has no port
    const char *path;  // includes the query; points into the parsed text; may be ""
};
// False unless the text is an http:// or https:// URL of printable ASCII, without a user name or a
// fragment.
bool nl_url_parse(const char *text, struct nl_url *ret);
bool nl_url_is_loopback(const struct nl_url *url);
// Returns whether `text` is a redirect URI for a program on the user's machine (RFC 8252, section
// 7.3).
bool nl_url_is_local_redirect(const char *text, struct nl_url *ret);

// Appends NAME=VALUE in application/x-www-form-urlencoded, after a '&' unless `form` is empty. The
// data stays terminated by a NUL. Errors as for nl_buf_append.
int nl_form_add(struct nl_buf *form, const char *name, const char *value);
// Returns the decoded value of the first field with this name, which the caller frees. Returns NULL
// if the field is missing or malformed.
char *nl_form_get(const char *form, const char *name);

#endif
