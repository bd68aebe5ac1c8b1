#include "tests/fuzz/fake_cluster.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "cluster/load.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "tests/fuzz/fake_call.h"
#include "tests/fuzz/fake_loop.h"

enum { TIMEOUT_MS_MAX = 60000, FAILURE_DELAY_MS = 100 };

// A request that waits for its reply. At most one of the callbacks is set.
struct request {
    struct nl_cluster *cluster;
    nl_propose_cb proposed;
    nl_read_cb read;
    nl_change_cb changed;
    nl_backup_cb backed_up;
    void *user;
    int result;
    uint8_t *command;  // owned
    size_t len;
    struct nl_outcome outcome;
};

// ---- requests ----

static void on_effect(void *user, const struct nl_effect *effect) {
    struct request *r = user;
    if (effect->kind == NL_EFFECT_OUTCOME) {
        r->outcome = effect->outcome;
    }
    if (r->cluster->events != NULL) {
        r->cluster->events->on_effect(r->cluster->user, effect);
    }
}

static void pack_command(struct request *r, Nodelink__V1__Command *command) {
    command->proposer = command->boot = 1;
    command->rules = r->cluster->rules;
    command->sequence = command->ack_below = ++r->cluster->sequence;
    command->time_ms = nl_clock_wall_ms();
    r->command = fuzz_alloc(nodelink__v1__command__get_packed_size(command));
    r->len = nodelink__v1__command__pack(command, r->command);
    fuzz_require(nl_state_command_check(r->command, r->len, NULL) == NL_OK,
                 "a proposal can be decoded");
}

static void apply_command(struct request *r) {
    struct nl_state *state = r->cluster->state;
    int rv = nl_state_apply(state, nl_state_index(state) + 1, r->command, r->len, on_effect, r);
    fuzz_require(rv == NL_OK, "a proposal can be applied");
    free(r->command);
}

struct nl_outcome fake_cluster_apply(struct nl_cluster *cluster, Nodelink__V1__Command *command) {
    struct request r = {.cluster = cluster};
    pack_command(&r, command);
    apply_command(&r);
    return r.outcome;
}

static int open_snapshot(struct nl_state *state) {
    struct nl_state_snapshot *snapshot = NULL;
    uint8_t *data = NULL;
    size_t len = 0;
    int fd = memfd_create("snapshot", MFD_CLOEXEC);
    fuzz_require(nl_state_snapshot_begin(state, &snapshot) == NL_OK &&
                     nl_state_snapshot_write(snapshot, &data, &len) == NL_OK &&
                     pwrite(fd, data, len, 0) == (ssize_t)len,
                 "a snapshot can be written");
    nl_state_snapshot_end(state, snapshot);
    free(data);
    return fd;
}

static void reply(void *user) {
    struct request *r = user;
    if (r->command != NULL) {
        apply_command(r);
    }
    uint64_t index = nl_state_index(r->cluster->state);
    if (r->proposed != NULL) {
        r->proposed(r->user, r->result, r->outcome, index, 1);
    } else if (r->read != NULL) {
        r->read(r->user, r->result, index, 1);
    } else if (r->changed != NULL) {
        const struct nl_cluster_changed what = {.id = 2, .why = "n1 waits", .incarnation = ""};
        r->changed(r->user, r->result, &what);
    } else if (r->result == NL_OK) {
        const struct nl_cluster_backup backup = {open_snapshot(r->cluster->state), index, 1, 1, ""};
        r->backed_up(r->user, NL_OK, &backup);
    } else {
        r->backed_up(r->user, r->result, NULL);
    }
    free(r);
}

static int post(struct request request, uint64_t timeout_ms) {
    bool fails = request.cluster->quorum_lost_ms != 0;
    fuzz_require(timeout_ms <= TIMEOUT_MS_MAX, "a timeout is bounded");
    fuzz_require(request.cluster->events != NULL, "a closing cluster receives no request");
    struct request *r = fuzz_alloc(sizeof *r);
    *r = request;
    if (fails) {
        r->result = NL_ETIMEOUT;
    }
    fake_loop_post(fails ? FAILURE_DELAY_MS : 0, reply, r);
    return NL_OK;
}

int nl_cluster_propose(struct nl_cluster *cluster, Nodelink__V1__Command *command,
                       uint64_t timeout_ms, nl_propose_cb done, void *user) {
    struct request r = {.cluster = cluster, .proposed = done, .user = user};
    fuzz_require(command->body_case != NODELINK__V1__COMMAND__BODY_TASK_SUBMIT ||
                     command->task_submit->spec->docker == NULL || cluster->rules >= 2,
                 "every member supports a proposed command");
    if (cluster->quorum_lost_ms == 0) {
        pack_command(&r, command);
    }
    return post(r, timeout_ms);
}

int nl_cluster_read(struct nl_cluster *cluster, uint64_t timeout_ms, nl_read_cb done, void *user) {
    return post((struct request){.cluster = cluster, .read = done, .user = user}, timeout_ms);
}

int nl_cluster_wait_applied(struct nl_cluster *cluster, uint64_t min_index, uint64_t timeout_ms,
                            nl_read_cb done, void *user) {
    struct request r = {.cluster = cluster, .read = done, .user = user, .result = NL_ETIMEOUT};
    fuzz_require(min_index > nl_state_index(cluster->state), "only a future index is awaited");
    return post(r, timeout_ms);
}

int nl_cluster_change(struct nl_cluster *cluster, const struct nl_cluster_change *change,
                      uint64_t timeout_ms, nl_change_cb done, void *user) {
    static const int results[] = {NL_OK, NL_EINVAL, NL_ETIMEOUT, NL_ECANCELED};
    struct request r = {.cluster = cluster, .changed = done, .user = user};
    fuzz_require(timeout_ms > 0, "a membership change has a timeout");
    fuzz_require(change->verb == NL_CLUSTER_ADD || change->member.id != 0, "a member is named");
    r.result = results[timeout_ms % 4];
    return post(r, timeout_ms);
}

int nl_cluster_backup(struct nl_cluster *cluster, nl_backup_cb done, void *user) {
    return post((struct request){.cluster = cluster, .backed_up = done, .user = user}, 0);
}

const char *nl_cluster_backup_error(int result) {
    return nl_strerror(result);
}

// ---- start and stop ----

int nl_cluster_open(const struct nl_cluster_options *options,
                    const struct nl_cluster_events *events, void *user, struct nl_cluster **ret,
                    char *error_text, size_t error_size) {
    (void)options, (void)error_text, (void)error_size;
    const struct nl_state_limits limits = {
        .tasks_per_agent_active_max = 4, .agents_max = 4, .outcomes_per_proposer_max = 16};
    *ret = fuzz_alloc(sizeof **ret);
    **ret = (struct nl_cluster){.events = events, .user = user, .rules = NL_STATE_RULES};
    return nl_state_new(&limits, &(*ret)->state);
}

static void free_cluster(void *user) {
    struct nl_cluster *cluster = user;
    char why[256] = "";
    fuzz_require(nl_state_check(cluster->state, why, sizeof why) == NL_OK, why);
    nl_state_free(cluster->state);
    free(cluster);
}

void nl_cluster_close(struct nl_cluster *cluster, void (*done)(void *user), void *user) {
    cluster->events = NULL;
    fake_loop_post(0, free_cluster, cluster);
    fake_loop_post(0, done, user);
}

// ---- status ----

void fake_cluster_set_quorum(struct nl_cluster *cluster, bool quorum) {
    cluster->quorum_lost_ms = quorum ? 0 : nl_clock_mono_ms();
    cluster->events->on_role(cluster->user, quorum ? NL_ROLE_LEADER : NL_ROLE_FOLLOWER, 1, quorum);
}

void nl_cluster_status(struct nl_cluster *cluster, struct nl_cluster_status *ret) {
    bool quorum = cluster->quorum_lost_ms == 0;
    *ret = (struct nl_cluster_status){
        .role = quorum ? NL_ROLE_LEADER : NL_ROLE_FOLLOWER,
        .term = 1,
        .commit = nl_state_index(cluster->state),
        .applied = nl_state_index(cluster->state),
        .leader = quorum,
        .leaderless_ms = quorum ? 0 : nl_clock_mono_ms() - cluster->quorum_lost_ms,
        .quorum = quorum,
    };
}

bool nl_cluster_has_caught_up(const struct nl_cluster *cluster) {
    (void)cluster;
    return true;
}

uint32_t nl_cluster_rules(const struct nl_cluster *cluster, uint64_t *ret_node) {
    if (ret_node != NULL) {
        *ret_node = cluster->rules < NL_STATE_RULES ? 1 : 0;
    }
    return cluster->rules;
}

const struct nl_state *nl_cluster_state(const struct nl_cluster *cluster) {
    return cluster->state;
}

uint64_t nl_cluster_id(const struct nl_cluster *cluster) {
    (void)cluster;
    return 1;
}

uint64_t nl_cluster_boot(const struct nl_cluster *cluster) {
    (void)cluster;
    return 1;
}

const char *nl_cluster_incarnation(const struct nl_cluster *cluster) {
    (void)cluster;
    return "";
}

const char *nl_cluster_role_name(enum nl_cluster_role role) {
    return role == NL_ROLE_LEADER ? "leader" : "follower";
}

uint64_t nl_cluster_wall_ms(const struct nl_cluster *cluster) {
    (void)cluster;
    return nl_clock_wall_ms();
}

bool nl_cluster_clock_has_majority(const struct nl_cluster *cluster) {
    return cluster->quorum_lost_ms == 0;
}

bool nl_cluster_awaits_election(const struct nl_cluster *cluster) {
    (void)cluster;
    return false;
}

uint64_t nl_cluster_delay_ms(const struct nl_cluster *cluster) {
    (void)cluster;
    return 0;
}

uint64_t nl_cluster_patience_ms(struct nl_cluster *cluster, uint64_t id) {
    (void)cluster, (void)id;
    return 0;
}

struct nl_cluster_disk nl_cluster_disk(struct nl_cluster *cluster, uint64_t id) {
    (void)cluster, (void)id;
    return (struct nl_cluster_disk){.known = false};
}

bool nl_cluster_no_room(struct nl_cluster *cluster, char *text, size_t size) {
    (void)cluster;
    snprintf(text, size, "%s", "");
    return false;
}

void nl_cluster_metrics(struct nl_cluster *cluster, struct nl_metrics *m) {
    (void)cluster, (void)m;
}

void nl_cluster_queues(const struct nl_cluster *cluster,
                       struct nl_cluster_queue ret[NL_CLUSTER_QUEUES]) {
    (void)cluster;
    for (size_t i = 0; i < NL_CLUSTER_QUEUES; i++) {
        ret[i] = (struct nl_cluster_queue){.name = "raft", .limit = 1};
    }
}

// ---- other nodes, of which there are none ----

const struct nl_cluster_peer_status *nl_cluster_peer_next(struct nl_cluster *cluster,
                                                          uint64_t after_id) {
    (void)cluster;
    static const struct nl_cluster_peer_status self = {.id = 1,
                                                       .name = "n1",
                                                       .raft_address = "127.0.0.1:1",
                                                       .grpc_address = "127.0.0.1:2",
                                                       .role = "voter",
                                                       .http_url = "http://127.0.0.1:3",
                                                       .tls_error = ""};
    return after_id == 0 ? &self : NULL;
}

bool nl_cluster_authorize_peer(struct nl_cluster *cluster, struct nl_rpc_call *call) {
    (void)cluster;
    nl_rpc_call_finish(call, NL_RPC_UNAUTHENTICATED, "peer credential required");
    return false;
}

void nl_cluster_serve_link(struct nl_cluster *cluster, struct nl_rpc_call *call) {
    (void)cluster, (void)call;
    fuzz_require(false, "a peer link requires authorization");
}

struct nl_rpc_channel *nl_cluster_peer_channel(struct nl_cluster *cluster, uint64_t node_id) {
    (void)cluster, (void)node_id;
    return NULL;
}

const struct nl_rpc_metadata *nl_cluster_peer_metadata(struct nl_cluster *cluster) {
    (void)cluster;
    static const struct nl_rpc_metadata none = {NULL, NULL};
    return &none;
}

void nl_cluster_credential(const char *cluster_name, uint64_t id, const uint8_t *secret,
                           size_t secret_len, char ret[2 * NL_SHA256_LEN + 1]) {
    (void)cluster_name, (void)id, (void)secret, (void)secret_len;
    ret[0] = '\0';
}

int nl_cluster_reload_tls(struct nl_cluster *cluster, char *error_text, size_t error_size) {
    (void)cluster, (void)error_text, (void)error_size;
    return NL_OK;
}

void nl_cluster_set_backlog(struct nl_cluster *cluster, bool backlog) {
    (void)cluster, (void)backlog;
}

void nl_cluster_end_links(struct nl_cluster *cluster) {
    (void)cluster;
}

void nl_cluster_retire(struct nl_cluster *cluster) {
    (void)cluster;
}

void nl_cluster_step_down(struct nl_cluster *cluster, uint64_t timeout_ms, void (*done)(void *user),
                          void *user) {
    (void)cluster, (void)timeout_ms, (void)done, (void)user;
    fuzz_require(false, "the only voter does not transfer leadership");
}
