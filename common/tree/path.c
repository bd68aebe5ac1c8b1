#include "common/tree/path.h"

#include <stdio.h>
#include <string.h>

#include "common/base/text.h"

size_t nl_tree_path_home_len(const char *path) {
    return path[0] == '~' ? strcspn(path, "/") : 0;
}

bool nl_tree_path_is_contents(const char *path) {
    size_t len;
    const char *last = nl_text_last_component(path, &len);
    return (len == 1 || len == 2) && strncmp(last, "..", len) == 0;
}

bool nl_tree_path_ends_with_slash(const char *path) {
    return path[0] != '\0' && path[strlen(path) - 1] == '/';
}

bool nl_tree_path_is_pattern(const char *path) {
    return strpbrk(path, "*?[\\") != NULL;
}

bool nl_tree_path_needs_expansion(const char *path) {
    return path[0] == '\0' || path[0] == '~' || nl_tree_path_is_contents(path);
}

void nl_tree_path_name(const char *path, char *out, size_t size) {
    size_t len;
    const char *last = nl_text_last_component(path, &len);
    const char *fixed = nl_tree_path_is_contents(path) ? NL_TREE_CONTENTS
                        : strcmp(path, "-") == 0       ? "stdin"
                        : len == 0                     ? "root"
                                                       : NULL;
    if (fixed != NULL) {
        snprintf(out, size, "%s", fixed);
    } else {
        snprintf(out, size, "%.*s", (int)(len < size ? len : size), last);
    }
}

void nl_tree_path_trim(char *path) {
    size_t len;
    size_t start = (size_t)(nl_text_last_component(path, &len) - path);
    bool becomes_stdin = start == 0 && len == 1 && path[0] == '-';
    if (len > 0 && !becomes_stdin && !nl_tree_path_is_pattern(path)) {
        path[start + len] = '\0';
    }
}
