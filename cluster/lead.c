// Which node should lead: one with room on its disk and a good line that isn't about to stop. Each
// node says how it is with its answers to pings. The leader hands over when another is better; the
// others hold back.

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
    HANDED_MS = 60000,

    PROMPT_TRIP_MS = 500,  // to another node and back
    PROMPT_MS = 1000,      // an answer that came soon is no older
    LINE_SLOW_MS = 2000,
    LINE_STEP_MS_MAX = 100,
    LINE_SLOW_FOR_MS = 10000,
    HEIR_SILENT_MS_MAX = 2000,
};
#define MIB ((uint64_t)1024 * 1024)

// ---- this node's disk ------------------------------------------------------------

// There is room again only with an eighth more, so that a disk at the limit doesn't move the lead
// to and fro.
static void set_disk(struct nl_cluster *cluster, uint64_t free_bytes) {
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
        set_disk(cluster, (uint64_t)st->f_bavail * (uint64_t)st->f_bsize);
    }
    uv_fs_req_cleanup(req);
    nl_cluster_maybe_closed(cluster);
}

static void watch_disk(struct nl_cluster *cluster, uint64_t now_ms) {
    if (cluster->statfs_under_way || now_ms < cluster->statfs_at_ms) {
        return;
    }
    cluster->statfs_at_ms = now_ms + STATFS_MS;
    cluster->statfs.data = cluster;
    cluster->statfs_under_way =
        uv_fs_statfs(cluster->loop, &cluster->statfs, cluster->dir.path, on_statfs) == 0;
}

// ---- this node's line ------------------------------------------------------------

static bool is_voter(struct nl_cluster *cluster, uint64_t id) {
    const char *role = nl_raft_member_role(cluster->raft, id);
    return role != NULL && strcmp(role, NL_MEMBER_ROLE_VOTER) == 0;
}

static bool answers(const struct nl_link *link, uint64_t now_ms) {
    return link->seen_ms != 0 && now_ms < link->seen_ms + ANSWERS_MS;
}

// A majority is there, but not soon. Where one other node is slow, the cause is there.
static bool is_far_from_most(struct nl_cluster *cluster, uint64_t now_ms) {
    size_t others = 0, there = 0, prompt = 0;
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        if (is_voter(cluster, link->member->id)) {
            others++;
            there += answers(link, now_ms);
            prompt += link->prompt_ms != 0 && now_ms < link->prompt_ms + PROMPT_MS;
        }
    }
    size_t needed = (others + 1) / 2;
    return there >= needed && prompt < needed;
}

// The lead itself may be what fills a line, so a node that gave it up for that doesn't want it back
// at once.
static bool is_line_slow(const struct nl_cluster *cluster, uint64_t now_ms) {
    return cluster->line_slow_at_ms != 0 && now_ms < cluster->line_slow_at_ms + LINE_SLOW_FOR_MS;
}

// Time counts only as far as this loop ran: it would find all answers late otherwise.
static void watch_line(struct nl_cluster *cluster, uint64_t now_ms) {
    uint64_t step_ms = now_ms - cluster->line_watched_ms;
    bool was_slow = is_line_slow(cluster, now_ms);
    cluster->line_watched_ms = now_ms;
    if (!is_far_from_most(cluster, now_ms)) {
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
        set_disk(cluster, free_bytes);
    }
}

// ---- what the nodes say of themselves ----------------------------------------------

void nl_lead_say(const struct nl_cluster *cluster, uint64_t to, Nodelink__V1__PeerReply *reply) {
    reply->disk_free = cluster->disk_free_bytes;
    reply->disk_free_min = cluster->disk_free_min;
    reply->disk_full = cluster->disk_full;
    reply->retires = cluster->retires;
    reply->backlog = cluster->backlog;
    reply->line_slow = is_line_slow(cluster, nl_clock_mono_ms());
    reply->take_over = cluster->heir == to;
    reply->http_url = cluster->http_url;
    reply->applied = cluster->info.applied;
}

void nl_lead_hear(struct nl_link *link, const Nodelink__V1__PeerReply *reply, uint64_t trip_ms) {
    link->disk = (struct nl_cluster_disk){.known = reply->disk_free_min != 0,
                                          .full = reply->disk_full,
                                          .free_bytes = reply->disk_free,
                                          .free_min = reply->disk_free_min};
    link->retires = reply->retires;
    link->backlog = reply->backlog;
    link->line_slow = reply->line_slow;
    link->applied = reply->applied;
    snprintf(link->http_url, sizeof link->http_url, "%s", reply->http_url);
    nl_raft_ping_answered(link->cluster->raft, link->member->id, reply->boot, trip_ms);
    // The log has its own connection, and may wait for that alone.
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

// A node of an earlier version says nothing; what shows is that it didn't keep the lead.
static enum nl_fitness fitness_of(const struct nl_link *link, uint64_t now_ms) {
    if (link->disk.known) {
        return link->retires     ? NL_UNFIT
               : link->disk.full ? NL_NO_ROOM
               : link->line_slow ? NL_LINE_SLOW
                                 : NL_FIT;
    }
    bool gave_it_back = link->handed_ms != 0 && now_ms < link->handed_ms + HANDED_MS;
    return gave_it_back ? NL_UNFIT : NL_FIT_MAYBE;
}

// The fittest of the other voters that are there, `but` left out.
static enum nl_fitness best_fitness(struct nl_cluster *cluster, uint64_t but) {
    enum nl_fitness best = NL_UNFIT;
    uint64_t now_ms = nl_clock_mono_ms();
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        if (link->member->id != but && answers(link, now_ms) &&
            is_voter(cluster, link->member->id) && fitness_of(link, now_ms) > best) {
            best = fitness_of(link, now_ms);
        }
    }
    return best;
}

// At the leader: the fittest voter that answers, and of these the one that holds most of the log.
// 0: none is fit for it.
static uint64_t best_successor(struct nl_cluster *cluster, enum nl_fitness least,
                               uint64_t silent_ms_max) {
    uint64_t best = 0, best_match = 0, now_ms = nl_clock_mono_ms();
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        uint64_t id = link->member->id;
        uint64_t match = nl_raft_match(cluster->raft, id);
        enum nl_fitness fitness = fitness_of(link, now_ms);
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

// A leader of an earlier version doesn't know whom to choose: it would ask this node again and
// again and take no writes meanwhile, so this one takes the lead and hands it on.
static void hold_back(struct nl_cluster *cluster) {
    const struct nl_link *leader = nl_link_of(cluster, cluster->info.leader);
    enum nl_fitness other = best_fitness(cluster, cluster->info.leader);
    bool slow = is_line_slow(cluster, nl_clock_mono_ms());
    bool late = ((cluster->disk_full || cluster->retires) && other >= NL_LINE_SLOW) ||
                (slow && other >= NL_FIT_MAYBE);
    bool can_choose = leader != NULL && leader->disk.known;
    nl_raft_hold_back(cluster->raft, late,
                      can_choose && (cluster->retires || (cluster->disk_full && other == NL_FIT)));
}

// ---- the hand-over -------------------------------------------------------------------

static void step_down_done(struct nl_cluster *cluster) {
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

// All that are there stop, too: whoever took the lead would hand it on at once.
static bool all_retire(const struct nl_cluster *cluster, uint64_t now_ms) {
    size_t n = 0;
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        if (answers(link, now_ms) && !link->retires) {
            return false;
        }
        n += answers(link, now_ms);
    }
    return n > 0;
}

static void step_down_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    struct nl_step_down *s = &cluster->step_down;
    if (!s->under_way) {
        return;
    }
    if (cluster->info.role != NL_RAFT_LEADER || now_ms >= s->deadline_ms ||
        (cluster->retires && all_retire(cluster, now_ms))) {
        step_down_done(cluster);
        return;
    }
    uint64_t successor =
        s->asked ? 0 : best_successor(cluster, s->least, cluster->election_timeout_ms);
    if (successor != 0) {
        s->asked = nl_raft_transfer(cluster->raft, successor, on_transferred, cluster) == NL_OK;
        s->successor = successor;
    }
}

static void step_down(struct nl_cluster *cluster, uint64_t timeout_ms, enum nl_fitness least,
                      void (*done)(void *user), void *user) {
    struct nl_step_down *s = &cluster->step_down;
    if (s->under_way) {
        step_down_done(cluster);  // the newer request takes its place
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
    hold_back(cluster);
}

void nl_lead_changed(struct nl_cluster *cluster) {
    struct nl_link *link = nl_link_of(cluster, cluster->info.leader);
    if (link != NULL && link->member->id == cluster->step_down.successor) {
        link->handed_ms = nl_clock_mono_ms();
        cluster->step_down.successor = 0;
    }
    // Not at the next tick: a hand-over takes less, and two nodes that stop would each find
    // themselves leading at every tick, and hand over again.
    hold_back(cluster);
    if (cluster->step_down.under_way && cluster->info.role != NL_RAFT_LEADER) {
        step_down_done(cluster);
    }
}

// A leader that refuses writes stops those of the whole cluster; it keeps the lead only if no other
// node has room.
static void give_up_lead_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    if (!cluster->disk_full || cluster->info.role != NL_RAFT_LEADER ||
        cluster->step_down.under_way || now_ms < cluster->give_up_lead_at_ms ||
        best_successor(cluster, NL_LINE_SLOW, cluster->election_timeout_ms) == 0) {
        return;
    }
    cluster->give_up_lead_at_ms = now_ms + GIVE_UP_LEAD_EVERY_MS;
    step_down(cluster, GIVE_UP_LEAD_MS, NL_LINE_SLOW, NULL, NULL);
}

// A leader with a slow line delays all writes. libraft's hand-over would wait for that line: until
// the successor has the whole log, and behind all that is on its way there. So the successor is
// told with the answers to its pings, and takes the lead if the others' logs are no longer.
static void choose_heir(struct nl_cluster *cluster) {
    bool slow = cluster->line_slow_ms >= LINE_SLOW_MS && cluster->info.role == NL_RAFT_LEADER;
    cluster->heir = slow ? best_successor(cluster, NL_FIT, HEIR_SILENT_MS_MAX) : 0;
}

void nl_lead_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    watch_line(cluster, now_ms);
    choose_heir(cluster);
    give_up_lead_tick(cluster, now_ms);
    step_down_tick(cluster, now_ms);
    hold_back(cluster);
    watch_disk(cluster, now_ms);
}

void nl_lead_close(struct nl_cluster *cluster) {
    if (cluster->step_down.under_way) {
        step_down_done(cluster);
    }
}

// ---- no room anywhere ----------------------------------------------------------------

bool nl_lead_no_room(struct nl_cluster *cluster) {
    uint64_t leader = cluster->info.leader;
    return leader != 0 && nl_cluster_disk(cluster, leader).full &&
           (leader == cluster->id || cluster->disk_full) &&
           best_fitness(cluster, leader) < NL_LINE_SLOW;
}

static void add(char *text, size_t size, const char *fmt, ...) {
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
    add(text, size, "no node has room on its disk: ");
    for (size_t i = 0; i < cluster->n_members; i++) {
        const struct nl_cluster_member *m = &cluster->members[i];
        const struct nl_link *link = nl_link_of(cluster, m->id);
        struct nl_cluster_disk disk = nl_cluster_disk(cluster, m->id);
        if (link != NULL && !answers(link, now_ms)) {
            add(text, size, "%s%s does not answer", comma, m->name);
        } else if (disk.full) {
            add(text, size, "%s%s has %" PRIu64 " MiB free and needs %" PRIu64, comma, m->name,
                disk.free_bytes / MIB, disk.free_min / MIB);
        } else {
            add(text, size, "%s%s can't lead", comma, m->name);
        }
        comma = ", ";
    }
    add(text, size, "; make room on the disk of a data directory");
    return true;
}
