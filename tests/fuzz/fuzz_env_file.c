// The parser of --env-file. A rejected file has an error at the first bad entry. An accepted file
// has valid variables with unique names, which keep their values when they are quoted and reread.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/envfile.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void require(bool condition, const char *text) {
    if (!condition) {
        fprintf(stderr, "check failed: %s\n", text);
        abort();
    }
}

static void check_parses_as(const char *text, const struct nl_envfile *expected, const char *what) {
    struct nl_envfile env = {0};
    struct nl_envfile_error error;
    require(nl_envfile_parse(text, &env, &error) == NL_OK && env.count == expected->count, what);
    for (size_t i = 0; i < env.count; i++) {
        require(strcmp(env.items[i], expected->items[i]) == 0, what);
    }
    nl_envfile_close(&env);
}

static void check_variables(const struct nl_envfile *env) {
    for (size_t i = 0; i < env->count; i++) {
        const char *item = env->items[i];
        size_t name = strcspn(item, "= \t\n\"'$#");
        require(name > 0 && item[name] == '=', "a variable has a plain name");
        require(nl_text_utf8_ok(item, strlen(item)), "a variable is UTF-8");
        for (const char *c = item; *c != '\0'; c++) {
            require((unsigned char)*c >= ' ' || *c == '\t' || *c == '\n', "no control character");
        }
        for (size_t j = 0; j < i; j++) {
            require(strncmp(item, env->items[j], name + 1) != 0, "names are unique");
        }
    }
}

static void check_round_trip(const struct nl_envfile *env, size_t size) {
    char *text = malloc(4 * size + 1), *out = text;
    require(text != NULL, "memory");
    for (size_t i = 0; i < env->count; i++) {
        size_t name = strcspn(env->items[i], "=");
        // Without the space, the name Environment would be rejected as a systemd setting.
        out = stpcpy(mempcpy(out, env->items[i], name), " =\"");
        for (const char *c = env->items[i] + name + 1; *c != '\0'; c++) {
            if (strchr("\"\\$`", *c) != NULL) {
                *out++ = '\\';
            }
            *out++ = *c;
        }
        out = stpcpy(out, "\"\n");
    }
    *out = '\0';
    check_parses_as(text, env, "quoted variables keep their values");
    free(text);
}

static void check_repeated(const char *text, const struct nl_envfile *env) {
    char *twice = NULL;
    require(asprintf(&twice, "%s\n%s", text, text) >= 0, "memory");
    check_parses_as(twice, env, "a repeated file sets the same variables");
    free(twice);
}

static void check_error(char *text, const struct nl_envfile *env,
                        const struct nl_envfile_error *error) {
    char *line = text;
    require(error->line > 0 && error->text[0] != '\0', "an error has a line and a message");
    for (unsigned i = 1; i < error->line; i++) {
        line += strcspn(line, "\n");
        require(*line++ == '\n', "the reported line exists");
    }
    *line = '\0';
    check_parses_as(text, env, "the lines before an error are valid");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct nl_envfile env = {0};
    struct nl_envfile_error error;
    char *text = calloc(1, size + 1);
    require(text != NULL, "memory");
    if (size > 0) {
        memcpy(text, data, size);
    }
    int rv = nl_envfile_parse(text, &env, &error);
    require(rv == NL_OK || rv == NL_EINVAL, "a file is accepted or rejected as invalid");
    check_variables(&env);
    if (rv == NL_OK) {
        check_round_trip(&env, size);
        check_repeated(text, &env);
    } else {
        check_error(text, &env, &error);
    }
    nl_envfile_close(&env);
    free(text);
    return 0;
}
