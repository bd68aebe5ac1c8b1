// A pattern is a sequence of steps, each of which matches one byte or is a star. The matcher tracks
// all possible positions in that sequence at once, with one bit for each, so it never backtracks.
#include "common/tree/exclude.h"

#include <ctype.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/tree/entry.h"
#include "common/tree/path.h"

enum { BYTES = 256, ASCII = 128, WORD_BITS = 64, WORDS = NL_TREE_PATTERN_MAX / WORD_BITS + 1 };

struct positions {
    uint64_t words[WORDS];
};

struct nl_tree_pattern {
    char text[NL_TREE_PATTERN_MAX + 1];  // as typed
    struct positions takes[BYTES];       // the steps that match each byte
    struct positions stars;              // the steps that repeat; no two are adjacent
    size_t n_steps;
    bool anchored, only_directories;
    bool leading_stars;   // "**/a" also matches "a"
    bool trailing_stars;  // "a/***" also matches the directory "a"
};

static void set_position(struct positions *set, size_t position) {
    set->words[position / WORD_BITS] |= UINT64_C(1) << (position % WORD_BITS);
}

// ---- parsing ---------------------------------------------------------------

// Lets the current step match a range of bytes other than the slash.
static void take_range(struct nl_tree_pattern *p, unsigned first, unsigned last) {
    for (unsigned byte = first; byte <= last; byte++) {
        if (byte != '/') {
            set_position(&p->takes[byte], p->n_steps);
        }
    }
}

// Reads one byte, which may be escaped. Returns 0 at the end of the pattern.
static unsigned read_byte(const char **at) {
    if (**at == '\\') {
        (*at)++;
    }
    if (**at == '\0') {
        return 0;
    }
    return (unsigned char)*(*at)++;
}

// Reads a name such as "[:digit:]". Returns false if it is unknown.
static bool read_named_class(const char **at, bool members[BYTES]) {
    static const struct {
        const char *name;
        int (*has)(int byte);
    } CLASSES[] = {{"[:alnum:]", isalnum}, {"[:alpha:]", isalpha}, {"[:blank:]", isblank},
                   {"[:cntrl:]", iscntrl}, {"[:digit:]", isdigit}, {"[:graph:]", isgraph},
                   {"[:lower:]", islower}, {"[:print:]", isprint}, {"[:punct:]", ispunct},
                   {"[:space:]", isspace}, {"[:upper:]", isupper}, {"[:xdigit:]", isxdigit}};
    for (size_t i = 0; i < sizeof CLASSES / sizeof *CLASSES; i++) {
        size_t len = strlen(CLASSES[i].name);
        if (strncmp(*at, CLASSES[i].name, len) != 0) {
            continue;
        }
        for (int byte = 0; byte < ASCII; byte++) {
            members[byte] = members[byte] || CLASSES[i].has(byte) != 0;
        }
        *at += len;
        return true;
    }
    return false;
}

static bool starts_named_class(const char *at) {
    const char *end = strchr(at, ']');
    return strncmp(at, "[:", 2) == 0 && end != NULL && end > at + 2 && end[-1] == ':';
}

// Reads the text after a '['. Returns the problem, or NULL.
static const char *read_class(struct nl_tree_pattern *p, const char **at) {
    bool members[BYTES] = {false}, negated = **at == '!' || **at == '^';
    *at += negated;
    do {
        if (starts_named_class(*at)) {
            if (!read_named_class(at, members)) {
                return "it has an unknown character class; use a name such as [:digit:]";
            }
            continue;
        }
        unsigned first = read_byte(at), last = first;
        if (**at == '-' && (*at)[1] != ']') {
            (*at)++;
            last = read_byte(at);
        }
        if (last == 0) {
            return "a [ is not closed; write \\[ for the character itself";
        }
        members[first] = true;
        for (unsigned byte = first; byte <= last; byte++) {
            members[byte] = true;
        }
    } while (**at != ']');
    (*at)++;
    for (unsigned byte = 0; byte < BYTES; byte++) {
        if (members[byte] != negated) {
            take_range(p, byte, byte);
        }
    }
    return NULL;
}

// Reads one step of a pattern with wildcards. Returns the problem, or NULL.
static const char *read_step(struct nl_tree_pattern *p, const char **at) {
    size_t stars = strspn(*at, "*");
    if (stars > 0) {
        *at += stars;
        set_position(&p->stars, p->n_steps);
        take_range(p, 0, BYTES - 1);
        if (stars > 1) {
            set_position(&p->takes['/'], p->n_steps);
        }
        return NULL;
    }
    if (**at == '?') {
        (*at)++;
        take_range(p, 0, BYTES - 1);
        return NULL;
    }
    if (**at == '[') {
        (*at)++;
        return read_class(p, at);
    }
    unsigned byte = read_byte(at);
    if (byte == 0) {
        return "it ends with a backslash; write \\\\ for the character itself";
    }
    set_position(&p->takes[byte], p->n_steps);
    return NULL;
}

// No name in a stream has an empty component, "." or "..".
static bool has_impossible_component(const char *at) {
    for (;; at++) {
        size_t len = strcspn(at, "/");
        if (len <= 2 && strncmp(at, "..", len) == 0) {
            return true;
        }
        at += len;
        if (*at == '\0') {
            return false;
        }
    }
}

static const char *parse_pattern(struct nl_tree_pattern *p, const char *pattern) {
    char text[NL_TREE_PATTERN_MAX + 1];
    size_t len = strlen(pattern);
    if (len > NL_TREE_PATTERN_MAX) {
        return "it is longer than 255 bytes; shorten it with wildcards";
    }
    if (strcmp(pattern, "!") == 0 || strncmp(pattern, "+ ", 2) == 0 ||
        strncmp(pattern, "- ", 2) == 0) {
        return "rsync's filter rules are not supported; give only a pattern to exclude";
    }
    memcpy(p->text, pattern, len + 1);
    p->only_directories = len > 1 && pattern[len - 1] == '/';
    len -= p->only_directories;
    memcpy(text, pattern, len);
    text[len] = '\0';
    p->anchored = text[0] == '/';
    p->leading_stars = strncmp(text, "**", 2) == 0;
    p->trailing_stars = len >= 3 && strcmp(text + len - 3, "***") == 0;
    const char *at = text + p->anchored, *problem = NULL;
    if (has_impossible_component(at)) {
        return "it can never match, because a part of it is empty, . or ..; remove that part";
    }
    // Without a wildcard, a backslash is an ordinary character.
    bool is_literal = strpbrk(text, "*?[") == NULL;
    for (; problem == NULL && *at != '\0'; p->n_steps++) {
        if (is_literal) {
            set_position(&p->takes[(unsigned char)*at++], p->n_steps);
        } else {
            problem = read_step(p, &at);
        }
    }
    return problem;
}

const char *nl_tree_excludes_add(struct nl_tree_excludes *excludes, const char *pattern) {
    if (excludes->n == NL_TREE_EXCLUDES_MAX) {
        return "a copy can have at most 100 patterns; combine them with wildcards";
    }
    struct nl_tree_pattern *p = calloc(1, sizeof *p);
    if (p == NULL) {
        return "out of memory";
    }
    const char *problem = parse_pattern(p, pattern);
    if (problem != NULL) {
        free(p);
        return problem;
    }
    excludes->patterns[excludes->n++] = p;
    return NULL;
}

void nl_tree_excludes_close(struct nl_tree_excludes *excludes) {
    while (excludes->n > 0) {
        free(excludes->patterns[--excludes->n]);
    }
}

// ---- matching --------------------------------------------------------------

// Adds the position after each star that was reached, because a star may match nothing.
static void skip_stars(const struct nl_tree_pattern *p, struct positions *now) {
    uint64_t carry = 0;
    for (size_t i = 0; i <= p->n_steps / WORD_BITS; i++) {
        uint64_t stars = now->words[i] & p->stars.words[i];
        now->words[i] |= stars << 1 | carry;
        carry = stars >> (WORD_BITS - 1);
    }
}

static void start_match(const struct nl_tree_pattern *p, struct positions *now) {
    set_position(now, 0);
    skip_stars(p, now);
}

static void match_byte(const struct nl_tree_pattern *p, struct positions *now, char byte) {
    uint64_t carry = 0;
    for (size_t i = 0; i <= p->n_steps / WORD_BITS; i++) {
        uint64_t taken = now->words[i] & p->takes[(unsigned char)byte].words[i];
        uint64_t moved = taken & ~p->stars.words[i];
        now->words[i] = (taken & p->stars.words[i]) | moved << 1 | carry;
        carry = moved >> (WORD_BITS - 1);
    }
    skip_stars(p, now);
}

static bool is_at_end(const struct nl_tree_pattern *p, const struct positions *now) {
    return (now->words[p->n_steps / WORD_BITS] >> (p->n_steps % WORD_BITS) & 1) != 0;
}

static struct positions get_first_positions(const struct nl_tree_pattern *p) {
    struct positions now = {0};
    start_match(p, &now);
    if (p->leading_stars) {
        match_byte(p, &now, '/');
    }
    return now;
}

static bool matches(const struct nl_tree_pattern *p, const char *name, bool is_dir) {
    struct positions now = get_first_positions(p);
    for (; *name != '\0'; name++) {
        if (*name == '/' && is_at_end(p, &now)) {
            return true;
        }
        match_byte(p, &now, *name);
        if (*name == '/' && !p->anchored) {
            start_match(p, &now);
        }
    }
    if (is_dir && p->trailing_stars) {
        match_byte(p, &now, '/');
    }
    return is_at_end(p, &now) && (is_dir || !p->only_directories);
}

bool nl_tree_is_excluded(const struct nl_tree_excludes *excludes, const char *name, bool is_dir,
                         bool inside) {
    if (excludes == NULL || strcmp(name, NL_TREE_CONTENTS) == 0) {
        return false;
    }
    if (inside || strncmp(name, "./", 2) == 0) {
        const char *slash = strchr(name, '/');
        if (slash == NULL) {
            return false;
        }
        name = slash + 1;
    }
    for (size_t i = 0; i < excludes->n; i++) {
        if (matches(excludes->patterns[i], name, is_dir)) {
            return true;
        }
    }
    return false;
}

// ---- missed names ----------------------------------------------------------

// Finds the name that patterns do not see: "site" for "site/" and "site/.". Returns false if the
// source has no such name.
static bool get_hidden_name(const char *source, char out[NAME_MAX + 1]) {
    size_t end = strlen(source), start;
    while (end > 1 &&
           (source[end - 1] == '/' || (source[end - 1] == '.' && source[end - 2] == '/'))) {
        end--;
    }
    for (start = end; start > 0 && source[start - 1] != '/';) {
        start--;
    }
    snprintf(out, NAME_MAX + 1, "%.*s", (int)(end - start), source + start);
    return source[end] != '\0' && *out != '\0' && !nl_tree_path_is_contents(out);
}

// Returns whether the hidden name and its slash take the pattern further than it is at its start.
// A pattern such as "site" does not count. It would exclude the whole source, which nobody means.
static bool continues_after(const struct nl_tree_pattern *p, const char *hidden) {
    const struct positions first = get_first_positions(p);
    struct positions now = first;
    for (const char *at = hidden; *at != '\0'; at++) {
        match_byte(p, &now, *at);
    }
    match_byte(p, &now, '/');
    for (size_t i = 0; i <= p->n_steps / WORD_BITS; i++) {
        if ((now.words[i] & ~first.words[i]) != 0) {
            return !matches(p, hidden, true);
        }
    }
    return false;
}

bool nl_tree_may_miss(const struct nl_tree_excludes *excludes, const char *source) {
    char hidden[NAME_MAX + 1];
    if (excludes == NULL || !get_hidden_name(source, hidden)) {
        return false;
    }
    for (size_t i = 0; i < excludes->n; i++) {
        if (nl_tree_path_is_pattern(hidden) || continues_after(excludes->patterns[i], hidden)) {
            return true;
        }
    }
    return false;
}

static void make_one_line(char *text) {
    nl_text_utf8_mend(text);
    while ((text = strchr(text, '\n')) != NULL) {
        *text = '?';
    }
}

static void describe_miss(const char *pattern, const char *path, struct nl_tree_miss *ret) {
    // The correction drops the part that stands for the source. After "*/", it stays unanchored,
    // so that it still excludes the deeper matches.
    const char *rest = strchr(pattern + 1, '/'), *stars = strstr(pattern, "**");
    if (rest == NULL || (stars != NULL && stars < rest)) {
        snprintf(ret->fix, sizeof ret->fix, "add --exclude '%.280s'", strchr(path, '/'));
    } else if (strncmp(pattern, "*/", 2) == 0) {
        snprintf(ret->fix, sizeof ret->fix, "to exclude it, write '%s'", rest + 1);
    } else {
        snprintf(ret->fix, sizeof ret->fix, "to exclude it, write '%.240s'%s", rest,
                 *pattern == '/' ? "" : ", and keep the old pattern only for deeper paths");
    }
    snprintf(ret->text, sizeof ret->text,
             "--exclude '%.90s' does not exclude %.100s, because patterns match only the names "
             "inside a source that ends with '/' or '/.'",
             pattern, path);
    make_one_line(ret->text);
    make_one_line(ret->fix);
}

bool nl_tree_is_missed(const struct nl_tree_excludes *excludes, const char *source,
                       const char *name, bool is_dir, struct nl_tree_miss *ret) {
    char hidden[NAME_MAX + 1], path[NAME_MAX + NL_TREE_NAME_MAX + 1];
    const char *below = strchr(name, '/');
    if (excludes == NULL || excludes->n == 0 || below == NULL || !get_hidden_name(source, hidden)) {
        return false;
    }
    bool is_contents = nl_tree_path_is_contents(source);
    if (!is_contents && nl_tree_path_is_pattern(hidden)) {
        snprintf(hidden, sizeof hidden, "%.*s", (int)(below - name), name);
    }
    if (!nl_text_is_below(name, is_contents ? NL_TREE_CONTENTS : hidden)) {
        return false;
    }
    snprintf(path, sizeof path, "%s%s", hidden, below);
    for (size_t i = 0; i < excludes->n; i++) {
        const struct nl_tree_pattern *p = excludes->patterns[i];
        if (continues_after(p, hidden) && matches(p, path, is_dir)) {
            describe_miss(p->text, path, ret);
            return true;
        }
    }
    return false;
}
