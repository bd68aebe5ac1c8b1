#include "tools/docker/env.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"

enum { FILE_BYTES_MAX = 1 << 20 };

// Takes ownership of `entry`, which is NULL after a failed allocation.
static int add_env_entry(struct nl_docker_env *env, char *entry) {
    char **items = entry != NULL ? realloc(env->items, (env->count + 1) * sizeof *items) : NULL;
    if (items == NULL) {
        free(entry);
        return NL_ENOMEM;
    }
    items[env->count++] = entry;
    env->items = items;
    return NL_OK;
}

// Returns KEY=VALUE with the value from this process's environment, or only KEY if it is unset.
static char *entry_from_environment(const char *key) {
    const char *value = getenv(key);
    char *entry = NULL;
    if (value == NULL) {
        return strdup(key);
    }
    return asprintf(&entry, "%s=%s", key, value) < 0 ? NULL : entry;
}

// Adds one line of an --env-file. Returns NULL or an error message. Values are literal, including
// quotes and spaces. A KEY without a value in the line or in the environment is omitted.
static const char *add_env_line(struct nl_docker_env *env, const char *line) {
    line += strspn(line, " \t\v\f\r");
    size_t key = strcspn(line, "=");
    if (*line == '\0' || *line == '#') {
        return NULL;
    }
    if (key == 0) {
        return "has no name before the =";
    }
    if (strcspn(line, " \t\v\f\r") < key) {
        return "has whitespace in its name";
    }
    if (!nl_text_utf8_ok(line, strlen(line))) {
        return "is not valid UTF-8";
    }
    if (line[key] == '\0' && getenv(line) == NULL) {
        return NULL;
    }
    char *entry = line[key] == '\0' ? entry_from_environment(line) : strdup(line);
    return add_env_entry(env, entry) == NL_OK ? NULL : "does not fit into memory";
}

static int parse_env_text(const struct nl_cli *cli, const char *path, char *text, size_t len,
                          struct nl_docker_env *env) {
    unsigned number = 1;
    char *line = strncmp(text, "\xef\xbb\xbf", 3) == 0 ? text + 3 : text;
    if (memchr(text, '\0', len) != NULL) {
        return nl_cli_usage(cli, "--env-file %s is not valid UTF-8; save it as UTF-8", path);
    }
    for (; line != NULL; number++) {
        char *next = strchr(line, '\n');
        if (next != NULL) {
            next[next > line && next[-1] == '\r' ? -1 : 0] = '\0';
            next++;
        }
        const char *problem = add_env_line(env, line);
        if (problem != NULL) {  // do not print the line, which may be a secret
            return nl_cli_usage(cli, "--env-file %s: line %u %s", path, number, problem);
        }
        line = next;
    }
    return NL_EXIT_OK;
}

static int read_env_file(const struct nl_cli *cli, const char *path, struct nl_docker_env *env) {
    char *text = NULL;
    size_t len = 0;
    int rv = nl_fs_read(path, FILE_BYTES_MAX, &text, &len);
    if (rv != NL_OK) {
        return nl_cli_usage(cli, "--env-file %s: %s", path,
                            rv == NL_ETOOBIG ? "larger than 1 MiB" : nl_strerror(rv));
    }
    rv = parse_env_text(cli, path, text, len, env);
    explicit_bzero(text, len);
    free(text);
    return rv;
}

int nl_docker_env_make(const struct nl_cli *cli, const struct nl_arg_list *files,
                       const struct nl_arg_list *given, struct nl_docker_env *ret) {
    int rc = NL_EXIT_OK;
    *ret = (struct nl_docker_env){0};
    for (size_t i = 0; rc == NL_EXIT_OK && i < files->count; i++) {
        rc = read_env_file(cli, files->items[i], ret);
    }
    for (size_t i = 0; rc == NL_EXIT_OK && i < given->count; i++) {
        const char *text = given->items[i];
        char *entry = strchr(text, '=') != NULL ? strdup(text) : entry_from_environment(text);
        rc = add_env_entry(ret, entry) == NL_OK ? NL_EXIT_OK : nl_cli_usage(cli, "out of memory");
    }
    return rc;
}

void nl_docker_env_close(struct nl_docker_env *env) {
    for (size_t i = 0; i < env->count; i++) {
        free(env->items[i]);
    }
    free(env->items);
    *env = (struct nl_docker_env){0};
}
