#include "common/contexts/contexts.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"

#define KEY(owner, key, type, field, help)                                                     \
    {                                                                                          \
        key, NL_CONFIG_##type, offsetof(owner, field), NULL, NULL, help, 0, 0, 0, true, false, \
            false, false                                                                       \
    }
static const struct nl_config_key CLUSTER[] = {
    KEY(struct nl_context, "addresses", STRING, addresses, "HOST:PORT,..."),
    KEY(struct nl_context, "ca-file", STRING, ca_file, "TLS, verified with these certificates"),
    KEY(struct nl_context, "cert-file", STRING, cert_file, "the client's own certificate"),
    KEY(struct nl_context, "key-file", STRING, key_file, "its key"),
    KEY(struct nl_context, "token-file", STRING, token_file, "the client's token"),
    KEY(struct nl_context, "tls-server-name", STRING, server_name, "the name to verify"),
    KEY(struct nl_context, "proxy", STRING, proxy, "http://[USER@]HOST:PORT"),
    KEY(struct nl_context, "proxy-password-file", STRING, proxy_password_file, "its password"),
    {.key = NULL},
};

struct settings {
    char *cluster;
};
static const struct nl_config_key SETTINGS[] = {
    KEY(struct settings, "cluster", STRING, cluster, "meant when none is named"),
    {.key = NULL},
};

char *nl_contexts_home(void) {
    const char *config = nl_environment("XDG_CONFIG_HOME"), *home = nl_environment("HOME");
    char *path = NULL;
    // The XDG specification requires a relative path to be ignored.
    int n = config != NULL && *config == '/' ? asprintf(&path, "%s/nodelink", config)
            : home != NULL                   ? asprintf(&path, "%s/.config/nodelink", home)
                                             : -1;
    return n >= 0 ? path : NULL;
}

// ---- one context -------------------------------------------------------------

static int resolve_relative_path(const char *dir, char **path) {
    char *whole = NULL;
    if (*path == NULL || **path == '/') {
        return NL_OK;
    }
    if (asprintf(&whole, "%s/%s", dir, *path) < 0) {
        return NL_ENOMEM;
    }
    free(*path);
    *path = whole;
    return NL_OK;
}

static int load_context_file(const char *path, struct nl_context *ret, char *error,
                             size_t error_size) {
    struct nl_config_error why;
    char *argv[] = {NULL};
    int argi = 0;
    if (nl_config_load(CLUSTER, ret, path, 0, argv, &argi, &ret->origins, &why) != NL_OK) {
        snprintf(error, error_size, "%s", why.text);
        return NL_EINVAL;
    }
    if (ret->addresses == NULL) {
        snprintf(error, error_size, "%s: addresses = HOST:PORT,... is missing", path);
        return NL_EINVAL;
    }
    int rv = resolve_relative_path(ret->dir, &ret->ca_file);
    rv = rv == NL_OK ? resolve_relative_path(ret->dir, &ret->cert_file) : rv;
    rv = rv == NL_OK ? resolve_relative_path(ret->dir, &ret->key_file) : rv;
    rv = rv == NL_OK ? resolve_relative_path(ret->dir, &ret->proxy_password_file) : rv;
    return rv == NL_OK ? resolve_relative_path(ret->dir, &ret->token_file) : rv;
}

int nl_context_read(const char *name, struct nl_context *ret, char *error, size_t error_size) {
    char *home = nl_contexts_home(), *path = NULL;
    int rv = NL_ENOTFOUND;
    *ret = (struct nl_context){0};
    snprintf(error, error_size, "no cluster has this name");
    if (home != NULL && nl_text_id_ok(name)) {
        bool ok = asprintf(&ret->dir, "%s/clusters/%s", home, name) >= 0 &&
                  asprintf(&path, "%s/cluster.conf", ret->dir) >= 0;
        rv = !ok                       ? NL_ENOMEM
             : access(path, F_OK) != 0 ? NL_ENOTFOUND
                                       : load_context_file(path, ret, error, error_size);
    }
    if (rv == NL_ENOMEM) {
        snprintf(error, error_size, "out of memory");
    }
    free(path);
    free(home);
    if (rv != NL_OK) {
        nl_context_close(ret);
    }
    return rv;
}

void nl_context_close(struct nl_context *known) {
    nl_config_close(CLUSTER, known);
    nl_config_origins_close(&known->origins);
    free(known->dir);
    *known = (struct nl_context){0};
}

// ---- all contexts --------------------------------------------------------------

static bool is_context_dir(const char *folder, const char *name) {
    char *path = NULL;
    bool is = nl_text_id_ok(name) && asprintf(&path, "%s/%s/cluster.conf", folder, name) >= 0 &&
              access(path, F_OK) == 0;
    free(path);
    return is;
}

int nl_contexts_names(struct nl_config_list *ret) {
    char *home = nl_contexts_home(), *folder = NULL;
    *ret = (struct nl_config_list){0};
    if (home == NULL || asprintf(&folder, "%s/clusters", home) < 0) {
        free(home);
        return home == NULL ? NL_OK : NL_ENOMEM;
    }
    DIR *dir = opendir(folder);
    int rv = dir != NULL || errno == ENOENT ? NL_OK : nl_err_from_errno(errno);
    for (struct dirent *entry; rv == NL_OK && dir != NULL && (entry = readdir(dir)) != NULL;) {
        rv = is_context_dir(folder, entry->d_name) ? nl_config_list_add(ret, strdup(entry->d_name))
                                                   : NL_OK;
    }
    if (dir != NULL) {
        closedir(dir);
    }
    if (ret->count > 1) {
        qsort(ret->items, ret->count, sizeof *ret->items, nl_text_compare);
    }
    free(folder);
    free(home);
    return rv;
}

void nl_contexts_free_names(struct nl_config_list *names) {
    nl_config_list_close(names);
}

int nl_contexts_default(char **ret, char *error, size_t error_size) {
    struct settings settings = {0};
    struct nl_config_error why;
    char *home = nl_contexts_home(), *path = NULL, *argv[] = {NULL};
    int argi = 0, rv = NL_OK;
    *ret = NULL;
    if (home != NULL && asprintf(&path, "%s/nodelink.conf", home) >= 0 && access(path, F_OK) == 0) {
        rv = nl_config_load(SETTINGS, &settings, path, 0, argv, &argi, NULL, &why);
        if (rv != NL_OK) {
            snprintf(error, error_size, "%s", why.text);
        } else {
            *ret = settings.cluster;
            settings.cluster = NULL;
        }
    }
    nl_config_close(SETTINGS, &settings);
    free(path);
    free(home);
    return rv;
}

char *nl_contexts_only(void) {
    struct nl_config_list names = {0};
    char *home = nl_contexts_home(), *path = NULL, *name = NULL;
    if (home != NULL && asprintf(&path, "%s/nodelink.conf", home) >= 0) {
        if (access(path, F_OK) != 0 && nl_contexts_names(&names) == NL_OK && names.count == 1) {
            name = strdup(names.items[0]);
        }
        free(path);
    }
    nl_contexts_free_names(&names);
    free(home);
    return name;
}

bool nl_context_uses_login(const struct nl_context *context) {
    size_t len = context->dir != NULL ? strlen(context->dir) : 0;
    return len > 0 && context->token_file != NULL &&
           strncmp(context->token_file, context->dir, len) == 0 &&
           strcmp(context->token_file + len, "/" NL_CONTEXT_LOGIN_TOKEN) == 0;
}
