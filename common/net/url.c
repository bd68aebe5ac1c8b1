#include "common/net/url.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"

#define ALPHANUMERIC "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"

static bool is_printable(const char *text) {
    for (; *text != '\0'; text++) {
        if (*text <= ' ' || *text > '~' || *text == '#' || *text == '\\') {
            return false;
        }
    }
    return true;
}

// Returns the length of the host name or bracketed IPv6 address at `at`, or 0 if there is none.
static size_t host_length(const char *at) {
    if (*at != '[') {
        return strspn(at, ALPHANUMERIC "._-");
    }
    size_t len = 1 + strspn(at + 1, "0123456789abcdefABCDEF:.");
    return len > 1 && at[len] == ']' ? len + 1 : 0;
}

bool nl_url_parse(const char *text, struct nl_url *ret) {
    *ret = (struct nl_url){.https = strncmp(text, "https://", strlen("https://")) == 0};
    if ((!ret->https && strncmp(text, "http://", strlen("http://")) != 0) || !is_printable(text)) {
        return false;
    }
    const char *at = text + strlen(ret->https ? "https://" : "http://");
    size_t len = host_length(at);
    if (len == 0 || len >= sizeof ret->host) {
        return false;
    }
    memcpy(ret->host, at, len);
    at += len;
    if (*at == ':') {
        size_t digits = strspn(++at, "0123456789");
        unsigned long port = digits > 0 && digits <= 5 ? strtoul(at, NULL, 10) : 0;
        if (port == 0 || port > UINT16_MAX) {
            return false;
        }
        ret->port = (uint16_t)port;
        at += digits;
    }
    ret->path = at;
    return *at == '\0' || *at == '/' || *at == '?';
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
    int rv = nl_buf_printf(form, "%s%s=", form->len > 0 ? "&" : "", name);
    for (; rv == NL_OK && *value != '\0'; value++) {
        rv = strchr(ALPHANUMERIC "-._~", *value) != NULL
                 ? nl_buf_append(form, value, 1)
                 : nl_buf_printf(form, "%%%02X", (unsigned)(unsigned char)*value);
    }
    rv = rv == NL_OK ? nl_buf_append(form, "", 1) : rv;
    form->len -= rv == NL_OK ? 1 : 0;
    return rv;
}

static char *decode_form_value(const char *text, size_t len) {
    char *value = calloc(1, len + 1), *to = value;
    for (size_t i = 0; value != NULL && i < len; i++) {
        uint8_t byte = (uint8_t)(text[i] == '+' ? ' ' : text[i]);
        if (text[i] == '%') {
            char hex[3] = "";
            memcpy(hex, text + i + 1, len - i > 2 ? 2 : 0);
            if (nl_hex_decode(hex, &byte, 1) != NL_OK || byte == 0) {
                free(value);
                return NULL;
            }
            i += 2;
        }
        *to++ = (char)byte;
    }
    return value;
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
