#include "agent/files/expand.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/tree/path.h"
#include "common/tree/request.h"

static struct nl_files_failure failure;

const struct nl_files_failure *nl_files_expand_failure(void) {
    return &failure;
}

static bool report_error(const char *operand, const char *problem) {
    snprintf(failure.text, sizeof failure.text, "%.*s: %s", PATH_MAX, operand, problem);
    failure.cause = NL_TREE_CAUSE_OTHER;
    fprintf(stderr, "%s\n", failure.text);
    return false;
}

// ---- home directories ------------------------------------------------------

// Returns the home directory (borrowed) named by the first `len` characters of `operand`, such as
// "~bob". As in a shell, "~" is $HOME.
static const char *find_home(const char *operand, size_t len) {
    char name[256];
    const char *home = len == 1 ? getenv("HOME") : NULL;
    if (home == NULL || *home == '\0') {
        snprintf(name, sizeof name, "%.*s", (int)(len - 1), operand + 1);
        const struct passwd *user = len == 1 ? getpwuid(geteuid()) : getpwnam(name);
        if (user == NULL) {
            report_error(operand,
                         "no such user on this host; write ./~ for a name that starts with ~");
            failure.cause = NL_TREE_CAUSE_NOT_FOUND;
            return NULL;
        }
        home = user->pw_dir;
    }
    if (*home != '/') {
        report_error(operand, "the user has no home directory; use an absolute path");
        return NULL;
    }
    return home;
}

// Joins `directory` and `rest` into a path that the caller frees. With `as_pattern`, glob
// characters in `directory` are escaped.
static char *join_path(const char *directory, const char *rest, bool as_pattern) {
    size_t rest_size = strlen(rest) + 1;
    char *path = malloc(2 * strlen(directory) + rest_size), *at = path;
    if (path == NULL) {
        return NULL;
    }
    for (; *directory != '\0'; directory++) {
        if (as_pattern && nl_tree_path_is_pattern((const char[]){*directory, '\0'})) {
            *at++ = '\\';
        }
        *at++ = *directory;
    }
    memcpy(at, rest, rest_size);
    return path;
}

static bool is_only_slashes(const char *text) {
    return text[strspn(text, "/")] == '\0';
}

bool nl_files_expand_target(const char *operand, const struct nl_files_path_flags *flags,
                            char out[PATH_MAX]) {
    size_t len = flags->expand ? nl_tree_path_home_len(operand) : 0;
    const char *home = len > 0 ? find_home(operand, len) : "";
    if (home == NULL) {
        return false;
    }
    // Append "/." to a bare home directory, so that a missing one is an error. Otherwise the copy
    // would create it or use it as a file name.
    const char *rest = len > 0 && is_only_slashes(operand + len) ? "/." : operand + len;
    return snprintf(out, PATH_MAX, "%s%s", home, rest) < PATH_MAX ||
           report_error(operand, strerror(ENAMETOOLONG));
}

// ---- sources ---------------------------------------------------------------

// Takes ownership of `path`, which is NULL after a failed allocation.
static bool append_path(struct nl_files_paths *paths, const char *operand, char *path) {
    if (path != NULL && paths->n == NL_TREE_REQUEST_NAMES_MAX) {
        free(path);
        return report_error(operand, "too many files match; copy their directory instead");
    }
    if (path != NULL && paths->n == paths->capacity) {
        size_t capacity = 2 * paths->capacity + 16;
        char **items = realloc(paths->items, capacity * sizeof *items);
        if (items != NULL) {
            paths->items = items;
            paths->capacity = capacity;
        }
    }
    if (path == NULL || paths->n == paths->capacity) {
        free(path);
        return report_error(operand, "out of memory");
    }
    paths->items[paths->n++] = path;
    return true;
}

static bool add_glob_matches(struct nl_files_paths *paths, const char *operand, const char *home,
                             const char *rest) {
    glob_t found = {0};
    char *pattern = join_path(home, rest, true);
    int rc = pattern != NULL ? glob(pattern, 0, NULL, &found) : GLOB_NOSPACE;
    bool ok = rc != GLOB_NOSPACE || report_error(operand, "out of memory");
    for (size_t i = 0; ok && rc == 0 && i < found.gl_pathc; i++) {
        const char *match = found.gl_pathv[i];
        // Skip "." and "..", which the pattern ".*" matches unintentionally. A file named "-"
        // becomes "./-", so that it is not taken for standard input.
        if (!nl_tree_path_is_contents(match) || nl_tree_path_is_contents(rest)) {
            ok = append_path(paths, operand,
                             join_path(strcmp(match, "-") == 0 ? "./" : "", match, false));
        }
    }
    globfree(&found);
    free(pattern);
    return ok;
}

// Returns true if the path exists literally. An existing report[1].pdf is then not treated as a
// pattern, even if report1.pdf also exists.
static bool literal_path_exists(const char *home, const char *rest) {
    char *path = join_path(home, rest, false);
    bool found = path != NULL && faccessat(AT_FDCWD, path, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
    free(path);
    return found;
}

static bool add_source(struct nl_files_paths *paths, const char *operand,
                       const struct nl_files_path_flags *flags) {
    size_t len = flags->expand ? nl_tree_path_home_len(operand) : 0, before = paths->n;
    const char *home = len > 0 ? find_home(operand, len) : "", *rest = operand + len;
    if (home == NULL) {
        return false;
    }
    if (len == 1 && is_only_slashes(rest)) {
        rest = "/.";
    } else if (flags->expand && *operand == '\0') {
        rest = ".";
    }
    if (flags->glob && nl_tree_path_is_pattern(rest) && !literal_path_exists(home, rest) &&
        !add_glob_matches(paths, operand, home, rest)) {
        return false;
    }
    return paths->n > before || append_path(paths, operand, join_path(home, rest, false));
}

static bool add_sources(struct nl_files_paths *paths, char *const *operands, size_t n,
                        const struct nl_files_path_flags *flags) {
    for (size_t i = 0; i < n; i++) {
        size_t before = paths->n;
        if (!add_source(paths, operands[i], flags)) {
            return false;
        }
        if (flags->single && paths->n - before > 1) {
            char problem[160];
            snprintf(problem, sizeof problem,
                     "%zu names match, but the target is not a directory; name a directory, or end "
                     "the target with / to create it",
                     paths->n - before);
            return report_error(operands[i], problem);
        }
    }
    return true;
}

bool nl_files_expand_sources(char *const *operands, size_t n,
                             const struct nl_files_path_flags *flags, struct nl_files_paths *ret) {
    *ret = (struct nl_files_paths){0};
    bool ok = add_sources(ret, operands, n, flags);
    if (!ok) {
        nl_files_paths_close(ret);
    }
    return ok;
}

void nl_files_paths_close(struct nl_files_paths *paths) {
    for (size_t i = 0; i < paths->n; i++) {
        free(paths->items[i]);
    }
    free(paths->items);
    *paths = (struct nl_files_paths){0};
}
