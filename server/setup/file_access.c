#include "server/setup/file_access.h"

#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>
#include "common/base/safe_text.h"

enum { GROUPS_MAX = 1024 };

static void warn_for_real_user(const struct nl_settings *s, const char *user) {
    const char *const files[] = {
        s->cluster_secret_file,
        s->tls_ca_file,
        s->tls_cert_file,
        s->tls_key_file,
        s->tls_issuer_cert_file,
        s->tls_issuer_key_file,
        s->http_tls_cert_file,
        s->http_tls_key_file,
        s->jwt_keys_file,
        s->jwt_keys_ca_file,
        s->jwt_web_client_secret_file,
        s->trace_headers_file,
    };
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        if (files[i] != NULL && access(files[i], R_OK) != 0 && errno == EACCES) {
            fprintf(stderr,
                    "nodelinkd: note: %s can't be read by the user %s, who owns the node's data "
                    "directory; change the file's owner (chown), and check its directory\n",
                    nl_safe_path(files[i]).s, user);
        }
    }
}

void nl_warn_of_unreadable_files(const struct nl_settings *settings) {
    struct stat st;
    if (getuid() != 0 || settings->data_dir == NULL || stat(settings->data_dir, &st) != 0 ||
        st.st_uid == 0) {
        return;
    }
    const struct passwd *user = getpwuid(st.st_uid);
    gid_t groups[GROUPS_MAX];
    int n_groups = GROUPS_MAX;
    // access(2) uses the real ids, so the effective ids can remain root's.
    if (user == NULL || getgrouplist(user->pw_name, user->pw_gid, groups, &n_groups) < 0 ||
        setgroups((size_t)n_groups, groups) != 0 || setresgid(user->pw_gid, 0, 0) != 0 ||
        setresuid(user->pw_uid, 0, 0) != 0) {
        return;
    }
    warn_for_real_user(settings, user->pw_name);
}
