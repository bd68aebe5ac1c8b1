#include "server/auth/jwks.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "server/base/download.h"

enum { KEYS_BYTES_MAX = 1 << 20, SEEN = 4096 };
// A token with an unknown key id makes the node download the provider's keys again. Anybody can
// send such a token, so these downloads are rate-limited.
enum { UNKNOWN_KEY_MS = 30000, RETRY_MS = 5000 };

static const char NO_KEYS[] =
    "failed: this node has not loaded the identity provider's keys yet; if this persists, check "
    "its log";
static const char FETCHING[] =
    "failed: this node does not know the token's key and is fetching new keys from the identity "
    "provider; try again";
static const char NO_NEWER_KEYS[] =
    "failed: this node does not know the token's key and can't fetch new keys; check its log";

// A cache entry for a valid token. Tokens are cached because verifying a signature takes up to 0.1
// ms. The token's hash selects the slot, and a collision replaces the entry.
struct seen {
    uint8_t sha256[NL_SHA256_LEN];
    struct nl_jwt jwt;  // expires_s is 0 in an empty slot
};

// The state of downloading the provider's keys from a URL. Times are monotonic.
struct remote {
    char *url;                     // owned; NULL: there is none
    struct nl_download *download;  // in progress, or NULL
    uint64_t ended_ms;             // end of the last download; 0: none yet
    uint64_t deaf_until_ms;        // unknown keys cause no download before this
    bool failed;                   // the last download failed
};

struct nl_jwks {
    struct nl_jwt_keys *keys;  // or NULL
    bool looked;               // the key file has been checked
    struct stat file;          // the key file's status at that check; zeros if missing
    struct seen *seen;         // SEEN entries; NULL: no keys yet, or no memory
    struct remote remote;
    uint8_t sha256[NL_SHA256_LEN];  // of the keys' text
    bool changed;                   // the keys changed since the last refresh
};

struct nl_jwks *nl_jwks_new(void) {
    return calloc(1, sizeof(struct nl_jwks));
}

static void clear_token_cache(struct nl_jwks *login) {
    free(login->seen);
    login->seen = NULL;
}

static void close_key_download(struct remote *remote) {
    nl_download_free(remote->download);
    free(remote->url);
    *remote = (struct remote){0};
}

void nl_jwks_free(struct nl_jwks *login) {
    if (login != NULL) {
        close_key_download(&login->remote);
        clear_token_cache(login);
        nl_jwt_keys_free(login->keys);
        free(login);
    }
}

// ---- keys ----------------------------------------------------------------------

enum { WHY_SIZE = 200 };

// Installs the keys in a JWKS text. Returns NULL or an error message. If the text has no usable
// key, the old keys are kept.
static const char *install_keys(struct nl_jwks *login, const char *text, size_t len,
                                char why[WHY_SIZE]) {
    struct nl_jwt_keys *keys = NULL;
    uint8_t sha256[NL_SHA256_LEN];
    nl_sha256_of(text, len, sha256);
    if (login->keys != NULL && memcmp(sha256, login->sha256, sizeof sha256) == 0) {
        return NULL;
    }
    int rv = nl_jwt_keys_parse(text, len, &keys, why, WHY_SIZE);
    if (rv != NL_OK) {
        return rv == NL_EINVAL ? why : nl_strerror(rv);
    }
    nl_jwt_keys_free(login->keys);
    login->keys = keys;
    memcpy(login->sha256, sha256, sizeof sha256);
    clear_token_cache(login);
    login->seen = calloc(SEEN, sizeof *login->seen);
    login->changed = true;
    return NULL;
}

static void log_key_load(const struct nl_jwks *login, const char *kind, const char *where,
                         const char *problem) {
    const char *text = problem == NULL ? "keys of the identity provider read"
                       : login->keys != NULL
                           ? "keys of the identity provider not usable: keeping the previous ones"
                           : "keys of the identity provider not usable: its tokens are refused";
    nl_log(problem == NULL ? NL_LOG_INFO : NL_LOG_ERROR, "auth", text, kind, where,
           problem == NULL ? NULL : "why", problem, NULL);
}

static bool is_same_file_version(const struct stat *a, const struct stat *b) {
    return a->st_ino == b->st_ino && a->st_size == b->st_size &&
           a->st_mtim.tv_sec == b->st_mtim.tv_sec && a->st_mtim.tv_nsec == b->st_mtim.tv_nsec;
}

static void refresh_from_file(struct nl_jwks *login, const char *path) {
    struct stat now = {0};
    char *text = NULL, why[WHY_SIZE];
    size_t len = 0;
    if (stat(path, &now) != 0) {
        now = (struct stat){0};
    }
    if (login->looked && is_same_file_version(&now, &login->file)) {
        return;
    }
    login->file = now;
    int rv = nl_fs_read(path, KEYS_BYTES_MAX, &text, &len);
    log_key_load(login, "file", path,
                 rv == NL_OK ? install_keys(login, text, len, why) : nl_strerror(rv));
    free(text);
}

static void begin_download(struct remote *remote, const struct nl_settings *settings) {
    if (remote->url != NULL && remote->download == NULL) {
        remote->download =
            nl_download_begin(remote->url, settings->jwt_keys_ca_file, KEYS_BYTES_MAX);
    }
}

static void end_download(struct nl_jwks *login) {
    struct remote *remote = &login->remote;
    const char *text = NULL;
    char why[WHY_SIZE];
    size_t len = 0;
    if (remote->download == NULL || !nl_download_is_over(remote->download)) {
        return;
    }
    const char *problem = nl_download_result(remote->download, &text, &len);
    problem = problem != NULL ? problem : install_keys(login, text, len, why);
    if (problem != NULL || remote->failed || login->changed) {
        log_key_load(login, "url", remote->url, problem);
    }
    nl_download_free(remote->download);
    remote->download = NULL;
    remote->failed = problem != NULL;
    remote->ended_ms = nl_clock_mono_ms();
}

static void refresh_from_url(struct nl_jwks *login, const struct nl_settings *settings) {
    struct remote *remote = &login->remote;
    const char *url = settings->jwt_keys_url;
    if (url == NULL || remote->url == NULL || strcmp(url, remote->url) != 0) {
        close_key_download(remote);
        remote->url = url != NULL ? strdup(url) : NULL;
    }
    end_download(login);
    uint64_t age_ms = nl_clock_mono_ms() - remote->ended_ms;
    if (remote->ended_ms == 0 || age_ms >= settings->jwt_keys_every_ms ||
        (remote->failed && age_ms >= RETRY_MS)) {
        begin_download(remote, settings);
    }
}

bool nl_jwks_refresh(struct nl_jwks *login, const struct nl_settings *settings) {
    refresh_from_url(login, settings);
    if (settings->jwt_keys_file != NULL) {
        refresh_from_file(login, settings->jwt_keys_file);
    } else if (settings->jwt_keys_url == NULL && login->keys != NULL) {
        nl_jwt_keys_free(login->keys);
        login->keys = NULL;
        clear_token_cache(login);
        login->changed = true;
    }
    login->looked = settings->jwt_keys_file != NULL;
    bool changed = login->changed;
    login->changed = false;
    return changed;
}

// Downloads the keys again, because the provider may have added one. Returns the error to send to
// the client.
static const char *on_unknown_key(struct remote *remote, const struct nl_settings *settings,
                                  const char *why) {
    uint64_t now_ms = nl_clock_mono_ms();
    if (remote->download == NULL && now_ms >= remote->deaf_until_ms) {
        remote->deaf_until_ms = now_ms + UNKNOWN_KEY_MS;
        begin_download(remote, settings);
    }
    return remote->failed ? NO_NEWER_KEYS : remote->download != NULL ? FETCHING : why;
}

// ---- tokens --------------------------------------------------------------------

const char *nl_jwks_check(struct nl_jwks *login, const struct nl_settings *settings,
                          const char *token, uint64_t now_ms, struct nl_jwt *ret) {
    const struct nl_jwt_rules rules = {.issuer = settings->jwt_issuer,
                                       .audience = settings->jwt_audience,
                                       .claim = settings->jwt_claim,
                                       .now_s = now_ms / 1000};
    uint8_t sha256[NL_SHA256_LEN];
    if (rules.audience == NULL && settings->jwt_client_id != NULL) {
        return "wrong token: this node accepts no JWTs directly (jwt-audience); run nodelink login";
    }
    end_download(login);
    if (login->keys == NULL && (login->looked || login->remote.url != NULL)) {
        return NO_KEYS;
    }
    if (login->keys == NULL || rules.issuer == NULL || rules.audience == NULL) {
        return strncmp(token, "eyJ", 3) == 0
                   ? "wrong token: it looks like a JWT, but this node has no identity provider "
                     "(jwt-issuer, jwt-audience, and jwt-keys-url or jwt-keys-file)"
                   : "wrong token";
    }
    nl_sha256_of(token, strlen(token), sha256);
    size_t place = (size_t)(sha256[0] | sha256[1] << 8) % SEEN;
    struct seen *seen = login->seen != NULL ? &login->seen[place] : NULL;
    if (seen != NULL && seen->jwt.expires_s > rules.now_s &&
        memcmp(seen->sha256, sha256, sizeof sha256) == 0) {
        *ret = seen->jwt;
        return NULL;
    }
    const char *why = nl_jwt_check(login->keys, &rules, token, ret);
    if (why == NULL && seen != NULL) {
        memcpy(seen->sha256, sha256, sizeof sha256);
        seen->jwt = *ret;
    }
    return nl_jwt_needs_other_keys(why) ? on_unknown_key(&login->remote, settings, why) : why;
}

// An ID token is used only once, so the result is not cached.
const char *nl_jwks_check_id_token(struct nl_jwks *login, const struct nl_settings *settings,
                                   const char *token, uint64_t now_ms, struct nl_jwt *ret) {
    const struct nl_jwt_rules rules = {.issuer = settings->jwt_issuer,
                                       .audience = settings->jwt_client_id,
                                       .claim = settings->jwt_claim,
                                       .id_token = true,
                                       .now_s = now_ms / 1000};
    end_download(login);
    if (login->keys == NULL) {
        return NO_KEYS;
    }
    const char *why = nl_jwt_check(login->keys, &rules, token, ret);
    return nl_jwt_needs_other_keys(why) ? on_unknown_key(&login->remote, settings, why) : why;
}

bool nl_jwks_cannot_tell(const char *why) {
    return why == NO_KEYS || why == FETCHING || why == NO_NEWER_KEYS;
}

uint64_t nl_jwks_next_expiry_ms(const struct nl_jwks *login, uint64_t now_ms) {
    uint64_t next = UINT64_MAX;
    for (size_t i = 0; login->seen != NULL && i < SEEN; i++) {
        uint64_t expires = login->seen[i].jwt.expires_s * 1000;
        next = expires > now_ms && expires < next ? expires : next;
    }
    return next;
}
