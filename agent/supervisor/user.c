#include "agent/supervisor/user.h"

#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

enum { TEXT_SIZE = 4096, TEXT_SIZE_MAX = 1024 * 1024, GROUPS = 64, GROUPS_MAX = 65536 };

void nl_task_user_free(struct nl_task_user *user) {
    if (user != NULL) {
        free(user->groups);
        free(user->name);
        free(user->home);
        free(user->shell);
        free(user);
    }
}

// Looks up a passwd entry, whose strings are stored in *text (owned). Returns 0 or an errno. If the
// user does not exist, returns 0 with *ret NULL.
static int read_passwd_entry(const char *name, struct passwd *entry, char **text,
                             struct passwd **ret) {
    int error = ERANGE;
    *text = NULL;
    *ret = NULL;
    for (size_t size = TEXT_SIZE; error == ERANGE && size <= TEXT_SIZE_MAX; size *= 2) {
        char *larger = realloc(*text, size);
        if (larger == NULL) {
            return ENOMEM;
        }
        *text = larger;
        error = getpwnam_r(name, entry, *text, size, ret);
    }
    // Some databases use these errors for a missing entry.
    return error == ENOENT || error == ESRCH ? 0 : error;
}

// Loads the user's groups. If the buffer is too small, retries with the size that getgrouplist
// reports.
static int read_groups(struct nl_task_user *user) {
    int room = GROUPS, n = GROUPS;
    do {
        gid_t *larger = realloc(user->groups, (size_t)n * sizeof *larger);
        if (larger == NULL) {
            return ENOMEM;
        }
        user->groups = larger;
        room = n;
        if (getgrouplist(user->name, user->gid, user->groups, &n) >= 0) {
            user->n_groups = (size_t)n;
            return 0;
        }
        if (n == 0) {
            // Only the statically linked agent reports an error this way; see
            // common/static/accounts.h.
            return errno;
        }
        n = n > room ? n : 2 * room;
    } while (n <= GROUPS_MAX);
    return E2BIG;
}

static int fill_user_from_passwd(const struct passwd *entry, struct nl_task_user *user) {
    user->uid = entry->pw_uid;
    user->gid = entry->pw_gid;
    user->name = strdup(entry->pw_name);
    user->home = strdup(entry->pw_dir[0] != '\0' ? entry->pw_dir : "/");
    user->shell = strdup(entry->pw_shell[0] != '\0' ? entry->pw_shell : "/bin/sh");
    bool whole = user->name != NULL && user->home != NULL && user->shell != NULL;
    return whole ? read_groups(user) : ENOMEM;
}

int nl_task_user_find(const char *name, struct nl_task_user **ret, char reason[256]) {
    struct passwd entry, *found;
    char *text;
    int error = read_passwd_entry(name, &entry, &text, &found);
    struct nl_task_user *user = found != NULL ? calloc(1, sizeof *user) : NULL;
    *ret = NULL;
    if (found != NULL) {
        error = user != NULL ? fill_user_from_passwd(&entry, user) : ENOMEM;
    }
    free(text);
    if (error == 0 && user != NULL) {
        *ret = user;
        return NL_OK;
    }
    nl_task_user_free(user);
    if (error == 0) {
        nl_text_format(
            reason, 256,
            "user '%.100s' is not known on this host: create it there, or choose another one",
            name);
        return NL_ENOTFOUND;
    }
    nl_text_format(reason, 256, "user '%.100s' can't be looked up on this host (getent passwd): %s",
                   name, strerror(error));
    return nl_err_from_errno(error);
}
