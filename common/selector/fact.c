#include "common/selector/fact.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"

#define DIGITS "0123456789"
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

enum fact {
    OS,
    OS_VERSION,
    KERNEL,
    ARCH,
    CPUS,
    MEMORY,
    UPTIME,
    VERSION,
    SUPERVISOR_VERSION,
    N_FACTS
};

static const struct {
    const char *name, *example;
} FACTS[N_FACTS] = {
    [OS] = {"os", "=debian"},
    [OS_VERSION] = {"os_version", ">=22.04"},
    [KERNEL] = {"kernel", "<5.10"},
    [ARCH] = {"arch", "=x86_64"},
    [CPUS] = {"cpus", ">=8"},
    [MEMORY] = {"memory", ">=15G"},
    [UPTIME] = {"uptime", ">30d"},
    [VERSION] = {"version", "<0.2"},
    [SUPERVISOR_VERSION] = {"supervisor_version", "<0.2"},
};

static const char *const OPERATORS[] = {
    [NL_FACT_LESS] = "<",
    [NL_FACT_EQUAL] = "=",
    [NL_FACT_GREATER] = ">",
    [NL_FACT_LESS | NL_FACT_EQUAL] = "<=",
    [NL_FACT_GREATER | NL_FACT_EQUAL] = ">=",
};

// ---- parsing ---------------------------------------------------------------

static size_t count_leading_chars(const char *text, size_t len, const char *accept) {
    size_t n = 0;
    while (n < len && strchr(accept, text[n]) != NULL) {
        n++;
    }
    return n;
}

static size_t find_operator(const char *text, size_t len) {
    size_t at = 0;
    while (at < len && strchr("=<>!", text[at]) == NULL) {
        at++;
    }
    return at;
}

bool nl_fact_is_term(const char *text, size_t len) {
    return len > 0 && text[0] == '.' && find_operator(text, len) < len;
}

static bool text_equals(const char *word, const char *text, size_t len) {
    return word != NULL && strlen(word) == len && memcmp(word, text, len) == 0;
}

static bool has_wildcard(const char *text) {
    return strpbrk(text, "*?") != NULL;
}

static bool has_unit(const char *text) {
    return strpbrk(text, LETTERS) != NULL;
}

// Returns what is wrong with the operator or the value, or NULL.
static const char *parse_value(struct nl_fact_term *term) {
    bool equal = term->accepts == NL_FACT_EQUAL;
    switch (term->fact) {
        case OS:
        case ARCH:
            return equal ? NULL : "can only be compared with =";
        case OS_VERSION:
        case KERNEL:
        case VERSION:
        case SUPERVISOR_VERSION:
            if (has_wildcard(term->text)) {
                return equal ? NULL : "can have a wildcard only after =";
            }
            return strspn(term->text, DIGITS LETTERS) > 0 ? NULL : "needs a version";
        case CPUS:
            return nl_parse_u64(term->text, &term->number) == NL_OK ? NULL : "needs a whole number";
        case MEMORY:
            if (!has_unit(term->text) || nl_parse_size(term->text, &term->number) != NL_OK) {
                return "needs a size with a unit";
            }
            return equal ? "needs < or >, because a host reports less than its installed memory"
                         : NULL;
        default:
            if (!has_unit(term->text) || nl_parse_duration_ms(term->text, &term->number) != NL_OK) {
                return "needs a duration with a unit";
            }
            return equal ? "needs < or >" : NULL;
    }
}

// Parses the operator at the start of `text` and the value after it. Returns an error text or NULL.
static const char *parse_comparison(const char *text, size_t len, struct nl_fact_term *term) {
    size_t at = count_leading_chars(text, len, "=<>!");
    for (unsigned i = 0; i < sizeof OPERATORS / sizeof *OPERATORS; i++) {
        term->accepts = text_equals(OPERATORS[i], text, at) ? i : term->accepts;
    }
    if (term->accepts == 0) {
        return text_equals("!=", text, at)
                   ? "has no operator !=; to exclude agents, put ! before the term"
                   : "needs one of the operators =, <, <=, > and >=";
    }
    at += count_leading_chars(text + at, len - at, " ");
    if (at == len || len - at > NL_FACT_TEXT_MAX) {
        return "needs a value of 1 to 64 characters";
    }
    memcpy(term->text, text + at, len - at);
    return parse_value(term);
}

int nl_fact_parse(const char *text, size_t len, struct nl_fact_term *ret, char *error,
                  size_t error_size) {
    size_t at = find_operator(text, len), name_end = at;
    while (name_end > 1 && text[name_end - 1] == ' ') {
        name_end--;
    }
    *ret = (struct nl_fact_term){0};
    while (ret->fact < N_FACTS && !text_equals(FACTS[ret->fact].name, text + 1, name_end - 1)) {
        ret->fact++;
    }
    if (ret->fact == N_FACTS) {
        snprintf(error, error_size,
                 "unknown host fact; valid facts are .os, .os_version, .kernel, .arch, .cpus, "
                 ".memory, .uptime, .version, .supervisor_version, .state and .offline");
        return NL_EINVAL;
    }
    const char *problem = parse_comparison(text + at, len - at, ret), *name = FACTS[ret->fact].name;
    if (problem != NULL) {
        snprintf(error, error_size, ".%s %s; example: .%s%s", name, problem, name,
                 FACTS[ret->fact].example);
    }
    return problem == NULL ? NL_OK : NL_EINVAL;
}

void nl_fact_format(const struct nl_fact_term *term, char *out, size_t size) {
    snprintf(out, size, ".%s%s%s", FACTS[term->fact].name, OPERATORS[term->accepts], term->text);
}

// ---- matching --------------------------------------------------------------

static int to_ascii_lower(char c) {
    return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : (unsigned char)c;
}

// Matches `text` against a pattern with * and ?, ignoring case. Only the last * is ever retried, so
// the time is bounded by the product of the two lengths.
static bool matches_glob(const char *pattern, const char *text) {
    const char *after_star = NULL, *retry = NULL;
    while (*text != '\0') {
        if (*pattern == '*') {
            after_star = ++pattern;
            retry = text;
        } else if (*pattern == '?' || to_ascii_lower(*pattern) == to_ascii_lower(*text)) {
            pattern++;
            text++;
        } else if (after_star != NULL) {
            pattern = after_star;
            text = ++retry;
        } else {
            return false;
        }
    }
    return pattern[strspn(pattern, "*")] == '\0';
}

// One part of a version: a run of digits without leading zeros, or a run of letters. Parts past the
// end of a version count as the number 0.
struct part {
    const char *text;
    size_t len;
    bool is_number;
};

static struct part next_version_part(const char **at) {
    *at += strcspn(*at, DIGITS LETTERS);
    struct part part = {.is_number = strspn(*at, LETTERS) == 0};
    part.text = *at + strspn(*at, "0");
    part.len = strspn(part.text, part.is_number ? DIGITS : LETTERS);
    *at = part.text + part.len;
    return part;
}

static int compare_version_parts(struct part a, struct part b) {
    if (a.is_number != b.is_number) {
        return a.is_number ? 1 : -1;
    }
    int by_length = (a.len > b.len) - (a.len < b.len), order = a.is_number ? by_length : 0;
    for (size_t i = 0; order == 0 && i < a.len && i < b.len; i++) {
        order = to_ascii_lower(a.text[i]) - to_ascii_lower(b.text[i]);
    }
    return order != 0 ? order : by_length;
}

// Compares only as many parts as `wanted` has, so that 6.1.55 equals 6.1, and 6.10 does not.
static int compare_versions(const char *version, const char *wanted) {
    int order = 0;
    while (order == 0 && strpbrk(wanted, DIGITS LETTERS) != NULL) {
        struct part part = next_version_part(&version);
        order = compare_version_parts(part, next_version_part(&wanted));
    }
    return order;
}

static bool operator_accepts(const struct nl_fact_term *term, int order) {
    unsigned found = order < 0 ? NL_FACT_LESS : order > 0 ? NL_FACT_GREATER : NL_FACT_EQUAL;
    return (term->accepts & found) != 0;
}

static bool version_matches(const struct nl_fact_term *term, const char *version) {
    if (has_wildcard(term->text)) {
        return version[0] != '\0' && matches_glob(term->text, version);
    }
    return strpbrk(version, DIGITS LETTERS) != NULL &&
           operator_accepts(term, compare_versions(version, term->text));
}

// Debian, Docker and Go have their own names for the two common architectures.
static bool arch_matches(const struct nl_fact_term *term, const char *arch) {
    const char *alias = strcmp(arch, "x86_64") == 0    ? "amd64"
                        : strcmp(arch, "aarch64") == 0 ? "arm64"
                                                       : arch;
    return arch[0] != '\0' && (matches_glob(term->text, arch) ||
                               (!has_wildcard(term->text) && matches_glob(term->text, alias)));
}

static bool number_matches(const struct nl_fact_term *term, uint64_t number) {
    return operator_accepts(term, (number > term->number) - (number < term->number));
}

bool nl_fact_is_known(const struct nl_fact_term *term, const struct nl_selector_agent *agent) {
    if (term->fact == VERSION) {
        return agent->version != NULL && agent->version[0] != '\0';
    }
    return agent->facts != NULL &&
           (term->fact != SUPERVISOR_VERSION || agent->facts->supervisor_version[0] != '\0');
}

bool nl_fact_matches(const struct nl_fact_term *term, const struct nl_selector_agent *agent) {
    const Nodelink__V1__HostFacts *facts = agent->facts;
    uint64_t now_ms = agent->now_ms;
    switch (term->fact) {
        case VERSION:
            return version_matches(term, agent->version);
        case SUPERVISOR_VERSION:
            return version_matches(term, facts->supervisor_version);
        case OS:
            return facts->os[0] != '\0' && matches_glob(term->text, facts->os);
        case OS_VERSION:
            return version_matches(term, facts->os_version);
        case KERNEL:
            return version_matches(term, facts->kernel);
        case ARCH:
            return arch_matches(term, facts->arch);
        case CPUS:
            return facts->cpus != 0 && number_matches(term, facts->cpus);
        case MEMORY:
            return facts->memory_bytes != 0 && number_matches(term, facts->memory_bytes);
        default:
            return facts->boot_ms != 0 &&
                   number_matches(term, now_ms > facts->boot_ms ? now_ms - facts->boot_ms : 0);
    }
}
