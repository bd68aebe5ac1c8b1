#include "agent/link/profile.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/link/machine.h"
#include "agent/link/tls.h"
#include "agent/supervisor/disk/calls.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/config/textfile.h"
#include "common/link/servers.h"
#include "common/proto/messages.h"
#include "common/tls/cross_sign.h"

typedef Nodelink__V1__ConnectionProfile Values;

enum { PEM_BYTES_MAX = 1 << 20, SAVED_BYTES_MAX = 4 * PEM_BYTES_MAX };

static void erase_text(char *text) {
    if (text != NULL && text[0] != '\0') {
        explicit_bzero(text, strlen(text));
    }
}

static char *or_empty(const char *text) {
    return nl_message_text(text != NULL ? text : "");
}

static const char *or_null(const char *text) {
    return text[0] != '\0' ? text : NULL;
}

// ---- the value -------------------------------------------------------------

struct nl_link_profile *nl_link_profile_new(const Values *values) {
    struct nl_link_profile *p = calloc(1, sizeof *p);
    Values *v = p != NULL ? (Values *)nl_message_clone(&values->base) : NULL;
    if (v == NULL) {
        free(p);
        return NULL;
    }
    p->references = 1;
    p->values = v;
    p->pem = (struct nl_tls_pem){or_null(v->ca), or_null(v->cert), or_null(v->key)};
    p->tls = (struct nl_rpc_tls){.pem = &p->pem, .server_name = or_null(v->server_name)};
    if (!nl_proxy_make(v->proxy, v->proxy_password, &p->proxy)) {
        snprintf(p->problem.text, sizeof p->problem.text, "proxy: the URL is invalid");
    }
    return p;
}

struct nl_link_profile *nl_link_profile_ref(struct nl_link_profile *profile) {
    if (profile != NULL) {
        profile->references++;
    }
    return profile;
}

void nl_link_profile_unref(struct nl_link_profile *profile) {
    if (profile == NULL || --profile->references > 0) {
        return;
    }
    erase_text(profile->values->token);
    erase_text(profile->values->key);
    erase_text(profile->values->proxy_password);
    nodelink__v1__connection_profile__free_unpacked(profile->values, NULL);
    explicit_bzero(profile, sizeof *profile);
    free(profile);
}

bool nl_link_profile_is_usable(const struct nl_link_profile *profile) {
    return profile->problem.text[0] == '\0';
}

static bool have_same_values(const Values *a, const Values *b, bool with_paths) {
    const ProtobufCMessageDescriptor *type = a->base.descriptor;
    for (unsigned i = 0; i < type->n_fields; i++) {
        const char *name = type->fields[i].name;
        bool is_path = strstr(name, "_file") != NULL;
        if ((with_paths || !is_path) && !nl_message_same_field(&a->base, &b->base, name)) {
            return false;
        }
    }
    return true;
}

bool nl_link_profile_equal(const struct nl_link_profile *a, const struct nl_link_profile *b) {
    if (a == NULL || b == NULL) {
        return a == b;
    }
    return nl_link_profile_is_usable(a) == nl_link_profile_is_usable(b) &&
           have_same_values(a->values, b->values, false);
}

bool nl_link_profile_equal_but_for_tls_files(const struct nl_link_profile *a,
                                             const struct nl_link_profile *b) {
    Values mixed = *a->values;
    mixed.ca = b->values->ca;
    mixed.cert = b->values->cert;
    mixed.key = b->values->key;
    return have_same_values(&mixed, b->values, false);
}

char *nl_link_profile_join_dir(const struct nl_link_profile *profile) {
    static const char CA[] = "/agent-ca.pem", TOKEN[] = "/agent.token";
    const char *ca_file = profile->values->ca_file, *token_file = profile->values->token_file;
    size_t len = strlen(ca_file);
    if (len < sizeof CA || strcmp(ca_file + len - (sizeof CA - 1), CA) != 0) {
        return NULL;
    }
    size_t dir_len = len - (sizeof CA - 1);
    if (strncmp(token_file, ca_file, dir_len) != 0 || strcmp(token_file + dir_len, TOKEN) != 0) {
        return NULL;
    }
    return strndup(ca_file, dir_len);
}

// ---- security --------------------------------------------------------------

bool nl_link_profile_shares_ca(const struct nl_link_profile *a, const struct nl_link_profile *b) {
    char *common = nl_tls_common_cas(a->values->ca, b->values->ca);
    bool shares = common != NULL;
    free(common);
    return shares;
}

static size_t count_matches(const char *text, const char *part) {
    size_t count = 0;
    for (const char *at = text; (at = strstr(at, part)) != NULL; at++) {
        count++;
    }
    return count;
}

// An empty, garbled or half-written file says nothing about which CAs the operator distrusts.
static bool is_valid_ca_file(const char *pem) {
    char *parsed = nl_tls_common_cas(pem, pem);
    bool is_valid = parsed != NULL && count_matches(parsed, "-----BEGIN CERT") >=
                                          count_matches(pem, "-----BEGIN CERT");
    free(parsed);
    return is_valid;
}

struct nl_link_profile *nl_link_profile_fallback(struct nl_link_profile *proven,
                                                 const struct nl_link_profile *wanted) {
    const Values *new = wanted->values;
    Values kept = *proven->values;
    if (kept.insecure && !new->insecure) {
        return NULL;
    }
    if (new->insecure || strcmp(kept.ca, new->ca) == 0 || !is_valid_ca_file(new->ca)) {
        return nl_link_profile_ref(proven);
    }
    kept.ca = nl_tls_common_cas(proven->values->ca, new->ca);
    struct nl_link_profile *fallback = kept.ca != NULL ? nl_link_profile_new(&kept) : NULL;
    free(kept.ca);
    return fallback;
}

// A shared CA is not enough, because a public CA vouches for many clusters.
static bool have_same_cluster(const struct nl_link_profile *a, const struct nl_link_profile *b) {
    const Values *x = a->values, *y = b->values;
    bool same_servers = nl_message_same_field(&x->base, &y->base, "servers");
    if (x->insecure || y->insecure) {
        return x->insecure && y->insecure && same_servers;
    }
    bool same_name = x->server_name[0] != '\0' && strcmp(x->server_name, y->server_name) == 0;
    return (same_servers || same_name) && nl_link_profile_shares_ca(a, b);
}

struct nl_link_profile *nl_link_profile_with_token(const struct nl_link_profile *fallback,
                                                   const struct nl_link_profile *wanted) {
    Values mixed = *fallback->values;
    mixed.token = wanted->values->token;
    if (mixed.token[0] == '\0' || !nl_text_is_printable(mixed.token) ||
        strcmp(mixed.token, fallback->values->token) == 0 || !have_same_cluster(fallback, wanted)) {
        return NULL;
    }
    return nl_link_profile_new(&mixed);
}

// ---- reading the files -----------------------------------------------------

struct contents {
    char *token, *password, *ca, *cert, *key;  // owned; NULL: not set, or unreadable
    int token_error;
};

static void read_contents(const struct nl_link_settings *s, struct contents *ret) {
    size_t len = 0;
    mode_t mode = 0;
    *ret = (struct contents){0};
    ret->token_error = nl_textfile_read_token(s->token_file, &ret->token);
    if (s->proxy != NULL && s->proxy_password_file != NULL) {
        (void)nl_textfile_read_token(s->proxy_password_file, &ret->password);
    }
    if (s->tls_ca_file != NULL) {
        (void)nl_fs_read(s->tls_ca_file, PEM_BYTES_MAX, &ret->ca, &len);
    }
    if (s->tls_cert_file != NULL) {
        (void)nl_fs_read(s->tls_cert_file, PEM_BYTES_MAX, &ret->cert, &len);
        (void)nl_fs_read_private(s->tls_key_file, PEM_BYTES_MAX, &ret->key, &len, &mode);
    }
}

static void close_contents(struct contents *c) {
    char *const texts[] = {c->token, c->password, c->ca, c->cert, c->key};
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        erase_text(texts[i]);
        free(texts[i]);
    }
}

// Without its CA, a connection would trust the CAs of the system.
static bool is_complete(const Values *v) {
    return v->n_servers > 0 && v->n_servers <= NL_LINK_SERVERS_MAX &&
           v->insecure == (v->ca[0] == '\0') && (v->cert[0] == '\0') == (v->key[0] == '\0') &&
           v->connect_timeout_ms > 0 && v->welcome_timeout_ms > 0;
}

static void find_problem(struct nl_link_profile *p, const struct nl_link_settings *s,
                         int token_error) {
    struct nl_config_error error = {""};
    if (token_error != NL_OK) {
        p->lacks_token = true;
        nl_config_refuse(&s->origins, &p->problem, "token-file", "%s: %s",
                         nl_safe_path(s->token_file).s,
                         nl_fs_secret_problem(s->token_file, token_error));
    } else if (!nl_text_is_printable(p->values->token)) {
        nl_config_refuse(&s->origins, &p->problem, "token-file",
                         "the token has characters that can't be sent");
    } else if (nl_link_settings_check_secrets(s, &error) != NL_OK ||
               nl_link_tls_check(s, &error) != NL_OK ||
               (p->values->n_servers == 0 && nl_link_settings_check_servers(s, &error) != NL_OK)) {
        p->problem = error;
    } else if (!is_complete(p->values)) {
        snprintf(p->problem.text, sizeof p->problem.text, "a file changed while it was read");
    }
}

bool nl_link_profile_may_block(const struct nl_link_settings *s) {
    const char *const paths[] = {s->token_file,   s->tls_ca_file,         s->tls_cert_file,
                                 s->tls_key_file, s->proxy_password_file, s->servers_file};
    for (size_t i = 0; i < sizeof paths / sizeof paths[0]; i++) {
        struct stat st;
        if (paths[i] != NULL && stat(paths[i], &st) == 0 && S_ISFIFO(st.st_mode)) {
            return true;
        }
    }
    return false;
}

struct nl_link_profile *nl_link_profile_read(const struct nl_link_settings *s,
                                             const struct nl_config_list *servers,
                                             struct nl_link_profile *previous) {
    struct contents c;
    struct nl_config_list listed = {0};
    struct nl_config_error ignored;
    char *sorted[NL_LINK_SERVERS_MAX];
    if (servers == NULL) {
        (void)nl_link_server_list(s, &listed, &ignored);
        servers = &listed;
    }
    for (size_t i = 0; i < servers->count; i++) {
        sorted[i] = servers->items[i];
    }
    qsort(sorted, servers->count, sizeof *sorted, nl_text_compare);
    read_contents(s, &c);
    // A pipe may deliver the token only once.
    if (c.token_error == NL_EINVAL && previous != NULL && !previous->lacks_token &&
        strcmp(previous->values->token_file, s->token_file) == 0 &&
        nl_fs_is_special(s->token_file)) {
        c.token = strdup(previous->values->token);
        c.token_error = c.token != NULL ? NL_OK : NL_ENOMEM;
    }

    Values v = NODELINK__V1__CONNECTION_PROFILE__INIT;
    v.agent_id = s->agent_id;
    v.servers = sorted;
    v.n_servers = servers->count;
    v.servers_only = s->servers_only;
    v.proxy = or_empty(s->proxy);
    v.proxy_password = or_empty(c.password);
    v.insecure = s->insecure;
    v.server_name = or_empty(s->tls_server_name);
    v.ca = or_empty(c.ca);
    v.cert = or_empty(c.cert);
    v.key = or_empty(c.key);
    v.compress = s->compress;
    v.connect_timeout_ms = s->connect_timeout_ms;
    v.welcome_timeout_ms = s->welcome_timeout_ms;
    v.token_file = s->token_file;
    v.ca_file = or_empty(s->tls_ca_file);
    v.cert_file = or_empty(s->tls_cert_file);
    v.token = or_empty(c.token);

    struct nl_link_profile *p = NULL;
    if (previous != NULL && nl_link_profile_is_usable(previous) && c.token_error == NL_OK &&
        have_same_values(previous->values, &v, true)) {
        p = nl_link_profile_ref(previous);
    } else if ((p = nl_link_profile_new(&v)) != NULL) {
        find_problem(p, s, c.token_error);
    }
    close_contents(&c);
    nl_config_list_close(&listed);
    return p;
}

// ---- the saved profile -----------------------------------------------------

static bool get_path(const char *state_dir, const char *name, char ret[PATH_MAX]) {
    int n = snprintf(ret, PATH_MAX, "%s/%s", state_dir, name);
    return n > 0 && n < PATH_MAX;
}

struct nl_link_profile *nl_link_profile_load(const char *state_dir, const char *name) {
    char path[PATH_MAX], *data = NULL;
    size_t len = 0;
    mode_t mode = 0;
    struct stat st;
    if (!get_path(state_dir, name, path) || lstat(path, &st) != 0 || !S_ISREG(st.st_mode) ||
        st.st_uid != geteuid() ||
        nl_fs_read_private(path, SAVED_BYTES_MAX, &data, &len, &mode) != NL_OK) {
        return NULL;
    }
    Values *v = nodelink__v1__connection_profile__unpack(NULL, len, (const uint8_t *)data);
    explicit_bzero(data, len);
    free(data);
    if (v == NULL) {
        return NULL;
    }
    bool is_whole = is_complete(v) && v->token[0] != '\0' && nl_text_is_printable(v->token);
    struct nl_link_profile *p = is_whole ? nl_link_profile_new(v) : NULL;
    erase_text(v->token);
    erase_text(v->key);
    erase_text(v->proxy_password);
    nodelink__v1__connection_profile__free_unpacked(v, NULL);
    if (p != NULL && !nl_link_profile_is_usable(p)) {
        nl_link_profile_unref(p);
        return NULL;
    }
    return p;
}

struct nl_link_profile *nl_link_profile_load_proven(const struct nl_link_settings *settings) {
    struct nl_link_profile *p = nl_link_profile_load(settings->state_dir, NL_LINK_PROVEN_FILE);
    if (p != NULL && (strcmp(p->values->agent_id, settings->agent_id) != 0 ||
                      nl_link_machine_is_copy(settings->state_dir))) {
        nl_link_profile_unref(p);
        return NULL;
    }
    return p;
}

int nl_link_profile_save(const struct nl_link_profile *profile, const char *state_dir,
                         const char *name) {
    char path[PATH_MAX];
    struct nl_link_profile *saved = nl_link_profile_load(state_dir, name);
    bool is_saved = saved != NULL && have_same_values(saved->values, profile->values, true);
    nl_link_profile_unref(saved);
    if (is_saved) {
        return NL_OK;
    }
    if (!get_path(state_dir, name, path)) {
        return NL_ETOOBIG;
    }
    size_t len = nodelink__v1__connection_profile__get_packed_size(profile->values);
    uint8_t *data = malloc(len);
    if (data == NULL) {
        return NL_ENOMEM;
    }
    nodelink__v1__connection_profile__pack(profile->values, data);
    int rv = nl_fs_write_atomic(path, data, len, 0600);
    explicit_bzero(data, len);
    free(data);
    return rv;
}

void nl_link_profile_delete(const char *state_dir, const char *name) {
    char path[PATH_MAX];
    struct stat st;
    // On a frozen disk, unlink waits even if the file is missing.
    if (get_path(state_dir, name, path) && lstat(path, &st) == 0) {
        nl_disk_unlink(path);
    }
}
