#include "tests/fuzz/node.h"

#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/proto/names.h"
#include "server/control/control.h"
#include "server/server.h"
#include "tests/fuzz/fake_loop.h"

#define AGENT_TOKEN "agent-token"

// One turn can start a zero-delay timer or close a handle, which is invisible from outside.
enum { QUIET_TURNS = 3, TURNS_MAX = 10000, DESCRIPTORS_MAX = 32 };

static struct nl_settings settings;
static char directory[256], data_dir[300], uploads_dir[320];

// ---- settings and files ----

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw) {
    (void)st, (void)type, (void)ftw;
    return remove(path);
}

static void remove_directory(void) {
    nftw(directory, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
}

static void make_directory(void) {
    const char *parent = getenv("TMPDIR");
    snprintf(directory, sizeof directory, "%s/nl-fuzz-XXXXXX", parent != NULL ? parent : "/tmp");
    fuzz_require(mkdtemp(directory) != NULL, "a temporary directory can be created");
    atexit(remove_directory);
    snprintf(data_dir, sizeof data_dir, "%s/data", directory);
    snprintf(uploads_dir, sizeof uploads_dir, "%s/uploads", data_dir);
    fuzz_require(mkdir(data_dir, 0700) == 0, "the data directory can be created");
}

static void load_settings(void) {
    uint8_t hash[NL_SHA256_LEN];
    char hex[2 * NL_SHA256_LEN + 1], *no_variables[] = {NULL}, **variables = environ;
    char *argv[] = {"nodelinkd",
                    "--cluster-name=fuzz",
                    "--node-id=1",
                    "--members=n1/1/127.0.0.1:1/127.0.0.1:2",
                    "--cluster-secret-file=unused",
                    "--insecure",
                    "--data-dir",
                    data_dir,
                    "--admin-token-sha256",
                    hex,
                    NULL};
    struct nl_config_error error = {""};
    int argc = (int)(sizeof argv / sizeof argv[0]) - 1, used = 0;
    nl_sha256_of(TOKEN, strlen(TOKEN), hash);
    nl_hex_encode(hash, sizeof hash, hex);
    environ = no_variables;  // the caller's environment must not configure the node
    fuzz_require(nl_settings_load(&settings, NULL, argc, argv, &used, &error) == NL_OK &&
                     nl_settings_check(&settings, &error) == NL_OK,
                 error.text);
    environ = variables;
    settings.audit_max = 0;
    // A short input can reach these limits.
    settings.reader_timeout_ms = 1000;
    settings.watches_max = 3;
    settings.uploads_max = 2 << 20;
}

static unsigned count_descriptors(void) {
    unsigned count = 0;
    for (int fd = 0; fd < DESCRIPTORS_MAX; fd++) {
        count += fcntl(fd, F_GETFD) >= 0;
    }
    return count;
}

// ---- initial state ----

static void prepare_viewer(struct nl_cluster *cluster) {
    uint8_t hash[NL_SHA256_LEN];
    char *roles[] = {(char *)"viewer"};
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__User user = NODELINK__V1__USER__INIT;
    Nodelink__V1__UserSet set = NODELINK__V1__USER_SET__INIT;
    Nodelink__V1__UserToken token = NODELINK__V1__USER_TOKEN__INIT;
    Nodelink__V1__UserTokenCreate create = NODELINK__V1__USER_TOKEN_CREATE__INIT;
    user.name = token.user = (char *)"viewer";
    user.n_roles = 1;
    user.roles = roles;
    set.user = &user;
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_SET;
    command.user_set = &set;
    fuzz_require(fake_cluster_apply(cluster, &command).code == NL_OUTCOME_OK, "a user");
    nl_sha256_of(VIEWER_SECRET, strlen(VIEWER_SECRET), hash);
    token.id = (char *)VIEWER_ID;
    token.secret_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    create.token = &token;
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_TOKEN_CREATE;
    command.user_token_create = &create;
    fuzz_require(fake_cluster_apply(cluster, &command).code == NL_OUTCOME_OK, "its token");
    // Otherwise the viewer's first request would propose this command.
    Nodelink__V1__UserTokenUse use = NODELINK__V1__USER_TOKEN_USE__INIT;
    use.id = token.id;
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_TOKEN_USE;
    command.user_token_use = &use;
    fuzz_require(fake_cluster_apply(cluster, &command).code == NL_OUTCOME_OK, "it was used");
}

// A join token and an invitation, both with the viewer's secret.
static void prepare_credentials(struct nl_cluster *cluster) {
    uint8_t hash[NL_SHA256_LEN];
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__JoinTokenCreate join = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    Nodelink__V1__UserInvite invite = NODELINK__V1__USER_INVITE__INIT;
    nl_sha256_of(VIEWER_SECRET, strlen(VIEWER_SECRET), hash);
    join.id = invite.id = (char *)"cccccccccccccccccccccccccc";
    join.secret_sha256 = invite.secret_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    join.valid_ms = invite.valid_ms = 86400000;
    join.uses = 2;
    command.body_case = NODELINK__V1__COMMAND__BODY_JOIN_TOKEN_CREATE;
    command.join_token_create = &join;
    fuzz_require(fake_cluster_apply(cluster, &command).code == NL_OUTCOME_OK, "a join token");
    invite.user = (char *)"viewer";
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_INVITE;
    command.user_invite = &invite;
    fuzz_require(fake_cluster_apply(cluster, &command).code == NL_OUTCOME_OK, "an invitation");
}

static void prepare_agent(struct nl_cluster *cluster, char *id) {
    uint8_t hash[NL_SHA256_LEN];
    Nodelink__V1__AgentTokenCreate token = NODELINK__V1__AGENT_TOKEN_CREATE__INIT;
    Nodelink__V1__Command command = nl_control_command(&token.base);
    nl_sha256_of(AGENT_TOKEN, strlen(AGENT_TOKEN), hash);
    token.agent_id = id;
    token.token_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    fuzz_require(fake_cluster_apply(cluster, &command).code == NL_OUTCOME_OK, "an agent token");
}

void node_connect_agent(struct node *node) {
    static const char *const keys[] = {NL_METADATA_AGENT_ID, NL_METADATA_AGENT_TOKEN,
                                       NL_METADATA_PROTOCOL};
    static const char *const values[] = {"a", AGENT_TOKEN, "1"};
    Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
    Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
    uint8_t bytes[64];
    hello.boot_id = hello.journal_id = "1";
    hello.capacity = 4;
    hello.input = hello.hosts = hello.shells = true;
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO;
    frame.hello = &hello;
    node->agent = fake_client_new("StreamTasks", NULL);
    memcpy(node->agent->call.keys, keys, sizeof keys);
    memcpy(node->agent->call.values, values, sizeof values);
    fake_client_send(node->agent, bytes, protobuf_c_message_pack(&frame.base, bytes));
}

// ---- running ----

void node_settle(struct node *node) {
    for (unsigned turns = 0, quiet = 0; quiet < QUIET_TURNS; turns++) {
        fuzz_require(turns < TURNS_MAX, "the node becomes idle");
        bool busy = fake_network_deliver();
        busy |= fake_loop_run_job();
        busy |= uv_loop_alive(&node->loop) && uv_backend_timeout(&node->loop) == 0;
        uv_run(&node->loop, UV_RUN_NOWAIT);
        quiet = busy ? 0 : quiet + 1;
    }
}

void node_wait(struct node *node, uint64_t ms) {
    fake_loop_advance(ms);
    uv_update_time(&node->loop);
    node_settle(node);
}

static void on_ready(void *user) {
    ((struct node *)user)->ready = true;
}

void node_start(struct node *node) {
    char error[NL_SERVER_TEXT_MAX] = "";
    if (directory[0] == '\0') {
        make_directory();
        load_settings();
    }
    nl_log_init(NL_LOG_OFF, NL_LOG_TEXT, "fuzz");
    *node = (struct node){.server = NULL};
    fuzz_require(uv_loop_init(&node->loop) == 0, "a loop can be created");
    node->descriptors = count_descriptors();
    fuzz_require(nl_server_open(&node->loop, &settings, "secret", on_ready, node, &node->server,
                                error, sizeof error) == NL_OK,
                 error);
    struct nl_cluster *cluster = node->server->cluster;
    fake_cluster_set_quorum(cluster, true);
    for (unsigned i = 0; !node->ready; i++) {
        fuzz_require(i < 100, "the node becomes ready");
        node_wait(node, 100);
    }
    prepare_agent(cluster, "a");
    prepare_agent(cluster, "b");
    prepare_viewer(cluster);
    prepare_credentials(cluster);
    node_connect_agent(node);
    node_settle(node);
    fuzz_require(nl_state_agent(cluster->state, "a")->connection == NL_AGENT_CONNECTED,
                 "the agent connects");
}

static void on_stopped(void *user) {
    ((struct node *)user)->server = NULL;
}

void node_stop(struct node *node) {
    nl_server_stop(node->server, on_stopped, node);
    node_settle(node);
    node->agent->call.cancelled = true;
    for (uint64_t ms = 0; node->server != NULL; ms += 500) {
        fuzz_require(ms < settings.drain_timeout_ms, "the node stops within drain-timeout");
        node_wait(node, 500);
    }
    fake_network_close();
    fuzz_require(count_descriptors() == node->descriptors, "every file is closed");
    fuzz_require(uv_loop_close(&node->loop) == 0, "every handle is closed");
    fake_loop_reset();
    nftw(uploads_dir, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
}
