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

static int write_context_files(const char *dir, const struct nl_context_new *known) {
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

static void remove_context_files(const char *dir) {
    char *path = NULL;
    for (const char *const *name = FILES; *name != NULL; name++) {
        if (asprintf(&path, "%s/%s", dir, *name) >= 0) {
            unlink(path);
            free(path);
        }
    }
    rmdir(dir);
}

// Compares the tokens to tell whether the existing context belongs to the same cluster.
static bool is_same_cluster(const struct nl_context_new *known) {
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

// Builds the context's folder under a temporary name and renames it. An existing context is never
// overwritten, because a rename cannot replace a non-empty folder.
static int create_context_dir(const char *clusters, const char *dir,
                              const struct nl_context_new *known) {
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
    rv = write_context_files(begun, known);
    if (rv == NL_OK && rename(begun, dir) != 0) {
        bool taken = errno == EEXIST || errno == ENOTEMPTY || errno == ENOTDIR;
        rv = !taken ? nl_err_from_errno(errno) : is_same_cluster(known) ? NL_EEXIST : NL_EBUSY;
    }
    if (rv != NL_OK) {
        remove_context_files(begun);
    }
    free(begun);
    return rv == NL_OK ? nl_fs_sync_dir(clusters) : rv;
}

// Adds or replaces `settings` in a configuration file, and removes the key `unset` unless it is
// NULL. A new file starts with `heading`.
static int update_config_file(const char *dir, const char *name, const char *heading,
                              const char *settings, const char *unset) {
    char *path = NULL, *text = NULL, *kept = NULL, *changed = NULL;
    if (asprintf(&path, "%s/%s", dir, name) < 0) {
        return NL_ENOMEM;
    }
    int rv = nl_textfile_read(path, CONF_MAX, &text);
    if (rv == NL_OK || (rv == NL_ENOTFOUND && heading != NULL)) {
        kept = nl_conf_without(rv == NL_OK ? text : heading, unset != NULL ? unset : "");
        changed = kept != NULL ? nl_conf_with(kept, settings) : NULL;
        rv = changed != NULL ? write_file(dir, name, changed) : NL_ENOMEM;
    }
    free(changed);
    free(kept);
    free(text);
    free(path);
    return rv;
}

int nl_contexts_set_default(const char *name) {
    char *home = nl_contexts_home(), *line = NULL;
    int rv = home == NULL ? NL_ENOTFOUND : NL_ENOMEM;
    if (home != NULL && asprintf(&line, "cluster = %s\n", name) >= 0) {
        rv = update_config_file(home, "nodelink.conf", "# The default cluster.\n", line, NULL);
        free(line);
    }
    free(home);
    return rv;
}

// Makes `name` the default cluster by creating nodelink.conf. An existing file is left alone,
// because its owner may want no default cluster.
static int set_default_if_unset(const char *home, const char *name) {
    char *path = NULL;
    if (asprintf(&path, "%s/nodelink.conf", home) < 0) {
        return NL_ENOMEM;
    }
    int rv = access(path, F_OK) == 0 ? NL_OK : nl_contexts_set_default(name);
    free(path);
    return rv;
}

int nl_context_add(const struct nl_context_new *known, char **ret_dir) {
    char *home = nl_contexts_home(), *clusters = NULL;
    int rv = home == NULL ? NL_ENOTFOUND : NL_ENOMEM;
    *ret_dir = NULL;
    if (home != NULL && asprintf(&clusters, "%s/clusters", home) >= 0 &&
        asprintf(ret_dir, "%s/%s", clusters, known->name) >= 0) {
        rv = create_context_dir(clusters, *ret_dir, known);
        if (rv == NL_OK || rv == NL_EEXIST) {
            int usual = set_default_if_unset(home, known->name);
            rv = usual != NL_OK ? usual : rv;
        }
    }
    free(clusters);
    free(home);
    return rv;
}

int nl_context_set_addresses(const struct nl_context *known, const char *addresses) {
    char *line = NULL;
    if (asprintf(&line, "addresses = %s\n", addresses) < 0) {
        return NL_ENOMEM;
    }
    int rv = update_config_file(known->dir, "cluster.conf", NULL, line, NULL);
    free(line);
    return rv;
}

// cluster.conf is written last, because it makes the folder a context.
static int write_login_files(const char *dir, const struct nl_context_login *login) {
    int rv = nl_fs_mkdirs(dir, 0700);
    rv = rv == NL_OK && login->ca != NULL ? write_file(dir, "ca.pem", login->ca) : rv;
    rv = rv == NL_OK ? write_file(dir, NL_CONTEXT_LOGIN_TOKEN, login->token) : rv;
    return rv == NL_OK ? update_config_file(dir, "cluster.conf", "# Written by nodelink login.\n",
                                            login->settings, login->unset)
                       : rv;
}

int nl_context_save_login(const struct nl_context_login *login) {
    char *home = nl_contexts_home(), *only = nl_contexts_only(), *dir = NULL;
    int rv = home == NULL ? NL_ENOTFOUND : NL_ENOMEM;
    if (home != NULL && asprintf(&dir, "%s/clusters/%s", home, login->name) >= 0) {
        rv = write_login_files(dir, login);
        // If no default cluster is configured, make the new context the default. But if there was
        // exactly one context before, that one served as the default so far and stays the default.
        rv = rv == NL_OK ? set_default_if_unset(home, only != NULL ? only : login->name) : rv;
        free(dir);
    }
    free(only);
    free(home);
    return rv;
}
