#include "server/http/page.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <zlib.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "server/base/parts.h"
#include "server/http/call.h"
#include "server/http/query.h"

enum { GZIP_WINDOW = 15 + 16 };  // zlib: write a gzip header

// The output of bundle-page.cmake.
static const uint8_t PAGE_HTML[] = {
#embed "index.html"
};

// The output of bundle-xterm.
static const uint8_t XTERM_JS[] = {
#embed "xterm.js"
};

// An embedded file. It is compressed at the first request for it.
struct asset {
    const uint8_t *data;
    size_t len;
    const char *type;
    int level;        // of compression
    uint8_t *zipped;  // NULL: not compressed yet
    size_t zipped_len;
};

static struct asset page = {.data = PAGE_HTML,
                            .len = sizeof PAGE_HTML,
                            .type = "text/html; charset=utf-8",
                            .level = Z_BEST_COMPRESSION};
// This file is larger, and the loop thread compresses it.
static struct asset xterm = {
    .data = XTERM_JS, .len = sizeof XTERM_JS, .type = "text/javascript; charset=utf-8", .level = 4};

// The constant part of Content-Security-Policy, NUL-terminated. Empty until the first request.
static struct nl_buf fixed_policy;

// Adds `before` and the hash that allows an inline element with this text.
static int allow_text(struct nl_buf *policy, const char *before, const uint8_t *text, size_t len) {
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(text, len, hash);
    int rv = nl_buf_printf(policy, "%s 'sha256-", before);
    size_t quote = policy->len;
    if (rv == NL_OK && (rv = nl_json_append_base64(policy, hash, sizeof hash)) == NL_OK) {
        memmove(policy->data + quote, policy->data + quote + 1, policy->len - quote - 1);
        policy->len -= 2;  // remove the JSON quotes
        rv = nl_buf_printf(policy, "'");
    }
    return rv;
}

// Allows the element of the page that is between these tags.
static int allow_inline_element(struct nl_buf *policy, const char *before, const char *begin,
                                const char *end) {
    const uint8_t *from = memmem(page.data, page.len, begin, strlen(begin));
    const uint8_t *to = memmem(page.data, page.len, end, strlen(end));
    assert(from != nullptr && to != nullptr && from < to);
    from += strlen(begin);
    return allow_text(policy, before, from, (size_t)(to - from));
}

// The page fetches xterm.js from any node, and runs it as an inline script.
static int build_security_policy(struct nl_buf *policy) {
    nl_buf_init(policy, 0);
    int rv = nl_buf_printf(policy, "default-src 'none'; img-src data:");
    if (rv == NL_OK &&
        (rv = allow_inline_element(policy, "; style-src", "<style>", "</style>")) == NL_OK &&
        (rv = allow_inline_element(policy, "; script-src", "<script type=\"module\">",
                                   "</script>")) == NL_OK &&
        (rv = allow_text(policy, "", xterm.data, xterm.len)) == NL_OK) {
        rv = nl_buf_printf(policy, "; base-uri 'none'; form-action 'none'; frame-ancestors 'none'");
    }
    rv = rv == NL_OK ? nl_buf_append(policy, "", 1) : rv;
    if (rv != NL_OK) {
        nl_buf_close(policy);
        nl_buf_init(policy, 0);
    }
    return rv;
}

static int gzip_compress(struct asset *asset) {
    z_stream z = {.next_in = (void *)(uintptr_t)asset->data, .avail_in = (uInt)asset->len};
    if (deflateInit2(&z, asset->level, Z_DEFLATED, GZIP_WINDOW, 9, Z_DEFAULT_STRATEGY) != Z_OK) {
        return NL_ENOMEM;
    }
    uLong most = deflateBound(&z, (uLong)asset->len);
    uint8_t *out = malloc(most);
    z.next_out = out;
    z.avail_out = (uInt)most;
    bool ok = out != NULL && deflate(&z, Z_FINISH) == Z_STREAM_END;
    asset->zipped_len = z.total_out;
    deflateEnd(&z);
    if (!ok) {
        free(out);
        return NL_ENOMEM;
    }
    asset->zipped = out;
    return NL_OK;
}

// ---- the other nodes ---------------------------------------------------------

bool nl_http_page_is_nodes(void *user, const char *origin) {
    const struct nl_server *server = user;
    const struct nl_cluster_peer_status *peer = NULL;
    uint64_t id = 0;
    while (server->cluster != NULL && (peer = nl_cluster_peer_next(server->cluster, id)) != NULL) {
        if (*peer->http_url != '\0' && strcasecmp(peer->http_url, origin) == 0) {
            return true;
        }
        id = peer->id;
    }
    return false;
}

// Returns whether the URL is safe to put in the Content-Security-Policy, that is, it cannot inject
// keywords or separators.
static bool is_safe_policy_url(const char *url) {
    return strncmp(url, "http", 4) == 0 &&
           url[strspn(url,
                      "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.:/[]_-")] ==
               '\0';
}

// A policy has no syntax for an IPv6 address, so such a node is allowed by its scheme and port.
static int allow_node(struct nl_buf *policy, const char *url) {
    const char *open = strchr(url, '['), *close = strchr(url, ']');
    if (!is_safe_policy_url(url)) {
        return NL_OK;
    }
    if (open == NULL || close == NULL) {
        return nl_buf_printf(policy, " %s", url);
    }
    return nl_buf_printf(policy, " %.*s*%s", (int)(open - url), url, close + 1);
}

// Sets the Content-Security-Policy, which lets the UI connect to the cluster's nodes.
static void set_security_policy(struct nl_http_request *request, const struct nl_server *server) {
    const struct nl_cluster_peer_status *peer = NULL;
    uint64_t id = 0;
    struct nl_buf text;
    nl_buf_init(&text, 0);
    int rv = nl_buf_printf(&text, "connect-src 'self'");
    while (rv == NL_OK && server->cluster != NULL &&
           (peer = nl_cluster_peer_next(server->cluster, id)) != NULL) {
        rv = allow_node(&text, peer->http_url);
        id = peer->id;
    }
    if (rv == NL_OK && nl_buf_printf(&text, "; %s", (const char *)fixed_policy.data) == NL_OK &&
        nl_buf_append(&text, "", 1) == NL_OK) {
        nl_http_set_header(request, "Content-Security-Policy", (const char *)text.data);
    } else {
        nl_http_set_header(request, "Content-Security-Policy", (const char *)fixed_policy.data);
    }
    nl_buf_close(&text);
}

// ---- the page ----------------------------------------------------------------

static bool accepts_gzip(const struct nl_http_request *request) {
    const char *accept = nl_http_request_header(request, "Accept-Encoding");
    const char *gzip = accept != NULL ? strstr(accept, "gzip") : NULL;
    return gzip != NULL && (strncmp(gzip, "gzip;q=0", 8) != 0 || gzip[8] == '.');
}

static void send_asset(struct nl_http_request *request, struct asset *asset) {
    nl_http_set_header(request, "Vary", "Accept-Encoding");
    if (accepts_gzip(request) && (asset->zipped != NULL || gzip_compress(asset) == NL_OK)) {
        nl_http_set_header(request, "Content-Encoding", "gzip");
        nl_http_reply(request, 200, asset->type, asset->zipped, asset->zipped_len);
    } else {
        nl_http_reply(request, 200, asset->type, asset->data, asset->len);
    }
}

void nl_http_xterm(struct nl_http_request *request, void *user) {
    (void)user;
    if (nl_http_query(request, NULL)) {
        send_asset(request, &xterm);
    }
}

void nl_http_page(struct nl_http_request *request, void *user) {
    if (fixed_policy.len == 0 && build_security_policy(&fixed_policy) != NL_OK) {
        nl_http_no_memory(request);
        return;
    }
    set_security_policy(request, user);
    nl_http_set_header(request, "Referrer-Policy", "no-referrer");
    nl_http_set_header(request, "Cross-Origin-Opener-Policy", "same-origin");
    nl_http_set_header(request, "Cross-Origin-Resource-Policy", "same-origin");
    nl_http_set_header(request, "X-Frame-Options", "DENY");
    send_asset(request, &page);
}
