#include "tools/core/target.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/json/jwt_parts.h"
#include "common/net/dns.h"
#include "common/net/proxy.h"
#include "common/tls/tls_files.h"
#include "common/trace/traceparent.h"
#include "tools/client/github_token.h"
#include "tools/core/env_typos.h"

enum { ERROR_MAX = 768 };

// ---- which cluster -----------------------------------------------------------

int nl_target_unknown_cluster(const struct nl_cli *cli, const char *name, const char *from) {
    char list[ERROR_MAX] = "";
    struct nl_config_list names;
    size_t at = 0;
    (void)nl_contexts_names(&names);
    for (size_t i = 0; i < names.count && at < sizeof list; i++) {
        int n = snprintf(list + at, sizeof list - at, "%s%s", i > 0 ? ", " : "", names.items[i]);
        at += n > 0 ? (size_t)n : 0;
    }
    const char *called = name != NULL ? "is called " : "has this name";
    name = name != NULL ? name : "";
    int rc = names.count > 0
                 ? nl_cli_usage(cli, "%s: no cluster %s%s; the configured clusters are %s", from,
                                called, name, list)
                 : nl_cli_usage(cli,
                                "%s: no cluster %s%s, and none is configured; see nodelink "
                                "cluster list --help",
                                from, called, name);
    nl_contexts_free_names(&names);
    return rc;
}

// Called if there is no default context. Loads the only configured context, or else the settings of
// the node on this machine. The context is skipped if it has its own token and the caller also
// passed one, because the caller's token may be meant for the default address 127.0.0.1:7000.
static void load_fallback_context(struct nl_cli *cli) {
    char error[ERROR_MAX], *name = nl_contexts_only();
    bool has_token = cli->token_file != NULL || nl_environment("NODELINK_TOKEN") != NULL;
    if (name != NULL && nl_context_read(name, &cli->known, error, sizeof error) == NL_OK &&
        has_token && cli->known.token_file != NULL) {
        nl_context_close(&cli->known);
    }
    if (cli->known.addresses == NULL) {
        nl_context_of_local_node(&cli->known);
    }
    free(name);
}

// Loads the default context. It may be missing or broken if node addresses are given.
static int load_default_context(struct nl_cli *cli) {
    char error[ERROR_MAX], *name = NULL;
    int rv = nl_contexts_default(&name, error, sizeof error);
    if (rv == NL_OK && name != NULL) {
        rv = nl_context_read(name, &cli->known, error, sizeof error);
    } else if (rv == NL_OK) {
        load_fallback_context(cli);
    }
    bool given = cli->address_flag != NULL || nl_environment("NODELINK_ADDR") != NULL;
    int rc = rv == NL_OK || given ? NL_EXIT_OK
             : rv == NL_ENOTFOUND ? nl_target_unknown_cluster(cli, NULL, "nodelink.conf: cluster")
                                  : nl_cli_usage(cli, "%s", error);
    free(name);
    return rc;
}

bool nl_target_is_named(const struct nl_cli *cli) {
    return cli->cluster != NULL || cli->address_flag != NULL ||
           nl_environment("NODELINK_CLUSTER") != NULL || nl_environment("NODELINK_ADDR") != NULL;
}

// A script that failed to fill a variable must not continue with another cluster or identity.
static int refuse_if_empty(const struct nl_cli *cli, const char *name, const char *fallback) {
    return getenv(name) != NULL && nl_environment(name) == NULL
               ? nl_cli_usage(cli, "%s is empty; set the variable, or unset it to use %s", name,
                              fallback)
               : NL_EXIT_OK;
}

// Loads the named or default context into cli->known.
static int load_context(struct nl_cli *cli) {
    if (!nl_target_is_named(cli) &&
        (refuse_if_empty(cli, "NODELINK_CLUSTER", "the default cluster") != NL_EXIT_OK ||
         refuse_if_empty(cli, "NODELINK_ADDR", "the default cluster") != NL_EXIT_OK)) {
        return NL_EXIT_USAGE;
    }
    char error[ERROR_MAX];
    const char *name = cli->cluster != NULL ? cli->cluster : nl_environment("NODELINK_CLUSTER");
    if (name == NULL) {
        return load_default_context(cli);
    }
    int rv = nl_context_read(name, &cli->known, error, sizeof error);
    return rv == NL_OK ? NL_EXIT_OK
           : rv == NL_ENOTFOUND
               ? nl_target_unknown_cluster(cli, name,
                                           cli->cluster != NULL ? "--cluster" : "NODELINK_CLUSTER")
               : nl_cli_usage(cli, "%s", error);
}

// Returns where a connection setting came from, for error messages.
static const char *describe_setting(const struct nl_cli *cli, const char *key,
                                    char out[NL_CONFIG_PLACE_SIZE]) {
    return cli->known.dir != NULL ? nl_config_place(&cli->known.origins, key, out)
                                  : "the configuration of the local node";
}

// ---- addresses -----------------------------------------------------------------

static int parse_addresses(const struct nl_cli *cli, const char *list, const char *from,
                           struct nl_client_target *ret) {
    char error[ERROR_MAX];
    return nl_client_parse_addresses(list, ret, error, sizeof error) == NL_OK
               ? NL_EXIT_OK
               : nl_cli_usage(cli, "%s: %s", from, error);
}

// The parser's own message is not used, because it quotes the value.
static int parse_context_addresses(struct nl_cli *cli) {
    char error[ERROR_MAX], place[NL_CONFIG_PLACE_SIZE];
    if (nl_client_parse_addresses(cli->known.addresses, &cli->target, error, sizeof error) ==
        NL_OK) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(cli, "%s: entry %zu is not HOST:PORT",
                        describe_setting(cli, "addresses", place), cli->target.n_addresses + 1);
}

bool nl_target_belongs_to(const struct nl_client_target *target, const struct nl_context *context) {
    struct nl_client_target all = {0};
    char error[ERROR_MAX];
    bool known = nl_client_parse_addresses(context->addresses, &all, error, sizeof error) == NL_OK;
    for (size_t i = 0; known && i < target->n_addresses; i++) {
        known = nl_client_target_has(&all, target->addresses[i]);
    }
    nl_client_target_close(&all);
    return known;
}

// Loads the node addresses. A context's token and CA are used only for its own nodes, unless the
// command line names both the context and the other addresses.
static int load_addresses(struct nl_cli *cli) {
    bool by_flag = cli->address_flag != NULL;
    const char *given = by_flag                ? cli->address_flag
                        : cli->cluster == NULL ? nl_environment("NODELINK_ADDR")
                                               : NULL;
    const char *known = cli->known.addresses;
    cli->one_node = false;
    if (given == NULL && known != NULL) {
        if (cli->known.dir != NULL) {
            nl_member_cache_load(cli->known.dir, &cli->target.learned);
            nl_dns_cache_load(cli->known.dir);
            nl_dns_cache_keep(cli->known.dir);
        }
        return parse_context_addresses(cli);
    }
    if (given == NULL) {
        return parse_addresses(cli, "127.0.0.1:7000", "NODELINK_ADDR", &cli->target);
    }
    int rc = parse_addresses(cli, given, by_flag ? "--addr" : "NODELINK_ADDR", &cli->target);
    cli->one_node = by_flag && cli->target.n_addresses == 1;
    if (rc != NL_EXIT_OK || known == NULL || cli->cluster != NULL ||
        nl_target_belongs_to(&cli->target, &cli->known)) {
        return rc;
    }
    if (!by_flag && nl_environment("NODELINK_CLUSTER") != NULL) {
        return nl_cli_usage(cli,
                            "NODELINK_ADDR names nodes outside the cluster %s that "
                            "NODELINK_CLUSTER selects; unset one of them, or use --cluster",
                            nl_environment("NODELINK_CLUSTER"));
    }
    nl_context_close(&cli->known);
    return NL_EXIT_OK;
}

// ---- token ---------------------------------------------------------------------

enum { TOKEN_MAX = 15000 };  // the nodes' limit; a token must fit in the request headers

static int read_token(struct nl_cli *cli, const char *file) {
    int rc = nl_client_read_token(file, &cli->target.token);
    cli->target.token_file = file;
    if (rc == NL_ENOTFOUND && file == cli->known.token_file && nl_context_uses_login(&cli->known)) {
        return nl_cli_usage(cli, "you are logged out of cluster %s; run nodelink login",
                            nl_target_cluster_name(cli));
    }
    if (rc != NL_OK && file == cli->known.token_file) {
        char place[NL_CONFIG_PLACE_SIZE];
        return nl_cli_usage(cli, "%s: %s: %s", describe_setting(cli, "token-file", place),
                            nl_safe_path(file).s, nl_fs_secret_problem(file, rc));
    }
    return rc == NL_OK
               ? NL_EXIT_OK
               : nl_cli_usage(cli, "token file %s: %s", file, nl_fs_secret_problem(file, rc));
}

// Rejects tokens that gRPC would refuse without naming the cause, such as one with a line break.
static int check_token(const struct nl_cli *cli, const char *from) {
    size_t len = cli->target.token != NULL ? strlen(cli->target.token) : 0;
    if (len > TOKEN_MAX) {
        return nl_cli_usage(cli,
                            "%s: the token has %zu bytes, and the limit is %d; have the identity "
                            "provider leave out claims such as groups and roles",
                            from, len, TOKEN_MAX);
    }
    for (const char *c = cli->target.token; c != NULL && *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            return nl_cli_usage(cli, "%s: the token contains an invalid character (byte 0x%02x)",
                                from, (unsigned)(unsigned char)*c);
        }
    }
    return NL_EXIT_OK;
}

static int request_github_token(struct nl_cli *cli, const char *audience) {
    char why[NL_GITHUB_WHY];
    cli->target.token = nl_github_token(audience, why);
    return cli->target.token != NULL ? NL_EXIT_OK
                                     : nl_cli_usage(cli, NL_GITHUB_AUDIENCE ": %s", why);
}

bool nl_target_is_jwt(const char *token) {
    json_t *claims = token != NULL ? nl_jwt_unverified_claims(token) : NULL;
    bool is_jwt = claims != NULL;
    json_decref(claims);
    return is_jwt;
}

// With --cluster, NODELINK_TOKEN may be meant for another cluster, so the context's token comes
// first. A saved login never replaces a JWT, because it may be that of another CI job.
static bool variable_overrides_context(const struct nl_cli *cli, const char *token) {
    return cli->cluster == NULL || cli->known.token_file == NULL ||
           (nl_context_uses_login(&cli->known) && nl_target_is_jwt(token));
}

// Refuses an empty variable that would otherwise have replaced the saved token.
static int check_token_variables(const struct nl_cli *cli) {
    bool is_overridden = cli->cluster != NULL && !nl_context_uses_login(&cli->known);
    int rc = is_overridden ? NL_EXIT_OK : refuse_if_empty(cli, "NODELINK_TOKEN", "the saved token");
    return rc == NL_EXIT_OK ? refuse_if_empty(cli, NL_GITHUB_AUDIENCE, "the saved token") : rc;
}

static int load_token(struct nl_cli *cli) {
    const char *token = nl_environment("NODELINK_TOKEN");
    const char *audience = nl_environment(NL_GITHUB_AUDIENCE);
    const char *from = NULL;
    int rc = NL_EXIT_OK;
    if (cli->token_file != NULL) {
        from = cli->token_file;
        rc = read_token(cli, from);
    } else if (token != NULL && variable_overrides_context(cli, token)) {
        from = "NODELINK_TOKEN";
        cli->target.token = strdup(token);
    } else if (audience != NULL) {
        from = NL_GITHUB_AUDIENCE;
        rc = request_github_token(cli, audience);
    } else if (cli->known.token_file != NULL) {
        from = cli->known.token_file;
        rc = check_token_variables(cli);
        rc = rc == NL_EXIT_OK ? read_token(cli, from) : rc;
    }
    return rc == NL_EXIT_OK && from != NULL ? check_token(cli, from) : rc;
}

// ---- TLS -----------------------------------------------------------------------

// Checks the TLS files before gRPC uses them, because gRPC reports every problem with them as the
// same error.
static int check_tls(const struct nl_cli *cli, const char *const paths[NL_TLS_FILES],
                     const char *const from[NL_TLS_FILES]) {
    enum nl_tls_file bad = NL_TLS_KEY;
    char text[ERROR_MAX];
    int rv = nl_tls_key_check(paths[NL_TLS_KEY], text, sizeof text);
    if (rv == NL_OK && paths[NL_TLS_CA] != NULL) {
        rv = nl_tls_files_check(paths, &bad, text, sizeof text);
    }
    return rv == NL_OK ? NL_EXIT_OK : nl_cli_usage(cli, "%s: %s", from[bad], text);
}

static int load_tls(struct nl_cli *cli) {
    const char *from[] = {"NODELINK_CACERT", "NODELINK_CLIENT_CERT", "NODELINK_CLIENT_KEY"};
    const char *const known[] = {cli->known.ca_file, cli->known.cert_file, cli->known.key_file};
    static const char *const KEYS[] = {"ca-file", "cert-file", "key-file"};
    char places[NL_TLS_FILES][NL_CONFIG_PLACE_SIZE];
    const char *paths[NL_TLS_FILES];
    for (int i = 0; i < NL_TLS_FILES; i++) {
        paths[i] = cli->cluster == NULL ? nl_environment(from[i]) : NULL;
    }
    bool own_pair = paths[NL_TLS_CERT] == NULL && paths[NL_TLS_KEY] == NULL;
    for (int i = 0; i < NL_TLS_FILES; i++) {
        if (paths[i] == NULL && known[i] != NULL && (i == NL_TLS_CA || own_pair)) {
            paths[i] = known[i];
            from[i] = describe_setting(cli, KEYS[i], places[i]);
        }
    }
    cli->target.tls = (struct nl_rpc_tls){.ca_file = paths[NL_TLS_CA],
                                          .cert_file = paths[NL_TLS_CERT],
                                          .key_file = paths[NL_TLS_KEY]};
    if (paths[NL_TLS_CA] == cli->known.ca_file) {
        cli->target.tls.server_name = cli->known.server_name;
    }
    return check_tls(cli, paths, from);
}

int nl_target_require_tls(const struct nl_cli *cli) {
    for (size_t i = 0; i < cli->target.n_addresses; i++) {
        struct nl_client_error error;
        if (!nl_client_may_contact(&cli->target, cli->target.addresses[i], &error)) {
            nl_cli_error(cli, "USAGE", error.next, "%s", error.text);
            return NL_EXIT_USAGE;
        }
    }
    return NL_EXIT_OK;
}

// ---- proxy ---------------------------------------------------------------------

// Returns the proxy settings. The URL and the password always come from the same source, so that
// the password for a cluster's proxy is never sent to another proxy.
struct nl_target_proxy nl_target_proxy(const struct nl_cli *cli) {
    const char *url = cli->cluster == NULL ? nl_environment("NODELINK_PROXY") : NULL;
    if (url == NULL) {
        return (struct nl_target_proxy){cli->known.proxy, cli->known.proxy_password_file};
    }
    return (struct nl_target_proxy){url, nl_environment("NODELINK_PROXY_PASSWORD_FILE")};
}

static int load_proxy(const struct nl_cli *cli) {
    char error[ERROR_MAX];
    const struct nl_target_proxy proxy = nl_target_proxy(cli);
    if (nl_proxy_use(proxy.url, proxy.password_file, error, sizeof error) == NL_OK) {
        return NL_EXIT_OK;
    }
    if (proxy.url == cli->known.proxy) {
        char place[NL_CONFIG_PLACE_SIZE];
        return nl_cli_usage(cli, "%s: %s", describe_setting(cli, "proxy", place), error);
    }
    return nl_cli_usage(cli, "NODELINK_PROXY: invalid proxy: %s", error);
}

// ---- loading the target --------------------------------------------------------

// Uses NODELINK_REQUEST_ID if a script has set it. Otherwise each invocation gets a random ID.
static void choose_request_id(struct nl_cli *cli) {
    char *id = cli->target.request_id;
    const char *given = nl_environment("NODELINK_REQUEST_ID");
    if (given != NULL && strlen(given) < sizeof cli->target.request_id && nl_text_id_ok(given)) {
        memcpy(id, given, strlen(given) + 1);
    } else {
        uint8_t bytes[8];
        nl_random_bytes(bytes, sizeof bytes);
        nl_hex_encode(bytes, sizeof bytes, id);
    }
}

// A malformed TRACEPARENT is ignored together with TRACESTATE, and the node starts a new trace.
static void choose_trace(struct nl_cli *cli) {
    struct nl_trace trace;
    if (nl_traceparent_parse(getenv("TRACEPARENT"), &trace)) {
        nl_traceparent_format(&trace, cli->target.traceparent);
        nl_tracestate_normalize(getenv("TRACESTATE"), cli->target.tracestate);
    }
}

const char *nl_target_cluster_name(const struct nl_cli *cli) {
    return cli->known.dir != NULL ? strrchr(cli->known.dir, '/') + 1 : NULL;
}

int nl_target_load_connection(struct nl_cli *cli) {
    int rc = load_context(cli);
    rc = rc == NL_EXIT_OK ? load_addresses(cli) : rc;
    rc = rc == NL_EXIT_OK ? load_proxy(cli) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    // Other addresses may be those of a rehearsal restore, which the context must not follow.
    if (cli->known.addresses != NULL && nl_target_belongs_to(&cli->target, &cli->known)) {
        cli->target.context_dir = cli->known.dir;
    }
    choose_request_id(cli);
    choose_trace(cli);
    // Unlike the flag, the variable never turns TLS off, because it also reaches other clusters.
    const char *insecure = nl_environment("NODELINK_INSECURE");
    if (insecure != NULL && nl_parse_bool(insecure, &cli->target.insecure) != NL_OK) {
        return nl_cli_usage(cli, "NODELINK_INSECURE is '%.64s'; set it to true or false", insecure);
    }
    cli->target.insecure = cli->target.insecure || cli->insecure;
    return cli->insecure ? NL_EXIT_OK : load_tls(cli);
}

int nl_target_load(struct nl_cli *cli) {
    int rc = nl_target_load_connection(cli);
    rc = rc == NL_EXIT_OK ? nl_target_require_tls(cli) : rc;
    rc = rc == NL_EXIT_OK ? load_token(cli) : rc;
    int typos = nl_env_typos_check(cli, rc == NL_EXIT_OK);
    return rc == NL_EXIT_OK ? typos : rc;
}

void nl_target_close(struct nl_cli *cli) {
    nl_cli_disconnect(cli);
    nl_client_target_close(&cli->target);
    nl_context_close(&cli->known);
}
