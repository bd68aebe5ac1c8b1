// Chooses and writes the context (a named cluster) in which `nodelink login` saves its token.
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"
#include "common/net/firewall.h"
#include "common/proto/incarnation.h"
#include "common/tls/generate.h"
#include "tools/core/target.h"
#include "tools/login/login.h"

enum { CA_BYTES_MAX = 1 << 20 };

static const char OTHER_NAME[] = "repeat the command with --as NAME to save it under another name";

// ---- choosing it ---------------------------------------------------------------

// Returns true if the context that will receive the token is also the one from which the connection
// settings were loaded.
static bool is_source_context(const struct nl_login *login) {
    const char *source = nl_target_cluster_name(login->cli);
    return source != NULL && strcmp(source, login->name) == 0;
}

static bool context_trusts_ca(const struct nl_context *context, const char *ca) {
    char *text = NULL;
    size_t len;
    bool trusted = context->ca_file != NULL && ca != NULL &&
                   nl_fs_read(context->ca_file, CA_BYTES_MAX, &text, &len) == NL_OK &&
                   strstr(text, ca) != NULL;
    free(text);
    return trusted;
}

// Returns true if the context trusts CAs of this host for one name. Those CAs also sign for
// strangers, so they do not identify a cluster.
static bool uses_public_certificate(const struct nl_context *context) {
    return context->server_name != NULL && strcmp(context->server_name, NL_TLS_ANY_NODE) != 0 &&
           context->ca_file != NULL &&
           strncmp(context->ca_file, context->dir, strlen(context->dir)) != 0;
}

// Returns true if the login reached the cluster that the existing context describes. A login
// command from an untrusted source must not redirect that context to other nodes.
static bool is_same_cluster(const struct nl_login *login) {
    const struct nl_context *context = &login->context;
    bool same_nodes = nl_target_belongs_to(&login->cli->target, context);
    bool tls = login->ca != NULL || login->pin.system_ca_file != NULL;
    return (same_nodes && (tls || context->ca_file == NULL)) ||
           (!uses_public_certificate(context) && context_trusts_ca(context, login->ca));
}

static int check_existing_context(const struct nl_login *login) {
    const struct nl_context *context = &login->context;
    if (!is_same_cluster(login)) {
        return nl_login_fail(login->cli, "ALREADY_EXISTS", OTHER_NAME,
                             "the name %s already refers to another cluster on this machine (%s)",
                             login->name, context->dir);
    }
    if (context->token_file != NULL && !nl_context_uses_login(context) &&
        access(context->token_file, F_OK) == 0) {
        return nl_login_fail(login->cli, "ALREADY_EXISTS", OTHER_NAME,
                             "cluster %s is already configured with the token in %s", login->name,
                             context->token_file);
    }
    return NL_EXIT_OK;
}

static int check_writable(const struct nl_login *login) {
    char *home = nl_contexts_home(), *clusters = NULL;
    if (home == NULL || asprintf(&clusters, "%s/clusters", home) < 0) {
        free(home);
        return nl_login_fail(login->cli, "IO", "set HOME or XDG_CONFIG_HOME",
                             "there is no home directory in which to save the token");
    }
    const char *dir = login->context.dir != NULL ? login->context.dir : clusters;
    int rv = nl_fs_mkdirs(dir, 0700);
    rv = rv == NL_OK && access(dir, W_OK) != 0 ? nl_err_from_errno(errno) : rv;
    int rc = rv == NL_OK ? NL_EXIT_OK
                         : nl_login_fail(login->cli, "IO", NULL, "can't write to %s: %s", dir,
                                         nl_strerror(rv));
    free(clusters);
    free(home);
    return rc;
}

int nl_login_choose_context(struct nl_login *login, const char *cluster) {
    const char *source = nl_target_cluster_name(login->cli), *as = login->options->as;
    const char *name = as != NULL ? as : source != NULL ? source : cluster;
    char error[600];
    if (!nl_text_id_ok(name)) {
        return nl_cli_usage(login->cli,
                            "'%s' is not a valid name for a cluster; choose one with --as NAME, "
                            "using only letters, digits, '.', '_', ':' and '-'",
                            name);
    }
    if ((login->name = strdup(name)) == NULL) {
        return nl_login_fail(login->cli, "INTERNAL", NULL, "out of memory");
    }
    int rv = nl_context_read(name, &login->context, error, sizeof error);
    int rc = rv == NL_OK          ? check_existing_context(login)
             : rv == NL_ENOTFOUND ? NL_EXIT_OK
                                  : nl_cli_usage(login->cli, "%s", error);
    return rc == NL_EXIT_OK ? check_writable(login) : rc;
}

// ---- writing it ----------------------------------------------------------------

// Returns true if the address is not yet listed and is safe to save. It comes from the network, so
// it must not contain characters that are syntax in the context file.
static bool is_new_address(const struct nl_client_target *target, const char *address) {
    for (size_t i = 0; i < target->n_addresses; i++) {
        if (strcmp(target->addresses[i], address) == 0) {
            return false;
        }
    }
    return *address != '\0' && strpbrk(address, " \t\r\n,#\"'") == NULL;
}

static void print_addresses(FILE *out, const struct nl_login *login,
                            const Nodelink__V1__LoginReply *reply) {
    const struct nl_client_target *target = &login->cli->target;
    // The nodes do not have the proxy's public certificate.
    bool uses_nodes = login->pin.system_ca_file == NULL &&
                      !nl_firewall_hides_nodes(target->addresses, target->n_addresses,
                                               reply->servers, reply->n_servers);
    for (size_t i = 0; i < target->n_addresses; i++) {
        fprintf(out, "%s%s", i == 0 ? "addresses = " : ", ", target->addresses[i]);
    }
    for (size_t i = 0; uses_nodes && i < reply->n_servers; i++) {
        if (is_new_address(target, reply->servers[i])) {
            fprintf(out, ", %s", reply->servers[i]);
        }
    }
    fputc('\n', out);
}

// Writes a setting with an absolute path. Key and password files are referenced, not copied.
static void print_path(FILE *out, const char *key, const char *path) {
    char *cwd = path != NULL && *path != '/' ? getcwd(NULL, 0) : NULL;
    if (path != NULL) {
        fprintf(out, "%s = %s%s%s\n", key, cwd != NULL ? cwd : "", cwd != NULL ? "/" : "", path);
    }
    free(cwd);
}

static void print_connection(FILE *out, const struct nl_login *login,
                             const Nodelink__V1__LoginReply *reply) {
    const struct nl_client_target *target = &login->cli->target;
    const struct nl_target_proxy proxy = nl_target_proxy(login->cli);
    print_addresses(out, login, reply);
    print_path(out, "cert-file", target->tls.cert_file);
    print_path(out, "key-file", target->tls.key_file);
    if (proxy.url != NULL) {
        fprintf(out, "proxy = %s\n", proxy.url);
        print_path(out, "proxy-password-file", proxy.password_file);
    }
}

// A new CA may belong to a rebuilt cluster, whose incarnations start again.
static void forget_incarnations(const struct nl_context *context) {
    char *path = NULL;
    if (context->dir != NULL && asprintf(&path, "%s/" NL_INCARNATION_FILE, context->dir) >= 0) {
        unlink(path);
        free(path);
    }
}

int nl_login_save(const struct nl_login *login, const Nodelink__V1__LoginReply *reply,
                  const char *token) {
    const struct nl_rpc_tls *tls = &login->cli->target.tls;
    bool writes_ca = login->ca != NULL && !context_trusts_ca(&login->context, login->ca);
    char *settings = NULL;
    size_t len;
    FILE *out = open_memstream(&settings, &len);
    int rv = NL_ENOMEM;
    if (out != NULL) {
        if (!is_source_context(login)) {
            print_connection(out, login, reply);
        }
        fputs(writes_ca ? "ca-file = ca.pem\n" : "", out);
        print_path(out, "ca-file", login->pin.system_ca_file);
        if (tls->server_name != NULL) {
            fprintf(out, "tls-server-name = %s\n", tls->server_name);
        }
        fputs("token-file = " NL_CONTEXT_LOGIN_TOKEN "\n", out);
    }
    if (out != NULL && fclose(out) == 0) {
        const char *unset = login->pin.keeps_name ? "tls-server-name" : NULL;
        rv = nl_context_save_login(&(struct nl_context_login){.name = login->name,
                                                              .unset = unset,
                                                              .settings = settings,
                                                              .ca = writes_ca ? login->ca : NULL,
                                                              .token = token});
    }
    if (rv == NL_OK && writes_ca) {
        forget_incarnations(&login->context);
    }
    free(settings);
    return rv == NL_OK ? NL_EXIT_OK
                       : nl_login_fail(login->cli, "IO", "fix that, and repeat the same command",
                                       "can't save cluster %s in your configuration: %s",
                                       login->name, nl_strerror(rv));
}
