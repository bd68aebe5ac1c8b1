// Registers a host with a join token, and installs the result. README.md explains the order of the
// steps.
#include <nodelink/v1/join.pb-c.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/join/origin.h"
#include "agent/join/request.h"
#include "agent/join/service.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/config/textfile.h"
#include "common/net/firewall.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "common/tls/csr.h"

enum { TOKEN_LETTERS = 26 };

struct enrollment {
    struct nl_join *j;
    enum nl_join_history history;
    const struct nl_link_settings *old;  // or NULL
    const char *name;                    // the name to ask for
    struct nl_link_settings trusting;    // borrows
    struct nl_rpc_tls tls;
    char *token, *key, *csr;  // owned; the last two are NULL without TLS
    bool same_token;          // the token is that of an existing agent
    Nodelink__V1__JoinReply *reply;
};

// ---- credentials ---------------------------------------------------------------

// Derives the agent's token from a stored seed, so that a repeated request yields the same agent.
// The token also depends on the machine, because an image may contain the seed of a failed join.
static int derive_token(const struct nl_join_files *files, char **ret) {
    static const char LETTERS[] = "abcdefghijklmnopqrstuvwxyz234567";
    char fresh[TOKEN_LETTERS + 1], origin[NL_ORIGIN_SIZE], letters[TOKEN_LETTERS + 1] = "";
    char *seed = NULL;
    uint8_t digest[NL_SHA256_LEN];
    int rv = nl_textfile_read_token(files->seed, &seed);
    if (rv == NL_ENOTFOUND) {
        nl_random_id(fresh);
        rv = nl_fs_write_atomic(files->seed, fresh, strlen(fresh), 0600);
        rv = rv == NL_OK ? nl_textfile_read_token(files->seed, &seed) : rv;
    }
    if (rv != NL_OK) {
        return nl_join_fail(1, "%s: %s", files->seed, nl_fs_secret_problem(files->seed, rv));
    }
    nl_join_origin(files, origin);
    nl_hmac_sha256(seed, strlen(seed), origin, strlen(origin), digest);
    nl_free_secret(seed);
    for (size_t i = 0; i < TOKEN_LETTERS; i++) {
        letters[i] = LETTERS[digest[i] % (sizeof LETTERS - 1)];
    }
    if (asprintf(ret, "nla_%s", letters) < 0) {
        *ret = NULL;
        return nl_join_fail(1, "no memory");
    }
    return 0;
}

// A host that lost only its configuration file still has a token. It may use that token only if the
// cluster accepts it from this machine, because the file may have been copied.
static int reuse_token(struct enrollment *e) {
    struct nl_join *j = e->j;
    struct nl_joined host = {.settings = e->trusting, .n_servers = j->n_servers};
    struct nl_rpc_answer answer;
    if (access(j->files.token, F_OK) != 0) {
        return 0;
    }
    host.settings.agent_id = nl_message_text(e->name);
    host.settings.token_file = j->files.token;
    host.settings.state_dir = j->state_dir;
    memcpy(host.servers, j->servers, j->n_servers * sizeof *j->servers);
    do {
        nl_joined_check(&host, &answer);
    } while (nl_joined_is_unreachable(&answer) && nl_join_wait(j, answer.text));
    if (nl_joined_is_unreachable(&answer)) {
        return nl_join_fail(1, "this host did not join: %s", answer.text);
    }
    e->same_token =
        answer.code == NL_RPC_OK && nl_textfile_read_token(j->files.token, &e->token) == NL_OK;
    return 0;
}

// The token and the key are always new otherwise, because the old ones may have been revoked for a
// reason or may belong to another machine.
static int make_credentials(struct enrollment *e) {
    int rc = e->history == NL_JOIN_NEW ? reuse_token(e) : 0;
    rc = rc == 0 && e->token == NULL ? derive_token(&e->j->files, &e->token) : rc;
    if (rc != 0 || !e->j->token.tls) {
        return rc;
    }
    e->key = nl_tls_key_new();
    e->csr = e->key != NULL ? nl_tls_request_new(e->key) : NULL;
    return e->csr != NULL ? 0 : nl_join_fail(1, "no memory");
}

// ---- the cluster ---------------------------------------------------------------

static int send_join_request(struct enrollment *e) {
    const struct nl_join *j = e->j;
    uint8_t hash[NL_SHA256_LEN];
    Nodelink__V1__JoinRequest request = NODELINK__V1__JOIN_REQUEST__INIT;
    struct nl_rpc_answer answer;
    nl_sha256_of(e->token, strlen(e->token), hash);
    request.token_id = nl_message_text(j->token.id);
    request.secret = nl_message_text(j->token.secret);
    request.name = nl_message_text(e->name);
    // A host that has lost its token must not leave its agent behind and take another name.
    bool lost_token = e->history == NL_JOIN_REFUSED && j->lost_token && j->name == NULL;
    request.exact = j->name != NULL || lost_token;
    if (e->old != NULL && e->history == NL_JOIN_REFUSED) {
        request.previous = e->old->agent_id;
    }
    request.token_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    if (e->csr != NULL) {
        request.csr = (ProtobufCBinaryData){strlen(e->csr), (uint8_t *)e->csr};
    }
    const struct nl_rpc_first_reply call = {.servers = j->servers,
                                            .n_servers = j->n_servers,
                                            .tls = j->token.tls ? &e->tls : NULL,
                                            .service = &nodelink__v1__join_service__descriptor,
                                            .method = "Join",
                                            .request = &request.base};
    while (!nl_rpc_first_reply(&call, &answer)) {
        if (lost_token && answer.code == NL_RPC_ALREADY_EXISTS) {
            return nl_join_fail(1,
                                "%s is missing or damaged. Replace it with a token from `nodelink "
                                "agent token create %s`, or delete that agent and join again",
                                j->files.token, e->name);
        }
        if (e->old != NULL && e->history == NL_JOIN_COPY && answer.code == NL_RPC_ALREADY_EXISTS) {
            return nl_join_fail(1,
                                "this host did not join: it is a copy of agent %s, and the name %s "
                                "is in use. Choose another --name, or omit that flag",
                                e->old->agent_id, e->name);
        }
        if (!nl_joined_is_unreachable(&answer) || !nl_join_wait(j, answer.text)) {
            return nl_join_fail(1, "this host did not join: %s", answer.text);
        }
    }
    e->reply = (Nodelink__V1__JoinReply *)answer.reply;
    return 0;
}

// Returns true if the agent must not use the nodes' own addresses. The nodes do not have a proxy's
// public certificate.
static bool needs_servers_only(const struct enrollment *e) {
    const struct nl_join *j = e->j;
    return j->root.system_ca_file != NULL ||
           nl_firewall_hides_nodes(j->servers, j->n_servers, e->reply->servers,
                                   e->reply->n_servers);
}

// The node that accepted the join might be unable to sign certificates, so ask the other nodes. If
// no node signs, the host gets no certificate.
static void request_cert_from_others(struct enrollment *e, bool servers_only) {
    const struct nl_join *j = e->j;
    Nodelink__V1__JoinReply *joined = e->reply;
    // A load balancer chooses the node, so ask it once for each node.
    char *servers[NL_JOIN_SERVERS_MAX];
    size_t n = joined->n_servers < NL_JOIN_SERVERS_MAX ? joined->n_servers : NL_JOIN_SERVERS_MAX;
    for (size_t i = 0; i < n; i++) {
        servers[i] = servers_only ? j->servers[i % j->n_servers] : joined->servers[i];
    }
    const struct nl_rpc_metadata metadata[] = {{NL_METADATA_AGENT_ID, joined->agent_id},
                                               {NL_METADATA_AGENT_TOKEN, e->token},
                                               {NULL, NULL}};
    Nodelink__V1__RenewRequest request = NODELINK__V1__RENEW_REQUEST__INIT;
    struct nl_rpc_answer answer;
    request.csr = (ProtobufCBinaryData){strlen(e->csr), (uint8_t *)e->csr};
    const struct nl_rpc_first_reply call = {.servers = servers,
                                            .n_servers = n,
                                            .tls = &e->tls,
                                            .service = &nodelink__v1__join_service__descriptor,
                                            .method = "Renew",
                                            .request = &request.base,
                                            .metadata = metadata};
    if (nl_rpc_first_reply(&call, &answer)) {
        Nodelink__V1__RenewReply *renewed = (Nodelink__V1__RenewReply *)answer.reply;
        char *none = joined->certificate;
        joined->certificate = renewed->certificate;
        renewed->certificate = none;
    }
    nl_rpc_message_free(answer.reply);
}

// ---- the host ------------------------------------------------------------------

// Returns true if this is the same machine with the same name in the same cluster. Only then does
// the journal describe tasks of this agent.
static bool keeps_identity(const struct enrollment *e) {
    char cluster[NL_JOIN_NAME_SIZE];
    if (e->old == NULL || e->history != NL_JOIN_REFUSED) {
        return e->same_token;
    }
    nl_join_conf_get(&e->j->conf, NL_CONF_CLUSTER, cluster, sizeof cluster);
    return strcmp(e->reply->agent_id, e->old->agent_id) == 0 &&
           (cluster[0] == '\0' || strcmp(cluster, e->reply->cluster) == 0);
}

static void set_servers(struct enrollment *e, bool servers_only) {
    struct nl_join *j = e->j;
    char *others[NL_JOIN_SERVERS_MAX] = {0};
    size_t n = 0;
    for (size_t i = 0; !servers_only && i < e->reply->n_servers && n < NL_JOIN_SERVERS_MAX; i++) {
        if (!nl_join_names_server(j, e->reply->servers[i])) {
            others[n++] = e->reply->servers[i];
        }
    }
    nl_join_conf_set_list(&j->conf, "servers", j->servers, j->n_servers, others, n);
    nl_join_conf_set(&j->conf, "servers-file", NULL);
    nl_join_conf_set(&j->conf, "servers-only", servers_only ? "true" : NULL);
}

void nl_join_set_proxy(struct nl_join *j) {
    if (j->proxy != NULL) {
        nl_join_conf_set(&j->conf, "proxy", j->proxy);
        nl_join_conf_set(&j->conf, "proxy-password-file", j->proxy_password_file);
    }
}

static int install_certificate(struct enrollment *e, bool same_cluster) {
    struct nl_join *j = e->j;
    const char *old_file = e->old != NULL ? e->old->tls_cert_file : NULL;
    bool issued = e->reply->certificate[0] != '\0' && e->key != NULL;
    bool by_hand = old_file != NULL && strcmp(old_file, j->files.cert) != 0;
    if (same_cluster && (by_hand || !issued)) {
        return 0;
    }
    nl_join_conf_set(&j->conf, "tls-cert-file", issued ? j->files.cert : NULL);
    nl_join_conf_set(&j->conf, "tls-key-file", issued ? j->files.key : NULL);
    if (!issued) {
        unlink(j->files.cert);
        unlink(j->files.key);
        return 0;
    }
    int rc = nl_join_files_write(j->files.key, e->key, 0600);
    return rc == 0 ? nl_join_files_write(j->files.cert, e->reply->certificate, 0600) : rc;
}

static int install_files(struct enrollment *e, const char *state_dir, bool servers_only) {
    struct nl_join *j = e->j;
    char origin[NL_ORIGIN_SIZE];
    bool stays = e->history == NL_JOIN_REFUSED && keeps_identity(e);
    nl_join_origin(&j->files, origin);
    nl_join_conf_set(&j->conf, NL_CONF_CLUSTER, e->reply->cluster);
    nl_join_conf_set(&j->conf, NL_CONF_ORIGIN, origin);
    nl_join_conf_set(&j->conf, NL_CONF_JOIN_TOKEN, j->token.id);
    nl_join_conf_set(&j->conf, "agent-id", e->reply->agent_id);
    nl_join_conf_set(&j->conf, "token-file", j->files.token);
    nl_join_conf_set(&j->conf, "state-dir", state_dir);
    if (!stays) {
        set_servers(e, servers_only);
    }
    int rc = nl_join_adopt_trust(j, !stays);
    rc = rc == 0 ? install_certificate(e, stays) : rc;
    nl_join_set_proxy(j);
    // The labels of the original would attract its commands to a copy.
    if (j->labels.count > 0 || e->history == NL_JOIN_COPY) {
        nl_join_conf_set_list(&j->conf, "label", j->labels.items, j->labels.count, NULL, 0);
    }
    if (e->history != NL_JOIN_NEW) {
        rc = rc == 0 ? nl_join_conf_save(&j->conf, &j->files) : rc;
    }
    rc = rc == 0 ? nl_join_files_write(j->files.token, e->token, 0600) : rc;
    rc = rc == 0 ? nl_join_conf_save(&j->conf, &j->files) : rc;
    if (rc == 0) {
        unlink(j->files.seed);
    }
    return rc;
}

static int install(struct enrollment *e, bool servers_only) {
    struct nl_join *j = e->j;
    const struct nl_join_service service = {&j->files, e->reply->agent_id,
                                            e->old != NULL ? e->old->state_dir : j->state_dir};
    struct nl_link_dir lock;
    char *state_dir = NULL;
    bool busy = false;
    j->changed = true;
    if (keeps_identity(e)) {
        return install_files(e, service.state_dir, servers_only);
    }
    int rc = nl_join_service_stop(&service, &lock, &busy);
    if (rc == 0 && j->copy_of != NULL) {
        nl_joined_depart(j->copy_of);
    }
    rc = rc == 0 ? nl_join_service_reset_state(&service, busy, &state_dir) : rc;
    rc = rc == 0 ? install_files(e, state_dir, servers_only) : rc;
    nl_link_dir_close(&lock);
    free(state_dir);
    return rc;
}

static void print_result(const struct enrollment *e, bool again, bool servers_only) {
    const Nodelink__V1__JoinReply *reply = e->reply;
    printf("this host is the agent %s of the cluster %s%s\n", reply->agent_id, reply->cluster,
           again ? " again, with its existing configuration" : "");
    if (e->old != NULL && e->history == NL_JOIN_COPY) {
        printf("It was a copy of agent %s, which was not changed.\n", e->old->agent_id);
    } else if (e->old != NULL && !again) {
        printf("Its previous identity, agent %s, was removed from this host.\n", e->old->agent_id);
    }
    if (servers_only && !again) {
        puts("It cannot use the nodes' own addresses, so servers-only is set.");
    }
    if (reply->namesake_offline) {
        nl_join_fail(0,
                     "note: the name %s belongs to an agent that is not connected. If this host "
                     "replaces it, take over its name and its assigned labels:\n"
                     "  1. Run `nodelink-agent leave` here.\n"
                     "  2. Run `nodelink agent token create %s`, and save the token here as %s "
                     "with mode 0600.\n"
                     "  3. Join again, with a join token that is not used up.\n"
                     "`nodelink agent delete %s` also frees the name, but deletes those labels",
                     e->name, e->name, e->j->files.token, e->name);
    }
}

int nl_join_enroll(struct nl_join *j, enum nl_join_history history,
                   const struct nl_link_settings *old) {
    struct enrollment e = {.j = j, .history = history, .old = old, .name = j->name};
    if (e.name == NULL) {
        e.name = old != NULL && history != NL_JOIN_COPY ? old->agent_id : j->host;
    }
    // A new identity stops the agent. If that is impossible, do not use up the token and the name.
    if (old != NULL && (history != NL_JOIN_REFUSED || strcmp(e.name, old->agent_id) != 0) &&
        nl_join_service_check_stop(old->state_dir) != 0) {
        return 1;
    }
    while (!nl_join_verify(j, j->servers, j->n_servers)) {
        if (!nl_join_wait(j, j->unverified)) {
            return nl_join_fail(1, "this host did not join: %s", j->unverified);
        }
    }
    int rc = nl_join_trusting(j, &e.trusting);
    e.tls.ca_file = e.trusting.tls_ca_file;
    e.tls.server_name = e.trusting.tls_server_name;
    rc = rc == 0 ? make_credentials(&e) : rc;
    rc = rc == 0 ? send_join_request(&e) : rc;
    if (rc == 0) {
        bool servers_only = needs_servers_only(&e);
        bool again = history == NL_JOIN_REFUSED && keeps_identity(&e);
        if (e.csr != NULL && e.reply->certificate[0] == '\0') {
            request_cert_from_others(&e, servers_only);
        }
        rc = install(&e, servers_only);
        if (rc == 0) {
            print_result(&e, again, servers_only);
        }
        nl_rpc_message_free(&e.reply->base);
    }
    nl_free_secret(e.token);
    nl_free_secret(e.key);
    free(e.csr);
    return rc;
}
