#include "common/trace/tracestate.h"

#include <string.h>

enum { MEMBERS_MAX = 32, KEY_MAX = 256, VALUE_MAX = 256, LONG_MEMBER = 128 };

struct member {
    const char *text;
    size_t len;  // 0: removed
    size_t key_len;
};

struct list {
    struct member members[MEMBERS_MAX];
    size_t count;
};

// Uses the grammar of Level 2, which also accepts every key of Level 1.
static bool is_valid(const struct member *m) {
    if (m->key_len == 0 || m->key_len > KEY_MAX || strchr("_-*/@", m->text[0]) != NULL ||
        m->text[m->key_len] != '=') {
        return false;
    }
    for (size_t i = m->key_len + 1; i < m->len; i++) {
        unsigned char c = (unsigned char)m->text[i];
        if (c < ' ' || c > '~' || c == '=') {
            return false;
        }
    }
    size_t value_len = m->len - m->key_len - 1;
    return value_len > 0 && value_len <= VALUE_MAX;
}

static bool has_key(const struct list *list, const struct member *m) {
    for (size_t i = 0; i < list->count; i++) {
        const struct member *other = &list->members[i];
        if (other->key_len == m->key_len && memcmp(other->text, m->text, m->key_len) == 0) {
            return true;
        }
    }
    return false;
}

// For a repeated key, keeps the leftmost member, which is the most recent one.
static bool parse(const char *text, struct list *ret) {
    for (size_t seen = 1;; seen++) {
        text += strspn(text, " \t,");
        if (*text == '\0') {
            return true;
        }
        struct member m = {.text = text,
                           .len = strcspn(text, ","),
                           .key_len = strspn(text, "abcdefghijklmnopqrstuvwxyz0123456789_-*/@")};
        text += m.len;
        while (m.text[m.len - 1] == ' ' || m.text[m.len - 1] == '\t') {
            m.len--;
        }
        if (seen > MEMBERS_MAX || !is_valid(&m)) {
            return false;
        }
        if (!has_key(ret, &m)) {
            ret->members[ret->count++] = m;
        }
    }
}

// Removes members that are longer than `min_len`, starting at the end, until the list fits.
static void shorten(struct list *list, size_t min_len) {
    size_t size = 0;  // each member is followed by a comma or the NUL
    for (size_t i = 0; i < list->count; i++) {
        size += list->members[i].len + (list->members[i].len > 0);
    }
    for (size_t i = list->count; i > 0 && size > NL_TRACESTATE_SIZE; i--) {
        struct member *m = &list->members[i - 1];
        if (m->len > min_len) {
            size -= m->len + 1;
            m->len = 0;
        }
    }
}

void nl_tracestate_normalize(const char *text, char out[NL_TRACESTATE_SIZE]) {
    struct list list = {0};
    size_t len = 0;
    out[0] = '\0';
    if (text == NULL || !parse(text, &list)) {
        return;
    }
    shorten(&list, LONG_MEMBER);
    shorten(&list, 0);
    for (size_t i = 0; i < list.count; i++) {
        const struct member *m = &list.members[i];
        if (m->len == 0) {
            continue;
        }
        if (len > 0) {
            out[len++] = ',';
        }
        memcpy(out + len, m->text, m->len);
        len += m->len;
    }
    out[len] = '\0';
}
