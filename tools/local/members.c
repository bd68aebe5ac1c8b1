#include "tools/local/members.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <nodelink/v1/control.pb-c.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/contexts/conf.h"
#include "common/contexts/node_file.h"
#include "common/proto/names.h"

enum { CHANGE_MS = 30000, LOOK_MS = 2000, CONF_BYTES_MAX = 1 << 20, LOST_MAX = 1000 };

static int report_no_memory(const struct nl_cli *cli) {
    return nl_cli_usage(cli, "out of memory");
}

// ---- the cluster ---------------------------------------------------------------------

static Nodelink__V1__ChangeNodeReply *call_change_node(const struct nl_cli *cli,
                                                       struct nl_client *client,
                                                       Nodelink__V1__ChangeNodeRequest *request) {
    request->timeout_ms = CHANGE_MS;
    const struct nl_client_call call = {.method = "ChangeNode",
                                        .request = &request->base,
                                        .repeat = NL_CLIENT_IDEMPOTENT,
                                        .timeout_ms = 2 * CHANGE_MS};
    return nl_cli_call_on(cli, client, &call, "change the members", NULL);
}

// Returns how many members have this name, or -1 if that is unknown. *ret_votes tells whether the
// last of them is a voter.
static int count_members_named(struct nl_client *client, const char *name, bool *ret_votes) {
    Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    ProtobufCMessage *message = NULL;
    struct nl_client_error error;
    const struct nl_client_call call = {
        .method = "GetStatus", .request = &request.base, .timeout_ms = LOOK_MS};
    int n = 0;
    if (!nl_client_wait(client, &call, &message, &error)) {
        return -1;
    }
    const Nodelink__V1__GetStatusReply *status = (const Nodelink__V1__GetStatusReply *)message;
    for (size_t i = 0; i < status->n_members; i++) {
        if (strcmp(status->members[i]->name, name) == 0) {
            *ret_votes = strcmp(status->members[i]->role, NL_MEMBER_ROLE_VOTER) == 0;
            n++;
        }
    }
    nl_rpc_message_free(message);
    return n;
}

bool nl_local_votes(struct nl_client *client, const char *name) {
    bool votes = false;
    return count_members_named(client, name, &votes) == 1 && votes;
}

bool nl_local_is_gone(struct nl_client *client, const char *name) {
    bool votes;
    return count_members_named(client, name, &votes) == 0;
}

// ---- programs --------------------------------------------------------------------------

int nl_local_run_nodelinkd(const struct nl_cli *cli, const struct nl_local *local,
                           const struct nl_local_node *node, const char *command,
                           const char *flag) {
    char config[NL_LOCAL_PATH];
    if (!nl_local_path(config, node->dir, "nodelinkd.conf")) {
        return report_no_memory(cli);
    }
    const char *const args[] = {command, "--config", config, flag, NULL};
    return nl_local_run(cli, local, node, args);
}

int nl_local_lose_data(const struct nl_cli *cli, const struct nl_local_node *node) {
    char data[NL_LOCAL_PATH], lost[NL_LOCAL_PATH], name[NL_LOCAL_NAME];
    bool ok = nl_local_path(data, node->dir, "data");
    unsigned i = 1;
    do {
        snprintf(name, sizeof name, "lost-%u", i++);
        ok = ok && nl_local_path(lost, node->dir, name);
    } while (ok && access(lost, F_OK) == 0 && i < LOST_MAX);
    if (!ok || rename(data, lost) != 0) {
        return nl_cli_error(cli, "IO", NULL, "can't move %s: %s", data, strerror(errno));
    }
    return NL_EXIT_OK;
}

// ---- adding a node ---------------------------------------------------------------------

// Chooses a name that was never used, because a removed node's files may still exist.
static int choose_unused_name(const struct nl_cli *cli, const struct nl_local *local,
                              struct nl_local_node *node) {
    for (unsigned i = 1; i < LOST_MAX; i++) {
        snprintf(node->name, sizeof node->name, "n%u", i);
        if (!nl_local_path(node->dir, local->dir, node->name)) {
            break;
        }
        if (access(node->dir, F_OK) != 0) {
            return NL_EXIT_OK;
        }
    }
    return nl_cli_usage(cli, "no unused node name is left in %s", local->dir);
}

// Returns true for a comment or a setting that `nodelinkd setup` writes itself.
static bool is_written_by_setup(const char *line) {
    static const char *const keys[] = {"#",
                                       "cluster-name",
                                       "node-id",
                                       "node-name",
                                       "data-dir",
                                       "grpc-address",
                                       "raft-address",
                                       "http-listen",
                                       "members",
                                       "cluster-secret-file",
                                       "admin-token-sha256",
                                       "insecure",
                                       "tls-ca-file",
                                       "tls-cert-file",
                                       "tls-key-file",
                                       "tls-issuer-cert-file",
                                       "tls-issuer-key-file"};
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        size_t len = strlen(keys[i]);
        if (strncmp(line, keys[i], len) == 0 && (line[len] == ' ' || len == 1)) {
            return true;
        }
    }
    return false;
}

// Reads from the first node's configuration file the settings that `local up` applied to all nodes.
// The caller frees the result.
static char *read_shared_settings(const struct nl_local *local) {
    char path[NL_LOCAL_PATH], *text = NULL, *out = NULL, *rest;
    size_t len = 0, size = 0;
    FILE *to = open_memstream(&out, &size);
    if (to == NULL) {
        return NULL;
    }
    if (nl_local_path(path, local->nodes[0].dir, "nodelinkd.conf") &&
        nl_fs_read(path, CONF_BYTES_MAX, &text, &len) == NL_OK) {
        rest = text;
        for (char *line = strsep(&rest, "\n"); line != NULL; line = strsep(&rest, "\n")) {
            if (*line != '\0' && !is_written_by_setup(line)) {
                fprintf(to, "%s\n", line);
            }
        }
    }
    free(text);
    return fclose(to) == 0 ? out : NULL;
}

static char *build_members_setting(const struct nl_local_node *node,
                                   const Nodelink__V1__ChangeNodeReply *reply) {
    struct nl_buf text;
    nl_buf_init(&text, 0);
    bool ok = nl_buf_printf(&text, "%s/%llu/%s/%s", node->name, (unsigned long long)reply->id,
                            node->raft, node->grpc) == NL_OK;
    for (size_t i = 0; i < reply->n_members; i++) {
        const Nodelink__V1__Member *m = reply->members[i];
        ok = ok && (m->id == reply->id ||
                    nl_buf_printf(&text, ",%s/%llu/%s/%s", m->name, (unsigned long long)m->id,
                                  m->raft_address, m->grpc_address) == NL_OK);
    }
    if (!ok || nl_buf_append(&text, "", 1) != NL_OK) {
        nl_buf_close(&text);
        return NULL;
    }
    return (char *)text.data;
}

struct secrets {
    char *cluster, *token;
    char hash[2 * NL_SHA256_LEN + 1];
};

static bool read_secrets(const struct nl_local *local, struct secrets *ret) {
    char path[NL_LOCAL_PATH];
    uint8_t hash[NL_SHA256_LEN];
    if (!nl_local_path(path, local->dir, "secret") ||
        nl_fs_read_secret(path, &ret->cluster) != NL_OK ||
        !nl_local_path(path, local->dir, "admin-token") ||
        nl_fs_read_secret(path, &ret->token) != NL_OK) {
        return false;
    }
    nl_sha256_of(ret->token, strlen(ret->token), hash);
    nl_hex_encode(hash, sizeof hash, ret->hash);
    return true;
}

static int write_node_file(const struct nl_cli *cli, const struct nl_local *local,
                           const struct nl_local_node *node, const char *path,
                           const Nodelink__V1__ChangeNodeReply *reply) {
    struct secrets secrets = {0};
    struct nl_tls_pair ca;
    struct nl_node_keys keys;
    char *members = build_members_setting(node, reply), *settings = read_shared_settings(local);
    int rc = nl_local_node_keys(cli, local, node->name, &ca, &keys);
    bool ok =
        rc == NL_EXIT_OK && read_secrets(local, &secrets) && members != NULL && settings != NULL;
    const struct nl_node_file file = {.id = reply->id,
                                      .joins = true,
                                      .cluster = (char *)"local",
                                      .name = (char *)(uintptr_t)node->name,
                                      .members = members,
                                      .http = (char *)(uintptr_t)node->http,
                                      .admin_sha256 = secrets.hash,
                                      .secret = secrets.cluster,
                                      .ca = ca.cert,
                                      .cert = keys.node.cert,
                                      .key = keys.node.key,
                                      .issuer_cert = keys.issuer.cert,
                                      .issuer_key = keys.issuer.key,
                                      .incarnation = reply->incarnation,
                                      .settings = settings};
    int rv = ok ? nl_node_file_write(path, &file) : NL_EIO;
    nl_node_keys_close(&keys);
    nl_tls_pair_free(&ca);
    free(secrets.cluster);
    free(secrets.token);
    free(members);
    free(settings);
    if (rv != NL_OK) {
        return nl_cli_error(cli, "IO", NULL, "can't write %s: %s", path, nl_strerror(rv));
    }
    return NL_EXIT_OK;
}

// Runs `nodelinkd setup` as on a separate host, but keeps all of the node's files in one folder.
static int set_up_node(const struct nl_cli *cli, const struct nl_local *local,
                       struct nl_local_node *node, const Nodelink__V1__ChangeNodeReply *reply) {
    char path[NL_LOCAL_PATH], data[NL_LOCAL_PATH];
    const char *user = geteuid() == 0 ? "--user=root" : NULL;
    const char *const args[] = {"setup",      path, "--no-start", "--dir", node->dir,
                                "--data-dir", data, user,         NULL};
    if (!nl_local_path(path, node->dir, "node") || !nl_local_path(data, node->dir, "data") ||
        nl_fs_mkdirs(node->dir, 0700) != NL_OK) {
        return nl_cli_usage(cli, "can't create %s", node->dir);
    }
    int rc = write_node_file(cli, local, node, path, reply);
    rc = rc == NL_EXIT_OK ? nl_local_run(cli, local, node, args) : rc;
    unlink(path);  // the node file contains secrets
    return rc;
}

// Updates the node's `members` setting, which lists the nodes to contact first. A node needs it to
// rejoin after losing its data.
static int update_members_setting(const struct nl_cli *cli, const struct nl_local_node *node,
                                  const char *members) {
    char path[NL_LOCAL_PATH], *text = NULL;
    size_t len = 0;
    bool ok = nl_local_path(path, node->dir, "nodelinkd.conf") &&
              nl_fs_read(path, CONF_BYTES_MAX, &text, &len) == NL_OK;
    char *with = ok ? nl_conf_with(text, members) : NULL;
    int rc = with != NULL ? nl_local_write(cli, path, with)
                          : nl_cli_usage(cli, "can't change the settings of %s", node->name);
    free(text);
    free(with);
    return rc;
}

// Updates the nodes' configuration files and the files for clients and scripts.
static int update_all_config_files(const struct nl_cli *cli, const struct nl_local *local) {
    char *members = nl_local_members(local);
    int rc = members != NULL ? NL_EXIT_OK : report_no_memory(cli);
    for (size_t i = 0; i < local->n_nodes && rc == NL_EXIT_OK; i++) {
        rc = update_members_setting(cli, &local->nodes[i], members);
    }
    free(members);
    rc = rc == NL_EXIT_OK ? nl_local_save(cli, local) : rc;
    return rc == NL_EXIT_OK ? nl_local_write_env(cli, local) : rc;
}

static int register_node(const struct nl_cli *cli, struct nl_local *local,
                         const struct nl_local_node *node) {
    struct nl_local_node *nodes = realloc(local->nodes, (local->n_nodes + 2) * sizeof *nodes);
    if (nodes == NULL) {
        return report_no_memory(cli);
    }
    local->nodes = nodes;
    nodes[local->n_nodes++] = *node;
    return update_all_config_files(cli, local);
}

int nl_local_add_node(const struct nl_cli *cli, struct nl_local *local, struct nl_client *client,
                      const char *replaces, char ret_name[NL_LOCAL_NAME]) {
    struct nl_local_node node = {0};
    Nodelink__V1__ChangeNodeRequest request = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    int rc = choose_unused_name(cli, local, &node);
    rc = rc == NL_EXIT_OK ? nl_local_choose_ports(cli, local, &node) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    request.verb = NODELINK__V1__CHANGE_NODE_REQUEST__VERB__ADD;
    request.node = node.name;
    request.raft_address = node.raft;
    request.grpc_address = node.grpc;
    request.replaces = replaces != NULL ? (char *)(uintptr_t)replaces : request.replaces;
    Nodelink__V1__ChangeNodeReply *reply = call_change_node(cli, client, &request);
    if (reply == NULL) {
        return NL_EXIT_FAILED;
    }
    node.id = reply->id;
    rc = set_up_node(cli, local, &node, reply);
    nl_rpc_message_free(&reply->base);
    rc = rc == NL_EXIT_OK ? nl_local_start_node(cli, local, &node) : rc;
    snprintf(ret_name, NL_LOCAL_NAME, "%s", node.name);
    return rc == NL_EXIT_OK ? register_node(cli, local, &node) : rc;
}

// ---- removing a node -------------------------------------------------------------------

int nl_local_remove_node(const struct nl_cli *cli, struct nl_client *client, const char *name) {
    Nodelink__V1__ChangeNodeRequest request = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    request.verb = NODELINK__V1__CHANGE_NODE_REQUEST__VERB__REMOVE;
    request.node = (char *)(uintptr_t)name;
    Nodelink__V1__ChangeNodeReply *reply = call_change_node(cli, client, &request);
    nl_rpc_message_free(reply != NULL ? &reply->base : NULL);
    return reply != NULL ? NL_EXIT_OK : NL_EXIT_FAILED;
}

int nl_local_forget_node(const struct nl_cli *cli, struct nl_local *local, const char *name) {
    struct nl_local_node *node = nl_local_node_by_name(local, name);
    if (node != NULL) {
        size_t at = (size_t)(node - local->nodes);
        memmove(node, node + 1, (local->n_nodes - at - 1) * sizeof *node);
        local->n_nodes--;
    }
    return update_all_config_files(cli, local);
}
