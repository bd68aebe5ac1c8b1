#include "common/tree/attributes.h"

#include <grp.h>
#include <pwd.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/value.h"

enum { MODE_MAX = 07777 };

bool nl_tree_parse_mode(const char *text, mode_t *ret) {
    bool ok = *text != '\0' && text[strspn(text, "01234567")] == '\0';
    unsigned long mode = ok ? strtoul(text, NULL, 8) : 0;
    *ret = (mode_t)mode;
    return ok && mode <= MODE_MAX;
}

// Parses a numeric user or group id. Rejects UINT32_MAX, which the kernel treats as "no id".
static bool parse_numeric_id(const char *text, uint32_t *ret) {
    uint64_t number = 0;
    bool ok = nl_parse_u64(text, &number) == NL_OK && number < UINT32_MAX;
    *ret = ok ? (uint32_t)number : *ret;
    return ok;
}

static bool parse_user(const char *name, uid_t *ret) {
    const struct passwd *user = getpwnam(name);
    if (user != NULL) {
        *ret = user->pw_uid;
    }
    return user != NULL || parse_numeric_id(name, ret);
}

static bool parse_group(const char *name, gid_t *ret) {
    const struct group *group = getgrnam(name);
    if (group != NULL) {
        *ret = group->gr_gid;
    }
    return group != NULL || parse_numeric_id(name, ret);
}

bool nl_tree_parse_owner(const char *text, uid_t *ret_uid, gid_t *ret_gid) {
    const char *colon = strchr(text, ':');
    char *user = colon != NULL ? strndup(text, (size_t)(colon - text)) : strdup(text);
    bool ok = user != NULL && (*user == '\0' || parse_user(user, ret_uid)) &&
              (colon == NULL || colon[1] == '\0' || parse_group(colon + 1, ret_gid));
    free(user);
    return ok;
}
