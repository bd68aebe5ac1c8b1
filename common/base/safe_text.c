#include "common/base/safe_text.h"

#include <errno.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/text.h"

#define HIDDEN_NAME "[name not shown]"
#define HIDDEN_PATH "[path not shown]"
#define SEPARATORS "/.:-_"

// The random part of every token that nodelink creates is a longer word than this.
enum { WORD_LEN_MAX = 20 };

static bool resembles_token(const char *text) {
    while (*text != '\0') {
        size_t len = strcspn(text, SEPARATORS);
        if (len > WORD_LEN_MAX) {
            return true;
        }
        text += len + strspn(text + len, SEPARATORS);
    }
    return false;
}

static bool has_usual_extension(const char *path) {
    static const char *const EXTENSIONS[] = {".pem",    ".crt",  ".cer", ".key", ".token",
                                             ".secret", ".json", ".txt", ".log", ".conf",
                                             ".pid",    ".sock", NULL};
    const char *dot = strrchr(path, '.');
    return dot != NULL && nl_text_is_listed(dot, EXTENSIONS);
}

// Returns the length of the longest leading part of the path that exists, without a final slash.
static size_t existing_len(const char *path) {
    char part[PATH_MAX];
    struct stat st;
    size_t len = 0;
    while (path[len] != '\0') {
        size_t end = len + strspn(path + len, "/");
        end += strcspn(path + end, "/");
        if (end >= sizeof part) {
            break;
        }
        memcpy(part, path, end);
        part[end] = '\0';
        if (lstat(part, &st) != 0) {
            break;
        }
        len = end;
    }
    return len;
}

static struct nl_safe_text describe_path(const char *path, bool is_dir) {
    struct nl_safe_text text;
    int saved_errno = errno;
    size_t len = existing_len(path);
    bool is_path = has_usual_extension(path) || (is_dir && len > 0);
    if (path[len] == '\0' || (is_path && !resembles_token(path + len))) {
        nl_text_format(text.s, sizeof text.s, "%s", path);
    } else {
        nl_text_format(text.s, sizeof text.s, "%.*s%s", (int)len, path,
                       len > 0 ? "/" HIDDEN_NAME : HIDDEN_PATH);
    }
    errno = saved_errno;
    return text;
}

struct nl_safe_text nl_safe_path(const char *path) {
    return describe_path(path, false);
}

struct nl_safe_text nl_safe_dir(const char *path) {
    return describe_path(path, true);
}

const char *nl_safe_host(const char *host) {
    return resembles_token(host) ? HIDDEN_NAME : host;
}
