// Obtains an ID token from an OpenID Connect provider. Blocking. Instructions for the user are
// printed on stderr.
#ifndef NODELINK_TOOLS_LOGIN_OIDC_H
#define NODELINK_TOOLS_LOGIN_OIDC_H

#include <jansson.h>
#include <nodelink/v1/login.pb-c.h>

#include "common/base/buf.h"
#include "common/net/oauth.h"
#include "common/net/url.h"

enum { NL_OIDC_ERROR_SIZE = 1024 };
enum nl_oidc_flow { NL_OIDC_ANY, NL_OIDC_BROWSER, NL_OIDC_DEVICE };

// Returns the ID token without verifying its signature, or NULL with the reason in `error`. On
// success, also sets *ret_access_token, which may be empty or NULL. The caller frees both tokens.
char *nl_oidc_sign_in(const Nodelink__V1__IdentityProvider *provider, enum nl_oidc_flow flow,
                      char **ret_access_token, char error[NL_OIDC_ERROR_SIZE]);

// ---- for the flows ----

struct nl_oidc {
    const Nodelink__V1__IdentityProvider *provider;
    json_t *metadata;                                                    // the discovery document
    char verifier[NL_OIDC_RANDOM_SIZE], challenge[NL_OIDC_RANDOM_SIZE];  // PKCE
    char *access_token;                                                  // set with the ID token
    char *error;                                                         // NL_OIDC_ERROR_SIZE bytes
};

// Both functions return the ID token, or NULL with oidc->error set. *ret_started tells whether the
// user was shown a device code.
char *nl_oidc_browser_flow(struct nl_oidc *oidc);
char *nl_oidc_device_flow(struct nl_oidc *oidc, bool *ret_started);

bool nl_oidc_has_browser(void);  // guesses from environment variables such as DISPLAY
void nl_oidc_fail(struct nl_oidc *oidc, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
// Returns the endpoint URL `name` from the discovery document. If it is missing or unsafe, returns
// NULL and sets oidc->error.
const char *nl_oidc_endpoint(struct nl_oidc *oidc, const char *name);

struct nl_oidc_reply {
    long status;   // 0: there was no response
    json_t *body;  // owned; NULL if the body is not a JSON object
};
// Posts the fields with the client's credentials, or makes a GET request if `fields` is NULL. Sets
// the error unless the reply is a JSON object with status 200 and no `error`.
bool nl_oidc_request(struct nl_oidc *oidc, const char *url, const char *const *fields,
                     struct nl_oidc_reply *ret);
// Returns the ID token from a reply of the token endpoint; the caller frees it. On failure, returns
// NULL and sets oidc->error. `nonce` may be NULL.
char *nl_oidc_id_token(struct nl_oidc *oidc, const json_t *reply, const char *nonce);

// ---- oidc_browser.c ----

// Starts the user's browser without waiting for it. Returns false if it could not be started.
bool nl_open_browser(char *url);

// ---- callback.c ----

// Listens on the loopback address of the redirect URI, and sets its port if it has none. Returns
// the socket, or -1 with errno.
int nl_callback_listen(struct nl_url *redirect);
// Serves requests until one for `path` has this `state`. Returns its query string, which the caller
// frees, or NULL on timeout.
char *nl_callback_wait(int listener, const char *path, const char *state, uint64_t timeout_ms);

#endif
