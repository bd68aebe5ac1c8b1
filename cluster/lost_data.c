// Keeps a node that lost its data from voting under its old id. See "Lost data" in design.md.

#include <stdio.h>

#include "cluster/internal.h"
#include "common/base/crypto.h"
#include "common/base/err.h"

enum { SAVE_RETRY_MS = 5000 };

// The id of a directory that already has the node's data: one of an older version, one made by
// `nodelinkd restore`, or a copy of another node's. It matches any known id. The boot counter shows
// whether it is outdated.
enum { INHERITED = 1 };

static const char data_is_lost[] =
    "the cluster knows a later start of this node, with a different data directory. The node must "
    "not vote without that data, even with `bootstrap`. Put that directory back, or move this one "
    "away and run `nodelinkd rejoin` (docs/guides/nodes.md)";

// ---- the file --------------------------------------------------------------------

static int create_own_id(struct nl_cluster *cluster) {
    struct nl_directories *known = &cluster->lost_data.known;
    uint64_t boot = 0;
    // nl_boot_open reports an unreadable counter.
    if (!cluster->dir.is_new && (nl_data_dir_boot(&cluster->dir, &boot) != NL_OK || boot > 0)) {
        known->own = INHERITED;
        return NL_OK;
    }
    known->complete = cluster->dir.is_new || cluster->dir.joins;
    while (known->own <= INHERITED) {
        nl_random_bytes(&known->own, sizeof known->own);
    }
    return nl_directories_write(&cluster->dir, known);
}

int nl_lost_data_open(struct nl_cluster *cluster, char *error_text, size_t error_size) {
    struct nl_directories *known = &cluster->lost_data.known;
    int rv = cluster->dir.is_new ? NL_OK : nl_directories_read(&cluster->dir, known);
    if (rv == NL_OK && known->own == 0) {
        rv = create_own_id(cluster);
    }
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "%s/directories: %s; %s", cluster->dir.path,
                 nl_strerror(rv),
                 rv == NL_ECORRUPT ? "move the data directory away and run `nodelinkd rejoin`"
                                   : "check the disk and the file's permissions");
    }
    return rv;
}

// Runs in a worker.
static void save(uv_work_t *work) {
    struct nl_cluster *cluster = work->data;
    cluster->lost_data.result = nl_directories_write(&cluster->dir, &cluster->lost_data.saved);
}

static void on_saved(uv_work_t *work, int status) {
    struct nl_cluster *cluster = work->data;
    struct nl_lost_data *l = &cluster->lost_data;
    l->saving = false;
    if (status == 0 && l->result == NL_OK) {
        l->save_at_ms = 0;
    } else {
        l->changed = true;
        nl_log(NL_LOG_WARN, "cluster", "can't write the file `directories`; trying again", "dir",
               cluster->dir.path, "why", nl_strerror(l->result), "next", "check the disk", NULL);
    }
    nl_cluster_maybe_closed(cluster);
}

void nl_lost_data_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    struct nl_lost_data *l = &cluster->lost_data;
    if (!l->changed || l->saving || now_ms < l->save_at_ms) {
        return;
    }
    l->saved = l->known;
    l->save_at_ms = now_ms + SAVE_RETRY_MS;
    l->work.data = cluster;
    l->saving = uv_queue_work(cluster->loop, &l->work, save, on_saved) == 0;
    l->changed = !l->saving;
}

// ---- the other nodes' directories --------------------------------------------------

static uint64_t get_known_id(const struct nl_cluster *cluster, uint64_t node) {
    const struct nl_directories *known = &cluster->lost_data.known;
    for (size_t i = 0; i < known->n; i++) {
        if (known->list[i].node == node) {
            return known->list[i].id;
        }
    }
    return 0;
}

// The first id of a node is final. A full list reuses the slot of a former member.
static void remember(struct nl_cluster *cluster, uint64_t node, uint64_t id) {
    struct nl_directories *known = &cluster->lost_data.known;
    if (id == 0 || nl_link_of(cluster, node) == NULL || get_known_id(cluster, node) != 0) {
        return;
    }
    size_t i = 0;
    if (known->n < NL_DIRECTORIES_MAX) {
        i = known->n++;
    } else {
        while (nl_cluster_member_of(cluster, known->list[i].node) != NULL) {
            i++;
        }
    }
    known->list[i] = (struct nl_directory){node, id};
    cluster->lost_data.changed = true;
}

bool nl_lost_data_accepts(struct nl_cluster *cluster, uint64_t node, uint64_t directory) {
    struct nl_link *link = nl_link_of(cluster, node);
    uint64_t known = get_known_id(cluster, node);
    bool lost = directory > INHERITED && known != 0 && directory != known;
    if (link == NULL) {
        return !lost;
    }
    if (lost && !link->lost_data) {
        nl_log(NL_LOG_WARN, "cluster", "refusing a node that has lost its data", "node",
               link->member->name, "next",
               "put its data directory back, or empty the new one and run `nodelinkd rejoin` there",
               NULL);
    }
    link->lost_data = lost;
    return !lost;
}

// ---- pings -------------------------------------------------------------------------

static void add_to_reply(struct nl_lost_data_message *m, Nodelink__V1__PeerReply *reply,
                         struct nl_directory directory) {
    Nodelink__V1__PeerDirectory *entry = &m->list[reply->n_directories];
    nodelink__v1__peer_directory__init(entry);
    entry->node = directory.node;
    entry->id = directory.id;
    m->pointers[reply->n_directories++] = entry;
}

// A node lists its own directory only after the cluster has accepted one of its starts (boot.c).
// Until then the directory may be a mistake, and the right one must still be accepted.
void nl_lost_data_fill_reply(const struct nl_cluster *cluster, struct nl_lost_data_message *m,
                             Nodelink__V1__PeerReply *reply) {
    const struct nl_directories *known = &cluster->lost_data.known;
    reply->directories = m->pointers;
    reply->directories_complete = known->complete;
    if (cluster->boot_counted || cluster->boot > 1) {
        add_to_reply(m, reply, (struct nl_directory){cluster->id, known->own});
    }
    for (size_t i = 0; i < known->n; i++) {
        add_to_reply(m, reply, known->list[i]);
    }
}

static uint64_t get_listed_id(const Nodelink__V1__PeerReply *reply, uint64_t node) {
    for (size_t i = 0; i < reply->n_directories; i++) {
        if (reply->directories[i]->node == node) {
            return reply->directories[i]->id;
        }
    }
    return 0;
}

bool nl_lost_data_on_ping_reply(struct nl_link *link, const Nodelink__V1__PeerReply *reply) {
    struct nl_cluster *cluster = link->cluster;
    struct nl_directories *known = &cluster->lost_data.known;
    uint64_t theirs = get_listed_id(reply, link->member->id);
    uint64_t ours = get_listed_id(reply, cluster->id);
    if (cluster->closing) {
        return true;
    }
    if (theirs != 0 && !nl_lost_data_accepts(cluster, link->member->id, theirs)) {
        return false;
    }
    if (ours != 0 && ours != known->own && known->own != INHERITED) {
        nl_cluster_fatal(cluster, NL_ECORRUPT, data_is_lost);
    }
    for (size_t i = 0; i < reply->n_directories; i++) {
        remember(cluster, reply->directories[i]->node, reply->directories[i]->id);
    }
    if (known->complete && !reply->directories_complete) {
        known->complete = false;
        cluster->lost_data.changed = true;
    }
    // A node that has applied its log reports earlier starts in `known_boot` instead.
    if (reply->directories_complete || reply->applied > 1) {
        nl_raft_trust_candidate(cluster->raft, link->member->id);
    }
    return true;
}
