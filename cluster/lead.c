// Decides which node should lead: one that has free disk space and a fast network connection, and
// is not about to stop. Each node reports its condition in its ping replies. The leader transfers
// leadership when another node is better suited, and unsuitable followers delay their candidacy.

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/proto/names.h"

enum {
    STATFS_MS = 1000,
    GIVE_UP_LEAD_MS = 2000,
    GIVE_UP_LEAD_EVERY_MS = 5000,
    ANSWERS_MS = 1000,

    PROMPT_TRIP_MS = 500,  // a shorter round trip to another node counts as prompt
    PROMPT_MS = 1000,      // how long a prompt reply remains valid as evidence
    LINE_SLOW_MS = 2000,
    LINE_STEP_MS_MAX = 100,
    LINE_SLOW_FOR_MS = 10000,
    HEIR_SILENT_MS_MAX = 2000,
};
#define MIB ((uint64_t)1024 * 1024)

// ---- this node's disk ------------------------------------------------------------

// Updates the disk status. A full disk counts as recovered only when its free space is one eighth
// above the minimum, so that a disk near the limit does not move leadership back and forth.
static void update_disk_status(struct nl_cluster *cluster, uint64_t free_bytes) {
    uint64_t min = cluster->disk_free_min;
    bool full = free_bytes < (cluster->disk_full ? min + min / 8 : min);
    cluster->disk_free_bytes = free_bytes;
    if (cluster->raft != NULL) {
        nl_raft_room(cluster->raft, free_bytes > min ? free_bytes - min : 0);
    }
    if (full == cluster->disk_full) {
        return;
    }
    cluster->disk_full = full;
    nl_log(full ? NL_LOG_ERROR : NL_LOG_INFO, "cluster",
           full ? "disk nearly full: this node can't lead" : "disk has room again", "directory",
           cluster->dir.path, "free_bytes", nl_log_u64(free_bytes).s, "needed_bytes",
           nl_log_u64(min).s, NULL);
}

static void on_statfs(uv_fs_t *req) {
    struct nl_cluster *cluster = req->data;
    cluster->statfs_under_way = false;
    if (req->result == 0 && !cluster->closing) {
        const uv_statfs_t *st = req->ptr;
        update_disk_status(cluster, (uint64_t)st->f_bavail * (uint64_t)st->f_bsize);
    }
    uv_fs_req_cleanup(req);
    nl_cluster_maybe_closed(cluster);
}

static void poll_disk_space(struct nl_cluster *cluster, uint64_t now_ms) {
    if (cluster->statfs_under_way || now_ms < cluster->statfs_at_ms) {
        return;
    }
    cluster->statfs_at_ms = now_ms + STATFS_MS;
    cluster->statfs.data = cluster;
    cluster->statfs_under_way =
        uv_fs_statfs(cluster->loop, &cluster->statfs, cluster->dir.path, on_statfs) == 0;
}

// ---- the network connection of this node -----------------------------------------

static bool is_voter(struct nl_cluster *cluster, uint64_t id) {
    const char *role = nl_raft_member_role(cluster->raft, id);
    return role != NULL && strcmp(role, NL_MEMBER_ROLE_VOTER) == 0;
}

static bool is_responding(const struct nl_link *link, uint64_t now_ms) {
    return link->seen_ms != 0 && now_ms < link->seen_ms + ANSWERS_MS;
}

// Returns true if a majority of the voters reply, but not promptly, which suggests that this node's
// connection is slow. A single slow peer indicates a problem at that peer instead.
static bool is_majority_slow(struct nl_cluster *cluster, uint64_t now_ms) {
    size_t others = 0, there = 0, prompt = 0;
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        if (is_voter(cluster, link->member->id)) {
            others++;
            there += is_responding(link, now_ms);
            prompt += link->prompt_ms != 0 && now_ms < link->prompt_ms + PROMPT_MS;
        }
    }
    size_t needed = (others + 1) / 2;
    return there >= needed && prompt < needed;
}

// This node's connection counts as slow for LINE_SLOW_FOR_MS after it was last slow. The traffic of
// being leader may be the cause, so a node that stepped down must not become leader again at once.
static bool is_connection_slow(const struct nl_cluster *cluster, uint64_t now_ms) {
    return cluster->line_slow_at_ms != 0 && now_ms < cluster->line_slow_at_ms + LINE_SLOW_FOR_MS;
}

// Tracks how long most replies have been late. Each tick adds at most LINE_STEP_MS_MAX, because all
// replies would look late after a pause of this event loop.
static void track_slow_connection(struct nl_cluster *cluster, uint64_t now_ms) {
    uint64_t step_ms = now_ms - cluster->line_watched_ms;
    bool was_slow = is_connection_slow(cluster, now_ms);
    cluster->line_watched_ms = now_ms;
    if (!is_majority_slow(cluster, now_ms)) {
        cluster->line_slow_ms = 0;
        return;
    }
    cluster->line_slow_ms += step_ms < LINE_STEP_MS_MAX ? step_ms : LINE_STEP_MS_MAX;
    if (cluster->line_slow_ms < LINE_SLOW_MS) {
        return;
    }
    cluster->line_slow_at_ms = now_ms;
    if (!was_slow) {
        nl_log(NL_LOG_WARN, "cluster", "most nodes answer late: this node should not lead", "next",
               "see what fills or slows down this host's network connection", NULL);
    }
}

void nl_lead_open(struct nl_cluster *cluster) {
    uint64_t free_bytes;
    if (nl_fs_free_bytes(cluster->dir.path, &free_bytes) == NL_OK) {
        update_disk_status(cluster, free_bytes);
    }
}

// ---- status reports in ping replies ------------------------------------------------

void nl_lead_say(const struct nl_cluster *cluster, uint64_t to, Nodelink__V1__PeerReply *reply) {
    reply->disk_free = cluster->disk_free_bytes;
    reply->disk_free_min = cluster->disk_free_min;
    reply->disk_full = cluster->disk_full;
    reply->retires = cluster->retires;
    reply->backlog = cluster->backlog;
    reply->line_slow = is_connection_slow(cluster, nl_clock_mono_ms());
    reply->take_over = cluster->heir == to;
    reply->http_url = cluster->http_url;
    reply->applied = cluster->info.applied;
}

void nl_lead_hear(struct nl_link *link, const Nodelink__V1__PeerReply *reply, uint64_t trip_ms) {
    link->disk = (struct nl_cluster_disk){.known = true,
                                          .full = reply->disk_full,
                                          .free_bytes = reply->disk_free,
                                          .free_min = reply->disk_free_min};
    link->retires = reply->retires;
    link->backlog = reply->backlog;
    link->line_slow = reply->line_slow;
    link->applied = reply->applied;
    snprintf(link->http_url, sizeof link->http_url, "%s", reply->http_url);
    nl_raft_ping_answered(link->cluster->raft, link->member->id, reply->boot, trip_ms);
    // Check Raft replication too, because it uses its own connection, which may be the only slow
    // one.
    if (trip_ms < PROMPT_TRIP_MS &&
        nl_raft_behind_ms(link->cluster->raft, link->member->id) < PROMPT_TRIP_MS) {
        link->prompt_ms = nl_clock_mono_ms();
    }
    if (reply->take_over) {
        nl_raft_take_over(link->cluster->raft, link->member->id);
    }
}

struct nl_cluster_disk nl_cluster_disk(struct nl_cluster *cluster, uint64_t id) {
    const struct nl_link *link = nl_link_of(cluster, id);
    if (id == cluster->id) {
        return (struct nl_cluster_disk){.known = true,
                                        .full = cluster->disk_full,
                                        .free_bytes = cluster->disk_free_bytes,
                                        .free_min = cluster->disk_free_min};
    }
    return link != NULL ? link->disk : (struct nl_cluster_disk){0};
}

// ---- who could lead ------------------------------------------------------------------

static enum nl_fitness get_peer_fitness(const struct nl_link *link) {
    if (link->retires) {
        return NL_UNFIT;
    }
    if (link->disk.full) {
        return NL_NO_ROOM;
    }
    return link->line_slow ? NL_LINE_SLOW : NL_FIT;
}

// Returns the best fitness among the other voters that respond, excluding the node `but`.
static enum nl_fitness get_best_peer_fitness(struct nl_cluster *cluster, uint64_t but) {
    enum nl_fitness best = NL_UNFIT;
    uint64_t now_ms = nl_clock_mono_ms();
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        if (link->member->id != but && is_responding(link, now_ms) &&
            is_voter(cluster, link->member->id) && get_peer_fitness(link) > best) {
            best = get_peer_fitness(link);
        }
    }
    return best;
}

// Returns the fittest responding voter, preferring the one with the longest log, or 0 if none
// reaches the fitness `least`. Call this on the leader.
static uint64_t find_best_successor(struct nl_cluster *cluster, enum nl_fitness least,
                                    uint64_t silent_ms_max) {
    uint64_t best = 0, best_match = 0, now_ms = nl_clock_mono_ms();
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        uint64_t id = link->member->id;
        uint64_t match = nl_raft_match(cluster->raft, id);
        enum nl_fitness fitness = get_peer_fitness(link);
        if (!is_voter(cluster, id) || fitness < least || match == 0 ||
            nl_raft_seen_ms(cluster->raft, id) + silent_ms_max <= now_ms) {
            continue;
        }
        if (fitness > least || match > best_match) {
            best = id;
            best_match = match;
        }
        least = fitness;
    }
    return best;
}

// Makes this node delay its candidacy, or refuse a leadership transfer, while another node would
// lead better.
static void update_candidacy(struct nl_cluster *cluster) {
    enum nl_fitness other = get_best_peer_fitness(cluster, cluster->info.leader);
    bool slow = is_connection_slow(cluster, nl_clock_mono_ms());
    bool late = ((cluster->disk_full || cluster->retires) && other >= NL_LINE_SLOW) ||
                (slow && other == NL_FIT);
    bool follows = nl_link_of(cluster, cluster->info.leader) != NULL;
    nl_raft_hold_back(cluster->raft, late,
                      follows && (cluster->retires || (cluster->disk_full && other == NL_FIT)));
}

// ---- the hand-over -------------------------------------------------------------------

static void finish_step_down(struct nl_cluster *cluster) {
    struct nl_step_down *s = &cluster->step_down;
    void (*done)(void *) = s->done;
    s->under_way = false;
    s->done = NULL;
    if (done != NULL) {
        done(s->user);
    }
}

static void on_transferred(void *user, int result) {
    struct nl_cluster *cluster = user;
    (void)result;
    cluster->step_down.asked = false;
}

// Returns true if all responding peers are stopping too. Any successor would then transfer
// leadership again at once.
static bool are_all_peers_stopping(const struct nl_cluster *cluster, uint64_t now_ms) {
    size_t n = 0;
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        if (is_responding(link, now_ms) && !link->retires) {
            return false;
        }
        n += is_responding(link, now_ms);
    }
    return n > 0;
}

static void step_down_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    struct nl_step_down *s = &cluster->step_down;
    if (!s->under_way) {
        return;
    }
    if (cluster->info.role != NL_RAFT_LEADER || now_ms >= s->deadline_ms ||
        (cluster->retires && are_all_peers_stopping(cluster, now_ms))) {
        finish_step_down(cluster);
        return;
    }
    uint64_t successor =
        s->asked ? 0 : find_best_successor(cluster, s->least, cluster->election_timeout_ms);
    if (successor != 0) {
        s->asked = nl_raft_transfer(cluster->raft, successor, on_transferred, cluster) == NL_OK;
    }
}

static void step_down(struct nl_cluster *cluster, uint64_t timeout_ms, enum nl_fitness least,
                      void (*done)(void *user), void *user) {
    struct nl_step_down *s = &cluster->step_down;
    if (s->under_way) {
        finish_step_down(cluster);  // the newer request replaces the one in progress
    }
    s->under_way = true;
    s->least = least;
    s->deadline_ms = nl_clock_mono_ms() + timeout_ms;
    s->done = done;
    s->user = user;
}

void nl_cluster_step_down(struct nl_cluster *cluster, uint64_t timeout_ms, void (*done)(void *user),
                          void *user) {
    step_down(cluster, timeout_ms, NL_NO_ROOM, done, user);
}

void nl_cluster_retire(struct nl_cluster *cluster) {
    cluster->retires = true;
    update_candidacy(cluster);
}

void nl_lead_changed(struct nl_cluster *cluster) {
    // Update the candidacy now and not at the next tick. A transfer takes less than a tick, so two
    // stopping nodes would each be leader at every tick and keep transferring leadership to each
    // other.
    update_candidacy(cluster);
    if (cluster->step_down.under_way && cluster->info.role != NL_RAFT_LEADER) {
        finish_step_down(cluster);
    }
}

// A leader with a full disk blocks writes for the whole cluster, so it steps down unless no other
// node has free space.
static void step_down_if_disk_full(struct nl_cluster *cluster, uint64_t now_ms) {
    if (!cluster->disk_full || cluster->info.role != NL_RAFT_LEADER ||
        cluster->step_down.under_way || now_ms < cluster->give_up_lead_at_ms ||
        find_best_successor(cluster, NL_LINE_SLOW, cluster->election_timeout_ms) == 0) {
        return;
    }
    cluster->give_up_lead_at_ms = now_ms + GIVE_UP_LEAD_EVERY_MS;
    step_down(cluster, GIVE_UP_LEAD_MS, NL_LINE_SLOW, NULL, NULL);
}

// A leader with a slow connection delays all writes. libraft's transfer would be slow too, because
// it waits until the successor has the whole log and queues behind the data in transit. The leader
// therefore names a successor in its ping replies, and that node takes over if no other node has a
// longer log.
static void choose_successor_if_slow(struct nl_cluster *cluster) {
    bool slow = cluster->line_slow_ms >= LINE_SLOW_MS && cluster->info.role == NL_RAFT_LEADER;
    cluster->heir = slow ? find_best_successor(cluster, NL_FIT, HEIR_SILENT_MS_MAX) : 0;
}

void nl_lead_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    track_slow_connection(cluster, now_ms);
    choose_successor_if_slow(cluster);
    step_down_if_disk_full(cluster, now_ms);
    step_down_tick(cluster, now_ms);
    update_candidacy(cluster);
    poll_disk_space(cluster, now_ms);
}

void nl_lead_close(struct nl_cluster *cluster) {
    if (cluster->step_down.under_way) {
        finish_step_down(cluster);
    }
}

// ---- no room anywhere ----------------------------------------------------------------

bool nl_lead_no_room(struct nl_cluster *cluster) {
    uint64_t leader = cluster->info.leader;
    return leader != 0 && nl_cluster_disk(cluster, leader).full &&
           (leader == cluster->id || cluster->disk_full) &&
           get_best_peer_fitness(cluster, leader) < NL_LINE_SLOW;
}

static void append_format(char *text, size_t size, const char *fmt, ...) {
    size_t len = strlen(text);
    va_list args;
    va_start(args, fmt);
    vsnprintf(text + len, size - len, fmt, args);
    va_end(args);
}

bool nl_cluster_no_room(struct nl_cluster *cluster, char *text, size_t size) {
    const char *comma = "";
    uint64_t now_ms = nl_clock_mono_ms();
    text[0] = '\0';
    if (!nl_lead_no_room(cluster)) {
        return false;
    }
    append_format(text, size, "no node has room on its disk: ");
    for (size_t i = 0; i < cluster->n_members; i++) {
        const struct nl_cluster_member *m = &cluster->members[i];
        const struct nl_link *link = nl_link_of(cluster, m->id);
        struct nl_cluster_disk disk = nl_cluster_disk(cluster, m->id);
        if (link != NULL && !is_responding(link, now_ms)) {
            append_format(text, size, "%s%s does not answer", comma, m->name);
        } else if (disk.full) {
            append_format(text, size, "%s%s has %" PRIu64 " MiB free and needs %" PRIu64, comma,
                          m->name, disk.free_bytes / MIB, disk.free_min / MIB);
        } else {
            append_format(text, size, "%s%s can't lead", comma, m->name);
        }
        comma = ", ";
    }
    append_format(text, size, "; make room on the disk of a data directory");
    return true;
}
