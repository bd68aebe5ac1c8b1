// `nodelinkd rejoin`: a node that lost its data joins the cluster as a new member, which replaces
// its old membership. The node cannot keep its old ID, because the cluster relied on the votes and
// log entries that it has lost.
#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cluster/cluster.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/base/secret.h"
#include "common/config/command.h"
#include "common/config/value.h"
#include "common/contexts/node_address.h"
#include "common/proto/names.h"
#include "common/rpc/first_reply.h"
#include "common/systemd/unit.h"
#include "common/tls/ca_pin.h"
#include "common/tls/renew.h"
#include "common/tls/retired.h"
#include "server/auth/node_tls.h"
#include "server/base/settings.h"
#include "server/setup/owner.h"
#include "server/setup/report.h"
#include "server/setup/setup.h"
#include "server/setup/start.h"

#define USUAL_CONF "/etc/nodelink/nodelinkd.conf"
// The rejoin request is retried, because for a short time after this node stops, the other nodes
// still consider it to be running.
enum { TRIES = 20, AGAIN_NS = 250000000, HANDSHAKE_MS = 3000 };

#define fail(code, ...) (nl_setup_report("rejoin", __VA_ARGS__), (code))

struct rejoin {
    const char *config;  // the configuration file
    bool yes;
    struct nl_settings settings;
    const struct nl_cluster_member *self;
    char *secret;
    uid_t uid;
    gid_t gid;
};

static int print_help(void) {
    printf(
        "usage: nodelinkd rejoin [--config FILE] [--yes]\n\n"
        "Return a node that lost its data to the running cluster. Run this command on the node's "
        "host.\n"
        "Its configuration file and secrets must still exist. The node receives all data from the "
        "other\n"
        "nodes, which keep running. On a terminal, the command asks for confirmation first.\n\n"
        "Flags:\n"
        "      --config FILE  Configuration file (default: " USUAL_CONF
        ",\n"
        "                     or %s if it is set).\n"
        "  -y, --yes          Do not ask for confirmation.\n\n"
        "Example:\n"
        "  nodelinkd rejoin --yes && systemctl start nodelinkd\n",
        NL_SETTINGS_ENV_FILE);
    return 0;
}

// ---- local checks ------------------------------------------------------------------

static const struct nl_config_key FLAGS[] = {
    {"yes", NL_CONFIG_BOOL, offsetof(struct rejoin, yes), .short_flag = 'y'},
    {.key = NULL},
};

static int load_flags_and_config(struct rejoin *r, int argc, char **argv) {
    const struct nl_config_command command = {FLAGS, r, NULL};
    struct nl_config_error error;
    int argi = 0;
    const char *file = nl_config_file_arg(argc, argv, NL_SETTINGS_ENV_FILE);
    r->config = file != NULL ? file : USUAL_CONF;
    int rv = nl_config_load_command(&command, nl_settings_keys, &r->settings, r->config, argc, argv,
                                    &argi, &r->settings.origins, &error);
    rv = rv == NL_OK ? nl_settings_check(&r->settings, &error) : rv;
    return rv != NL_OK ? fail(2, "%s", error.text)
           : argi < argc
               ? fail(2, "unexpected argument '%s'; see nodelinkd rejoin --help", argv[argi])
               : 0;
}

static int read_cluster_secret(struct rejoin *r) {
    const char *file = r->settings.cluster_secret_file;
    int rv = file != NULL ? nl_fs_read_secret(file, &r->secret) : NL_ENOTFOUND;
    for (size_t i = 0; i < r->settings.n_members; i++) {
        if (r->settings.members[i].id == r->settings.node_id) {
            r->self = &r->settings.members[i];
        }
    }
    return rv == NL_OK
               ? 0
               : fail(1,
                      "cluster-secret-file %s: %s. If the configuration is lost too, run `nodelink "
                      "node replace %s` on the machine where the cluster was created",
                      nl_safe_path(file != NULL ? file : "").s, nl_fs_secret_problem(file, rv),
                      r->settings.node_name);
}

// Checks that the data directory is empty. Ignores `lock`, which any start attempt creates, and the
// `lost+found` of a new disk.
static int check_data_dir_empty(const struct rejoin *r) {
    const char *path = r->settings.data_dir;
    DIR *dir = opendir(path);
    bool empty = true;
    if (dir == NULL) {
        return errno == ENOENT ? 0 : fail(1, "%s: %s", path, strerror(errno));
    }
    for (struct dirent *e = readdir(dir); e != NULL; e = readdir(dir)) {
        empty = empty && (strcmp(e->d_name, ".") == 0 || strcmp(e->d_name, "..") == 0 ||
                          strcmp(e->d_name, "lock") == 0 || strcmp(e->d_name, "lost+found") == 0);
    }
    closedir(dir);
    return empty ? 0
                 : fail(1,
                        "%s still holds data. If the node can't start with it, empty the directory "
                        "first: mkdir %s.old && mv %s/* %s.old",
                        path, path, path, path);
}

// ---- contacting the other nodes ------------------------------------------------------

static uint16_t parse_port(const char *address) {
    char *host = NULL;
    uint16_t port = 0;
    if (address != NULL && nl_parse_address(address, &host, &port) != NL_OK) {
        port = 0;
    }
    free(host);
    return port;
}

// Returns this node's address in the format that `nodelink node replace` accepts, or NULL if out of
// memory. The caller frees it.
static char *format_own_address(const struct rejoin *r) {
    struct nl_node_address place = {.raft = parse_port(r->self->raft_address),
                                    .grpc = parse_port(r->self->grpc_address),
                                    .http = parse_port(r->settings.http_listen)};
    uint16_t raft;
    char http[8] = "", *address, *text = NULL;
    if (nl_parse_address(r->self->raft_address, &place.host, &raft) != NL_OK) {
        return NULL;
    }
    if (place.http != 0) {
        snprintf(http, sizeof http, ":%u", (unsigned)place.http);
    }
    address = nl_node_address_address(&place, place.raft);
    if (address != NULL && asprintf(&text, "%s:%u%s", address, (unsigned)place.grpc, http) < 0) {
        text = NULL;
    }
    free(address);
    nl_node_address_close(&place);
    return text;
}

// Reports that no node in the configuration file accepted the rejoin request. All of those nodes
// may have been replaced since the file was written, so the message also suggests `nodelink node
// replace`.
static int fail_no_node_reachable(const struct rejoin *r, const char *why) {
    char *place = format_own_address(r);
    const char *name = r->settings.node_name;
    int rc = fail(1,
                  "nothing was done: none of the nodes listed in %s accepted the request; the last "
                  "error was: %s\n"
                  "If one of them is still a member, start it. If all of them were replaced, run "
                  "the following command on the machine where the cluster was created, then "
                  "`nodelinkd setup %s.node` here:\n"
                  "    nodelink node replace %s %s=%s",
                  r->config, why, name, name, name, place != NULL ? place : "HOST");
    free(place);
    return rc;
}

// Whether the chain of the node at `address` shows that the CA of `cert` is retired.
static bool is_retired_on(const char *address, const char *cert, const char *cas) {
    char ignored[200];
    char *chain = nl_tls_ca_pin_shown(address, HANDSHAKE_MS, ignored, sizeof ignored);
    bool is_genuine = chain != NULL && nl_tls_is_issued_by(chain, cas);
    char *history = is_genuine ? nl_tls_retired_history(chain, true) : NULL;
    bool is_retired = history != NULL && nl_tls_retired_issued(cert, cas, history);
    free(history);
    free(chain);
    return is_retired;
}

// The other nodes may accept the request without a certificate, but they replicate only to a node
// whose certificate they trust.
static int check_certificate(const struct rejoin *r) {
    const struct nl_settings *s = &r->settings;
    char *cert = nl_node_tls_read_certs(s->tls_cert_file);
    char *cas = nl_node_tls_read_certs(s->tls_ca_file);
    bool is_retired = false;
    signal(SIGPIPE, SIG_IGN);
    for (size_t i = 0; cert != NULL && cas != NULL && !is_retired && i < s->n_members; i++) {
        is_retired =
            &s->members[i] != r->self && is_retired_on(s->members[i].grpc_address, cert, cas);
    }
    free(cas);
    free(cert);
    if (!is_retired) {
        return 0;
    }
    char *place = format_own_address(r);
    int rc = fail(1,
                  "nothing was done: %s was issued by a CA that the cluster has retired, so the "
                  "other nodes would reject this node\n"
                  "Run the following command on the machine that has the cluster directory, then "
                  "`nodelinkd setup %s.node` here:\n"
                  "    nodelink node replace %s %s=%s",
                  s->tls_cert_file, s->node_name, s->node_name, s->node_name,
                  place != NULL ? place : "HOST");
    free(place);
    return rc;
}

static int request_replacement(const struct rejoin *r, bool dry, struct nl_rpc_answer *ret) {
    const struct nl_settings *s = &r->settings;
    static const struct timespec again = {.tv_nsec = AGAIN_NS};
    char *addresses[NL_SETTINGS_MEMBERS_MAX];
    char id[24], credential[2 * NL_SHA256_LEN + 1];
    size_t n = 0;
    for (size_t i = 0; i < s->n_members; i++) {
        if (&s->members[i] != r->self) {
            addresses[n++] = (char *)(uintptr_t)s->members[i].grpc_address;
        }
    }
    if (n == 0) {
        return fail(1,
                    "the configuration lists no other node. If this was the only node, its data is "
                    "lost: restore a backup with `nodelinkd restore`");
    }
    snprintf(id, sizeof id, "%" PRIu64, s->node_id);
    nl_cluster_credential(s->cluster_name, s->node_id, (const uint8_t *)r->secret,
                          strlen(r->secret), credential);
    const struct nl_rpc_metadata metadata[] = {
        {NL_METADATA_PEER, id}, {NL_METADATA_PEER_AUTH, credential}, {NULL, NULL}};
    const struct nl_rpc_tls tls = {
        .ca_file = s->tls_ca_file, .cert_file = s->tls_cert_file, .key_file = s->tls_key_file};
    Nodelink__V1__PeerMember self = NODELINK__V1__PEER_MEMBER__INIT;
    Nodelink__V1__MemberChange change = NODELINK__V1__MEMBER_CHANGE__INIT;
    self.name = s->node_name;
    self.raft_address = (char *)(uintptr_t)r->self->raft_address;
    self.grpc_address = (char *)(uintptr_t)r->self->grpc_address;
    change.verb = NODELINK__V1__MEMBER_CHANGE__VERB__ADD;
    change.member = &self;
    change.replaces = s->node_id;
    change.dry = dry;
    const struct nl_rpc_first_reply call = {.servers = addresses,
                                            .n_servers = n,
                                            .tls = s->tls_cert_file != NULL ? &tls : NULL,
                                            .metadata = metadata,
                                            .service = &nodelink__v1__peer_service__descriptor,
                                            .method = "ChangeMember",
                                            .request = &change.base};
    for (int i = 0; !nl_rpc_first_reply(&call, ret) && ret->code == NL_RPC_ABORTED && i < TRIES;
         i++) {
        nanosleep(&again, NULL);
    }
    bool alone = ret->code == NL_RPC_UNAVAILABLE || ret->code == NL_RPC_DEADLINE_EXCEEDED;
    return ret->code == NL_RPC_OK ? 0
           : dry && alone         ? fail_no_node_reachable(r, ret->text)
           : dry                  ? fail(1, "nothing was done: %s", ret->text)
                                  : fail(1, "%s. Repeat the command", ret->text);
}

// ---- rejoining -----------------------------------------------------------------------

static bool confirm_rejoin(const struct rejoin *r) {
    char answer[16] = "";
    printf(
        "Node %s lost its data. It will rejoin %s as a new member and receive all data from the "
        "other nodes, which keep running.\n",
        r->settings.node_name, r->settings.cluster_name);
    if (r->yes || isatty(STDIN_FILENO) != 1 || isatty(STDOUT_FILENO) != 1) {
        return true;
    }
    printf("Continue? [y/N] ");
    fflush(stdout);
    return fgets(answer, sizeof answer, stdin) != NULL && (answer[0] == 'y' || answer[0] == 'Y');
}

// Creates the data directory as the node's user, so that this user owns its files.
static int create_data_directory(const struct rejoin *r,
                                 const Nodelink__V1__MemberChanged *changed) {
    const struct nl_settings *s = &r->settings;
    char text[512] = "";
    const struct nl_cluster_found node = {.data_dir = s->data_dir,
                                          .cluster_name = s->cluster_name,
                                          .id = changed->id,
                                          .joins = true,
                                          .called = s->node_id,
                                          .incarnation = changed->incarnation};
    uid_t uid = geteuid();
    gid_t gid = getegid();
    int rv = nl_fs_mkdirs_for_service(s->data_dir, 0700);
    if (rv != NL_OK || (uid == 0 && chown(s->data_dir, r->uid, r->gid) != 0) ||
        setegid(r->gid) != 0 || seteuid(r->uid) != 0) {
        return fail(1, "%s: can't be created: %s", nl_safe_dir(s->data_dir).s,
                    rv != NL_OK ? nl_strerror(rv) : strerror(errno));
    }
    rv = nl_cluster_found(&node, text, sizeof text);
    if (seteuid(uid) != 0 || setegid(gid) != 0) {
        return fail(1, "can't switch back to root: %s", strerror(errno));
    }
    return rv == NL_OK ? 0 : fail(1, "%s", text);
}

static int start_node_service(const struct rejoin *r) {
    const struct nl_unit unit = {.name = "nodelinkd.service",
                                 .conf = r->config,
                                 .what = "node",
                                 .called = r->settings.node_name,
                                 .program = "nodelinkd rejoin"};
    if (geteuid() == 0 && nl_unit_state(&unit) != NL_UNIT_NONE) {
        return nl_setup_start_node(&unit, false);
    }
    printf(
        "Now start the node's service, or run this as the node's user:\n"
        "    nodelinkd --config %s\n",
        r->config);
    return 0;
}

static int rejoin_cluster(const struct rejoin *r) {
    struct nl_rpc_answer answer = {0};
    int rc = request_replacement(r, true, &answer);
    if (rc != 0) {
        return rc;
    }
    nl_rpc_message_free(answer.reply);
    if (!confirm_rejoin(r)) {
        return fail(1, "nothing was done");
    }
    rc = request_replacement(r, false, &answer);
    if (rc == 0) {
        rc = create_data_directory(r, (const Nodelink__V1__MemberChanged *)answer.reply);
        nl_rpc_message_free(answer.reply);
    }
    return rc == 0 ? start_node_service(r) : rc;
}

int nl_setup_rejoin(int argc, char **argv) {
    struct rejoin r = {0};
    if (nl_config_any_asks_for_help(argc, argv)) {
        return print_help();
    }
    int rc = load_flags_and_config(&r, argc, argv);
    rc = rc == 0 ? check_data_dir_empty(&r) : rc;
    rc = rc == 0 ? read_cluster_secret(&r) : rc;
    rc = rc == 0 ? check_certificate(&r) : rc;
    nl_setup_find_owner(&r.settings, &r.uid, &r.gid);
    rc = rc == 0 ? rejoin_cluster(&r) : rc;
    nl_free_secret(r.secret);
    nl_settings_close(&r.settings);
    return rc;
}
