// PeerService.Link as another node may use it: any requests, to a leader and to a follower. Each is
// answered once, and what gets into the log is what every node can decode.
//
// Input: one byte (bit 0: leads, bit 1: disk full), then requests behind their lengths (u16, the
// highest bit: comes beside the Link).

#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "tests/fuzz/fake_call.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct nl_link link_state;

// ---- the rest of the cluster ----

int nl_cluster_read(struct nl_cluster *cluster, uint64_t timeout_ms, nl_read_cb done, void *user) {
    (void)timeout_ms;
    done(user, NL_OK, 7, cluster->info.term);
    return NL_OK;
}

void nl_cluster_maybe_closed(struct nl_cluster *cluster) {
    (void)cluster;
}

struct nl_link *nl_link_of(struct nl_cluster *cluster, uint64_t id) {
    (void)cluster;
    return id == 2 ? &link_state : NULL;
}

uint64_t nl_peer_id_of(const struct nl_rpc_call *call) {
    (void)call;
    return 2;
}

bool nl_core_has_ready(const struct nl_propose_core *core) {
    (void)core;
    return false;
}

bool nl_core_take(struct nl_propose_core *core, uint64_t now_ms, nl_core_give give, void *user,
                  struct nl_core_batch *ret) {
    (void)core;
    (void)now_ms;
    (void)give;
    (void)user;
    (void)ret;
    return false;
}

void nl_propose_set_time(uint8_t *command, size_t len, uint64_t time_ms) {
    (void)command;
    (void)len;
    (void)time_ms;
}

uint64_t nl_cluster_wall_ms(const struct nl_cluster *cluster) {
    (void)cluster;
    return 1;
}

void nl_propose_verdict(struct nl_cluster *cluster, const struct nl_core_batch *batch,
                        enum nl_core_verdict verdict, uint64_t hint) {
    (void)cluster;
    (void)batch;
    (void)verdict;
    (void)hint;
}

// The log: every entry can be read back, and each of its commands decoded.
void nl_lead_say(const struct nl_cluster *cluster, uint64_t to, Nodelink__V1__PeerReply *reply) {
    (void)to;
    reply->disk_full = cluster->disk_full;
}

void nl_raft_hurry(struct nl_raft_node *node, uint64_t id) {
    (void)node;
    (void)id;
}

// The way beside the Link.
bool nl_peer_send_side(struct nl_cluster *cluster, uint64_t node_id,
                       const Nodelink__V1__PeerRequest *message) {
    (void)cluster;
    fuzz_require(node_id == 2 && message->reply != NULL, "an answer to who asked");
    return true;
}

bool nl_cluster_is_cut_off(struct nl_cluster *cluster) {
    (void)cluster;
    return false;
}

void nl_link_side_reply(struct nl_cluster *cluster, uint64_t node_id,
                        const Nodelink__V1__PeerRequest *message) {
    (void)cluster;
    fuzz_require(node_id == 2 && message->reply != NULL, "an answer");
}

int nl_raft_append(struct nl_raft_node *node, struct nl_frame *frame, nl_raft_done done,
                   void *user) {
    struct nl_frame_reader reader;
    const uint8_t *command;
    uint8_t *entry;
    size_t len, command_len;
    (void)node;
    nl_frame_finish(frame, &entry, &len);
    fuzz_require(nl_frame_open(&reader, entry, len) == NL_OK, "an entry can be read");
    while (nl_frame_next(&reader, &command, &command_len)) {
        fuzz_require(nl_state_command_check(command, command_len, NULL) == NL_OK,
                     "a command in the log can be decoded");
    }
    free(entry);
    done(user, NL_OK);
    return NL_OK;
}

// The members: this node, the asking one, and one that joins. Whatever is asked for, the next
// configuration has this node in it.
static struct nl_members_one servers[] = {
    {.id = 1, .name = "n1", .raft_address = "a:1", .grpc_address = "a:2", .role = NL_MEMBERS_VOTER},
    {.id = 2, .name = "n2", .raft_address = "b:1", .grpc_address = "b:2", .role = NL_MEMBERS_VOTER},
    {.id = 9, .name = "n9", .raft_address = "c:1", .grpc_address = "c:2"},
};

int nl_raft_servers(const struct nl_raft_node *node, struct nl_raft_servers *ret) {
    (void)node;
    *ret = (struct nl_raft_servers){
        .index = 9, .committed = true, .named = true, .n = 3, .list = servers};
    return NL_OK;
}

void nl_raft_servers_free(struct nl_raft_servers *list) {
    list->list = NULL;
}

int nl_raft_change(struct nl_raft_node *node, const struct nl_members_one *list, size_t n) {
    (void)node;
    fuzz_require(n >= 2 && n <= 4 && list[0].id == 1, "the leader stays");
    return NL_OK;
}

int nl_raft_transfer(struct nl_raft_node *node, uint64_t id, nl_raft_done done, void *user) {
    (void)node;
    fuzz_require(id == 2, "the lead goes to a voter");
    done(user, NL_OK);
    return NL_OK;
}

int nl_raft_set_peers(struct nl_raft_node *node, const struct nl_raft_member *members, size_t n,
                      bool by_id, bool settled) {
    (void)node, (void)settled;
    fuzz_require(n > 0 && members[0].id != 0 && by_id, "there are members");
    return NL_OK;
}

int nl_links_follow(struct nl_cluster *cluster) {
    fuzz_require(cluster->n_members <= NL_CLUSTER_MEMBERS_MAX, "there is room for them");
    return NL_OK;
}

void nl_raft_admit(struct nl_raft_node *node) {
    (void)node;
}

void nl_raft_trust_candidate(struct nl_raft_node *node, uint64_t id) {
    (void)node, (void)id;
}

int nl_data_dir_boot(const struct nl_data_dir *dir, uint64_t *ret) {
    (void)dir;
    *ret = 1;
    return NL_OK;
}

int nl_raft_barrier(struct nl_raft_node *node, nl_raft_done done, void *user) {
    (void)node;
    done(user, NL_OK);
    return NL_OK;
}

bool nl_raft_leads_firmly(const struct nl_raft_node *node) {
    (void)node;
    return true;
}

void nl_raft_info(struct nl_raft_node *node, struct nl_raft_info *ret) {
    (void)node;
    ret->last = 20;
}

uint64_t nl_raft_seen_ms(const struct nl_raft_node *node, uint64_t id) {
    (void)node, (void)id;
    return nl_clock_mono_ms();
}

const char *nl_raft_tls_error(const struct nl_raft_node *node, uint64_t id) {
    (void)node, (void)id;
    return "";
}

bool nl_raft_host_acknowledges(const struct nl_raft_node *node, uint64_t id) {
    (void)node;
    return id % 2 == 0;
}

const char *nl_raft_member_role(const struct nl_raft_node *node, uint64_t id) {
    (void)node;
    return id == 9 ? "spare" : "voter";
}

uint64_t nl_raft_match(const struct nl_raft_node *node, uint64_t id) {
    (void)node, (void)id;
    return 20;
}

void nl_propose_close(struct nl_cluster *cluster) {
    (void)cluster;
}

void nl_read_close(struct nl_cluster *cluster) {
    (void)cluster;
}

bool nl_link_usable(const struct nl_link *link, uint64_t now_ms) {
    (void)link, (void)now_ms;
    return false;
}

bool nl_link_change(struct nl_link *link, Nodelink__V1__MemberChange *change, uint64_t change_id) {
    (void)link, (void)change, (void)change_id;
    return false;
}

int nl_cluster_propose(struct nl_cluster *cluster, Nodelink__V1__Command *command,
                       uint64_t timeout_ms, nl_propose_cb done, void *user) {
    (void)cluster, (void)command, (void)timeout_ms, (void)done, (void)user;
    return NL_EFULL;
}

uint32_t nl_cluster_rules(const struct nl_cluster *cluster, uint64_t *ret_node) {
    (void)cluster, (void)ret_node;
    return NL_STATE_RULES;
}

void nl_cluster_fatal(struct nl_cluster *cluster, int cause, const char *why) {
    (void)cluster, (void)cause;
    fuzz_require(false, why);
    abort();
}

// ---- input ----

static void receive(struct nl_rpc_call *call, const uint8_t *data, size_t len) {
    ProtobufCMessage *message = NULL;
    if (nl_rpc_unpack(&nodelink__v1__peer_request__descriptor, data, len, 4 << 20, &message) ==
        NL_OK) {
        call->handler->on_message(call, call->user, message);
    }
}

static void run(struct nl_cluster *cluster, struct nl_rpc_call *call, const uint8_t *data,
                size_t size) {
    unsigned asked = 0;
    for (; size >= 2 && asked < 64; asked++) {
        size_t len = (size_t)data[0] | (size_t)(data[1] & 0x7f) << 8;
        len = len < size - 2 ? len : size - 2;
        if ((data[1] & 0x80) != 0) {
            nl_serve_side(cluster, 2, data + 2, len);
        } else {
            receive(call, data + 2, len);
        }
        if (len % 3 == 0) {
            nl_append_flush(cluster);
        }
        data += 2 + len;
        size -= 2 + len;
    }
    nl_append_flush(cluster);
    nl_append_cancel(cluster);
    nl_serves_tick(cluster);
    fuzz_require(call->messages <= asked, "one answer at most for each request");
    fuzz_require(cluster->append.entries_in_flight == 0, "each entry comes to its end");
    for (const struct nl_serve *serve = cluster->serves; serve != NULL; serve = serve->next) {
        fuzz_require(serve->unanswered == 0, "each request is answered");
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static struct nl_cluster cluster;
    static uv_loop_t loop;
    static const struct nl_state_limits limits;
    static struct nl_state *state;  // empty; no request changes it
    struct nl_rpc_call call = {.peer = "ipv4:127.0.0.1:1"};
    struct nl_rpc_status status = {.code = NL_RPC_OK};
    if (size == 0) {
        return 0;
    }
    if (state == NULL) {
        fuzz_require(nl_state_new(&limits, &state) == NL_OK, "there is memory for a state");
    }
    // Invalid commands are an error worth a line each; not here.
    nl_log_init(NL_LOG_OFF, NL_LOG_TEXT, "fuzz");
    memset(&cluster, 0, sizeof cluster);
    cluster.loop = &loop;
    cluster.state = state;
    cluster.id = 1;
    cluster.raft_address = cluster.own_address = (char *)(uintptr_t) "a:1";
    cluster.info.role = (data[0] & 1) != 0 ? NL_RAFT_LEADER : NL_RAFT_FOLLOWER;
    cluster.disk_full = (data[0] & 2) != 0;
    nl_roster_follow(&cluster);
    nl_cluster_serve_link(&cluster, &call);
    run(&cluster, &call, data + 1, size - 1);
    call.handler->on_closed(&call, call.user, &status);
    nl_serve_close_all(&cluster);  // what came beside a Link that isn't there
    nl_roster_close(&cluster);
    fuzz_require(call.refs == 0 && cluster.serves == NULL, "the link is let go");
    return 0;
}
