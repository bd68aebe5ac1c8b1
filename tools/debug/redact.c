#include "tools/debug/redact.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"

enum { FILE_MAX = 1 << 20, SECRET_MIN = 6, RUN_MIN = 20 };

// ---- known secrets ---------------------------------------------------------------

void nl_secrets_close(struct nl_secrets *secrets) {
    for (size_t i = 0; i < secrets->count; i++) {
        nl_free_secret(secrets->items[i]);
    }
    free(secrets->items);
    *secrets = (struct nl_secrets){0};
}

static void add_secret(struct nl_secrets *secrets, const char *text, size_t len) {
    char **items = realloc(secrets->items, (secrets->count + 1) * sizeof *items);
    char *copy = items != NULL ? strndup(text, len) : NULL;
    if (copy == NULL) {
        abort();  // continuing could leave a secret in the report
    }
    secrets->items = items;
    items[secrets->count++] = copy;
}

// Adds each line of `text` as a secret to mask. Ignores very short lines, which are not secrets and
// would mask ordinary text.
void nl_secrets_add(struct nl_secrets *secrets, const char *text) {
    while (text != NULL && *text != '\0') {
        size_t len = strcspn(text, "\r\n");
        if (len >= SECRET_MIN && strncmp(text, "-----", 5) != 0) {
            add_secret(secrets, text, len);
        }
        text += len;
        text += strspn(text, "\r\n");
    }
}

void nl_secrets_add_file(struct nl_secrets *secrets, const char *path) {
    char *text = NULL;
    size_t len = 0;
    if (nl_fs_is_special(path) || nl_fs_read(path, FILE_MAX, &text, &len) != NL_OK) {
        return;
    }
    nl_secrets_add(secrets, text);
    explicit_bzero(text, len);
    free(text);
}

// ---- in a text -------------------------------------------------------------------

static void mask_secret(const char *secret, char *text, size_t len) {
    size_t size = strlen(secret);
    char *end = text + len;
    for (char *at = text; (at = memmem(at, (size_t)(end - at), secret, size)) != NULL; at += size) {
        memset(at, '*', size);
    }
}

static void mask_after_prefix(const char *mark, const char *ends, char *text, size_t len) {
    char *end = text + len;
    for (char *at = text; (at = memmem(at, (size_t)(end - at), mark, strlen(mark))) != NULL;) {
        at += strlen(mark);
        while (at < end && strchr(ends, *at) == NULL) {
            *at++ = '*';
        }
    }
}

// Masks PEM private keys, including those that a log has printed on a single line.
static void mask_private_keys(char *text, size_t len) {
    static const char BEGIN[] = "-----BEGIN ", KEY[] = "PRIVATE KEY-----";
    char *end = text + len;
    for (char *at = text; (at = memmem(at, (size_t)(end - at), BEGIN, sizeof BEGIN - 1)) != NULL;) {
        at += sizeof BEGIN - 1;
        size_t head = (size_t)(end - at) < 40 ? (size_t)(end - at) : 40;
        char *key = memmem(at, head, KEY, sizeof KEY - 1);
        if (key != NULL) {
            for (at = key + sizeof KEY - 1; at < end && *at != '-' && *at != '\0'; at++) {
                *at = '*';
            }
        }
    }
}

void nl_redact(const struct nl_secrets *secrets, char *text, size_t len) {
    for (size_t i = 0; i < secrets->count; i++) {
        mask_secret(secrets->items[i], text, len);
    }
    mask_after_prefix("Bearer ", " \"'\r\n", text, len);
    mask_after_prefix("access_token=", " &\"'\r\n", text, len);
    mask_after_prefix("nlj_", " \"'\r\n", text, len);  // join tokens
    mask_after_prefix("nlu_", " \"'\r\n", text, len);  // users' tokens
    mask_private_keys(text, len);
}

// ---- settings ----------------------------------------------------------------------

static bool is_sensitive_key(const char *key) {
    static const char *const WORDS[] = {"token", "secret", "secr",   "pass",
                                        "key",   "cred",   "header", NULL};
    for (const char *const *word = WORDS; *word != NULL; word++) {
        if (strcasestr(key, *word) != NULL) {
            return true;
        }
    }
    return false;
}

// Returns true for a long run of letters with several digits, which is unlikely in a name, path,
// address or number.
static bool looks_secret(const char *value) {
    size_t run = 0, digits = 0;
    for (;; value++) {
        bool in = isalnum((unsigned char)*value) || (*value != '\0' && strchr("+=", *value));
        if (!in) {
            if (run >= RUN_MIN && digits * 10 >= run && digits < run) {
                return true;
            }
            run = digits = 0;
        } else {
            run++;
            digits += isdigit((unsigned char)*value) != 0;
        }
        if (*value == '\0') {
            return false;
        }
    }
}

static bool is_file_setting(const char *key) {
    size_t len = strlen(key);
    return len > 5 && strcmp(key + len - 5, "-file") == 0;
}

static void add_secrets_from_file(const char *value, const char *dir, struct nl_secrets *secrets) {
    char path[4096];
    bool whole = *value == '/' || dir == NULL;
    snprintf(path, sizeof path, "%s%s%s", whole ? "" : dir, whole ? "" : "/", value);
    nl_secrets_add_file(secrets, path);
}

static char *trim_spaces_and_quotes(char *text) {
    text += strspn(text, " \t\"'");
    for (size_t len = strlen(text); len > 0 && strchr(" \t\r\"'", text[len - 1]) != NULL;) {
        text[--len] = '\0';
    }
    return text;
}

static int add_redacted_line(char *line, const char *dir, struct nl_secrets *secrets,
                             struct nl_buf *ret) {
    for (char *at = line; (at = strchr(at, '#')) != NULL; at++) {
        if (at == line || isblank((unsigned char)at[-1])) {
            *at = '\0';
            break;
        }
    }
    char *value = strchr(line, '=');
    if (value == NULL) {
        return *trim_spaces_and_quotes(line) == '\0' ? NL_OK
                                                     : nl_buf_printf(ret, "(invalid line)\n");
    }
    *value++ = '\0';
    const char *key = trim_spaces_and_quotes(line);
    value = trim_spaces_and_quotes(value);
    bool secret = is_sensitive_key(key);
    if (secret && is_file_setting(key)) {
        add_secrets_from_file(value, dir, secrets);
        secret = false;
    }
    secret = secret || looks_secret(value) || looks_secret(key);
    return nl_buf_printf(ret, "%s = %s\n", looks_secret(key) ? "(no key)" : key,
                         secret ? "(left out)" : value);
}

int nl_redact_settings(const char *text, const char *dir, struct nl_secrets *secrets,
                       struct nl_buf *ret) {
    char *copy = strdup(text), *rest = copy;
    int rv = copy != NULL ? NL_OK : NL_ENOMEM;
    for (char *line; rv == NL_OK && (line = strsep(&rest, "\n")) != NULL;) {
        rv = add_redacted_line(line, dir, secrets, ret);
    }
    if (copy != NULL) {
        explicit_bzero(copy, strlen(text));
    }
    free(copy);
    return rv;
}
