// Tracks the Raft configurations independently of all nodes. Checks that the nodes agree on each
// committed configuration, and that a removed node's ID is never reused.

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/raft/libraft.h"
#include "tests/sim/sim.h"
#include "tests/sim/wrap.h"

int configurationDecode(const struct raft_buffer *buf, struct raft_configuration *conf);

#define U(x) ((unsigned long long)(x))

static struct {
    struct sim_conf *confs;  // every configuration that a node ever stored
    size_t n, cap;
    struct sim_conf committed;  // the latest committed one; index 0 if there is none
    uint64_t *gone;             // IDs of the removed members
    size_t n_gone;
} truth;

void sim_conf_free(void) {
    free(truth.confs);
    free(truth.gone);
    memset(&truth, 0, sizeof truth);
}

const struct sim_conf *sim_conf_committed(void) {
    return truth.committed.index > 0 ? &truth.committed : NULL;
}

const struct sim_server *sim_conf_find(const struct sim_conf *conf, uint64_t id) {
    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->list[i].id == id) {
            return &conf->list[i];
        }
    }
    return NULL;
}

// ---- reading -------------------------------------------------------------------------

// Parses a server's address field. It is "name raft grpc [replaces]", or just the Raft address
// before the first membership change.
static void read_server(const struct raft_server *from, struct sim_server *to) {
    unsigned long long replaces = 0;
    char name[16] = "", address[32] = "";
    *to = (struct sim_server){.id = from->id, .role = from->role};
    if (sscanf(from->address, "%15s %31s %*s %llu", name, address, &replaces) < 2) {
        snprintf(to->address, sizeof to->address, "%s", from->address);
        snprintf(to->name, sizeof to->name, "%s", "");
        return;
    }
    memcpy(to->name, name, sizeof name);
    memcpy(to->address, address, sizeof address);
    to->replaces = replaces;
}

static struct sim_conf read_conf(uint64_t index, uint64_t term,
                                 const struct raft_configuration *from) {
    struct sim_conf conf = {.index = index, .term = term, .n = from->n};
    SIM_CHECK(from->n <= NL_CLUSTER_MEMBERS_MAX, "a configuration has %u members", from->n);
    for (unsigned i = 0; i < from->n; i++) {
        read_server(&from->servers[i], &conf.list[i]);
    }
    return conf;
}

static bool is_same(const struct sim_conf *a, const struct sim_conf *b) {
    bool same = a->n == b->n;
    for (unsigned i = 0; same && i < a->n; i++) {
        const struct sim_server *x = &a->list[i], *y = sim_conf_find(b, x->id);
        same = y != NULL && x->role == y->role && strcmp(x->address, y->address) == 0;
    }
    return same;
}

// ---- what happens ------------------------------------------------------------------------

void sim_conf_stored(uint64_t index, const struct sim_entry *entry) {
    for (size_t i = truth.n; i > 0; i--) {
        if (truth.confs[i - 1].index == index && truth.confs[i - 1].term == entry->term) {
            return;
        }
    }
    struct raft_configuration conf;
    const struct raft_buffer buf = {entry->data, entry->len};
    int rv = configurationDecode(&buf, &conf);
    assert(rv == 0);
    if (truth.n == truth.cap) {
        truth.cap = truth.cap > 0 ? 2 * truth.cap : 64;
        truth.confs = realloc(truth.confs, truth.cap * sizeof *truth.confs);
        assert(truth.confs != NULL);
    }
    truth.confs[truth.n++] = read_conf(index, entry->term, &conf);
    raft_configuration_close(&conf);
}

bool sim_conf_had_vote(uint64_t id) {
    bool had = false;
    for (size_t i = 0; !had && i < truth.n; i++) {
        const struct sim_server *server = sim_conf_find(&truth.confs[i], id);
        had = server != NULL && server->role == RAFT_VOTER;
    }
    return had;
}

bool sim_conf_all_have(bool (*there)(uint64_t id, void *arg), void *arg) {
    for (size_t i = 0; i < truth.n; i++) {
        const struct sim_conf *conf = &truth.confs[i];
        unsigned voters = 0, here = 0;
        for (unsigned j = 0; j < conf->n; j++) {
            bool votes = conf->list[j].role == RAFT_VOTER;
            voters += votes;
            here += votes && there(conf->list[j].id, arg);
        }
        if (conf->index >= truth.committed.index && here <= voters / 2) {
            return false;
        }
    }
    return true;
}

static void count(const struct sim_conf *old, const struct sim_conf *conf) {
    for (unsigned i = 0; i < conf->n; i++) {
        const struct sim_server *now = &conf->list[i], *before = sim_conf_find(old, now->id);
        sim.counts[SIM_M_ADDED] += before == NULL;
        sim.counts[SIM_M_VOTERS] +=
            now->role == RAFT_VOTER && before != NULL && before->role != RAFT_VOTER;
        sim.counts[SIM_M_MOVED] += before != NULL && strcmp(before->address, now->address) != 0;
    }
    for (unsigned i = 0; i < old->n; i++) {
        sim.counts[SIM_M_REMOVED] += sim_conf_find(conf, old->list[i].id) == NULL;
    }
}

static void note(const struct sim_conf *conf) {
    char text[512] = "";
    for (unsigned i = 0; i < conf->n; i++) {
        size_t len = strlen(text);
        const struct sim_server *s = &conf->list[i];
        snprintf(text + len, sizeof text - len, " %llu%s at %s", U(s->id),
                 s->role == RAFT_VOTER     ? ""
                 : s->role == RAFT_STANDBY ? " (stand-by)"
                                           : " (spare)",
                 s->address);
    }
    sim_note("members since entry %llu:%s", U(conf->index), text);
}

// Raft forbids reusing an ID, because the other nodes would mistake the new node for the old one.
static void check_ids(const struct sim_conf *conf) {
    for (size_t i = 0; i < truth.n_gone; i++) {
        SIM_CHECK(sim_conf_find(conf, truth.gone[i]) == NULL, "the id %llu is given a second time",
                  U(truth.gone[i]));
    }
    for (unsigned i = 0; i < truth.committed.n; i++) {
        if (sim_conf_find(conf, truth.committed.list[i].id) == NULL) {
            truth.gone = realloc(truth.gone, (truth.n_gone + 1) * sizeof *truth.gone);
            assert(truth.gone != NULL);
            truth.gone[truth.n_gone++] = truth.committed.list[i].id;
        }
    }
}

static void commit(const struct sim_conf *conf) {
    check_ids(conf);
    if (truth.committed.index > 0) {
        count(&truth.committed, conf);
    }
    truth.committed = *conf;
    note(conf);
}

// Checks that this node's committed configuration matches what other nodes have at that index.
void sim_conf_turn(const struct sim_node *node) {
    const struct raft *r = node->raft;
    uint64_t index = r->configuration_committed_index;
    // A leader may start the next membership change in the same loop iteration that committed the
    // previous one. The current configuration is then not the committed one.
    const struct raft_configuration *committed =
        r->configuration_uncommitted_index != 0 ? &r->configuration_committed : &r->configuration;
    if (committed->n == 0 || index < truth.committed.index) {
        return;
    }
    struct sim_conf conf = read_conf(index, 0, committed);
    if (index > truth.committed.index) {
        commit(&conf);
    }
    SIM_CHECK(is_same(&conf, &truth.committed),
              "node %u has other members at entry %llu than another node", node->index + 1,
              U(index));
}

// ---- a planted defect --------------------------------------------------------------------

static bool may_be_early(struct raft *raft) {
    return sim.options.plant == PLANT_CHANGE_EARLY && raft_state(raft) == RAFT_LEADER &&
           raft->configuration_uncommitted_index == 0;
}

int __wrap_membershipCanChangeConfiguration(struct raft *raft) {
    return may_be_early(raft) ? 0 : __real_membershipCanChangeConfiguration(raft);
}

bool __wrap_nl_raft_leads_firmly(const struct nl_raft_node *node) {
    return may_be_early(sim.current->raft) || __real_nl_raft_leads_firmly(node);
}
