// What the files of this folder share. Each part owns its struct in nl_cluster and has its
// functions below. Loop thread only.
#ifndef NODELINK_CLUSTER_INTERNAL_H
#define NODELINK_CLUSTER_INTERNAL_H

#include "cluster/cluster.h"
#include "cluster/propose_core.h"
#include "cluster/raft/raft_node.h"
#include "cluster/storage/data_dir.h"
#include "cluster/storage/directories.h"
#include "common/base/log.h"

// ---- append.c: what the leader puts into the log ---------------------------------

// Several commands that arrived together: of this node, or of a peer's Propose. Goes into one
// entry as a whole.
struct nl_append_batch {
    Nodelink__V1__Propose *propose;      // a peer's; borrowed from `request`, or NULL
    Nodelink__V1__PeerRequest *request;  // owned, or NULL
    struct nl_serve *peer;               // referenced; NULL: this node's own
    struct nl_core_batch own;
    struct nl_frame frame;  // this node's own commands
    uint64_t time_ms;       // theirs
    size_t bytes;
    struct nl_append_batch *prev, *next;
};

#define NL_APPEND_BYTES_MAX ((size_t)64 * 1024 * 1024)

struct nl_append {
    struct nl_append_batch *queue;
    size_t queued_bytes;
    uint32_t entries_in_flight;
};

// Takes the request. Replies to the peer when the commands are in the leader's log, or why not.
void nl_append_remote(struct nl_cluster *cluster, struct nl_serve *peer,
                      Nodelink__V1__PeerRequest *request);
// Moves waiting batches and this node's ready proposals into the log, as far as entries in flight
// allow. At the end of a loop turn.
void nl_append_flush(struct nl_cluster *cluster);
void nl_append_cancel(struct nl_cluster *cluster);

// ---- propose.c: this node's proposals ------------------------------------------------

struct nl_proposer {
    struct nl_propose_core *core;
    uint64_t hold_until_ms;  // nothing is sent before
    uint32_t hold_ms;        // the latest pause; grows while refusals go on
    uint64_t hint;           // who leads, as a refusing node said; 0: nothing better known
    uint64_t hint_until_ms;
};

// outcomes_max: how many the state machine remembers of this node; 0: its default.
int nl_propose_open(struct nl_cluster *cluster, uint32_t outcomes_max);
void nl_propose_close(struct nl_cluster *cluster);
// Of an encoded command of this node that is about to be sent.
void nl_propose_set_time(uint8_t *command, size_t len, uint64_t time_ms);
void nl_propose_flush(struct nl_cluster *cluster);  // sends what is ready to the leader
void nl_propose_verdict(struct nl_cluster *cluster, const struct nl_core_batch *batch,
                        enum nl_core_verdict verdict, uint64_t hint);
// Stops the node if the log holds a sequence number of this start that the node has not used yet.
void nl_propose_check_sequence(struct nl_cluster *cluster, uint64_t sequence);
void nl_propose_effect(struct nl_cluster *cluster, const struct nl_effect *effect);
void nl_propose_answer(struct nl_cluster *cluster);  // calls the callers back
void nl_propose_tick(struct nl_cluster *cluster, uint64_t now_ms);
void nl_propose_leader_changed(struct nl_cluster *cluster);
// Who to send to: this node, another one, or 0.
uint64_t nl_propose_target(struct nl_cluster *cluster, uint64_t now_ms);

// ---- read.c --------------------------------------------------------------------

struct nl_waiter {
    uint64_t index;
    uint64_t deadline_ms;
    nl_read_cb done;
    void *user;
};

// Read requests wait in `next` until the round under way is over, then make up the next round;
// after it they wait for this node to apply its index.
struct nl_reader {
    struct nl_waiter *next;
    size_t n_next, cap_next;
    struct nl_waiter *round;
    size_t n_round, cap_round;
    bool under_way;
    uint64_t round_id;  // tells an abandoned round's late word
    uint64_t retry_at_ms;
    struct nl_waiter *heap;  // waiting for an index to be applied; least index first
    size_t n_heap, cap_heap;
};

#define NL_READ_WAITERS_MAX ((size_t)65536)

size_t nl_read_waiting(const struct nl_reader *reader);
void nl_read_flush(struct nl_cluster *cluster);    // starts a round if one is due
void nl_read_applied(struct nl_cluster *cluster);  // the applied index moved
void nl_read_tick(struct nl_cluster *cluster, uint64_t now_ms);
// A round ended: result NL_OK with the read index, or anything else: again.
void nl_read_round_done(struct nl_cluster *cluster, uint64_t round_id, int result, uint64_t index);
void nl_read_leader_changed(struct nl_cluster *cluster);
void nl_read_close(struct nl_cluster *cluster);

// ---- link.c: to the other nodes --------------------------------------------------------

enum nl_link_kind { NL_LINK_PING, NL_LINK_PROPOSE, NL_LINK_READ, NL_LINK_CHANGE };

struct nl_link_request {
    uint64_t id;
    enum nl_link_kind kind;
    struct nl_core_batch batch;  // NL_LINK_PROPOSE
    uint64_t round_id;           // NL_LINK_READ
    uint64_t change_id;          // NL_LINK_CHANGE
    uint64_t sent_ms;
    uint64_t side_until_ms;  // sent beside the Link; given up then. 0: sent on it
    bool detour;             // its answer comes beside the Link, too
    struct nl_link_request *prev, *next;
};

#define NL_LINK_OTHERS_MAX 32
#define NL_HTTP_URL_SIZE 300

struct nl_liveness {
    uint64_t seen_ms;                        // when the node was last heard; 0: never
    uint64_t silent_ms;                      // for how long this node has listened since then
    uint64_t heard[NL_CLUSTER_MEMBERS_MAX];  // the nodes that it hears, as it last said
    size_t n_heard;
    bool gone;
    uint64_t gone_ms;            // for how long it has been gone
    uint64_t unacknowledged_ms;  // for how long its host has not acknowledged packets
    bool announced;              // on_gone was called
};

struct nl_link_load {
    uint64_t shortest_ms[2];  // round trips, in the current period and in the previous one
    uint64_t period_end_ms;
    uint64_t awaited_index, awaited_since_ms;  // a committed entry that it has yet to apply
    uint64_t applied, progress_ms;             // as last reported, and when that last changed
    uint64_t delay_ms;                         // at its last reply
    uint64_t next_reply_ms;                    // when its next reply is late; 0: it never replied
};

// The members from which a node has had no Raft message for NL_LINK_BROKEN_MS.
struct nl_unheard {
    uint64_t ids[NL_CLUSTER_MEMBERS_MAX];
    size_t n;
};

struct nl_raft_link {
    uint64_t seen_ms;    // when the node's last Raft message arrived; 0: never
    uint64_t silent_ms;  // for how long this node has listened since then
    uint64_t tick_ms;
    struct nl_unheard unheard;  // as the node last reported
    uint64_t reported_ms;
};

struct nl_link {
    struct nl_cluster *cluster;
    struct nl_cluster_member *member;  // own copy
    bool ended;                        // no member's any more: it is freed with its call
    struct nl_rpc_channel *channel;
    struct nl_rpc_channel *others[NL_LINK_OTHERS_MAX];  // for other calls; NULL: not needed yet
    struct nl_rpc_call *call;                           // NULL: none
    bool ready;                                         // an answer came on this call
    uint64_t started_ms;
    uint64_t heard_ms;  // last answer, on whatever way
    uint64_t ping_at_ms, retry_at_ms;
    uint64_t next_id;
    struct nl_link_request *requests;  // unanswered, oldest first
    uint32_t n_requests;
    uint32_t proposes;    // of them
    uint32_t on_link;     // of the proposes: sent on the Link itself
    uint64_t session;     // of this call, random
    bool backlog;         // new connections have to wait there, as it last said
    bool retires;         // it is about to stop, as it last said
    bool rejected;        // the last call ended because the node rejected the credential
    bool lost_data;       // it last connected with a data directory other than the known one
    uint64_t side_at_ms;  // nothing beside the Link before
    // While the Link doesn't answer: requests and answers go on the Raft connections.
    uint64_t detour;           // the session of those; random
    uint64_t detour_heard_ms;  // last answer; 0: none
    uint64_t detour_ping_at_ms;
    uint64_t detour_read_ms;  // how long a read waits there for its answer
    uint64_t reached_ms;  // last answer on the Link, on any call; at first when this node started
    uint64_t seen_ms;     // last word from the node, on any link
    uint64_t boot;        // as it last said
    bool cut_off;         // the same: it gets nothing into the log
    uint64_t pinged_ms;   // its last ping came
    uint64_t members_index;  // the log entry by which it knows the members, as it last said
    // Its wall clock was this far ahead of our monotonic one when it last said, on any link.
    bool clock_known;
    uint64_t clock_ahead_ms;
    struct nl_cluster_disk disk;      // as it last said
    uint64_t prompt_ms;               // last answer to a ping that came soon; 0: none yet
    bool line_slow;                   // as it last said
    uint64_t applied;                 // the same
    char http_url[NL_HTTP_URL_SIZE];  // the same; "": none
    struct nl_liveness liveness;
    struct nl_raft_link raft;
    struct nl_link_load load;
};

// Makes, ends and makes anew what the members need. NL_ENOMEM, NL_EIO.
int nl_links_follow(struct nl_cluster *cluster);
void nl_links_close(struct nl_cluster *cluster);  // calls end later; see open_calls
void nl_links_tick(struct nl_cluster *cluster, uint64_t now_ms);
struct nl_link *nl_link_of(struct nl_cluster *cluster, uint64_t node_id);
int nl_link_channel_new(const struct nl_link *link, struct nl_rpc_channel **ret);
bool nl_link_usable(const struct nl_link *link, uint64_t now_ms);
bool nl_link_has_room(const struct nl_link *link);
// The longest command that gets there now.
size_t nl_link_command_max(const struct nl_link *link, uint64_t now_ms);
// Sends the commands of a batch. false: not sent.
bool nl_link_propose(struct nl_link *link, ProtobufCBinaryData *commands,
                     const struct nl_core_batch *batch);
bool nl_link_read_index(struct nl_link *link, uint64_t round_id);
bool nl_link_change(struct nl_link *link, Nodelink__V1__MemberChange *change, uint64_t change_id);
// What was sent beside the Link to this node may be lost.
void nl_link_side_lost(struct nl_cluster *cluster, uint64_t node_id);
// An answer that came beside the Link: the body `reply` of a message.
void nl_link_side_reply(struct nl_cluster *cluster, uint64_t node_id,
                        const Nodelink__V1__PeerRequest *message);

// ---- serve.c: from the other nodes -------------------------------------------------------

// One incoming Link call, or a node's requests that come without one.
struct nl_serve {
    struct nl_cluster *cluster;
    struct nl_rpc_call *call;  // NULL: all goes on the Raft connections
    uint64_t node_id;
    uint64_t session;   // as its pings say; 0: none came yet
    uint64_t heard_ms;  // last ping
    uint32_t refs;
    uint32_t unanswered;
    uint64_t taken_over[16];  // requests whose OK waits for company
    uint32_t n_taken_over;
    bool told_retires;  // to the node, in the last answer to a ping
    bool closed;
    struct nl_serve *prev, *next;
};

void nl_serve_ref(struct nl_serve *serve);
void nl_serve_unref(struct nl_serve *serve);
void nl_serve_reply(struct nl_serve *serve, uint64_t id, Nodelink__V1__PeerReply__Code code,
                    uint64_t index);
// A proposal is in the log. Its sender needs no word of that for the outcome, only to keep count of
// what it may send, so a few of these answers go together.
void nl_serve_taken_over(struct nl_serve *serve, uint64_t id);
void nl_serves_tick(struct nl_cluster *cluster);
// A request of this node that came beside its Link.
void nl_serve_side(struct nl_cluster *cluster, uint64_t node_id, const uint8_t *data, size_t len);
void nl_serve_close_all(struct nl_cluster *cluster);

// ---- roster.c: who the members are ------------------------------------------------------------

// The messages of a list of members point into it.
struct nl_roster_message {
    Nodelink__V1__PeerMembers members;
    Nodelink__V1__PeerMember list[NL_CLUSTER_MEMBERS_MAX], *pointers[NL_CLUSTER_MEMBERS_MAX];
};

struct nl_cluster_member *nl_cluster_member_copy(const struct nl_cluster_member *member);
void nl_cluster_member_free(struct nl_cluster_member *member);
// Of the settings, with this node's own id for what they call it. NL_ENOMEM.
int nl_roster_open(struct nl_cluster *cluster, const struct nl_cluster_member *members, size_t n,
                   uint64_t called);
void nl_roster_close(struct nl_cluster *cluster);
// Another configuration is in force here.
void nl_roster_follow(struct nl_cluster *cluster);
// What is newer than the log entry that the other node knows; NULL: nothing, or it isn't committed.
Nodelink__V1__PeerMembers *nl_roster_tell(struct nl_cluster *cluster, uint64_t known_index,
                                          struct nl_roster_message *ret);
// What another node says of them: of use until this node's own log knows it.
void nl_roster_hear(struct nl_cluster *cluster, const Nodelink__V1__PeerMembers *members);
// Whether the node `id`, which knows the members by the entry `known_index`, was one and is none.
bool nl_roster_removed(const struct nl_cluster *cluster, uint64_t id, uint64_t known_index);

bool nl_roster_is_at_listed_address(const struct nl_cluster *cluster,
                                    const struct nl_cluster_member *self);
// The member runs at its listed addresses, so its configured address need not be tried any more.
void nl_roster_confirm_address(struct nl_cluster *cluster, uint64_t id);

// ---- readdress.c: this node's addresses were changed in its configuration file ----------------

struct nl_readdress {
    uint64_t digest;  // of the configured addresses
    bool asking;
    uint64_t ask_at_ms;
    struct nl_log_limit log_limit;
};

void nl_readdress_open(struct nl_cluster *cluster);
void nl_readdress_tick(struct nl_cluster *cluster, uint64_t now_ms);
// Returns true if the member list has to be changed to this node's configured addresses.
bool nl_readdress_is_due(const struct nl_cluster *cluster);
// Returns true if `member` is this node with its configured addresses.
bool nl_readdress_is_configured(const struct nl_cluster *cluster,
                                const struct nl_cluster_member *member);

// ---- lost_data.c: nodes that come back with a new data directory -------------------------------

struct nl_lost_data {
    struct nl_directories known;
    bool changed;  // `known` has to be saved
    bool saving;   // a worker owns `saved` and `result`
    struct nl_directories saved;
    int result;
    uint64_t save_at_ms;
    uv_work_t work;
};

// Storage for the directories of a reply.
struct nl_lost_data_message {
    Nodelink__V1__PeerDirectory list[NL_DIRECTORIES_MAX + 1], *pointers[NL_DIRECTORIES_MAX + 1];
};

// Blocking. NL_ECORRUPT, NL_EFULL, NL_EIO, NL_ENOMEM with a sentence.
int nl_lost_data_open(struct nl_cluster *cluster, char *error_text, size_t error_size);
void nl_lost_data_tick(struct nl_cluster *cluster, uint64_t now_ms);
// Returns false if the node has run with a directory other than this one. 0: not reported.
bool nl_lost_data_accepts(struct nl_cluster *cluster, uint64_t node, uint64_t directory);
void nl_lost_data_fill_reply(const struct nl_cluster *cluster, struct nl_lost_data_message *m,
                             Nodelink__V1__PeerReply *reply);
// Returns false if the reply must be ignored. Stops this node if it has lost its own data.
bool nl_lost_data_on_ping_reply(struct nl_link *link, const Nodelink__V1__PeerReply *reply);

// ---- change.c: members are added and removed ---------------------------------------------------

struct nl_change;  // one that somebody asked this node for

// An answer of the leader, or NULL: none will come.
void nl_change_answered(struct nl_cluster *cluster, uint64_t change_id,
                        const Nodelink__V1__MemberChanged *changed);
// At the leader: does the next step. `changed` borrows from the cluster, until the next call.
void nl_change_step(struct nl_cluster *cluster, const Nodelink__V1__MemberChange *change,
                    Nodelink__V1__MemberChanged *changed);
void nl_change_tick(struct nl_cluster *cluster, uint64_t now_ms);
uint64_t nl_change_replaces(struct nl_cluster *cluster, uint64_t id);  // as nl_cluster_peer_status
// This node is no member any more: whoever asked it for that has the answer.
void nl_change_left(struct nl_cluster *cluster);
void nl_change_close(struct nl_cluster *cluster);

// ---- join.c: a node without a log
// -----------------------------------------------------------------

// The leader's word on whether this node may take the log.
void nl_join_hear(struct nl_link *link, const Nodelink__V1__PeerReply *reply);
// At the leader, of a node that asks.
bool nl_join_may(const struct nl_cluster *cluster, uint64_t id);
bool nl_join_waits(const struct nl_cluster *cluster);  // this node

// ---- peer.c: credentials and status ---------------------------------------------------------

struct nl_peer_credential {
    char id[24];
    char auth[65];
    struct nl_rpc_metadata metadata[3];
    struct nl_log_limit log_limit;
};

void nl_peer_credential_init(struct nl_cluster *cluster);
// Of a leader: voters that it has heard of lately, itself included. ret_voters may be NULL.
size_t nl_cluster_voters_heard(struct nl_cluster *cluster, size_t *ret_voters);
// Of a call that was authorized.
uint64_t nl_peer_id_of(const struct nl_rpc_call *call);
// On the Raft connection to it. false: certainly not sent.
bool nl_peer_send_side(struct nl_cluster *cluster, uint64_t node_id,
                       const Nodelink__V1__PeerRequest *message);
void nl_peer_tick(struct nl_cluster *cluster, uint64_t now_ms);
// This node gets nothing into the log now.
bool nl_cluster_is_cut_off(struct nl_cluster *cluster);

// ---- liveness.c: which nodes have probably failed -------------------------------

void nl_liveness_tick(struct nl_cluster *cluster, uint64_t now_ms);
// For PeerReply.heard. Returns the number of ids.
size_t nl_liveness_list_heard(const struct nl_cluster *cluster,
                              uint64_t ret[NL_CLUSTER_MEMBERS_MAX]);
void nl_liveness_on_ping_reply(struct nl_link *link, const Nodelink__V1__PeerReply *reply);

// ---- load.c: how long requests wait at the other nodes ----------------------------

struct nl_load_sample {
    uint64_t now_ms, trip_ms;
    uint64_t applied;  // by the other node; 0: not reported
    uint64_t commit;   // of this node
};

void nl_load_on_ping_reply(struct nl_link_load *load, const struct nl_load_sample *sample);
uint64_t nl_load_delay_ms(const struct nl_link_load *load, uint64_t now_ms);

// ---- raft_links.c: which nodes receive each other's Raft messages -----------------

void nl_raft_links_tick(struct nl_cluster *cluster, uint64_t now_ms);
void nl_raft_links_on_ping_reply(struct nl_link *link, const Nodelink__V1__PeerReply *reply);
bool nl_raft_link_is_broken(struct nl_cluster *cluster, uint64_t from, uint64_t to);
// Returns nl_voters_tolerance for the voters other than `without`, which may be 0. A voter that
// this node does not hear counts as failed.
int nl_raft_links_tolerance(struct nl_cluster *cluster, uint64_t without);

// ---- clock.c -------------------------------------------------------------------

// What time it is by the wall clocks of several nodes: `clocks[0]`, this node's, if the middle one
// agrees. Of an even number `state_ms`, the state's clock, decides which one that is. Pure.
uint64_t nl_clock_agreed(const uint64_t *clocks, size_t n, uint64_t state_ms);
// Enough clocks are known to tell a wrong one, or won't be soon.
bool nl_clock_is_known(const struct nl_cluster *cluster, uint64_t now_ms);
void nl_clock_tick(struct nl_cluster *cluster, uint64_t now_ms);  // says if ours is wrong

// ---- loop_lag.c ----------------------------------------------------------------

struct nl_loop_lag_window {
    uint64_t length_us, start_us;
    uint64_t max_us[2];  // of the current window and the one before
};

struct nl_loop_lag {
    uint64_t turn_us;  // when the current turn began
    uint64_t idle_ns;  // libuv's count of waiting, at that time
    struct nl_loop_lag_window moment, second, minute;
    uint64_t max_us;
};

void nl_loop_lag_open(struct nl_loop_lag *lag, uv_loop_t *loop);
// Once in each turn, at the same place of it.
void nl_loop_lag_turn(struct nl_loop_lag *lag, uv_loop_t *loop);
void nl_loop_lag_add(struct nl_loop_lag *lag, uint64_t now_us, uint64_t turn_us);  // pure
uint64_t nl_loop_lag_recent(const struct nl_loop_lag_window *window);

// ---- lead.c: which node should lead ----------------------------------------------

enum nl_fitness {
    NL_UNFIT,      // about to stop
    NL_NO_ROOM,    // on its disk: it would refuse writes
    NL_LINE_SLOW,  // everybody would wait for it
    NL_FIT,
};

struct nl_step_down {
    bool under_way;
    bool asked;             // libraft has a transfer
    enum nl_fitness least;  // of who may take the lead
    uint64_t deadline_ms;
    void (*done)(void *user);
    void *user;
};

void nl_lead_open(struct nl_cluster *cluster);
void nl_lead_close(struct nl_cluster *cluster);
void nl_lead_tick(struct nl_cluster *cluster, uint64_t now_ms);
// In answers to pings of the node `to`.
void nl_lead_say(const struct nl_cluster *cluster, uint64_t to, Nodelink__V1__PeerReply *reply);
void nl_lead_hear(struct nl_link *link, const Nodelink__V1__PeerReply *reply, uint64_t trip_ms);
void nl_lead_changed(struct nl_cluster *cluster);  // another leader or term than before
// The leader has no room on its disk, and nobody else could lead.
bool nl_lead_no_room(struct nl_cluster *cluster);

// ---- cluster.c -----------------------------------------------------------------

struct nl_cluster {
    uv_loop_t *loop;
    struct nl_rpc *rpc;
    struct nl_cluster_events events;
    void *user;
    // Own copies of what the options pointed to.
    char *cluster_name;
    char *raft_address;  // to listen on
    char *http_url;      // of this node; or NULL
    char *own_address;   // where the settings say that the others find it
    uint8_t *secret;
    size_t secret_len;
    uint8_t *plain_secret;  // as the settings have it, of a restored cluster; else NULL
    size_t plain_secret_len;
    struct nl_cluster_member members[NL_CLUSTER_MEMBERS_MAX];  // own texts
    size_t n_members;
    struct nl_cluster_member first_members[NL_CLUSTER_MEMBERS_MAX];  // the settings'; own texts
    size_t n_first_members;
    bool first_superseded[NL_CLUSTER_MEMBERS_MAX];  // see nl_roster_confirm_address
    uint64_t members_index;   // of the log entry that has them; 0: they are the settings'
    bool members_named;       // the log has their names and addresses, and not the settings
    bool members_settled;     // that entry is committed
    bool members_heard;       // another node told of it: this one's log doesn't have it yet
    struct nl_roster_place {  // where a member says that it is, if the list has it elsewhere
        uint64_t id;
        char *raft_address;
    } places[NL_CLUSTER_MEMBERS_MAX];
    uint64_t id;
    uint64_t boot;        // of this start
    bool boot_counted;    // it is on the disk; until then nothing that carries it is sent
    bool boot_under_way;  // a read or a write for it
    uint64_t boot_at_ms;  // not before
    uv_work_t boot_work;
    int boot_result;
    uint64_t clock_say_at_ms;  // that it is wrong: not before
    uint32_t election_timeout_ms;
    uint64_t disk_free_min;
    struct nl_rpc_tls tls;
    bool has_tls;

    struct nl_data_dir dir;
    struct nl_state *state;
    struct nl_raft_node *raft;
    struct nl_proposer proposer;
    struct nl_append append;
    struct nl_reader reader;
    struct nl_link *links[NL_CLUSTER_MEMBERS_MAX];
    size_t n_links;
    struct nl_serve *serves;
    uint32_t open_calls;  // of links and serves, whose end is still to come
    struct nl_peer_credential credential;
    struct nl_step_down step_down;
    struct nl_lost_data lost_data;
    struct nl_readdress readdress;
    struct nl_log_limit limit_invalid;

    uv_prepare_t prepare;
    uv_timer_t timer;
    uv_fs_t statfs;
    bool statfs_under_way;
    bool disk_full;
    bool retires;     // nl_cluster_retire
    bool backlog;     // nl_cluster_set_backlog
    bool ends_links;  // nl_cluster_end_links
    // Few others answer this node soon: for how long, and when that last was a reason not to lead.
    uint64_t line_slow_ms, line_slow_at_ms;
    uint64_t line_watched_ms;
    uint64_t heir;  // of a leader with a slow line: who is asked to take over; 0: nobody
    uint64_t statfs_at_ms;
    uint64_t give_up_lead_at_ms;  // not before
    unsigned handles;             // not yet closed

    struct nl_raft_info info;  // as of the last step
    uint64_t elections;        // that this node stood in
    uint64_t leader_changes;   // that it saw
    uint64_t disk_free_bytes;  // as of the last look
    uint64_t leader_since_ms;  // of info.leader, known or not
    uint64_t unreached_ms;     // for how long no request gets to the leader, if one is known
    uint64_t peer_tick_ms;
    uint64_t liveness_tick_ms;
    struct nl_unheard unheard;
    struct nl_loop_lag lag;
    uint64_t append_p99_us, append_p99_at_ms;  // found out once in a while

    struct nl_backup_waiter *backups;
    struct nl_change *changes;
    uint64_t change_id;         // the last that was given
    uint64_t change_wanted_ms;  // when the leader wished for a step and waits for answers; 0: not
    uint64_t tend_at_ms;
    bool forgetting;  // a removed node is being taken out of the state
    char change_why[256];
    bool removed;   // said so: it is no member any more
    bool joins;     // it has no log, and waits for it
    bool admitted;  // and may take it

    struct nl_cluster_peer_status peer_status;  // what nl_cluster_peer_next points to

    bool opened;     // nl_cluster_open has returned it: effects are news
    bool role_told;  // on_role was called once
    bool closing, close_begun, raft_closed;
    void (*closed)(void *user);
    void *closed_user;
};

const struct nl_cluster_member *nl_cluster_member_of(const struct nl_cluster *cluster, uint64_t id);
void nl_cluster_maybe_closed(struct nl_cluster *cluster);
[[noreturn]] void nl_cluster_fatal(struct nl_cluster *cluster, int cause, const char *why);

// backup.c, restore.c
void nl_backup_tick(struct nl_cluster *cluster);
void nl_backup_close(struct nl_cluster *cluster);
int nl_incarnate(struct nl_cluster *cluster);  // NL_ENOMEM

// The number of this start (boot.c). Open: NL_EIO, NL_ECORRUPT with a sentence.
int nl_boot_open(struct nl_cluster *cluster, char *error_text, size_t error_size);
void nl_boot_tick(struct nl_cluster *cluster, uint64_t now_ms);
// The cluster knows this start of this node, by the log or by a peer's word. A later one than the
// data directory knows is fatal: it isn't the last that the node had.
void nl_cluster_check_boot(struct nl_cluster *cluster, uint64_t boot);

#endif
