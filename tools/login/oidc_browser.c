// The authorization code flow with PKCE and a loopback redirect (RFC 8252).
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/config/value.h"
#include "tools/core/target.h"
#include "tools/login/oidc.h"

enum { WAIT_MINUTES = 10, URI_SIZE = 1024 };

struct browser {
    struct nl_oidc *oidc;
    const char *authorization_endpoint, *token_endpoint;
    struct nl_url redirect;
    char redirect_uri[URI_SIZE];  // with the port
    char state[NL_OIDC_RANDOM_SIZE], nonce[NL_OIDC_RANDOM_SIZE];
};

// The browser runs in its own Unix session, so that it outlives this command and a Ctrl-C.
bool nl_open_browser(char *url) {
    const char *chosen = nl_environment("BROWSER");
    char *program = chosen != NULL ? strndup(chosen, strcspn(chosen, ":")) : strdup("xdg-open");
    char *const argv[] = {program, url, NULL};
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t signals;
    pid_t pid;
    sigemptyset(&signals);
    sigaddset(&signals, SIGPIPE);
    posix_spawn_file_actions_init(&files);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        posix_spawn_file_actions_addopen(&files, fd, "/dev/null", O_RDWR, 0);
    }
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigdefault(&attributes, &signals);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID | POSIX_SPAWN_SETSIGDEF);
    bool started =
        program != NULL && posix_spawnp(&pid, program, &files, &attributes, argv, environ) == 0;
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&files);
    free(program);
    return started;
}

static bool send_user_to_provider(const struct browser *b) {
    const Nodelink__V1__IdentityProvider *provider = b->oidc->provider;
    // clang-format off
    const char *const fields[] = {
        "response_type", "code",
        "client_id", provider->client_id,
        "redirect_uri", b->redirect_uri,
        "scope", provider->scopes,
        "state", b->state,
        "nonce", b->nonce,
        "code_challenge", b->oidc->challenge,
        "code_challenge_method", "S256",
        NULL};
    // clang-format on
    const char *endpoint = b->authorization_endpoint;
    char *query = nl_oidc_form(fields), *url = NULL;
    bool ok = query != NULL && asprintf(&url, "%s%c%s", endpoint,
                                        strchr(endpoint, '?') != NULL ? '&' : '?', query) >= 0;
    if (ok) {
        fprintf(stderr, "To log in, open this page in a browser on this machine:\n  %s\n", url);
        if (nl_oidc_has_browser()) {
            (void)nl_open_browser(url);  // a failure is harmless: the URL is also printed
        } else {
            fprintf(stderr, "From another machine, first forward port %u to this one (ssh -L).\n",
                    b->redirect.port);
        }
        free(url);
    }
    free(query);
    return ok;
}

// Checks the `iss` parameter (RFC 9207), so that a response from a different identity provider is
// rejected.
static bool is_from_issuer(const struct browser *b, const char *query) {
    char *issuer = nl_form_get(query, "iss");
    bool promised = json_is_true(
        json_object_get(b->oidc->metadata, "authorization_response_iss_parameter_supported"));
    bool ok = issuer != NULL ? strcmp(issuer, b->oidc->provider->issuer) == 0 : !promised;
    free(issuer);
    return ok;
}

// Returns the authorization code from the query, or NULL with oidc->error set. The caller frees it.
static char *extract_authorization_code(const struct browser *b, const char *query) {
    char *code = NULL, *error = nl_form_get(query, "error");
    char *details = nl_form_get(query, "error_description");
    if (error != NULL) {
        nl_oidc_fail(b->oidc, "the identity provider refused the request: %s%s%s", error,
                     details != NULL ? ": " : "", details != NULL ? details : "");
    } else if (!is_from_issuer(b, query)) {
        nl_oidc_fail(b->oidc, "the browser's response is not from %s (wrong iss)",
                     b->oidc->provider->issuer);
    } else if ((code = nl_form_get(query, "code")) == NULL) {
        nl_oidc_fail(b->oidc, "the identity provider sent no authorization code");
    }
    free(error);
    free(details);
    return code;
}

static char *redeem_code(const struct browser *b, const char *query) {
    struct nl_oidc_reply reply = {0};
    char *code = extract_authorization_code(b, query), *token = NULL;
    // clang-format off
    const char *const fields[] = {
        "grant_type", "authorization_code",
        "code", code,
        "redirect_uri", b->redirect_uri,
        "code_verifier", b->oidc->verifier,
        NULL};
    // clang-format on
    if (code != NULL && nl_oidc_request(b->oidc, b->token_endpoint, fields, &reply)) {
        token = nl_oidc_id_token(b->oidc, reply.body, b->nonce);
    }
    json_decref(reply.body);
    free(code);
    return token;
}

static int start_listening(struct browser *b) {
    const char *uri = b->oidc->provider->redirect_uri;
    if (strlen(uri) >= URI_SIZE / 2 || !nl_url_is_local_redirect(uri, &b->redirect)) {
        nl_oidc_fail(b->oidc, "the nodes' jwt-redirect-uri is not a loopback address: %s", uri);
        return -1;
    }
    int listener = nl_callback_listen(&b->redirect);
    if (listener < 0) {
        nl_oidc_fail(b->oidc,
                     "can't listen for the browser at %s: %s; end the other login, or use --device",
                     uri, strerror(errno));
    }
    snprintf(b->redirect_uri, sizeof b->redirect_uri, "http://%s:%u%.512s", b->redirect.host,
             b->redirect.port, b->redirect.path);
    return listener;
}

char *nl_oidc_browser_flow(struct nl_oidc *oidc) {
    struct browser b = {.oidc = oidc};
    char *query = NULL;
    b.authorization_endpoint = nl_oidc_endpoint(oidc, "authorization_endpoint");
    b.token_endpoint = nl_oidc_endpoint(oidc, "token_endpoint");
    int listener =
        b.authorization_endpoint != NULL && b.token_endpoint != NULL ? start_listening(&b) : -1;
    if (listener < 0) {
        return NULL;
    }
    nl_oidc_random(b.state);
    nl_oidc_random(b.nonce);
    if (send_user_to_provider(&b)) {
        query = nl_callback_wait(listener, *b.redirect.path != '\0' ? b.redirect.path : "/",
                                 b.state, WAIT_MINUTES * (uint64_t)60000);
    }
    close(listener);
    if (query == NULL) {
        nl_oidc_fail(oidc, "the browser did not return within %d minutes; try --device",
                     WAIT_MINUTES);
        return NULL;
    }
    char *token = redeem_code(&b, query);
    free(query);
    return token;
}
