#include "common/net/url.h"

#include <arpa/inet.h>
#include <glib.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

#define ALPHANUMERIC "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"

static bool is_printable(const char *text) {
    for (; *text != '\0'; text++) {
        if (*text <= ' ' || *text > '~' || *text == '#' || *text == '\\') {
            return false;
        }
    }
    return true;
}

// GLib gets only the origin, because callers pass the path on as it is. It would also accept a user
// name, escapes in the host and an empty port, which other parsers may read differently.
bool nl_url_parse(const char *text, struct nl_url *ret) {
    *ret = (struct nl_url){.https = nl_text_starts_with(text, "https://")};
    if ((!ret->https && !nl_text_starts_with(text, "http://")) || !is_printable(text)) {
        return false;
    }
    const char *authority = strstr(text, "//") + 2;
    ret->path = authority + strspn(authority, ALPHANUMERIC "._-:[]");
    g_autofree char *origin = g_strndup(text, (size_t)(ret->path - text));
    g_autofree char *host = nullptr;
    int port;
    if (strchr("/?", *ret->path) == nullptr || ret->path[-1] == ':' ||
        !g_uri_split_network(origin, G_URI_FLAGS_NONE, nullptr, &host, &port, nullptr) ||
        *host == '\0' || strpbrk(host, "[]") != nullptr || port == 0) {
        return false;
    }
    ret->port = (uint16_t)MAX(port, 0);
    int len = snprintf(ret->host, sizeof ret->host, *authority == '[' ? "[%s]" : "%s", host);
    return (size_t)len < sizeof ret->host;
}

bool nl_url_is_loopback(const struct nl_url *url) {
    struct in_addr address;
    return strcmp(url->host, "localhost") == 0 || strcmp(url->host, "[::1]") == 0 ||
           (inet_pton(AF_INET, url->host, &address) == 1 && ntohl(address.s_addr) >> 24 == 127);
}

bool nl_url_is_local_redirect(const char *text, struct nl_url *ret) {
    return nl_url_parse(text, ret) && !ret->https && nl_url_is_loopback(ret) &&
           strchr(ret->path, '?') == NULL;
}

int nl_form_add(struct nl_buf *form, const char *name, const char *value) {
    g_autofree char *escaped = g_uri_escape_string(value, nullptr, false);
    int rv = nl_buf_printf(form, "%s%s=%s", form->len > 0 ? "&" : "", name, escaped);
    rv = rv == NL_OK ? nl_buf_append(form, "", 1) : rv;
    form->len -= rv == NL_OK ? 1 : 0;
    return rv;
}

static char *decode_form_value(const char *text, size_t len) {
    g_autofree char *value = g_strndup(text, len);
    return g_uri_unescape_string(g_strdelimit(value, "+", ' '), nullptr);
}

char *nl_form_get(const char *form, const char *name) {
    size_t name_len = strlen(name);
    while (*form != '\0') {
        size_t len = strcspn(form, "&");
        if (len > name_len && strncmp(form, name, name_len) == 0 && form[name_len] == '=') {
            return decode_form_value(form + name_len + 1, len - name_len - 1);
        }
        form += len + (form[len] == '&');
    }
    return NULL;
}
