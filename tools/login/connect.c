// Chooses the nodes that `login` contacts, and verifies that they are the right ones.
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/mman.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/tls/ca_pin.h"
#include "common/tls/generate.h"
#include "common/tls/tls_files.h"
#include "tools/client/renewal.h"
#include "tools/core/target.h"
#include "tools/login/login.h"

enum { FETCH_MS = 5000, CA_BYTES_MAX = 1 << 20, WHY_SIZE = 500, ALL_SIZE = 1400 };

// ---- calls and failures --------------------------------------------------------

int nl_login_fail(const struct nl_cli *cli, const char *code, const char *next, const char *fmt,
                  ...) {
    char text[ALL_SIZE];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof text, fmt, args);
    va_end(args);
    return nl_cli_error(cli, code, next, "failed: log in: %s", text);
}

ProtobufCMessage *nl_login_call(const struct nl_cli *cli, const char *method,
                                const ProtobufCMessage *request,
                                struct nl_client_error *ret_error) {
    bool reads = request->descriptor == &nodelink__v1__get_login_info_request__descriptor;
    const struct nl_client_call call = {.service = &nodelink__v1__login_service__descriptor,
                                        .method = method,
                                        .request = request,
                                        .repeat = reads ? NL_CLIENT_READ : NL_CLIENT_IDEMPOTENT,
                                        .timeout_ms = cli->timeout_ms};
    // Disable the member cache, because refreshing it needs a token and there is none yet.
    struct nl_client_target target = cli->target;
    target.learned.path = NULL;
    // With another CA, this may be a new cluster at the addresses of the context.
    if (target.tls.ca_file != cli->known.ca_file) {
        target.context_dir = NULL;
    }
    struct nl_client *client = nl_client_new(&target);
    ProtobufCMessage *reply = NULL;
    *ret_error = (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
    if (client != NULL) {
        nl_client_wait(client, &call, &reply, ret_error);
    }
    // The browser receives the token of this call, and uses it after the command has ended.
    if (reply != NULL &&
        reply->descriptor == &nodelink__v1__create_browser_code_reply__descriptor) {
        nl_renewal_keep_token(client);
    }
    nl_client_free(client);
    return reply;
}

// ---- the nodes -----------------------------------------------------------------

// Returns the name of the context that has all these addresses; the caller frees it. If several
// match, prefers one that `login` created, and then the default context.
static char *find_context(const char *addresses) {
    struct nl_client_target given = {0};
    struct nl_config_list names = {0};
    char error[600], *usual = NULL, *found = NULL;
    int best = 0;
    if (nl_client_parse_addresses(addresses, &given, error, sizeof error) == NL_OK) {
        (void)nl_contexts_names(&names);
        (void)nl_contexts_default(&usual, error, sizeof error);
    }
    for (size_t i = 0; i < names.count; i++) {
        struct nl_context context;
        if (nl_context_read(names.items[i], &context, error, sizeof error) != NL_OK) {
            continue;
        }
        int rank = 1 + (usual != NULL && strcmp(usual, names.items[i]) == 0) +
                   2 * nl_context_uses_login(&context);
        if (rank > best && nl_target_belongs_to(&given, &context)) {
            free(found);
            found = strdup(names.items[i]);
            best = rank;
        }
        nl_context_close(&context);
    }
    free(usual);
    nl_contexts_free_names(&names);
    nl_client_target_close(&given);
    return found;
}

// ---- the CA --------------------------------------------------------------------

// Stores the CA in an in-memory file. gRPC reads certificates only from files, and nothing may be
// saved before the login succeeds.
static bool store_ca_in_memfd(struct nl_login *login, const char *pem) {
    if (login->ca_fd >= 0) {
        close(login->ca_fd);
    }
    login->ca_fd = memfd_create("ca.pem", MFD_CLOEXEC);
    snprintf(login->ca_path, sizeof login->ca_path, "/proc/self/fd/%d", login->ca_fd);
    return login->ca_fd >= 0 && write(login->ca_fd, pem, strlen(pem)) == (ssize_t)strlen(pem);
}

static void append_failure_reason(char all[ALL_SIZE], const char *address, const char *why) {
    size_t len = strlen(all);
    nl_text_format(all + len, ALL_SIZE - len, "%s%.280s %s", len > 0 ? "; " : "", address, why);
}

// Fills login->pin from the first address that can be verified. Without `sha256`, accepts only a
// public certificate. On failure, *ret_answered tells whether any address had a certificate.
static bool verify_any_address(struct nl_login *login, const uint8_t *sha256, char all[ALL_SIZE],
                               bool *ret_answered) {
    const struct nl_client_target *target = &login->cli->target;
    char why[WHY_SIZE];
    for (size_t i = 0; i < target->n_addresses; i++) {
        const char *address = target->addresses[i];
        const struct nl_tls_ca_pin_query query = {
            .address = address,
            .addresses = target->addresses,
            .n_addresses = target->n_addresses,
            .sha256 = sha256,
            .allows_public =
                sha256 == NULL || nl_join_token_allows_public(&login->invitation, address),
            .timeout_ms = FETCH_MS};
        if (nl_tls_ca_pin_fetch(&query, &login->pin, why, sizeof why)) {
            return true;
        }
        *ret_answered = *ret_answered || login->pin.other_ca;
        append_failure_reason(all, address, why);
    }
    return false;
}

static void use_public_certificate(struct nl_login *login) {
    login->cli->target.tls.ca_file = login->pin.system_ca_file;
    login->cli->target.tls.server_name = login->pin.host;
}

static int use_pinned_ca(struct nl_login *login, const uint8_t sha256[NL_SHA256_LEN]) {
    struct nl_client_target *target = &login->cli->target;
    struct nl_tls_ca_pin *pin = &login->pin;
    char all[ALL_SIZE] = "";
    bool answered = false;
    if (!verify_any_address(login, sha256, all, &answered)) {
        const char *next = "check the address and your network connection";
        if (pin->bad_dates) {
            next = "check this host's clock";
        } else if (answered) {
            next =
                "check the address; if the cluster's CA was rotated, ask an administrator for a "
                "new login command";
        }
        nl_login_fail(login->cli, answered ? "UNAUTHENTICATED" : "UNAVAILABLE", next, "%s", all);
        return answered ? NL_EXIT_FAILED : NL_EXIT_UNREACHABLE;
    }
    if (pin->system_ca_file != NULL) {
        use_public_certificate(login);
        return NL_EXIT_OK;
    }
    login->ca = pin->pem;
    pin->pem = NULL;
    target->tls.ca_file = login->ca_path;
    if (pin->keeps_name) {
        target->tls.server_name = NULL;
    } else if (pin->any_node && !pin->names_host) {
        target->tls.server_name = NL_TLS_ANY_NODE;
    }
    return store_ca_in_memfd(login, login->ca)
               ? NL_EXIT_OK
               : nl_login_fail(login->cli, "IO", NULL, "out of memory");
}

static bool prompt_to_trust_ca(const uint8_t sha256[NL_SHA256_LEN], const char *address) {
    char hex[2 * NL_SHA256_LEN + 1], answer[16] = "";
    nl_hex_encode(sha256, NL_SHA256_LEN, hex);
    fprintf(stderr,
            "The cluster at %s is not known on this machine. The SHA-256 of its CA is\n  %s\n"
            "Compare it with the output of 'nodelink user invite --sso' from a colleague.\n"
            "Trust this CA? [y/N] ",
            address, hex);
    return fgets(answer, sizeof answer, stdin) != NULL && (answer[0] == 'y' || answer[0] == 'Y');
}

// Asks the user whether to trust the cluster's CA, because there is no fingerprint to verify it
// with.
static int ask_about_ca(struct nl_login *login) {
    static const char NEXT[] =
        "ask a colleague for the output of 'nodelink user invite --sso', or add --ca-file; for a "
        "cluster without TLS, add --insecure; a proxy with a public certificate needs "
        "public-tls-address on the nodes";
    const struct nl_cli *cli = login->cli;
    char why[WHY_SIZE], all[ALL_SIZE] = "", *chain = NULL;
    const char *address = cli->target.addresses[0];
    uint8_t sha256[NL_SHA256_LEN];
    if (!nl_output_is_text(cli) || isatty(STDIN_FILENO) != 1 || isatty(STDERR_FILENO) != 1) {
        return nl_login_fail(cli, "UNAUTHENTICATED", NEXT,
                             "no CA is known that could verify the cluster at %s", address);
    }
    for (size_t i = 0; chain == NULL && i < cli->target.n_addresses; i++) {
        address = cli->target.addresses[i];
        if ((chain = nl_tls_ca_pin_shown(address, FETCH_MS, why, sizeof why)) == NULL) {
            append_failure_reason(all, address, why);
        }
    }
    bool found = chain != NULL && store_ca_in_memfd(login, chain) &&
                 nl_tls_ca_pin_sha256(login->ca_path, sha256) == NL_OK;
    if (chain != NULL && !found) {
        append_failure_reason(all, address, "does not send its CA certificate");
    }
    free(chain);
    if (!found) {
        return nl_login_fail(cli, "UNAVAILABLE", NEXT, "%s", all);
    }
    return prompt_to_trust_ca(sha256, address)
               ? use_pinned_ca(login, sha256)
               : nl_login_fail(cli, "CANCELLED", NULL, "the CA of %s was not trusted", address);
}

// Uses the public certificate of an address, if the cluster behind it declares that address. The
// request that asks for the declaration contains no secret.
static int use_public_certificate_or_ask(struct nl_login *login) {
    Nodelink__V1__GetLoginInfoRequest request = NODELINK__V1__GET_LOGIN_INFO_REQUEST__INIT;
    const struct nl_rpc_tls before = login->cli->target.tls;
    struct nl_client_error error;
    char ignored[ALL_SIZE] = "", *host = NULL;
    bool answered = false;
    uint16_t port;
    if (!verify_any_address(login, NULL, ignored, &answered)) {
        return ask_about_ca(login);
    }
    use_public_certificate(login);
    ProtobufCMessage *reply = nl_login_call(login->cli, "GetLoginInfo", &request.base, &error);
    const Nodelink__V1__GetLoginInfoReply *info = (const void *)reply;
    if (info == NULL) {
        return nl_cli_fail_call(login->cli, &error, "log in");
    }
    bool declared = nl_parse_address(info->public_tls_address, &host, &port) == NL_OK &&
                    strcasecmp(host, login->pin.host) == 0;
    free(host);
    nl_rpc_message_free(reply);
    if (declared) {
        return NL_EXIT_OK;
    }
    login->cli->target.tls = before;
    login->pin = (struct nl_tls_ca_pin){0};
    return ask_about_ca(login);
}

static int use_ca_file(struct nl_login *login, const char *path) {
    const char *const paths[NL_TLS_FILES] = {path};
    enum nl_tls_file bad;
    char text[600];
    size_t len;
    if (nl_tls_files_check(paths, &bad, text, sizeof text) != NL_OK) {
        return nl_cli_usage(login->cli, "--ca-file: %s", text);
    }
    int rv = nl_fs_read(path, CA_BYTES_MAX, &login->ca, &len);
    login->cli->target.tls.ca_file = path;
    return rv == NL_OK ? NL_EXIT_OK : nl_cli_usage(login->cli, "%s: %s", path, nl_strerror(rv));
}

static int choose_ca(struct nl_login *login) {
    const struct nl_login_options *o = login->options;
    const struct nl_cli *cli = login->cli;
    const char *file = o->ca_file != NULL ? o->ca_file : cli->target.tls.ca_file;
    uint8_t sha256[NL_SHA256_LEN];
    if (cli->insecure && (login->invitation.tls || o->ca_sha256 != NULL || o->ca_file != NULL)) {
        return nl_cli_usage(cli, "--insecure cannot be used here, because the cluster uses TLS");
    }
    if (login->invitation.tls) {
        return use_pinned_ca(login, login->invitation.ca_sha256);
    }
    if (o->ca_sha256 != NULL) {
        return nl_hex_decode(o->ca_sha256, sha256, sizeof sha256) == NL_OK
                   ? use_pinned_ca(login, sha256)
                   : nl_cli_usage(cli, "--ca-sha256 must be 64 hexadecimal digits");
    }
    if (file != NULL) {
        return use_ca_file(login, file);
    }
    // If an invitation or an existing context has no CA, the cluster does not use TLS.
    bool plain = cli->insecure || o->invite != NULL || cli->known.addresses != NULL;
    return plain ? NL_EXIT_OK : use_public_certificate_or_ask(login);
}

int nl_login_connect(struct nl_login *login, const char *addresses) {
    struct nl_cli *cli = login->cli;
    if (addresses != NULL && cli->address_flag != NULL) {
        return nl_cli_usage(cli, "give the nodes either as ADDRESS or with --addr");
    }
    cli->address_flag = addresses != NULL ? addresses : cli->address_flag;
    if (cli->address_flag != NULL && cli->cluster == NULL) {
        cli->cluster = login->found = find_context(cli->address_flag);
    }
    int rc = nl_target_load_connection(cli);
    if (rc == NL_EXIT_OK && cli->address_flag == NULL && cli->known.addresses == NULL &&
        nl_environment("NODELINK_ADDR") == NULL) {
        return nl_cli_usage(cli, "no cluster is configured; name a node: nodelink login ADDRESS");
    }
    rc = rc == NL_EXIT_OK ? choose_ca(login) : rc;
    return rc == NL_EXIT_OK ? nl_target_require_tls(cli) : rc;
}
