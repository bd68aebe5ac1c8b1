#include "common/mistakes/copy.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"

enum { NAME_SIZE = 256, PLACE_SIZE = 150, PATH_SHOWN_MAX = 100 };

// A copy creates only the last directory of its target.
static void get_last_component(const char *path, char name[NAME_SIZE]) {
    size_t len;
    const char *last = nl_text_last_component(path, &len);
    snprintf(name, NAME_SIZE, "%.*s", (int)len, last);
}

// Returns whether the characters of `marks` occur in the name in this order.
static bool has_in_order(const char *name, const char *marks) {
    for (; name != NULL && *marks != '\0'; marks++) {
        name = strchr(name, *marks);
    }
    return name != NULL;
}

bool nl_target_looks_unexpanded(const char *target) {
    char name[NAME_SIZE];
    get_last_component(target, name);
    return strpbrk(name, "*?\\$") != NULL || has_in_order(name, "[]") || has_in_order(name, "{,}");
}

bool nl_target_repeats_name(const char *target, const char *name) {
    char last[NAME_SIZE];
    get_last_component(target, last);
    return strcmp(last, name) == 0 && strcmp(name, ".") != 0;
}

static bool is_on(const struct nl_mistakes *found, enum nl_mistake_rule rule) {
    return (found->silenced & NL_RULE_BIT(rule)) == 0;
}

bool nl_copy_may_be_mistaken(const struct nl_copy_intent *intent, const struct nl_mistakes *found) {
    return (is_on(found, NL_RULE_LITERAL_TARGET) && nl_target_looks_unexpanded(intent->target)) ||
           (is_on(found, NL_RULE_NESTED_COPY) && intent->may_nest) ||
           (is_on(found, NL_RULE_EMPTY_INPUT) && intent->empty_input);
}

// Writes "HOST:PATH". Of a long path, it keeps the end.
static const char *format_place(const char *host, const char *path, char out[PLACE_SIZE]) {
    size_t len = strlen(path), skipped = len > PATH_SHOWN_MAX ? len - PATH_SHOWN_MAX : 0;
    while (((unsigned char)path[skipped] & 0xC0) == 0x80) {
        skipped++;
    }
    snprintf(out, PLACE_SIZE, "%.40s%s%s%.100s", host, *host != '\0' ? ":" : "",
             skipped > 0 ? "..." : "", path + skipped);
    return out;
}

static void remove_escapes(char *name) {
    char *to = name;
    for (const char *from = name; *from != '\0'; from++) {
        from += from[0] == '\\' && from[1] != '\0';
        *to++ = *from;
    }
    *to = '\0';
}

static void add_literal_target(const char *target, const char *host, struct nl_mistakes *found) {
    char name[NAME_SIZE], place[PLACE_SIZE], text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    get_last_component(target, name);
    snprintf(text, sizeof text,
             "a target is not expanded, so the copy would create a directory named %s",
             format_place(host, target, place));
    if (strchr(name, '\\') != NULL) {
        remove_escapes(name);
        snprintf(fix, sizeof fix, "leave out the backslashes and write '%.200s'", name);
    } else if (strchr(name, '$') != NULL) {
        snprintf(fix, sizeof fix, "write the variable's value, or ~ for the home directory");
    } else {
        snprintf(fix, sizeof fix, "write the directory's full name instead of the pattern");
    }
    nl_mistakes_add(found, NL_RULE_LITERAL_TARGET, NL_MISTAKE_HARMFUL, "path", text, fix);
}

static void add_empty_input(const struct nl_copy_effects *e, struct nl_mistakes *found) {
    char place[PLACE_SIZE], text[NL_MISTAKE_TEXT_SIZE];
    if (e->unknown) {
        snprintf(
            text, sizeof text,
            "the input is empty, and might replace a file on %.64s, which could not be checked",
            e->host);
    } else {
        snprintf(text, sizeof text,
                 "the input is empty, and would replace the %" PRIu64 " bytes of %s",
                 e->replaced_bytes, format_place(e->host, e->replaced, place));
    }
    nl_mistakes_add(found, NL_RULE_EMPTY_INPUT, NL_MISTAKE_HARMFUL, "input", text,
                    "check the command that produces the input");
}

static void add_nested_copy(const struct nl_copy_effects *e, struct nl_mistakes *found) {
    char name[NAME_SIZE], place[PLACE_SIZE], text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    get_last_component(e->nested, name);
    snprintf(text, sizeof text,
             "the source is copied into the target directory, so the copy would create %s",
             format_place(e->host, e->nested, place));
    snprintf(fix, sizeof fix,
             "to update the target, end the source with '%.200s/.'; to copy into it, end the "
             "target with '/'",
             name);
    nl_mistakes_add(found, NL_RULE_NESTED_COPY, NL_MISTAKE_HARMFUL, "path", text, fix);
}

void nl_mistakes_of_copy(const struct nl_copy_intent *intent, const struct nl_copy_effects *effects,
                         struct nl_mistakes *found) {
    if (effects->creates_directory && nl_target_looks_unexpanded(intent->target)) {
        add_literal_target(intent->target, effects->host, found);
    }
    if (intent->may_nest && effects->nested != NULL && *effects->nested != '\0') {
        add_nested_copy(effects, found);
    }
    if (intent->empty_input && (effects->unknown || effects->replaced_bytes > 0)) {
        add_empty_input(effects, found);
    }
}
