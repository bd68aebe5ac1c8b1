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
#include "common/base/safe_text.h"
#include "common/net/oauth.h"
#include "common/proto/users.h"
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

// Where an issuer's keys come from. The strings are borrowed, and each may be NULL.
struct source {
    const char *file, *url, *ca_file;
    const char *discover;  // without a file or URL: the issuer whose discovery document names them
    uint64_t every_ms;
};

// The state of downloading the provider's keys from a URL. Times are monotonic.
struct remote {
    char *url;                     // owned; NULL: there is none
    struct nl_download *download;  // in progress, or NULL
    uint64_t ended_ms;             // end of the last download; 0: none yet
    uint64_t deaf_until_ms;        // unknown keys cause no download before this
    bool failed;                   // the last download failed
    bool discovering;              // `download` fetches the discovery document
    uint64_t started_ms;           // start of the last download
};

struct key_set {
    struct nl_jwt_keys *keys;  // or NULL
    bool looked;               // the key file has been checked
    struct stat file;          // the key file's status at that check; zeros if missing
    struct seen *seen;         // SEEN entries; NULL: no keys yet, or no memory
    struct remote remote;
    uint8_t sha256[NL_SHA256_LEN];  // of the keys' text
    bool changed;                   // the keys changed since the last refresh
};

// One of jwt-other-issuers.
struct other {
    char *text;  // owned; the entry as it is configured
    struct nl_issuer_entry entry;
    struct key_set set;
};

struct nl_jwks {
    struct key_set main;  // of jwt-issuer
    struct other *others[NL_OTHER_ISSUERS_MAX];
    size_t n_others;
};

static void clear_token_cache(struct key_set *set) {
    free(set->seen);
    set->seen = NULL;
}

static void close_key_download(struct remote *remote) {
    nl_download_free(remote->download);
    free(remote->url);
    *remote = (struct remote){0};
}

static void close_key_set(struct key_set *set) {
    close_key_download(&set->remote);
    clear_token_cache(set);
    nl_jwt_keys_free(set->keys);
}

static void free_other(struct other *other) {
    close_key_set(&other->set);
    free(other->text);
    free(other);
}

struct nl_jwks *nl_jwks_new(void) {
    return calloc(1, sizeof(struct nl_jwks));
}

void nl_jwks_free(struct nl_jwks *jwks) {
    if (jwks == NULL) {
        return;
    }
    close_key_set(&jwks->main);
    for (size_t i = 0; i < jwks->n_others; i++) {
        free_other(jwks->others[i]);
    }
    free(jwks);
}

static struct source main_source(const struct nl_settings *settings) {
    return (struct source){.file = settings->jwt_keys_file,
                           .url = settings->jwt_keys_url,
                           .ca_file = settings->jwt_keys_ca_file,
                           .every_ms = settings->jwt_keys_every_ms};
}

static struct source other_source(const struct other *other, const struct nl_settings *settings) {
    const struct nl_issuer_entry *e = &other->entry;
    return (struct source){.file = e->keys_file,
                           .url = e->keys_url,
                           .ca_file = e->ca_file,
                           .discover = e->keys_file == NULL && e->keys_url == NULL ? e->url : NULL,
                           .every_ms = settings->jwt_keys_every_ms};
}

// ---- keys ----------------------------------------------------------------------

enum { WHY_SIZE = 200 };

// Installs the keys in a JWKS text. Returns NULL or an error message. If the text has no usable
// key, the old keys are kept.
static const char *install_keys(struct key_set *set, const char *text, size_t len,
                                char why[WHY_SIZE]) {
    struct nl_jwt_keys *keys = NULL;
    uint8_t sha256[NL_SHA256_LEN];
    nl_sha256_of(text, len, sha256);
    if (set->keys != NULL && memcmp(sha256, set->sha256, sizeof sha256) == 0) {
        return NULL;
    }
    int rv = nl_jwt_keys_parse(text, len, &keys, why, WHY_SIZE);
    if (rv != NL_OK) {
        return rv == NL_EINVAL ? why : nl_strerror(rv);
    }
    nl_jwt_keys_free(set->keys);
    set->keys = keys;
    memcpy(set->sha256, sha256, sizeof sha256);
    clear_token_cache(set);
    set->seen = calloc(SEEN, sizeof *set->seen);
    set->changed = true;
    return NULL;
}

static void log_key_load(const struct key_set *set, const char *kind, const char *where,
                         const char *problem) {
    const char *text = problem == NULL ? "keys of the identity provider read"
                       : set->keys != NULL
                           ? "keys of the identity provider not usable: keeping the previous ones"
                           : "keys of the identity provider not usable: its tokens are refused";
    nl_log(problem == NULL ? NL_LOG_INFO : NL_LOG_ERROR, "auth", text, kind, where,
           problem == NULL ? NULL : "why", problem, NULL);
}

static bool is_same_file_version(const struct stat *a, const struct stat *b) {
    return a->st_ino == b->st_ino && a->st_size == b->st_size &&
           a->st_mtim.tv_sec == b->st_mtim.tv_sec && a->st_mtim.tv_nsec == b->st_mtim.tv_nsec;
}

static void refresh_from_file(struct key_set *set, const char *path) {
    struct stat now = {0};
    char *text = NULL, why[WHY_SIZE];
    size_t len = 0;
    if (stat(path, &now) != 0) {
        now = (struct stat){0};
    }
    if (set->looked && is_same_file_version(&now, &set->file)) {
        return;
    }
    set->file = now;
    int rv = nl_fs_read(path, KEYS_BYTES_MAX, &text, &len);
    log_key_load(set, "file", nl_safe_path(path).s,
                 rv == NL_OK ? install_keys(set, text, len, why) : nl_strerror(rv));
    free(text);
}

static void begin_download(struct remote *remote, const struct source *source) {
    if (remote->url == NULL || remote->download != NULL) {
        return;
    }
    remote->discovering = source->discover != NULL;
    remote->started_ms = nl_clock_mono_ms();
    char *url = remote->discovering ? nl_oidc_discovery_url(remote->url) : strdup(remote->url);
    remote->download = url != NULL ? nl_download_begin(url, source->ca_file, KEYS_BYTES_MAX) : NULL;
    free(url);
}

// Continues with the download of the keys that a discovery document names. Returns NULL or an error
// message.
static const char *follow_discovery(struct remote *remote, const struct source *source,
                                    const char *text, size_t len) {
    json_t *document = json_loadb(text, len, JSON_REJECT_DUPLICATES, NULL);
    const char *issuer = json_string_value(json_object_get(document, "issuer"));
    const char *url = json_string_value(json_object_get(document, "jwks_uri"));
    const char *problem = NULL;
    if (issuer == NULL || strcmp(issuer, remote->url) != 0) {
        problem = "the discovery document names another issuer; correct jwt-other-issuers";
    } else if (url == NULL || nl_download_url_problem(url) != NULL ||
               (strncmp(issuer, "https:", 6) == 0 && strncmp(url, "https:", 6) != 0)) {
        problem = "the discovery document has no jwks_uri with https://; set keys-url";
    } else {
        nl_download_free(remote->download);
        remote->download = nl_download_begin(url, source->ca_file, KEYS_BYTES_MAX);
        remote->discovering = false;
        problem = remote->download == NULL ? nl_strerror(NL_ENOMEM) : NULL;
    }
    json_decref(document);
    return problem;
}

static void end_download(struct key_set *set, const struct source *source) {
    struct remote *remote = &set->remote;
    const char *text = NULL;
    char why[WHY_SIZE];
    size_t len = 0;
    if (remote->download == NULL || !nl_download_is_over(remote->download)) {
        return;
    }
    const char *problem = nl_download_result(remote->download, &text, &len);
    if (problem == NULL && remote->discovering) {
        problem = follow_discovery(remote, source, text, len);
        if (problem == NULL) {
            return;
        }
    }
    problem = problem != NULL ? problem : install_keys(set, text, len, why);
    if (problem != NULL || remote->failed || set->changed) {
        log_key_load(set, "url", remote->url, problem);
    }
    nl_download_free(remote->download);
    remote->download = NULL;
    remote->failed = problem != NULL;
    remote->ended_ms = nl_clock_mono_ms();
}

static void refresh_from_url(struct key_set *set, const struct source *source) {
    struct remote *remote = &set->remote;
    const char *url = source->discover != NULL ? source->discover : source->url;
    if (url == NULL || remote->url == NULL || strcmp(url, remote->url) != 0) {
        close_key_download(remote);
        remote->url = url != NULL ? strdup(url) : NULL;
    }
    end_download(set, source);
    uint64_t age_ms = nl_clock_mono_ms() - remote->ended_ms;
    if (remote->ended_ms == 0 || age_ms >= source->every_ms ||
        (remote->failed && age_ms >= RETRY_MS)) {
        begin_download(remote, source);
    }
}

// Returns whether the keys have changed since the previous call.
static bool refresh_key_set(struct key_set *set, struct source source) {
    refresh_from_url(set, &source);
    if (source.file != NULL) {
        refresh_from_file(set, source.file);
    } else if (source.url == NULL && source.discover == NULL && set->keys != NULL) {
        nl_jwt_keys_free(set->keys);
        set->keys = NULL;
        clear_token_cache(set);
        set->changed = true;
    }
    set->looked = source.file != NULL;
    bool changed = set->changed;
    set->changed = false;
    return changed;
}

bool nl_jwks_await_fresh_keys(struct nl_jwks *jwks, const struct nl_settings *settings,
                              uint64_t since_ms) {
    const struct source source = main_source(settings);
    struct remote *remote = &jwks->main.remote;
    if (source.file != NULL) {
        refresh_from_file(&jwks->main, source.file);
        return true;
    }
    refresh_from_url(&jwks->main, &source);
    if (remote->started_ms <= since_ms) {
        begin_download(remote, &source);
    }
    return remote->download == NULL;
}

// ---- the list of issuers -------------------------------------------------------

// Removes the issuer with this entry from the list and returns it, or creates one. Returns NULL if
// memory runs out.
static struct other *take_or_create_other(struct nl_jwks *jwks, const char *text) {
    char why[NL_ISSUER_WHY];
    for (size_t i = 0; i < jwks->n_others; i++) {
        struct other *other = jwks->others[i];
        if (strcmp(other->text, text) == 0) {
            jwks->others[i] = jwks->others[--jwks->n_others];
            return other;
        }
    }
    struct other *other = calloc(1, sizeof *other);
    if (other != NULL && ((other->text = strdup(text)) == NULL ||
                          !nl_issuer_entry_parse(text, &other->entry, why))) {
        free_other(other);
        return NULL;
    }
    return other;
}

// Follows a reload of the settings. Returns whether an issuer was removed or changed.
static bool update_others(struct nl_jwks *jwks, const struct nl_config_list *list) {
    struct other *kept[NL_OTHER_ISSUERS_MAX] = {0};
    size_t n = 0;
    for (size_t i = 0; i < list->count && n < NL_OTHER_ISSUERS_MAX; i++) {
        kept[n] = take_or_create_other(jwks, list->items[i]);
        n += kept[n] != NULL;
    }
    bool removed = jwks->n_others > 0;
    for (size_t i = 0; i < jwks->n_others; i++) {
        free_other(jwks->others[i]);
    }
    memcpy(jwks->others, kept, sizeof kept);
    jwks->n_others = n;
    return removed;
}

bool nl_jwks_refresh(struct nl_jwks *jwks, const struct nl_settings *settings) {
    bool changed = update_others(jwks, &settings->jwt_other_issuers);
    changed |= refresh_key_set(&jwks->main, main_source(settings));
    for (size_t i = 0; i < jwks->n_others; i++) {
        changed |= refresh_key_set(&jwks->others[i]->set, other_source(jwks->others[i], settings));
    }
    return changed;
}

// Chooses the keys for a token by its unverified iss claim.
static struct other *find_other(const struct nl_jwks *jwks, const struct nl_settings *settings,
                                const char *token, bool *ret_foreign) {
    json_t *claims = jwks->n_others > 0 ? nl_jwt_unverified_claims(token) : NULL;
    const char *iss = json_string_value(json_object_get(claims, "iss"));
    bool is_main = settings->jwt_issuer != NULL && nl_jwt_is_issuer(iss, settings->jwt_issuer);
    struct other *found = NULL;
    for (size_t i = 0; !is_main && i < jwks->n_others; i++) {
        found = nl_jwt_is_issuer(iss, jwks->others[i]->entry.url) ? jwks->others[i] : found;
    }
    *ret_foreign = iss != NULL && !is_main && found == NULL;
    json_decref(claims);
    return found;
}

const struct nl_issuer_entry *nl_jwks_other_issuer(const struct nl_jwks *jwks,
                                                   const struct nl_settings *settings,
                                                   const char *token, bool *ret_foreign) {
    const struct other *other = find_other(jwks, settings, token, ret_foreign);
    return other != NULL ? &other->entry : NULL;
}

bool nl_jwks_trusts_issuer_of(const struct nl_jwks *jwks, const char *user) {
    size_t len = nl_name_issuer_len(user);
    for (size_t i = 0; i < jwks->n_others; i++) {
        const char *url = jwks->others[i]->entry.url;
        if (strlen(url) == len && strncmp(url, user, len) == 0) {
            return true;
        }
    }
    return false;
}

// ---- tokens --------------------------------------------------------------------

static const char FOREIGN[] =
    "the token is from another issuer: its iss is neither jwt-issuer nor in jwt-other-issuers";

// Downloads the keys again, because the provider may have added one. Returns the error to send to
// the client.
static const char *on_unknown_key(struct remote *remote, const struct source *source,
                                  const char *why) {
    uint64_t now_ms = nl_clock_mono_ms();
    if (remote->download == NULL && now_ms >= remote->deaf_until_ms) {
        remote->deaf_until_ms = now_ms + UNKNOWN_KEY_MS;
        begin_download(remote, source);
    }
    if (remote->failed) {
        return NO_NEWER_KEYS;
    }
    return remote->download != NULL ? FETCHING : why;
}

// An ID token is used only once, so it is not cached.
static const char *check_with_keys(struct key_set *set, struct source source,
                                   const struct nl_jwt_rules *rules, const char *token,
                                   struct nl_jwt *ret) {
    uint8_t sha256[NL_SHA256_LEN];
    end_download(set, &source);
    if (set->keys == NULL) {
        return NO_KEYS;
    }
    nl_sha256_of(token, strlen(token), sha256);
    size_t place = (size_t)(sha256[0] | sha256[1] << 8) % SEEN;
    struct seen *seen = set->seen != NULL && !rules->id_token ? &set->seen[place] : NULL;
    if (seen != NULL && seen->jwt.expires_s > rules->now_s &&
        memcmp(seen->sha256, sha256, sizeof sha256) == 0) {
        *ret = seen->jwt;
        return NULL;
    }
    const char *why = nl_jwt_check(set->keys, rules, token, ret);
    if (why == NULL && seen != NULL) {
        memcpy(seen->sha256, sha256, sizeof sha256);
        seen->jwt = *ret;
    }
    return nl_jwt_needs_other_keys(why) ? on_unknown_key(&set->remote, &source, why) : why;
}

const char *nl_jwks_check(struct nl_jwks *jwks, const struct nl_settings *settings,
                          const char *token, uint64_t now_ms, struct nl_jwt *ret,
                          const char **ret_issuer) {
    struct nl_jwt_rules rules = {.issuer = settings->jwt_issuer,
                                 .audience = settings->jwt_audience,
                                 .claim = settings->jwt_claim,
                                 .now_s = now_ms / 1000};
    bool foreign;
    struct other *other = find_other(jwks, settings, token, &foreign);
    *ret_issuer = other != NULL ? other->entry.url : rules.issuer;
    if (other != NULL) {
        rules.issuer = other->entry.url;
        rules.audience = other->entry.audience;
        rules.qualified = true;
        return check_with_keys(&other->set, other_source(other, settings), &rules, token, ret);
    }
    if (foreign) {
        return FOREIGN;
    }
    if (rules.audience == NULL && settings->jwt_client_id != NULL) {
        return "wrong token: this node accepts no JWTs directly (jwt-audience); run nodelink login";
    }
    if (rules.issuer == NULL || rules.audience == NULL ||
        (settings->jwt_keys_file == NULL && settings->jwt_keys_url == NULL)) {
        return strncmp(token, "eyJ", 3) == 0
                   ? "wrong token: it looks like a JWT, but this node has no identity provider "
                     "(jwt-issuer, jwt-audience, and jwt-keys-url or jwt-keys-file)"
                   : "wrong token";
    }
    return check_with_keys(&jwks->main, main_source(settings), &rules, token, ret);
}

const char *nl_jwks_check_id_token(struct nl_jwks *jwks, const struct nl_settings *settings,
                                   const char *client_id, const char *token, uint64_t now_ms,
                                   struct nl_jwt *ret) {
    const struct nl_jwt_rules rules = {.issuer = settings->jwt_issuer,
                                       .audience = client_id,
                                       .claim = settings->jwt_claim,
                                       .id_token = true,
                                       .now_s = now_ms / 1000};
    return check_with_keys(&jwks->main, main_source(settings), &rules, token, ret);
}

bool nl_jwks_cannot_tell(const char *why) {
    return why == NO_KEYS || why == FETCHING || why == NO_NEWER_KEYS;
}

static uint64_t find_earlier_expiry(const struct key_set *set, uint64_t now_ms, uint64_t next) {
    for (size_t i = 0; set->seen != NULL && i < SEEN; i++) {
        uint64_t expires = set->seen[i].jwt.expires_s * 1000;
        next = expires > now_ms && expires < next ? expires : next;
    }
    return next;
}

uint64_t nl_jwks_next_expiry_ms(const struct nl_jwks *jwks, uint64_t now_ms) {
    uint64_t next = find_earlier_expiry(&jwks->main, now_ms, UINT64_MAX);
    for (size_t i = 0; i < jwks->n_others; i++) {
        next = find_earlier_expiry(&jwks->others[i]->set, now_ms, next);
    }
    return next;
}
