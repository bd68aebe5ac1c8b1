#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/textfile.h"
#include "common/contexts/conf.h"
#include "common/contexts/contexts.h"

enum { CONF_MAX = 1 << 20 };

static const char *const FILES[] = {"cluster.conf", "ca.pem", "token", NULL};

static int write_file(const char *dir, const char *name, const char *text) {
    char *path = NULL;
    int rv = asprintf(&path, "%s/%s", dir, name) >= 0
                 ? nl_fs_write_atomic(path, text, strlen(text), 0600)
                 : NL_ENOMEM;
    free(path);
    return rv;
}

static int fill(const char *dir, const struct nl_context_new *known) {
    char *text = NULL;
    int n = asprintf(&text,
                     "# nodelink --cluster %s; docs/guides/client.md explains it. Files are in "
                     "this folder.\n"
                     "addresses = %s\n"
                     "ca-file = ca.pem\n"
                     "token-file = token\n",
                     known->name, known->addresses);
    int rv = n >= 0 ? write_file(dir, "cluster.conf", text) : NL_ENOMEM;
    free(n >= 0 ? text : NULL);
    rv = rv == NL_OK ? write_file(dir, "ca.pem", known->ca) : rv;
    return rv == NL_OK ? write_file(dir, "token", known->token) : rv;
}

static void remove_all(const char *dir) {
    char *path = NULL;
    for (const char *const *name = FILES; *name != NULL; name++) {
        if (asprintf(&path, "%s/%s", dir, *name) >= 0) {
            unlink(path);
            free(path);
        }
    }
    rmdir(dir);
}

// Its token tells a cluster of `init` from any other one.
static bool is_same(const struct nl_context_new *known) {
    struct nl_context there;
    char error[512], *token = NULL;
    bool same = nl_context_read(known->name, &there, error, sizeof error) == NL_OK &&
                there.token_file != NULL &&
                nl_textfile_read_token(there.token_file, &token) == NL_OK &&
                strcmp(token, known->token) == 0;
    if (token != NULL) {
        explicit_bzero(token, strlen(token));
    }
    free(token);
    nl_context_close(&there);
    return same;
}

// Under another name first: a rename doesn't replace a folder that holds something.
static int make(const char *clusters, const char *dir, const struct nl_context_new *known) {
    char *begun = NULL;
    int rv = nl_fs_mkdirs(clusters, 0700);
    if (rv != NL_OK || asprintf(&begun, "%s/.new.XXXXXX", clusters) < 0) {
        return rv != NL_OK ? rv : NL_ENOMEM;
    }
    if (mkdtemp(begun) == NULL) {
        rv = nl_err_from_errno(errno);
        free(begun);
        return rv;
    }
    rv = fill(begun, known);
    if (rv == NL_OK && rename(begun, dir) != 0) {
        bool taken = errno == EEXIST || errno == ENOTEMPTY || errno == ENOTDIR;
        rv = !taken ? nl_err_from_errno(errno) : is_same(known) ? NL_EEXIST : NL_EBUSY;
    }
    if (rv != NL_OK) {
        remove_all(begun);
    }
    free(begun);
    return rv == NL_OK ? nl_fs_sync_dir(clusters) : rv;
}

// A file that is there stays: its owner may want no usual cluster.
static int make_usual(const char *home, const char *name) {
    char *path = NULL, *text = NULL;
    bool ok = asprintf(&path, "%s/nodelink.conf", home) >= 0 &&
              asprintf(&text, "# The default cluster.\ncluster = %s\n", name) >= 0;
    int rv = !ok                       ? NL_ENOMEM
             : access(path, F_OK) == 0 ? NL_OK
                                       : nl_fs_write_atomic(path, text, strlen(text), 0600);
    free(path);
    free(text);
    return rv;
}

int nl_context_add(const struct nl_context_new *known, char **ret_dir) {
    char *home = nl_contexts_home(), *clusters = NULL;
    int rv = home == NULL ? NL_ENOTFOUND : NL_ENOMEM;
    *ret_dir = NULL;
    if (home != NULL && asprintf(&clusters, "%s/clusters", home) >= 0 &&
        asprintf(ret_dir, "%s/%s", clusters, known->name) >= 0) {
        rv = make(clusters, *ret_dir, known);
        if (rv == NL_OK || rv == NL_EEXIST) {
            int usual = make_usual(home, known->name);
            rv = usual != NL_OK ? usual : rv;
        }
    }
    free(clusters);
    free(home);
    return rv;
}

int nl_context_set_addresses(const struct nl_context *known, const char *addresses) {
    char *path = NULL, *text = NULL, *line = NULL, *changed = NULL;
    size_t len;
    int rv = NL_ENOMEM;
    if (asprintf(&path, "%s/cluster.conf", known->dir) >= 0 &&
        asprintf(&line, "addresses = %s\n", addresses) >= 0) {
        rv = nl_fs_read(path, CONF_MAX, &text, &len);
    }
    if (rv == NL_OK) {
        changed = nl_conf_with(text, line);
        rv = changed != NULL ? write_file(known->dir, "cluster.conf", changed) : NL_ENOMEM;
    }
    free(changed);
    free(text);
    free(line);
    free(path);
    return rv;
}
