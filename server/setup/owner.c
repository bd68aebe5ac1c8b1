#include "server/setup/owner.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "server/base/settings.h"
#include "server/setup/report.h"

void nl_setup_find_owner(const struct nl_settings *settings, uid_t *ret_uid, gid_t *ret_gid) {
    struct stat st;
    const char *secret = settings->cluster_secret_file;
    *ret_uid = geteuid();
    *ret_gid = getegid();
    if (*ret_uid == 0 && ((stat(settings->data_dir, &st) == 0 && st.st_uid != 0) ||
                          (secret != NULL && stat(secret, &st) == 0))) {
        *ret_uid = st.st_uid;
        *ret_gid = st.st_gid;
    }
}

bool nl_setup_has_node_data(const char *dir) {
    char *path = NULL;
    bool has = asprintf(&path, "%s/identity", dir) < 0 || access(path, F_OK) == 0;
    free(path);
    return has;
}

int nl_setup_give_data_dir(const char *command, const struct nl_settings *settings) {
    const char *dir = settings->data_dir;
    uid_t uid;
    gid_t gid;
    nl_setup_find_owner(settings, &uid, &gid);
    if (geteuid() != 0 || uid == 0 || nl_setup_has_node_data(dir)) {
        return 0;
    }
    int rv = nl_fs_mkdirs_for_service(dir, 0700);
    rv = rv == NL_OK && chown(dir, uid, gid) != 0 ? nl_err_from_errno(errno) : rv;
    return rv == NL_OK
               ? 0
               : nl_setup_fail(command, 1, "%s: can't be created: %s", dir, nl_strerror(rv));
}

int nl_setup_become_owner(const char *command, const char *dir) {
    struct stat st;
    if (geteuid() != 0 || stat(dir, &st) != 0 || st.st_uid == 0) {
        return 0;
    }
    return setegid(st.st_gid) == 0 && seteuid(st.st_uid) == 0
               ? 0
               : nl_setup_fail(command, 1, "can't switch to the owner of %s: %s", dir,
                               strerror(errno));
}
