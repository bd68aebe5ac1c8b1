#include "agent/join/join.h"

#include <nodelink/v1/join.pb-c.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/join/files.h"
#include "agent/join/joined.h"
#include "agent/link/settings.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/config/textfile.h"
#include "common/net/firewall.h"
#include "common/net/proxy.h"
#include "common/proto/names.h"
#include "common/rpc/first_reply.h"
#include "common/systemd/unit.h"
#include "common/tls/ca_pin.h"
#include "common/tls/generate.h"
#include "common/tls/join_token.h"

enum { FETCH_MS = 5000, NAME_SIZE = 129, SERVERS_MAX = 64, GRPC_PORT = 7000 };

struct join {
    // Flags.
    char *token_text, *token_file, *name, *dir, *state_dir, *proxy, *proxy_password_file;
    struct nl_config_list labels;
    bool no_start;
    uint64_t wait_ms;
    // Derived from the flags.
    char *servers[SERVERS_MAX];  // owned
    size_t n_servers;
    uint64_t started_ms;
    struct nl_join_token_parts token;
    char host[NAME_SIZE];
    struct nl_join_files files;
    char *secret;   // the agent's token
    char *request;  // certificate request; NULL without TLS
    struct nl_tls_ca_pin root;
    struct nl_rpc_tls tls;  // how to verify the cluster; set by verify_cluster
    bool servers_only;      // the agent must not use the nodes' own addresses
    bool joined_again;
};

#define KEY(key, type, field, fallback, help)                                                      \
    {                                                                                              \
        key, NL_CONFIG_##type, offsetof(struct join, field), fallback, NULL, help, 0, 0, 0, false, \
            false, false, false                                                                    \
    }
static const struct nl_config_key KEYS[] = {
    {"token", NL_CONFIG_STRING, offsetof(struct join, token_text), NULL, "NODELINK_JOIN_TOKEN",
     "Join token, created with `nodelink agent join-token`.", 0, 0, 0, false, false, false, false},
    KEY("token-file", STRING, token_file, NULL,
        "Read the join token from this file. Use - for standard input."),
    KEY("name", STRING, name, NULL,
        "Name of the agent. The default is the host name, with a number added if that name is "
        "taken."),
    KEY("label", LIST, labels, NULL, "Label of the agent, as KEY=VALUE. Can be repeated."),
    KEY("dir", STRING, dir, "/etc/nodelink", "Directory for the configuration file and secrets."),
    KEY("state-dir", STRING, state_dir, "/var/lib/nodelink-agent",
        "Directory for the task journal and task output."),
    KEY("proxy", STRING, proxy, NULL, NL_PROXY_HELP " The agent then uses it too."),
    KEY("proxy-password-file", STRING, proxy_password_file, NULL, NL_PROXY_PASSWORD_HELP),
    KEY("wait", DURATION, wait_ms, "0s",
        "Keep trying for this long while the cluster is unreachable or has no quorum."),
    KEY("no-start", BOOL, no_start, "false", "Do not start the agent."),
    {.key = NULL},
};

// ---- arguments -----------------------------------------------------------------

static int parse_server_list(struct join *j, const char *list) {
    char *copy = strdup(list), *rest = copy, *word;
    int rc = copy != NULL ? 0 : nl_join_fail(1, "no memory");
    while (rc == 0 && (word = strsep(&rest, ", ")) != NULL) {
        if (word[0] == '\0') {
            continue;
        }
        if (j->n_servers == SERVERS_MAX ||
            nl_complete_address(word, GRPC_PORT, &j->servers[j->n_servers]) != NL_OK) {
            rc = nl_join_fail(2, "'%s' is not a node address; expected HOST or HOST:PORT", word);
        } else {
            j->n_servers++;
        }
    }
    free(copy);
    return rc == 0 && j->n_servers == 0
               ? nl_join_fail(
                     2,
                     "no node address was given; use: nodelink-agent join HOST:PORT --token TOKEN")
               : rc;
}

static int read_join_token(struct join *j) {
    char *text = NULL, line[NL_JOIN_TOKEN_SIZE + 8] = "";
    if (j->token_file != NULL && strcmp(j->token_file, "-") == 0) {
        char *raw = fgets(line, sizeof line, stdin) != NULL ? strdup(line) : NULL;
        if (raw != NULL && nl_textfile_clean(raw, strlen(raw), &text) != NL_OK) {
            return nl_join_fail(2, "--token-file -: standard input is not text in UTF-8");
        }
    } else if (j->token_file != NULL) {
        int rv = nl_textfile_read_token(j->token_file, &text);
        if (rv != NL_OK) {
            return nl_join_fail(2, "--token-file %s: %s", j->token_file,
                                nl_fs_secret_problem(j->token_file, rv));
        }
    } else if (j->token_text != NULL) {
        text = strdup(j->token_text);
    }
    if (text == NULL) {
        return nl_join_fail(2,
                            "--token TOKEN is required. Create a token with `nodelink agent "
                            "join-token` on a machine that can reach the cluster");
    }
    text[strcspn(text, " \r\n\t")] = '\0';
    int rv = nl_join_token_parse(text, &j->token);
    explicit_bzero(text, strlen(text));
    free(text);
    return rv == NL_OK ? 0
                       : nl_join_fail(2,
                                      "the join token is incomplete or malformed; it must start "
                                      "with nlj_ and have 57 or 122 characters");
}

// Validates or chooses the agent name. The default is the host name, with '-' in place of
// characters that an agent name cannot contain.
static int choose_agent_name(struct join *j) {
    if (j->name != NULL) {
        return nl_text_id_ok(j->name)
                   ? 0
                   : nl_join_fail(2,
                                  "--name must have 1 to 128 characters from A-Z a-z 0-9 . _ : - "
                                  "and must not start with - or .");
    }
    if (gethostname(j->host, sizeof j->host - 1) != 0) {
        j->host[0] = '\0';
    }
    for (char *at = j->host; *at != '\0'; at++) {
        char one[2] = {*at, '\0'};
        *at =
            (char)(nl_text_id_ok(one) || (at > j->host && (*at == '.' || *at == '-')) ? *at : '_');
    }
    return nl_text_id_ok(j->host)
               ? 0
               : nl_join_fail(2, "this host has no host name; choose an agent name with --name");
}

// The path of the password file goes into the agent's configuration, so it must be absolute.
static int configure_proxy(const struct join *j) {
    char error[600];
    if (j->proxy_password_file != NULL && j->proxy_password_file[0] != '/') {
        return nl_join_fail(2, "--proxy-password-file must be an absolute path");
    }
    return nl_proxy_use(j->proxy, j->proxy_password_file, error, sizeof error) == NL_OK
               ? 0
               : nl_join_fail(2, "--proxy: %s", error);
}

// ---- the cluster ---------------------------------------------------------------

// Sleeps and returns true if the time limit of --wait allows another try.
static bool wait_to_retry(const struct join *j, const char *why) {
    uint64_t spent_ms = nl_clock_mono_ms() - j->started_ms;
    if (spent_ms >= j->wait_ms) {
        return false;
    }
    nl_join_fail(0, "waiting for the cluster: %s", why);
    uint64_t pause_ms = spent_ms < 20000 ? 500 + spent_ms / 2 : 10000;
    poll(NULL, 0, (int)(pause_ms < j->wait_ms - spent_ms ? pause_ms : j->wait_ms - spent_ms));
    return true;
}

static bool is_unreachable(const struct nl_rpc_answer *answer) {
    return answer->code == NL_RPC_UNAVAILABLE || answer->code == NL_RPC_DEADLINE_EXCEEDED;
}

static bool may_retry(const struct join *j, const struct nl_rpc_answer *answer) {
    return is_unreachable(answer) && wait_to_retry(j, answer->text);
}

static bool fetch_ca_from_any_server(struct join *j, char *all, size_t size) {
    char why[500] = "";
    all[0] = '\0';
    for (size_t i = 0; i < j->n_servers; i++) {
        const struct nl_tls_ca_pin_query query = {
            .address = j->servers[i],
            .addresses = j->servers,
            .n_addresses = j->n_servers,
            .sha256 = j->token.ca_sha256,
            .allows_public = nl_join_token_allows_public(&j->token, j->servers[i]),
            .timeout_ms = FETCH_MS};
        if (nl_tls_ca_pin_fetch(&query, &j->root, why, sizeof why)) {
            return true;
        }
        size_t len = strlen(all);
        snprintf(all + len, size - len, "%s%.280s %s", len > 0 ? "; " : "", j->servers[i], why);
    }
    return false;
}

// Sets j->tls, so that the join token is sent only to a server that the token itself identifies.
// Saves the cluster's CA certificate in `path`, unless the server has a public certificate.
static int verify_cluster(struct join *j, const char *path) {
    char all[1600];
    if (!j->token.tls) {
        return 0;
    }
    while (!fetch_ca_from_any_server(j, all, sizeof all)) {
        if (!wait_to_retry(j, all)) {
            return nl_join_fail(1, "this host did not join: %s", all);
        }
    }
    if (j->root.system_ca_file != NULL) {
        j->tls.ca_file = j->root.system_ca_file;
        j->tls.server_name = j->root.host;
        return 0;
    }
    j->tls.ca_file = path;
    j->tls.server_name = j->root.any_node && !j->root.keeps_name ? NL_TLS_ANY_NODE : NULL;
    int rv = nl_fs_write_atomic(path, j->root.pem, strlen(j->root.pem), 0644);
    return rv == NL_OK ? 0 : nl_join_fail(1, "%s: can't be written: %s", path, nl_strerror(rv));
}

static int make_token(struct join *j, const char *path) {
    int rv = nl_join_files_token(path, &j->secret);
    return rv == NL_OK ? 0 : nl_join_fail(1, "%s: %s", path, nl_fs_secret_problem(path, rv));
}

// Stores the agent's key and token before the join request is sent, so that a retry counts as the
// same agent.
static int make_credentials(struct join *j) {
    int rc = make_token(j, j->files.token);
    return rc == 0 && j->token.tls ? nl_join_files_request(&j->files, &j->request) : rc;
}

// A NULL `name` asks for the host name, or for a free name that is derived from it.
static Nodelink__V1__JoinReply *send_join_request(const struct join *j, const char *name) {
    uint8_t hash[NL_SHA256_LEN];
    Nodelink__V1__JoinRequest request = NODELINK__V1__JOIN_REQUEST__INIT;
    struct nl_rpc_answer answer;
    nl_sha256_of(j->secret, strlen(j->secret), hash);
    request.token_id = (char *)(uintptr_t)j->token.id;
    request.secret = (char *)(uintptr_t)j->token.secret;
    request.name = (char *)(uintptr_t)(name != NULL ? name : j->host);
    request.exact = name != NULL;
    request.token_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    if (j->request != NULL) {
        request.csr = (ProtobufCBinaryData){strlen(j->request), (uint8_t *)j->request};
    }
    const struct nl_rpc_first_reply call = {.servers = j->servers,
                                            .n_servers = j->n_servers,
                                            .tls = j->token.tls ? &j->tls : NULL,
                                            .service = &nodelink__v1__join_service__descriptor,
                                            .method = "Join",
                                            .request = &request.base};
    while (!nl_rpc_first_reply(&call, &answer)) {
        if (!may_retry(j, &answer)) {
            nl_join_fail(1, "this host did not join: %s", answer.text);
            return NULL;
        }
    }
    return (Nodelink__V1__JoinReply *)answer.reply;
}

// The node that accepted the join might be unable to sign certificates, so ask the other nodes. If
// no node signs, the host gets no certificate.
static void request_cert_from_others(const struct join *j, Nodelink__V1__JoinReply *joined) {
    // A load balancer chooses the node, so ask it once for each node.
    char *servers[SERVERS_MAX];
    size_t n = joined->n_servers < SERVERS_MAX ? joined->n_servers : SERVERS_MAX;
    for (size_t i = 0; i < n; i++) {
        servers[i] = j->servers_only ? j->servers[i % j->n_servers] : joined->servers[i];
    }
    const struct nl_rpc_metadata metadata[] = {{NL_METADATA_AGENT_ID, joined->agent_id},
                                               {NL_METADATA_AGENT_TOKEN, j->secret},
                                               {NULL, NULL}};
    Nodelink__V1__RenewRequest request = NODELINK__V1__RENEW_REQUEST__INIT;
    struct nl_rpc_answer answer;
    request.csr = (ProtobufCBinaryData){strlen(j->request), (uint8_t *)j->request};
    const struct nl_rpc_first_reply call = {.servers = servers,
                                            .n_servers = n,
                                            .tls = &j->tls,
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

static bool is_listed_server(const struct join *j, const char *server) {
    for (size_t i = 0; i < j->n_servers; i++) {
        if (strcmp(j->servers[i], server) == 0) {
            return true;
        }
    }
    return false;
}

static void print_settings(FILE *out, const struct join *j, const Nodelink__V1__JoinReply *reply) {
    fprintf(out,
            "# Agent %s of the cluster %s. See `nodelink-agent --help` for all settings.\n"
            "agent-id = %s\n"
            "token-file = %s\n"
            "state-dir = %s\n"
            "servers = ",
            reply->agent_id, reply->cluster, reply->agent_id, j->files.token, j->state_dir);
    for (size_t i = 0; i < j->n_servers; i++) {
        fprintf(out, "%s%s", i > 0 ? ", " : "", j->servers[i]);
    }
    for (size_t i = 0; !j->servers_only && i < reply->n_servers; i++) {
        if (!is_listed_server(j, reply->servers[i])) {
            fprintf(out, ", %s", reply->servers[i]);
        }
    }
    fputs(j->servers_only ? "\nservers-only = true\n" : "\n", out);
    if (j->token.tls) {
        fprintf(out, "tls-ca-file = %s\n", j->tls.ca_file);
    } else {
        fputs("insecure = true\n", out);
    }
    if (j->tls.server_name != NULL) {
        fprintf(out, "tls-server-name = %s\n", j->tls.server_name);
    }
    if (reply->certificate[0] != '\0') {
        fprintf(out, NL_JOIN_CERT_SETTINGS, j->files.cert, j->files.key);
    }
    if (j->proxy != NULL) {
        fprintf(out, "proxy = %s\n", j->proxy);
    }
    if (j->proxy != NULL && j->proxy_password_file != NULL) {
        fprintf(out, "proxy-password-file = %s\n", j->proxy_password_file);
    }
    for (size_t i = 0; i < j->labels.count; i++) {
        fprintf(out, "%s%s%s", i == 0 ? "label = " : ", ", j->labels.items[i],
                i + 1 == j->labels.count ? "\n" : "");
    }
}

// Writes the agent's certificate. If no node signed one, deletes the unused key instead.
static int write_certificate(const struct join *j, const Nodelink__V1__JoinReply *reply) {
    const char *pem = reply->certificate;
    if (pem[0] == '\0') {
        unlink(j->files.key);
        return 0;
    }
    int rv = nl_fs_write_atomic(j->files.cert, pem, strlen(pem), 0600);
    return rv == NL_OK
               ? 0
               : nl_join_fail(1, "%s: can't be written: %s", j->files.cert, nl_strerror(rv));
}

static int write_settings(const struct join *j, const Nodelink__V1__JoinReply *reply) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    if (out != NULL) {
        print_settings(out, j, reply);
    }
    int rv = out == NULL || fclose(out) != 0 ? NL_ENOMEM
                                             : nl_fs_write_atomic(j->files.conf, text, len, 0600);
    free(text);
    return rv == NL_OK
               ? 0
               : nl_join_fail(1, "%s: can't be written: %s", j->files.conf, nl_strerror(rv));
}

static int start_agent_service(const struct join *j, const char *agent) {
    const struct nl_unit unit = {.name = "nodelink-agent.service",
                                 .conf = j->files.conf,
                                 .what = "agent",
                                 .called = agent,
                                 .program = "nodelink-agent"};
    enum nl_unit_state state = j->no_start ? NL_UNIT_NONE : nl_unit_state(&unit);
    if (state == NL_UNIT_THERE) {
        return nl_unit_start(&unit);
    }
    if (state == NL_UNIT_NONE) {
        printf("Start it with: nodelink-agent --config %s\n", j->files.conf);
    }
    return 0;
}

static void ask_whether_accepted(const struct nl_joined *host, struct nl_rpc_answer *ret) {
    Nodelink__V1__CheckAgentRequest request = NODELINK__V1__CHECK_AGENT_REQUEST__INIT;
    nl_joined_ask_as_agent(host, "CheckAgent", &request.base, ret);
    nl_rpc_message_free(ret->reply);
}

// Asks whether the cluster accepts the agent, by connecting with the agent's CA, certificate and
// token. If the nodes of `host` are unreachable, asks those of `others`, which may be NULL.
static void check_agent(const struct join *j, const struct nl_joined *host,
                        const struct nl_joined *others, struct nl_rpc_answer *ret) {
    do {
        ask_whether_accepted(host, ret);
        if (others != NULL && is_unreachable(ret)) {
            nl_join_fail(0, "warning: %s; trying the other nodes that the agent knows", ret->text);
            ask_whether_accepted(others, ret);
        }
    } while (may_retry(j, ret));
}

static int report_check(const char *agent, const struct nl_rpc_answer *answer, const char *advice) {
    if (answer->code == NL_RPC_UNIMPLEMENTED) {
        return nl_join_fail(0, "warning: the nodes are too old to check the token of agent %s",
                            agent);
    }
    if (answer->code != NL_RPC_OK) {
        return nl_join_fail(1,
                            "this host is configured as the agent %s, but cannot connect: %s. %s",
                            agent, answer->text, advice);
    }
    return 0;
}

// Enrolls a configured host again under its name. The host keeps its settings, certificate and
// journal. It gets a new token, because the old one may have been revoked for a reason. The old
// token is replaced only after the cluster has accepted the new one.
static int join_again(struct join *j, const char *agent) {
    int rc = make_token(j, j->files.new_token);
    rc = rc == 0 ? verify_cluster(j, j->files.new_ca) : rc;
    Nodelink__V1__JoinReply *reply = rc == 0 ? send_join_request(j, agent) : NULL;
    unlink(j->files.new_ca);
    if (reply == NULL) {
        return 1;
    }
    rc = nl_join_files_replace_token(&j->files, j->secret);
    if (rc == 0) {
        j->joined_again = true;
        printf(
            "this host is the agent %s of the cluster %s again, with its existing configuration\n"
            "If the agent is running, it connects at its next attempt.\n",
            agent, reply->cluster);
    }
    nl_rpc_message_free(&reply->base);
    return rc;
}

// Returns true if --name does not ask for another name, and if the nodes that the agent would use
// refuse it too. Otherwise the command may name another cluster by mistake.
static bool may_join_again(const struct join *j, const struct nl_joined *own) {
    struct nl_rpc_answer answer;
    if (j->name != NULL && strcmp(j->name, own->settings.agent_id) != 0) {
        return false;
    }
    check_agent(j, own, NULL, &answer);
    return answer.code == NL_RPC_UNAUTHENTICATED;
}

// Checks that the agent is a member of the cluster, and joins again if the cluster refuses it. Asks
// the nodes on the command line, and then the nodes that the agent would use, if they differ.
static int ensure_membership(struct join *j, const struct nl_link_settings *s) {
    struct nl_rpc_answer answer;
    struct nl_joined named = {.settings = *s}, own = {.settings = *s};
    char error[600];
    for (; named.n_servers < j->n_servers && named.n_servers < NL_LINK_SERVERS_MAX;
         named.n_servers++) {
        named.servers[named.n_servers] = j->servers[named.n_servers];
    }
    if (nl_proxy_use(s->proxy, s->proxy_password_file, error, sizeof error) != NL_OK) {
        return nl_join_fail(1, "%s: %s", j->files.conf, error);
    }
    int rc = nl_joined_find_servers(&own);
    size_t shared = 0;
    for (size_t i = 0; i < own.n_servers; i++) {
        shared += is_listed_server(j, own.servers[i]);
    }
    // The named nodes may have been removed since the host joined. Other nodes can answer for them
    // only if the agent knows them all, because an unknown address may belong to another cluster.
    bool knows_more = shared == j->n_servers && own.n_servers > shared;
    if (rc == 0) {
        check_agent(j, &named, knows_more ? &own : NULL, &answer);
        if (answer.code == NL_RPC_UNAUTHENTICATED && may_join_again(j, &own) &&
            join_again(j, s->agent_id) == 0) {
            check_agent(j, &named, knows_more ? &own : NULL, &answer);
        }
        rc = report_check(s->agent_id, &answer,
                          "If the host needs another name or belongs to another cluster, run "
                          "`nodelink-agent leave`, then join again");
    }
    if (rc == 0 && shared < j->n_servers) {
        check_agent(j, &own, NULL, &answer);
        rc = report_check(s->agent_id, &answer,
                          "The nodes that this command names accept the agent, so add them to the "
                          "setting `servers` in its configuration file");
    }
    nl_link_servers_close(&own.known);
    return rc;
}

// Handles a host that already has a configuration file, written by `join` or by hand.
static int handle_existing_config(struct join *j) {
    struct nl_link_settings settings;
    struct nl_config_error error;
    char *no_flags[] = {(char *)(uintptr_t) "nodelink-agent", NULL};
    int rc = 0;
    if (nl_link_settings_load(&settings, j->files.conf, 1, no_flags, &error) != NL_OK) {
        rc = nl_join_fail(1, "this host already has an agent configuration: %s", error.text);
    } else if (strcmp(settings.token_file, j->files.token) != 0) {
        rc = nl_join_fail(1,
                          "%s already configures agent %s and was not written by this command. "
                          "Remove it to join again",
                          j->files.conf, settings.agent_id);
    } else if ((rc = ensure_membership(j, &settings)) == 0) {
        if (!j->joined_again) {
            printf("this host is already the agent %s; nothing was changed\n", settings.agent_id);
        }
        rc = start_agent_service(j, settings.agent_id);
    }
    nl_link_settings_close(&settings);
    return rc;
}

static int join_cluster(struct join *j) {
    int rv = nl_fs_mkdirs_for_service(j->dir, 0755);
    rv = rv == NL_OK ? nl_join_files_open(j->dir, &j->files) : rv;
    if (rv != NL_OK) {
        return nl_join_fail(1, "%s: can't be created: %s", j->dir, nl_strerror(rv));
    }
    if (access(j->files.conf, F_OK) == 0) {
        return handle_existing_config(j);
    }
    int rc = make_credentials(j);
    rc = rc == 0 ? verify_cluster(j, j->files.ca) : rc;
    Nodelink__V1__JoinReply *reply = rc == 0 ? send_join_request(j, j->name) : NULL;
    if (reply == NULL) {
        return 1;
    }
    // The nodes do not have the proxy's public certificate.
    j->servers_only =
        j->root.system_ca_file != NULL ||
        nl_firewall_hides_nodes(j->servers, j->n_servers, reply->servers, reply->n_servers);
    if (j->request != NULL && reply->certificate[0] == '\0') {
        request_cert_from_others(j, reply);
    }
    rc = write_certificate(j, reply);
    rc = rc == 0 ? write_settings(j, reply) : rc;
    if (rc == 0) {
        printf("this host is the agent %s of the cluster %s\n", reply->agent_id, reply->cluster);
        if (j->servers_only) {
            puts("It cannot use the nodes' own addresses, so servers-only is set.");
        }
        rc = start_agent_service(j, reply->agent_id);
    }
    nl_rpc_message_free(&reply->base);
    return rc;
}

static void free_join_state(struct join *j) {
    for (size_t i = 0; i < j->n_servers; i++) {
        free(j->servers[i]);
    }
    if (j->secret != NULL) {
        explicit_bzero(j->secret, strlen(j->secret));
    }
    explicit_bzero(&j->token, sizeof j->token);
    free(j->secret);
    free(j->request);
    free(j->root.pem);
    nl_join_files_close(&j->files);
    nl_config_close(KEYS, j);
}

int nl_join_main(int argc, char **argv) {
    struct join j = {.started_ms = nl_clock_mono_ms()};
    struct nl_config_error error;
    int argi = 0;
    if (argc < 2 || nl_config_asks_for_help(argv[1])) {
        printf(
            "usage: nodelink-agent join NODE[:PORT][,NODE...] --token TOKEN [flags]\n\n"
            "Join this host to a cluster. The command obtains credentials from a node, writes the "
            "agent's\n"
            "configuration and starts the agent.\n\n");
        nl_config_print_help(KEYS);
        printf(
            "\nExample:\n"
            "  nodelink-agent join n1.example.org --token-file join.token --label role=web\n");
        return argc < 2 ? 2 : 0;
    }
    signal(SIGPIPE, SIG_IGN);
    int rc =
        argv[1][0] == '-'
            ? nl_join_fail(
                  2, "the node address must be the first argument: join HOST:PORT --token TOKEN")
        : nl_config_load(KEYS, &j, NULL, argc - 1, argv + 1, &argi, NULL, &error) != NL_OK
            ? nl_join_fail(2, "%s", error.text)
        : argi < argc - 1
            ? nl_join_fail(2, "unexpected argument '%s'; see nodelink-agent join --help",
                           argv[argi + 1])
            : parse_server_list(&j, argv[1]);
    rc = rc == 0 ? read_join_token(&j) : rc;
    rc = rc == 0 ? choose_agent_name(&j) : rc;
    rc = rc == 0 ? configure_proxy(&j) : rc;
    rc = rc == 0 ? join_cluster(&j) : rc;
    free_join_state(&j);
    return rc;
}
