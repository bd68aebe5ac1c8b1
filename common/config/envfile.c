#include "common/config/envfile.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

#define BLANKS " \t"
#define DIGITS "0123456789"
#define UPPER "ABCDEFGHIJKLMNOPQRSTUVWXYZ_"
#define LETTERS UPPER "abcdefghijklmnopqrstuvwxyz"
#define BYTE_ORDER_MARK "\xef\xbb\xbf"
#define NO_BREAK_SPACE "\xc2\xa0"

static const char EXPANSION[] =
    "the value contains $ or `, which some programs expand; write out the final value, in single "
    "quotes if it contains these characters";

// The functions that read return NULL, or a message for nl_envfile_error.
struct reader {
    const char *at;
    char *out;  // the end of the entry that is being written
    bool exported;
};

static bool contains(const char *text, size_t len, const char *part) {
    return memmem(text, len, part, strlen(part)) != NULL;
}

static bool contains_one_of(const char *text, size_t len, const char *set) {
    return strcspn(text, set) < len;
}

static const char *skip_blanks(const char *at) {
    for (;;) {
        at += strspn(at, BLANKS);
        if (!nl_text_starts_with(at, NO_BREAK_SPACE)) {
            return at;
        }
        at += strlen(NO_BREAK_SPACE);
    }
}

static bool is_line_end(char c) {
    return c == '\n' || c == '\0';
}

static bool is_expansion(const char *at) {
    return *at == '`' || (*at == '$' && nl_text_is_one_of(at[1], LETTERS DIGITS "{($@*#?!-"));
}

// ---- values ------------------------------------------------------------------

static const char *read_double_quoted_character(struct reader *r) {
    if (is_expansion(r->at)) {
        return EXPANSION;
    }
    if (r->at[0] == '\\' && nl_text_is_one_of(r->at[1], "abfnrtv'\n")) {
        return "programs disagree about a backslash escape in this value; use single quotes, "
               "which keep both backslashes and real line breaks";
    }
    r->at += r->at[0] == '\\' && nl_text_is_one_of(r->at[1], "\"\\$`");
    *r->out++ = *r->at++;
    return NULL;
}

static const char *read_quoted(struct reader *r) {
    char quote = *r->at++;
    while (*r->at != quote) {
        const char *problem = NULL;
        if (*r->at == '\0') {
            return "the closing quote is missing";
        }
        if (quote == '"') {
            problem = read_double_quoted_character(r);
        } else {
            *r->out++ = *r->at++;
        }
        if (problem != NULL) {
            return problem;
        }
    }
    const char *rest = skip_blanks(++r->at);
    if (!is_line_end(*rest) && (*rest != '#' || rest == r->at)) {
        return "text follows the closing quote; put one pair of quotes around the whole value";
    }
    r->at = rest + strcspn(rest, "\n");
    return NULL;
}

static bool has_second_assignment(const char *value, size_t len) {
    for (size_t i = 1; i < len; i++) {
        if (nl_text_is_one_of(value[i - 1], BLANKS) && nl_text_is_one_of(value[i], UPPER) &&
            value[i + strspn(value + i, UPPER DIGITS)] == '=') {
            return true;
        }
    }
    return false;
}

static const char *check_unquoted(const char *value, size_t len, bool exported) {
    static const char *const QUOTES[] = {"\xe2\x80\x98", "\xe2\x80\x99", "\xe2\x80\x9c",
                                         "\xe2\x80\x9d", "\xe2\x80\x9e", NULL};
    for (size_t i = 0; i < len; i++) {
        if (is_expansion(value + i)) {
            return EXPANSION;
        }
    }
    for (size_t i = 0; QUOTES[i] != NULL; i++) {
        if (nl_text_starts_with(value, QUOTES[i])) {
            return "the value starts with a typographic quote; use plain quotes";
        }
    }
    if (contains(value, len, "\\")) {
        return "programs disagree about a backslash outside quotes; put the value in single quotes";
    }
    if (contains(value, len, NO_BREAK_SPACE) || contains(value, len, "\xe2\x80\xaf") ||
        contains(value, len, "\xe2\x80\x8b") || contains(value, len, BYTE_ORDER_MARK)) {
        return "the value contains a no-break or invisible space; remove it, or quote the value";
    }
    if (has_second_assignment(value, len)) {
        return "the line seems to set two variables; use one line for each, or quote the value";
    }
    if (exported && (contains_one_of(value, len, BLANKS "'\";&|<>()") || value[0] == '~' ||
                     contains(value, len, ":~"))) {
        return "a shell would interpret a part of this exported value; quote the whole value";
    }
    return NULL;
}

static const char *read_unquoted(struct reader *r) {
    const char *value = r->at;
    size_t line = strcspn(value, "\n"), len = 0;
    while (len < line && !(value[len] == '#' && nl_text_is_one_of(*(value + len - 1), BLANKS))) {
        len++;
    }
    const char *comment = len < line ? value + len : NULL;
    while (len > 0 && nl_text_is_one_of(value[len - 1], BLANKS)) {
        len--;
    }
    // systemd and Docker have no comments after a value. Only "WORD # text" is clearly one.
    if (comment != NULL && !r->exported &&
        (contains_one_of(value, len, BLANKS) || !nl_text_is_one_of(comment[1], BLANKS))) {
        return "the # may start a comment or belong to the value; quote the value";
    }
    r->out = mempcpy(r->out, value, len);
    r->at += line;
    return check_unquoted(value, len, r->exported);
}

// ---- lines -------------------------------------------------------------------

static const char *read_name(struct reader *r) {
    const char *after = nl_text_starts_with(r->at, "export") ? r->at + strlen("export") : NULL;
    r->exported = after != NULL && skip_blanks(after) != after && *skip_blanks(after) != '=';
    const char *name = r->exported ? skip_blanks(after) : r->at;
    size_t len = nl_text_is_one_of(*name, LETTERS) ? strspn(name, LETTERS DIGITS ".-") : 0;
    const char *equals = skip_blanks(name + len);
    if (len > 0 && is_line_end(*equals)) {
        return "the name has no value; write NAME=VALUE, or remove the line";
    }
    if (len == 0 || *equals != '=') {
        return "expected NAME=VALUE with a name of letters, digits and _; start a comment with #";
    }
    if (nl_text_starts_with(name, "Environment=") ||
        nl_text_starts_with(name, "EnvironmentFile=")) {
        return "this is a setting of a systemd unit; write only NAME=VALUE";
    }
    r->out = mempcpy(r->out, name, len);
    *r->out++ = '=';
    r->at = skip_blanks(equals + 1);
    return NULL;
}

static const char *read_entry(struct reader *r) {
    const char *entry = r->out, *problem = read_name(r);
    if (problem == NULL) {
        problem = nl_text_is_one_of(*r->at, "'\"") ? read_quoted(r) : read_unquoted(r);
    }
    *r->out = '\0';
    for (const char *c = entry; problem == NULL && *c != '\0'; c++) {
        if ((unsigned char)*c < ' ' && !nl_text_is_one_of(*c, "\t\n")) {
            problem = "the value contains a control character; remove it";
        }
    }
    if (problem == NULL && !nl_text_utf8_ok(entry, strlen(entry))) {
        problem = "the value is not valid UTF-8; save the file as UTF-8";
    }
    return problem;
}

static unsigned line_number(const char *text, const char *at) {
    unsigned line = 1;
    for (; text < at; text++) {
        line += *text == '\n';
    }
    return line;
}

int nl_envfile_parse(const char *text, struct nl_envfile *env, struct nl_envfile_error *error) {
    char *entry = malloc(strlen(text) + 1);
    int rv = entry != NULL ? NL_OK : NL_ENOMEM;
    const char *at = text;
    *error = (struct nl_envfile_error){.line = 1, .text = "out of memory"};
    while (rv == NL_OK && *at != '\0') {
        // Concatenated files have byte order marks in the middle.
        at = skip_blanks(nl_text_starts_with(at, BYTE_ORDER_MARK) ? at + strlen(BYTE_ORDER_MARK)
                                                                  : at);
        if (is_line_end(*at) || nl_text_is_one_of(*at, "#;")) {
            at += strcspn(at, "\n");
            at += *at == '\n';
            continue;
        }
        struct reader r = {.at = at, .out = entry};
        const char *problem = read_entry(&r);
        if (problem != NULL) {
            *error = (struct nl_envfile_error){.line = line_number(text, at), .text = problem};
        }
        rv = problem != NULL ? NL_EINVAL : nl_envfile_set(env, entry);
        at = r.at;
    }
    free(entry);
    return rv;
}

// ---- the list ----------------------------------------------------------------

int nl_envfile_set(struct nl_envfile *env, const char *entry) {
    size_t name_len = strcspn(entry, "=") + 1;
    char *copy = strdup(entry);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < env->count; i++) {
        if (strncmp(env->items[i], entry, name_len) == 0) {
            free(env->items[i]);
            env->items[i] = copy;
            return NL_OK;
        }
    }
    char **items = realloc((void *)env->items, (env->count + 1) * sizeof *items);
    if (items == NULL) {
        free(copy);
        return NL_ENOMEM;
    }
    items[env->count++] = copy;
    env->items = items;
    return NL_OK;
}

void nl_envfile_close(struct nl_envfile *env) {
    for (size_t i = 0; i < env->count; i++) {
        free(env->items[i]);
    }
    free((void *)env->items);
    *env = (struct nl_envfile){0};
}
