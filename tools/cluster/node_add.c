// Adds, replaces or moves a node. Updates the cluster's members and writes the node file, with
// which `nodelinkd setup` completes the change on that host.
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"
#include "tools/cluster/node_secrets.h"
#include "tools/core/commands.h"

struct job {
    const struct nl_cli *cli;
    const struct nl_node_options *o;
    Nodelink__V1__GetStatusReply *status;
    const char *replaces;  // name of the node to replace, or NULL
    bool moves;
    char *name;  // owned
    struct nl_node_address place;
    char *raft, *grpc, *http;  // owned
    struct nl_node_secrets secrets;
    char *path;  // path of the node file
};

static int report_no_memory(const struct job *j) {
    return nl_cli_error(j->cli, "NO_MEMORY", NULL, "no memory");
}

// ---- arguments -----------------------------------------------------------------------

static int parse_name_and_address(struct job *j, const char *text) {
    const char *host = strchr(text, '=');
    j->name = host != NULL ? strndup(text, (size_t)(host - text)) : strdup(text);
    if (j->name == NULL) {
        return report_no_memory(j);
    }
    if (host == NULL || !nl_text_id_ok(j->name) ||
        nl_node_address_parse(host + 1, &j->place) != NL_OK) {
        nl_cli_usage(j->cli,
                     "'%s': expected NAME=HOST, such as n4=10.0.0.4, or NAME=HOST:RAFT:GRPC:HTTP "
                     "for other ports",
                     text);
        return NL_EXIT_USAGE;
    }
    j->raft = nl_node_address_address(&j->place, j->place.raft);
    j->grpc = nl_node_address_address(&j->place, j->place.grpc);
    j->http = j->place.http != 0 ? nl_node_address_address(&j->place, j->place.http) : NULL;
    return j->raft != NULL && j->grpc != NULL && (j->http != NULL || j->place.http == 0)
               ? NL_EXIT_OK
               : report_no_memory(j);
}

static void format_plan(const struct job *j, char *out, size_t size) {
    const char *cluster = j->status->cluster;
    if (j->moves) {
        snprintf(out, size,
                 "The other nodes will contact node %s at %s. It keeps its data, and is "
                 "unavailable until you start it there.",
                 j->name, j->grpc);
    } else if (j->replaces != NULL) {
        snprintf(
            out, size,
            "Node %s (%s) will replace %s in %s. When it starts, it receives all data and becomes "
            "a voter; then %s is removed permanently. Agents and tasks are not interrupted.",
            j->name, j->grpc, j->replaces, cluster, j->replaces);
    } else {
        snprintf(out, size,
                 "Node %s (%s) will join %s. When it starts, it receives all data and becomes a "
                 "voter. Agents and tasks are not interrupted.",
                 j->name, j->grpc, cluster);
    }
}

// ---- the node file -------------------------------------------------------------------

static bool shares_address(const struct job *j, const Nodelink__V1__Member *m) {
    return strcmp(m->raft_address, j->raft) == 0 || strcmp(m->grpc_address, j->grpc) == 0 ||
           strcmp(m->raft_address, j->grpc) == 0 || strcmp(m->grpc_address, j->raft) == 0;
}

// Returns true if the member's replacement uses the same address, which means that the old member
// no longer runs.
static bool is_address_taken_over(const Nodelink__V1__ChangeNodeReply *reply,
                                  const Nodelink__V1__Member *member) {
    for (size_t i = 0; i < reply->n_members; i++) {
        const Nodelink__V1__Member *m = reply->members[i];
        if (m->replaces == member->id && (strcmp(m->raft_address, member->raft_address) == 0 ||
                                          strcmp(m->grpc_address, member->grpc_address) == 0)) {
            return true;
        }
    }
    return false;
}

// Builds the `members` setting, which lists the node itself and the nodes that it contacts first.
// The setting must not repeat an address.
static char *build_members_setting(const struct job *j,
                                   const Nodelink__V1__ChangeNodeReply *reply) {
    char *text = NULL;
    size_t size;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return NULL;
    }
    fprintf(out, "%s/%" PRIu64 "/%s/%s", j->name, reply->id, j->raft, j->grpc);
    for (size_t i = 0; i < reply->n_members; i++) {
        const Nodelink__V1__Member *m = reply->members[i];
        if (m->id != reply->id && !shares_address(j, m) && !is_address_taken_over(reply, m)) {
            fprintf(out, ", %s/%" PRIu64 "/%s/%s", m->name, m->id, m->raft_address,
                    m->grpc_address);
        }
    }
    return fclose(out) == 0 ? text : NULL;
}

// Builds the settings for the node file. When a node moves, they override its listen addresses,
// because its configuration may contain the old ones.
static char *build_settings(const struct job *j) {
    const char *more = j->secrets.settings != NULL ? j->secrets.settings : "";
    char *text = NULL;
    size_t size;
    FILE *out = open_memstream(&text, &size);
    if (out == NULL) {
        return NULL;
    }
    if (j->moves && strstr(more, "grpc-address = ") == NULL) {
        fprintf(out, "grpc-address = %s\n", j->grpc);
    }
    if (j->moves && strstr(more, "raft-address = ") == NULL) {
        fprintf(out, "raft-address = %s\n", j->raft);
    }
    fputs(more, out);
    return fclose(out) == 0 ? text : NULL;
}

static int write_node_file(struct job *j, const Nodelink__V1__ChangeNodeReply *reply) {
    struct nl_node_secrets *s = &j->secrets;
    char *members = build_members_setting(j, reply), *settings = build_settings(j);
    const struct nl_node_file file = {.id = reply->id,
                                      .joins = !j->moves,
                                      .moves = j->moves,
                                      .cluster = j->status->cluster,
                                      .name = j->name,
                                      .members = members,
                                      .http = j->http,
                                      .admin_sha256 = s->admin_sha256,
                                      .secret = s->secret,
                                      .ca = s->ca,
                                      .cert = s->keys.node.cert,
                                      .key = s->keys.node.key,
                                      .issuer_cert = s->keys.issuer.cert,
                                      .issuer_key = s->keys.issuer.key,
                                      .incarnation = reply->incarnation,
                                      .settings = settings,
                                      .shared_settings = s->shared_settings};
    bool ok = members != NULL && settings != NULL;
    int rv = ok ? nl_node_file_write(j->path, &file) : NL_ENOMEM;
    free(members);
    free(settings);
    if (rv != NL_OK) {
        return nl_cli_fail(
            j->cli,
            &(struct nl_failure){.code = "IO",
                                 .outcome = "unknown",
                                 .next = "run the same command again; the cluster already "
                                         "has the change, so only the file is written"},
            "can't write %s: %s", j->path, nl_strerror(rv));
    }
    return NL_EXIT_OK;
}

// ---- next steps ------------------------------------------------------------------------

static void print_next_steps(const struct job *j, const Nodelink__V1__ChangeNodeReply *reply) {
    const char *slash = strrchr(j->path, '/');
    if (!nl_output_is_text(j->cli)) {
        char command[200];
        snprintf(command, sizeof command, "nodelinkd setup %s", slash + 1);
        nl_output_print(json_pack("{s:s, s:I, s:s, s:s, s:o, s:s, s:s?, s:b}", "node", j->name,
                                  "id", (json_int_t)reply->id, "raft_address", j->raft,
                                  "grpc_address", j->grpc, "file", nl_output_string(j->path),
                                  "command", command, "replaces", j->replaces, "even",
                                  (int)reply->even));
        return;
    }
    printf("On %s, with its own file%s:\n    nodelinkd setup %s     (%s)\n", j->place.host,
           j->moves ? " and the node's data directory" : "", slash + 1, j->path);
    fflush(stdout);
}

// Decides whether to wait for the new node. An interactive user who replaces a running node wants
// to know when the old machine can be removed. A script must first set up the new node, so it waits
// only with --wait.
static bool should_wait_for_node(const struct job *j) {
    const Nodelink__V1__Member *old =
        j->replaces != NULL ? nl_node_named(j->status, j->replaces) : NULL;
    bool attended =
        nl_output_is_text(j->cli) && isatty(STDIN_FILENO) == 1 && isatty(STDERR_FILENO) == 1;
    if (!j->o->wait && attended && old != NULL && old->up) {
        fputs("Waiting for the node to start. Ctrl-C stops waiting but does not undo the change.\n",
              stderr);
        return true;
    }
    return j->o->wait;
}

static int apply_node_change(struct job *j, Nodelink__V1__ChangeNodeRequest *request) {
    int rc = NL_EXIT_OK;
    Nodelink__V1__ChangeNodeReply *reply = nl_node_change(j->cli, j->o, request, &rc);
    if (reply == NULL) {
        return rc;
    }
    nl_node_follow(j->cli, j->status, reply);
    rc = write_node_file(j, reply);
    if (rc == NL_EXIT_OK) {
        print_next_steps(j, reply);
        rc = should_wait_for_node(j) ? nl_node_wait_voter(j->cli, j->o, reply->id) : rc;
    }
    nl_rpc_message_free(&reply->base);
    return rc;
}

// Fetches the shared settings from the leader, and appends them to the text in `plan`. The leader
// also checks the node's own settings and its certificate.
static int inherit_settings(struct job *j, Nodelink__V1__ChangeNodeRequest request, char *plan,
                            size_t size) {
    struct nl_node_options options = *j->o;
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < j->status->n_members; i++) {
        if (j->status->members[i]->id == j->status->leader_id) {
            options.prefer = j->status->members[i]->grpc_address;
        }
    }
    request.dry_run = true;
    if (j->secrets.settings != NULL) {
        request.settings = j->secrets.settings;
    }
    if (j->secrets.keys.node.cert != NULL) {
        request.certificate = j->secrets.keys.node.cert;
    }
    Nodelink__V1__ChangeNodeReply *reply = nl_node_change(j->cli, &options, &request, &rc);
    if (reply == NULL) {
        return rc;
    }
    rc = nl_node_secrets_inherit(j->cli, &j->secrets, reply->settings, !j->moves);
    FILE *out = rc == NL_EXIT_OK && !j->moves ? fmemopen(plan, size - 1, "a") : NULL;
    if (out != NULL) {
        fputs("\nIts settings, from the cluster and --set:", out);
        for (const char *line = j->secrets.settings; *line != '\0'; line += strspn(line, "\n")) {
            size_t len = strcspn(line, "\n"), key_len = strcspn(line, " \n");
            bool hidden =
                memmem(line, key_len, "secret", 6) != NULL || strncmp(line, "admin-", 6) == 0;
            fprintf(out, "\n    %.*s", (int)(hidden ? key_len : len), line);
            line += len;
        }
        if (*reply->local_settings != '\0') {
            fprintf(out, "\nNot copied, because they depend on a local file: %s.",
                    reply->local_settings);
        }
        fclose(out);
    }
    nl_rpc_message_free(&reply->base);
    return rc;
}

static int confirm_and_apply_change(struct job *j) {
    Nodelink__V1__ChangeNodeRequest request = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    char plan[8000] = "";
    uint8_t proof[NL_SHA256_LEN];
    int rc =
        nl_node_secrets_open(j->cli, j->o, j->status->cluster, j->name, j->place.host, &j->secrets);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    int rv = nl_fs_mkdirs(j->secrets.dir, 0700);
    if (rv != NL_OK || asprintf(&j->path, "%s/%s.node", j->secrets.dir, j->name) < 0) {
        j->path = NULL;
        return rv != NL_OK ? nl_cli_usage(j->cli, "%s: %s", j->secrets.dir, nl_strerror(rv))
                           : report_no_memory(j);
    }
    request.verb = j->moves ? NODELINK__V1__CHANGE_NODE_REQUEST__VERB__MOVE
                            : NODELINK__V1__CHANGE_NODE_REQUEST__VERB__ADD;
    request.node = j->name;
    request.raft_address = j->raft;
    request.grpc_address = j->grpc;
    request.replaces = (char *)(uintptr_t)(j->replaces != NULL ? j->replaces : "");
    nl_node_secret_proof(j->secrets.secret, proof);
    request.secret_proof = (ProtobufCBinaryData){sizeof proof, proof};
    format_plan(j, plan, sizeof plan);
    rc = inherit_settings(j, request, plan, sizeof plan);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    return nl_node_agree(j->cli, j->o, &request, plan, &rc) ? apply_node_change(j, &request) : rc;
}

static int run_node_change(struct nl_cli *cli, const struct nl_node_options *o, const char *place,
                           const char *replaces, bool moves) {
    struct job j = {.cli = cli, .o = o, .replaces = replaces, .moves = moves};
    int rc = parse_name_and_address(&j, place);
    j.status = rc == NL_EXIT_OK ? nl_node_status(cli, &rc) : NULL;
    rc = j.status != NULL ? confirm_and_apply_change(&j) : rc;
    nl_rpc_message_free((ProtobufCMessage *)j.status);
    nl_node_secrets_close(&j.secrets);
    nl_node_address_close(&j.place);
    free(j.name);
    free(j.raft);
    free(j.grpc);
    free(j.http);
    free(j.path);
    return rc;
}

// ---- the commands ------------------------------------------------------------------------

static int run_add(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    return run_node_change(cli, options, operands->items[0], NULL, false);
}

static int run_replace(struct nl_cli *cli, const struct nl_operands *operands,
                       const void *options) {
    return run_node_change(cli, options, operands->items[1], operands->items[0], false);
}

static int run_move(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    return run_node_change(cli, options, operands->items[0], NULL, true);
}

const struct nl_command NL_CMD_NODE_ADD = {
    .name = "node add",
    .operands = "NAME=HOST",
    .summary = "Add a node to the cluster",
    .details =
        "Writes the node file NAME.node, which contains the new node's configuration and keys, to "
        "the directory that 'nodelinkd init' created. It also prints the setup command to run on "
        "the new machine. Until the node has started, you can repeat this command to write the "
        "file again.\n"
        "\n"
        "The ports default to 7001 (Raft), 7000 (gRPC) and 7002 (HTTP). For other ports, use "
        "NAME=HOST:RAFT:GRPC:HTTP.\n",
    .examples = "nodelink node add n4=10.0.0.4\n",
    .args = NL_NODE_FILE_ARGS,
    .options_size = sizeof(struct nl_node_options),
    .min = 1,
    .max = 1,
    .run = run_add,
};

const struct nl_command NL_CMD_NODE_REPLACE = {
    .name = "node replace",
    .operands = "NODE NAME=HOST",
    .summary = "Replace a running or failed node with a new one",
    .details =
        "Works like 'nodelink node add', and removes NODE permanently once the new node is a "
        "voter. The new node can reuse NODE's name. If NODE is down, the new node can also reuse "
        "its address. If NODE is running and you start this command from a terminal, the command "
        "waits until NODE is removed. While it waits, run the printed setup command on the new "
        "machine.\n"
        "\n"
        "If a node has only lost its disk, you do not need to replace it; see 'nodelinkd rejoin "
        "--help'.\n",
    .examples = "nodelink node replace n3 n5=10.0.0.5\n",
    .args = NL_NODE_FILE_ARGS,
    .options_size = sizeof(struct nl_node_options),
    .min = 2,
    .max = 2,
    .run = run_replace,
};

const struct nl_command NL_CMD_NODE_MOVE = {
    .name = "node move",
    .operands = "NODE=HOST",
    .summary = "Change the address of a node, keeping its data",
    .details =
        "Writes the node file NODE.node. Copy that file to the node's machine, and run 'nodelinkd "
        "setup NODE.node' there to update the node's configuration and certificates. To move the "
        "node to another machine, first stop the node and copy its data directory to the new "
        "machine.\n",
    .examples = "nodelink node move n2=10.0.0.22\n",
    .args = NL_NODE_FILE_ARGS,
    .options_size = sizeof(struct nl_node_options),
    .min = 1,
    .max = 1,
    .run = run_move,
};
