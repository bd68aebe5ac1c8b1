#include "common/proto/context_env.h"

#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/shell/quoting.h"

#define NAME_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_abcdefghijklmnopqrstuvwxyz"

typedef Nodelink__V1__TaskSpec Spec;

// The number of different missing variables with a default that one search remembers.
enum { DEFAULTS_MAX = 128 };

void nl_context_name(const char *prefix, const char *key, char out[NL_CONTEXT_NAME_SIZE]) {
    snprintf(out, NL_CONTEXT_NAME_SIZE, "%s%s", prefix, key);
    for (char *c = out; *c != '\0'; c++) {
        if (*c >= 'a' && *c <= 'z') {
            *c = (char)(*c - 'a' + 'A');
        } else if (!nl_text_is_one_of(*c, NAME_CHARACTERS)) {
            *c = '_';
        }
    }
}

bool nl_context_is_parameter(const Spec *spec, size_t i) {
    return spec->job[0] != '\0' &&
           strncmp(spec->env[i], NL_PARAM_PREFIX, strlen(NL_PARAM_PREFIX)) == 0;
}

const char *nl_env_value(char *const *env, size_t n_env, const char *name) {
    size_t len = strlen(name);
    for (size_t i = n_env; i-- > 0;) {
        if (strncmp(env[i], name, len) == 0 && env[i][len] == '=') {
            return env[i] + len + 1;
        }
    }
    return NULL;
}

// ---- uses in a command -------------------------------------------------------

// Returns the text that is being read, or NULL after the last one. With argv, `cmd` does not run.
static const char *current_text(const struct nl_context_use *use) {
    const Spec *spec = use->spec;
    if (spec == NULL || spec->docker != NULL || spec->builtin[0] != '\0') {
        return NULL;
    }
    if (spec->n_argv == 0) {
        return use->word == 0 ? spec->cmd : NULL;
    }
    return use->word < spec->n_argv ? spec->argv[use->word] : NULL;
}

// Returns whether `[ -n "$NAME" ]` or `-z` tests the variable whose name starts at `name`.
static bool is_tested(const char *text, const char *name) {
    static const char *const TESTS[] = {"[ -n \"$", "[ -z \"$", "test -n \"$", "test -z \"$"};
    const char *end = name - (name > text && name[-1] == '{');
    for (size_t i = 0; i < sizeof TESTS / sizeof *TESTS; i++) {
        size_t len = strlen(TESTS[i]);
        if ((size_t)(end - text) >= len && strncmp(end - len, TESTS[i], len) == 0) {
            return true;
        }
    }
    return false;
}

// Describes the use of the name at `start`, and advances over the name.
static void read_use(struct nl_context_use *use, const char *text, const char *start) {
    const char *end = start + strspn(start, NAME_CHARACTERS);
    bool braces = start > text && start[-1] == '{';
    size_t lead = braces ? 2 : 1, before = (size_t)(start - text);
    snprintf(use->name, sizeof use->name, "%.*s", (int)(end - start), start);
    use->expanded = before >= lead && text[before - lead] == '$' &&
                    (before == lead || text[before - lead - 1] != '\\');
    use->has_default =
        braces ? nl_text_is_one_of(end[*end == ':'], "-=?+") : !use->expanded && *end == '=';
    use->has_default = use->has_default || is_tested(text, start);
    use->at = end;
}

static bool is_at_name(const char *text, const char *at) {
    return (nl_text_starts_with(at, NL_LABEL_PREFIX) || nl_text_starts_with(at, NL_PARAM_PREFIX)) &&
           (at == text || !nl_text_is_one_of(at[-1], NAME_CHARACTERS)) &&
           nl_text_is_one_of(at[sizeof NL_LABEL_PREFIX - 1], NAME_CHARACTERS);
}
static_assert(sizeof NL_LABEL_PREFIX == sizeof NL_PARAM_PREFIX, "is_at_name uses one length");

bool nl_context_next_use(struct nl_context_use *use) {
    for (const char *text; (text = current_text(use)) != NULL; use->word++, use->at = NULL) {
        const char *at = use->at != NULL ? use->at : text;
        for (; (at = strstr(at, "NODELINK_")) != NULL; at++) {
            if (!is_at_name(text, at)) {
                continue;
            }
            read_use(use, text, at);
            if (nl_env_value(use->spec->env, use->spec->n_env, use->name) == NULL) {
                return true;
            }
        }
    }
    return false;
}

bool nl_context_is_used(const Spec *spec) {
    struct nl_context_use use = {.spec = spec};
    return nl_context_next_use(&use);
}

static bool is_listed(char (*names)[NL_CONTEXT_NAME_SIZE], size_t n, const char *name) {
    for (size_t i = 0; i < n; i++) {
        if (strcmp(names[i], name) == 0) {
            return true;
        }
    }
    return false;
}

bool nl_context_find_missing(const Spec *spec, const char *prefix, char *const *env, size_t n_env,
                             char out[NL_CONTEXT_NAME_SIZE]) {
    char defaults[DEFAULTS_MAX][NL_CONTEXT_NAME_SIZE];
    size_t n = 0;
    for (struct nl_context_use use = {.spec = spec}; nl_context_next_use(&use);) {
        if (use.has_default && n < DEFAULTS_MAX && !is_listed(defaults, n, use.name)) {
            memcpy(defaults[n++], use.name, sizeof use.name);
        }
    }
    struct nl_shell_uses uses;
    const char *scanned = NULL;
    for (struct nl_context_use use = {.spec = spec}; nl_context_next_use(&use);) {
        if (!use.expanded || use.has_default || !nl_text_starts_with(use.name, prefix) ||
            nl_env_value(env, n_env, use.name) != NULL || is_listed(defaults, n, use.name)) {
            continue;
        }
        if (scanned != current_text(&use)) {
            scanned = current_text(&use);
            nl_shell_find_uses(scanned, &uses);
        }
        if (!nl_shell_is_in_comment(&uses, use.at - 1)) {
            memcpy(out, use.name, sizeof use.name);
            return true;
        }
    }
    return false;
}

size_t nl_context_unquoted_line(const Spec *spec, const char *name) {
    const char *text;
    for (struct nl_context_use use = {.spec = spec}; (text = current_text(&use)) != NULL;
         use.word++) {
        const char *at = nl_shell_find_unquoted(text, name);
        if (at != NULL && nl_env_value(spec->env, spec->n_env, name) == NULL) {
            size_t line = 1;
            for (; text < at; text++) {
                line += *text == '\n';
            }
            return line;
        }
    }
    return 0;
}
