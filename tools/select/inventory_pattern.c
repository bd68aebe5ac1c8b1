// Expands host patterns such as www[01:50].example.com, db-[a:f], host:2222 and [2001:db8::1]:2222.
// Ansible's ranges are rewritten in nodelink's selector syntax, which an inventory may also use
// directly, and common/selector expands them.
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/selector/pattern.h"
#include "common/selector/selector.h"
#include "tools/select/inventory_internal.h"

#define DIGITS "0123456789"
// The order of letters in an Ansible range.
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

enum { NAME_SIZE = 256, BOUND_SIZE = 24 };

// ---- ports -----------------------------------------------------------------

// Returns the length of the text without a final ":PORT".
static size_t length_without_port(const char *text, size_t len) {
    size_t end = len;
    while (end > 0 && isdigit((unsigned char)text[end - 1])) {
        end--;
    }
    return end > 0 && end < len && text[end - 1] == ':' ? end - 1 : len;
}

// Returns true for a well-formed host name or IPv4 address. Ansible recognizes a ":PORT" suffix
// only after one of those.
static bool is_host_name(const char *text, size_t len) {
    char last = '.';
    for (size_t i = 0; i < len; last = text[i++]) {
        char c = text[i];
        if (c == '[') {
            const char *close = memchr(text + i, ']', len - i);
            if (close == NULL || text[i + 1] == ':') {
                return false;
            }
            i = (size_t)(close - text);
        } else if (c == '.'   ? strchr("._-", last) != NULL
                   : c == '-' ? last == '.'
                              : c != '_' && !isalnum((unsigned char)c)) {
            return false;
        }
    }
    return strchr("._-", last) == NULL;
}

static bool is_ipv6_address(const char *text, size_t len) {
    size_t colons = 0;
    for (size_t i = 0; i < len; i++) {
        colons += text[i] == ':';
    }
    return strspn(text, DIGITS "abcdefABCDEF:.[]") >= len &&
           (colons >= 6 || memmem(text, len, "::", 2) != NULL);
}

// ---- ranges ----------------------------------------------------------------

// Copies one part of BEGIN:END:STEP and advances *at. Returns false if the part is too long.
static bool read_range_part(const char **at, char out[BOUND_SIZE]) {
    size_t len = strspn(*at, DIGITS LETTERS);
    snprintf(out, BOUND_SIZE, "%.*s", (int)(len < BOUND_SIZE ? len : 0), *at);
    *at += len;
    return len < BOUND_SIZE;
}

// Lists the letters of a range one by one, because an Ansible range such as [x:B] continues from z
// to A, which a selector range cannot express.
static int list_letters(char first, char last, unsigned long step, struct nl_buf *out) {
    size_t from = strcspn(LETTERS, (char[]){first, '\0'});
    size_t to = strcspn(LETTERS, (char[]){last, '\0'});
    int rv = NL_OK;
    for (size_t i = from; rv == NL_OK && i <= to; i++) {
        if ((i - from) % step == 0) {
            rv = nl_buf_printf(out, "%s%c", i > from ? "," : "", LETTERS[i]);
        }
    }
    return rv;
}

// Rewrites an Ansible range (the text between brackets) as a selector range. Returns NL_ENOTFOUND
// if it is not BEGIN:END or BEGIN:END:STEP.
static int rewrite_ansible_range(const char *at, struct nl_buf *out) {
    char begin[BOUND_SIZE], end[BOUND_SIZE], step[BOUND_SIZE] = "1";
    bool ok = read_range_part(&at, begin) && *at++ == ':' && read_range_part(&at, end);
    if (ok && *at == ':') {
        at++;
        ok = read_range_part(&at, step);
    }
    unsigned long stride = strtoul(step, NULL, 10);
    if (!ok || *at != ']' || stride == 0 || step[strspn(step, DIGITS)] != '\0') {
        return NL_ENOTFOUND;
    }
    if (islower((unsigned char)begin[0]) && isupper((unsigned char)end[0]) && begin[1] == '\0' &&
        end[1] == '\0') {
        return list_letters(begin[0], end[0], stride, out);
    }
    // In Ansible, only BEGIN decides whether numbers are padded with zeros. If BEGIN has no leading
    // zero, strip the leading zeros of END.
    const char *last = end;
    while ((begin[0] != '0' || begin[1] == '\0') && last[0] == '0' && last[1] != '\0') {
        last++;
    }
    return nl_buf_printf(out, "%s-%s/%s", begin[0] != '\0' ? begin : "0", last, step);
}

// Rewrites the colons in a selector range of the form BEGIN-END/STEP. A colon stands for the '-'
// or, if it comes after the '-', for the '/'.
static int rewrite_selector_range(const char *text, size_t len, struct nl_buf *out) {
    bool dash = false;
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < len; i++) {
        rv = nl_buf_append(out, text[i] != ':' ? &text[i] : dash ? "/" : "-", 1);
        dash = dash || text[i] == '-' || text[i] == ':';
    }
    return rv;
}

static int rewrite_ranges(const char *text, size_t len, struct nl_buf *out) {
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < len; i++) {
        const char *close = text[i] == '[' ? memchr(text + i, ']', len - i) : NULL;
        rv = nl_buf_append(out, &text[i], 1);
        if (rv == NL_OK && close != NULL) {
            const char *range = text + i + 1;
            size_t range_len = (size_t)(close - range);
            rv = rewrite_ansible_range(range, out);
            rv = rv == NL_ENOTFOUND ? rewrite_selector_range(range, range_len, out) : rv;
            i += range_len;
        }
    }
    return rv;
}

// ---- hosts -----------------------------------------------------------------

struct expansion {
    struct nl_inventory *inventory;
    struct nl_inventory_item *group;
    const char *port;  // ":2222" if it may be part of an agent's name, or NULL
    bool plain_list;
};

static int add_expanded_host(void *user, const char *name) {
    const struct expansion *e = user;
    const struct nl_inventory_hooks *hooks = &e->inventory->hooks;
    char full[NAME_SIZE];
    bool with_port = false, both = false;
    int rv = NL_OK;
    if (e->port != NULL && hooks->has_agent != NULL) {
        snprintf(full, sizeof full, "%s%s", name, e->port);
        rv = hooks->has_agent(hooks->user, full, &with_port);
    }
    if (rv == NL_OK && with_port && !e->plain_list) {
        rv = hooks->has_agent(hooks->user, name, &both);
    }
    if (both) {
        return nl_inventory_fail(e->inventory,
                                 "'%s' matches two agents; write [%s]%s for agent %s, or "
                                 "%s:[%s%s] for agent %s",
                                 full, name, e->port, name, name, e->port + 1, e->port, full);
    }
    return rv == NL_OK ? nl_inventory_add_host(e->inventory, e->group, with_port ? full : name)
                       : rv;
}

static int expand_pattern(struct expansion *e, const char *given, const struct nl_buf *text) {
    struct nl_pattern pattern;
    char why[120] = "expected a host name or a range such as web-[01:20]";
    size_t at = 0;
    int rv = nl_pattern_parse((const char *)text->data, text->len, &pattern, &at, why, sizeof why);
    if (rv == NL_EINVAL || (rv == NL_OK && (pattern.wild || text->data == NULL))) {
        rv = nl_inventory_fail(e->inventory, "'%.60s': %s", given, why);
    } else if (rv == NL_OK && (text->data[0] == '-' || text->data[0] == '.')) {
        rv = nl_inventory_fail(e->inventory, "'%.60s': an agent id cannot start with '%c'", given,
                               text->data[0]);
    } else if (rv == NL_OK && nl_pattern_count(&pattern) > NL_SELECTOR_NAMES_MAX) {
        rv = nl_inventory_fail(e->inventory, "'%.60s' expands to more than %d hosts", given,
                               NL_SELECTOR_NAMES_MAX);
    } else if (rv == NL_OK) {
        rv = nl_pattern_names(&pattern, add_expanded_host, e);
    }
    if (rv == NL_ETOOBIG) {
        rv = nl_inventory_fail(e->inventory, "'%.60s': an agent id has at most 128 characters",
                               given);
    }
    nl_pattern_close(&pattern);
    return rv;
}

int nl_inventory_add_pattern(struct nl_inventory *inventory, struct nl_inventory_item *group,
                             const char *pattern, bool plain_list) {
    struct expansion e = {.inventory = inventory, .group = group, .plain_list = plain_list};
    const char *host = pattern;
    size_t len = strlen(pattern), end = length_without_port(pattern, len);
    if (end < len && end > 2 && pattern[0] == '[' && pattern[end - 1] == ']') {  // [HOST]:PORT
        size_t inner = length_without_port(pattern + 1, end - 2);
        bool name = is_host_name(pattern + 1, inner);
        if (name || is_ipv6_address(pattern + 1, end - 2)) {
            host++;
            len = name ? inner : end - 2;
        }
    } else if (end < len && is_host_name(pattern, end)) {
        e.port = pattern + end;
        len = end;
    }
    struct nl_buf text = {0};
    int rv = rewrite_ranges(host, len, &text);
    rv = rv == NL_OK ? expand_pattern(&e, pattern, &text) : rv;
    nl_buf_close(&text);
    return rv;
}
