// `join` on a host that has a configuration file. README.md lists the cases.
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/join/origin.h"
#include "agent/join/request.h"
#include "agent/link/state_dir.h"
#include "agent/link/tls.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/textfile.h"
#include "common/tls/renew.h"

enum { UNDECIDED = -1, FILE_BYTES_MAX = 1 << 20 };

struct existing {
    struct nl_join *j;
    const struct nl_link_settings *settings;
    // The agent, with the nodes on the command line and with the nodes that it would use.
    struct nl_joined named, own;
    size_t shared;                // the number of nodes in both
    const struct nl_joined *via;  // the one that got `answer`
    struct nl_rpc_answer answer;
};

// The agent's present server may be a stock server, which lacks the check but has passed the TLS
// handshake.
static bool is_accepted(const struct nl_rpc_answer *answer) {
    return answer->code == NL_RPC_OK || answer->code == NL_RPC_UNIMPLEMENTED;
}

// Returns whether the agent's CA came from this join token, as when the same line runs at each
// boot. The agent may have followed a CA rotation since then, which that token must not undo.
static bool used_token_before(const struct existing *e) {
    char id[NL_JOIN_TOKEN_PART];
    const char *ca_file = e->settings->tls_ca_file;
    uint8_t hash[NL_SHA256_LEN];
    nl_join_conf_get(&e->j->conf, NL_CONF_JOIN_TOKEN, id, sizeof id);
    return strcmp(id, e->j->token.id) == 0 &&
           (ca_file == NULL || nl_tls_ca_pin_sha256(ca_file, hash) == NL_OK ||
            strcmp(ca_file, e->j->files.ca) != 0);
}

// ---- an agent that the cluster accepts -----------------------------------------

// Replaces the CA file that `join` wrote by the token's CA.
static int update_trust(struct existing *e) {
    struct nl_join *j = e->j;
    const char *ca_file = e->settings->tls_ca_file;
    uint8_t hash[NL_SHA256_LEN];
    if (ca_file == NULL || strcmp(ca_file, j->files.ca) != 0 || used_token_before(e)) {
        return 0;
    }
    if (nl_join_verify(j, e->via->servers, e->via->n_servers)) {
        return nl_join_adopt_trust(j, false);
    }
    if (nl_tls_ca_pin_sha256(ca_file, hash) == NL_OK &&
        memcmp(hash, j->token.ca_sha256, sizeof hash) == 0) {
        return 0;
    }
    // Somebody who has the key of the agent's CA may be answering in place of the nodes.
    return nl_join_fail(1,
                        "this host is the agent %s, but the join token does not confirm its CA: "
                        "%s. Create a new join token and try again",
                        e->settings->agent_id, j->unverified);
}

static bool needs_certificate(const struct nl_join *j, const struct nl_link_settings *s) {
    char *cert = NULL, *ca = NULL;
    size_t len = 0;
    struct nl_config_error error;
    if (s->tls_cert_file == NULL || strcmp(s->tls_cert_file, j->files.cert) != 0) {
        return false;
    }
    bool needs = nl_link_tls_check(s, &error) != NL_OK;
    if (!needs && s->tls_ca_file != NULL && strcmp(s->tls_ca_file, j->files.ca) == 0 &&
        nl_fs_read(j->files.cert, FILE_BYTES_MAX, &cert, &len) == NL_OK &&
        nl_fs_read(j->files.ca, FILE_BYTES_MAX, &ca, &len) == NL_OK) {
        needs = !nl_tls_is_issued_by(cert, ca);
    }
    free(cert);
    free(ca);
    return needs;
}

// Adds the nodes on the command line to the configuration.
static void add_servers(struct existing *e) {
    const struct nl_config_list *old = &e->settings->servers;
    char *others[NL_LINK_SERVERS_MAX];
    size_t n = 0;
    for (size_t i = 0; i < old->count && n + e->j->n_servers < NL_LINK_SERVERS_MAX; i++) {
        if (!nl_join_names_server(e->j, old->items[i])) {
            others[n++] = old->items[i];
        }
    }
    nl_join_conf_set_list(&e->j->conf, "servers", e->j->servers, e->j->n_servers, others, n);
}

// Saves the configuration, and replaces a certificate that does not work with it.
static int save_and_certify(struct existing *e) {
    struct nl_join *j = e->j;
    struct nl_joined host = *e->via;
    j->changed = j->changed || j->conf.changed;
    int rc = nl_join_conf_save(&j->conf, &j->files);
    if (rc != 0) {
        return rc;
    }
    host.files = j->files;
    rc = nl_joined_load_settings(&j->files, &host.settings);
    if (rc == 0 && needs_certificate(j, &host.settings)) {
        j->changed = true;
        rc = nl_joined_renew_certificate(&host);
    }
    nl_link_settings_close(&host.settings);
    return rc;
}

// The agent does not start with a damaged epoch, and so has no stream that the epoch must fence.
static int repair_epoch(struct existing *e) {
    struct nl_link_dir dir = {.path = e->settings->state_dir, .lock_fd = -1};
    char path[PATH_MAX];
    uint64_t epoch = 0;
    if (nl_link_dir_load_epoch(&dir, &epoch) != NL_ECORRUPT || nl_link_dir_holder(dir.path) != 0) {
        return 0;
    }
    snprintf(path, sizeof path, "%s/epoch", dir.path);
    if (unlink(path) != 0) {
        return nl_join_fail(1, "%s: is damaged and can't be deleted: %s", path, strerror(errno));
    }
    e->j->changed = true;
    return nl_join_fail(0, "note: %s was damaged and has been deleted", path);
}

// The cluster has confirmed a machine that the note does not describe, as after `agent accept`.
static int renew_origin(struct nl_join *j, const char *state_dir) {
    char origin[NL_ORIGIN_SIZE];
    if (!nl_join_origin_differs(&j->conf, &j->files, state_dir, false)) {
        return 0;
    }
    nl_join_origin(&j->files, origin);
    nl_join_conf_set(&j->conf, NL_CONF_ORIGIN, origin);
    return nl_join_conf_save(&j->conf, &j->files);
}

static void warn_of_ignored_labels(const struct existing *e) {
    const struct nl_config_list *given = &e->j->labels, *present = &e->settings->labels;
    for (size_t i = 0; i < given->count; i++) {
        size_t at = 0;
        while (at < present->count && strcmp(present->items[at], given->items[i]) != 0) {
            at++;
        }
        if (at == present->count) {
            nl_join_fail(0, "note: --label %s was ignored. To change the labels, edit %s",
                         given->items[i], e->j->files.conf);
        }
    }
}

// `new_trust`: the cluster accepts the agent, but the agent does not trust the cluster yet.
static int keep_identity(struct existing *e, bool new_trust) {
    struct nl_join *j = e->j;
    const char *agent = e->settings->agent_id;
    struct nl_rpc_answer own = {.code = NL_RPC_UNAVAILABLE};
    if (e->shared < j->n_servers && !new_trust) {
        nl_joined_check(&e->own, &own);
    }
    if (e->shared < j->n_servers && !is_accepted(&own)) {
        add_servers(e);
    }
    nl_join_set_proxy(j);
    int rc = new_trust ? nl_join_adopt_trust(j, true) : update_trust(e);
    rc = rc == 0 ? save_and_certify(e) : rc;
    rc = rc == 0 ? renew_origin(j, e->settings->state_dir) : rc;
    rc = rc == 0 ? repair_epoch(e) : rc;
    if (rc != 0) {
        return rc;
    }
    unlink(j->files.seed);
    if (j->changed) {
        nl_link_profile_delete(e->settings->state_dir, NL_LINK_PROVEN_FILE);
    }
    const char *news = j->changed ? "its connection settings were updated" : "nothing was changed";
    if (nl_join_changes_user(j, e->settings->state_dir)) {
        news = "its user is being changed";
    }
    printf("this host is already the agent %s; %s\n", agent, news);
    warn_of_ignored_labels(e);
    if (j->name != NULL && strcmp(j->name, agent) != 0) {
        nl_join_fail(0,
                     "note: --name was ignored. To rename the agent, run `nodelink-agent "
                     "leave`, then join again");
    }
    return 0;
}

// ---- an agent that the named nodes do not accept -------------------------------

static int fail_to_connect(const struct existing *e, const char *advice) {
    return nl_join_fail(1, "this host is configured as the agent %s, but cannot connect: %s%s",
                        e->settings->agent_id, e->answer.text, advice);
}

// `answer` is the reply to the check of `host`.
static int enroll_copy(struct existing *e, const struct nl_joined *host,
                       const struct nl_rpc_answer *answer) {
    e->j->copy_of = answer->code == NL_RPC_PERMISSION_DENIED ? host : NULL;
    int rc = nl_join_enroll(e->j, NL_JOIN_COPY, e->settings);
    e->j->copy_of = NULL;
    return rc;
}

static bool accepts_profile(const struct nl_joined *nodes, const struct nl_link_profile *profile) {
    struct nl_joined host = *nodes;
    struct nl_rpc_answer answer;
    host.profile = profile;
    nl_joined_check(&host, &answer);
    return is_accepted(&answer);
}

// The agent may be connected through its saved settings, although its files do not work.
static bool is_saved_cluster_another(const struct existing *e) {
    struct nl_joined saved = {.settings = *e->settings, .copied = e->own.copied};
    const struct nl_proxy before = *nl_proxy_or_default(NULL);
    struct nl_link_profile *proven = nl_link_profile_load_proven(e->settings);
    struct nl_link_profile *wanted = nl_link_profile_read(e->settings, NULL, NULL);
    struct nl_link_profile *fallback = NULL;
    if (proven != NULL && wanted != NULL && !nl_link_profile_equal(proven, wanted)) {
        fallback = nl_link_profile_fallback(proven, wanted);
    }
    bool is_another = fallback != NULL && nl_joined_use_profile(&saved, fallback) == 0 &&
                      accepts_profile(&saved, fallback) && !accepts_profile(&e->named, fallback);
    nl_proxy_set(&before);
    nl_link_servers_close(&saved.known);
    nl_link_profile_unref(fallback);
    nl_link_profile_unref(wanted);
    nl_link_profile_unref(proven);
    return is_another;
}

// A host leaves a cluster that still works only through `leave`, because a token may have been
// pasted on the wrong host. Returns an exit code, or UNDECIDED if no such cluster answers.
static int protect_present_cluster(struct existing *e) {
    struct nl_rpc_answer own;
    if (e->shared == e->own.n_servers) {
        return UNDECIDED;
    }
    nl_joined_check(&e->own, &own);
    if (nl_joined_is_copy(&e->own, &own)) {
        return enroll_copy(e, &e->own, &own);
    }
    if (!is_accepted(&own) && !is_saved_cluster_another(e)) {
        return UNDECIDED;
    }
    return nl_join_fail(1,
                        "this host is the agent %s of another cluster, which still accepts it. To "
                        "move the host, run `nodelink-agent leave`, then join again",
                        e->settings->agent_id);
}

static int enroll_refused_host(struct existing *e, enum nl_join_history history) {
    int rc = protect_present_cluster(e);
    if (rc != UNDECIDED) {
        return rc;
    }
    if (e->shared == 0 && history == NL_JOIN_REFUSED) {
        add_servers(e);
    }
    return nl_join_enroll(e->j, history, e->settings);
}

// The named nodes have the token's CA, which the agent does not trust. Either the CA was replaced
// while the host was away, or they belong to another cluster.
static int follow_token(struct existing *e) {
    struct nl_joined host = e->named;
    enum nl_join_history history = host.copied ? NL_JOIN_COPY : NL_JOIN_MOVED;
    int rc = protect_present_cluster(e);
    if (rc != UNDECIDED) {
        return rc;
    }
    // Never send the token of an agent that uses TLS in clear.
    if (e->j->token.tls == e->settings->insecure) {
        return nl_join_enroll(e->j, history, e->settings);
    }
    rc = nl_join_trusting(e->j, &host.settings);
    if (rc != 0) {
        return rc;
    }
    nl_joined_check(&host, &e->answer);
    e->via = &e->named;
    switch (e->answer.code) {
        case NL_RPC_OK:
            return keep_identity(e, true);
        case NL_RPC_PERMISSION_DENIED:
            return enroll_copy(e, &host, &e->answer);
        case NL_RPC_UNAUTHENTICATED:
            return nl_join_enroll(e->j, history, e->settings);
        default:
            return UNDECIDED;
    }
}

// ---- the decision --------------------------------------------------------------

static void check_agent(struct existing *e) {
    e->via = &e->named;
    nl_joined_check(e->via, &e->answer);
}

// The named nodes may have been removed since the host joined. Other nodes can answer for them only
// if the agent knows them all, because an unknown address may belong to another cluster.
static void ask_other_nodes(struct existing *e) {
    if (e->shared == e->j->n_servers && e->own.n_servers > e->shared) {
        nl_join_fail(0, "note: %s; trying the other nodes that the agent knows", e->answer.text);
        e->via = &e->own;
        nl_joined_check(e->via, &e->answer);
    }
}

static int try_once(struct existing *e) {
    struct nl_join *j = e->j;
    check_agent(e);
    if (nl_joined_is_unreachable(&e->answer)) {
        if (!used_token_before(e) && nl_join_verify(j, j->servers, j->n_servers) &&
            !nl_join_is_trusted(j, e->settings)) {
            return follow_token(e);
        }
        ask_other_nodes(e);
    }
    if (nl_joined_is_copy(e->via, &e->answer)) {
        return enroll_copy(e, e->via, &e->answer);
    }
    switch (e->answer.code) {
        case NL_RPC_OK:
            return keep_identity(e, false);
        case NL_RPC_UNAUTHENTICATED:
            // Without TLS, only the addresses tell two clusters apart.
            return enroll_refused_host(
                e, e->settings->insecure && e->shared == 0 ? NL_JOIN_MOVED : NL_JOIN_REFUSED);
        default:
            return nl_joined_is_unreachable(&e->answer) ? UNDECIDED : fail_to_connect(e, "");
    }
}

// A token file that merely has the wrong mode must not cost the host its identity.
static int check_token_file(struct nl_join *j, const char *path) {
    char *token = NULL;
    int rv = nl_textfile_read_token(path, &token);
    j->lost_token = rv != NL_OK || token[0] == '\0';
    if (rv == NL_OK) {
        explicit_bzero(token, strlen(token));
        free(token);
    }
    return rv == NL_OK || rv == NL_ENOTFOUND || rv == NL_EINVAL
               ? 0
               : nl_join_fail(1, "%s: %s", path, nl_fs_secret_problem(path, rv));
}

int nl_join_converge(struct nl_join *j, const struct nl_link_settings *settings) {
    struct existing e = {.j = j, .settings = settings};
    bool other_name = j->name != NULL && strcmp(j->name, settings->agent_id) != 0;
    e.named.other_name = e.own.other_name = other_name;
    e.named.copied = e.own.copied =
        nl_join_origin_differs(&j->conf, &j->files, settings->state_dir, other_name);
    e.named.settings = e.own.settings = *settings;
    e.named.n_servers = j->n_servers;
    memcpy(e.named.servers, j->servers, j->n_servers * sizeof *j->servers);
    int rc = check_token_file(j, settings->token_file);
    rc = rc == 0 ? nl_joined_find_servers(&e.own) : rc;
    for (size_t i = 0; i < e.own.n_servers; i++) {
        e.shared += nl_join_names_server(j, e.own.servers[i]);
    }
    if (rc == 0) {
        do {
            rc = try_once(&e);
        } while (rc == UNDECIDED && nl_join_wait(j, e.answer.text));
    }
    if (rc == UNDECIDED) {
        rc = fail_to_connect(&e,
                             ". Check the address. If the cluster was rebuilt or has a new CA, use "
                             "a new join token");
    }
    nl_link_servers_close(&e.own.known);
    return rc;
}
