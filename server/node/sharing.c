#include "server/node/sharing.h"

#include <glib.h>
#include <string.h>

#include "cluster/state/machines.h"
#include "common/proto/identity.h"
#include "common/proto/machine.h"
#include "common/proto/messages.h"

// How many times an instance that was replaced must register again before the id counts as shared.
// A single such registration may just have been delayed.
constexpr unsigned RETURNS_MIN = 2;

struct shared_id {
    char *id;
    // The last two instances, the most recent one first. Their texts are owned, or NULL if unused.
    Nodelink__V1__AgentHost hosts[NL_SHARING_HOSTS], *pointers[NL_SHARING_HOSTS];
    char *boot_ids[NL_SHARING_HOSTS];
    unsigned returns;
    uint64_t changed_ms;
};

struct nl_sharing {
    GTree *ids;  // of struct shared_id, by id
    uint64_t swept_ms;
};

static void free_instance(struct shared_id *id, size_t at) {
    g_free(id->hosts[at].hostname);
    g_free(id->hosts[at].address);
    g_free(id->boot_ids[at]);
}

static void free_id(void *value) {
    struct shared_id *id = value;
    free_instance(id, 0);
    free_instance(id, 1);
    g_free(id->id);
    g_free(id);
}

static int compare_ids(const void *a, const void *b, void *) {
    return strcmp(a, b);
}

struct nl_sharing *nl_sharing_new(void) {
    struct nl_sharing *sharing = g_new0(struct nl_sharing, 1);
    sharing->ids = g_tree_new_full(compare_ids, nullptr, nullptr, free_id);
    return sharing;
}

void nl_sharing_free(struct nl_sharing *sharing) {
    if (sharing != nullptr) {
        g_tree_destroy(sharing->ids);
        g_free(sharing);
    }
}

// Returns the first entry after `agent_id`, or NULL.
static struct shared_id *next_id(const struct nl_sharing *sharing, const char *agent_id) {
    GTreeNode *node = g_tree_upper_bound(sharing->ids, agent_id);
    return node != nullptr ? g_tree_node_value(node) : nullptr;
}

static bool has_expired(const struct shared_id *id, uint64_t now_ms) {
    return now_ms - id->changed_ms >= NL_SHARING_FORGET_MS;
}

static struct shared_id *find_id(const struct nl_sharing *sharing, uint64_t now_ms,
                                 const char *agent_id) {
    struct shared_id *id = g_tree_lookup(sharing->ids, agent_id);
    return id != nullptr && !has_expired(id, now_ms) ? id : nullptr;
}

// Returns the number of the refused machine that is the second host, or 0.
static uint32_t refused_machine(const struct shared_id *id) {
    return id != nullptr ? id->hosts[1].machine : 0;
}

static bool is_shared(const struct shared_id *id) {
    return id != nullptr && (id->returns >= RETURNS_MIN || refused_machine(id) != 0);
}

static void remove_expired(struct nl_sharing *sharing, uint64_t now_ms) {
    sharing->swept_ms = now_ms;
    for (struct shared_id *id = next_id(sharing, ""), *next; id != nullptr; id = next) {
        next = next_id(sharing, id->id);
        if (has_expired(id, now_ms)) {
            g_tree_remove(sharing->ids, id->id);
        }
    }
}

// Replaces any earlier entry of the agent with an empty one.
static struct shared_id *add_id(struct nl_sharing *sharing, uint64_t now_ms, const char *agent_id) {
    if (now_ms - sharing->swept_ms >= NL_SHARING_FORGET_MS) {
        remove_expired(sharing, now_ms);
    }
    struct shared_id *id = g_new(struct shared_id, 1);
    *id = (struct shared_id){
        .id = g_strdup(agent_id), .pointers = {&id->hosts[0], &id->hosts[1]}, .changed_ms = now_ms};
    g_tree_replace(sharing->ids, id->id, id);
    return id;
}

static void push_instance(struct shared_id *id, const char *boot_id, const char *hostname,
                          const char *address) {
    free_instance(id, 1);
    id->hosts[1] = id->hosts[0];
    id->boot_ids[1] = id->boot_ids[0];
    nodelink__v1__agent_host__init(&id->hosts[0]);
    id->hosts[0].hostname = g_strdup(nl_message_text(hostname));
    id->hosts[0].address = g_strdup(nl_message_text(address));
    id->boot_ids[0] = g_strdup(nl_message_text(boot_id));
}

// ---- registrations ---------------------------------------------------------

static bool is_instance(const struct shared_id *id, size_t at, const struct nl_agent *agent) {
    return g_strcmp0(id->boot_ids[at], nl_message_text(agent->boot_id)) == 0 &&
           g_strcmp0(id->hosts[at].hostname, nl_message_text(agent->hostname)) == 0;
}

bool nl_sharing_on_register(struct nl_sharing *sharing, uint64_t now_ms,
                            const struct nl_agent *agent) {
    struct shared_id *id = find_id(sharing, now_ms, agent->id);
    if (id == nullptr && nl_identity_holder(agent->machines) == nullptr) {
        id = add_id(sharing, now_ms, agent->id);
    }
    if (id == nullptr || refused_machine(id) != 0 || is_instance(id, 0, agent)) {
        return false;
    }
    bool was_shared = is_shared(id);
    id->returns += is_instance(id, 1, agent);
    id->changed_ms = now_ms;
    push_instance(id, agent->boot_id, agent->hostname, agent->address);
    return !was_shared && is_shared(id);
}

// ---- refused machines ------------------------------------------------------

static bool lists_machine(const Nodelink__V1__AgentMachines *machines, uint32_t number) {
    for (size_t i = 0; i < nl_machines_candidates(machines); i++) {
        if (machines->others[i]->number == number) {
            return true;
        }
    }
    return false;
}

// Returns the machine that was refused just now, or NULL. A single attempt may have been a late
// one, and a machine that waits in the holder's own place has probably had a power cut.
static const Nodelink__V1__MachineRecord *find_refused(const Nodelink__V1__AgentMachines *machines,
                                                       uint64_t state_ms) {
    if (nl_machines_candidates(machines) == 0) {
        return NULL;
    }
    const Nodelink__V1__MachineRecord *last = machines->others[0];
    bool elsewhere = machines->holder != NULL &&
                     !nl_machine_is_identical(machines->holder->machine, last->machine);
    return last->seen_ms == state_ms && (last->refusals > 1 || last->only_renewed) &&
                   (last->copy || last->earlier_holder || elsewhere)
               ? last
               : NULL;
}

bool nl_sharing_on_agent(struct nl_sharing *sharing, uint64_t now_ms, const struct nl_agent *agent,
                         uint64_t state_ms) {
    const Nodelink__V1__MachineRecord *refused = find_refused(agent->machines, state_ms);
    uint32_t reported = refused_machine(find_id(sharing, now_ms, agent->id));
    if (refused == nullptr) {
        if (reported != 0 && !lists_machine(agent->machines, reported)) {
            g_tree_remove(sharing->ids, agent->id);
        }
        return false;
    }
    struct shared_id *id = add_id(sharing, now_ms, agent->id);
    push_instance(id, nullptr, refused->machine->hostname, refused->address);
    push_instance(id, agent->boot_id, agent->hostname, agent->address);
    id->hosts[1].machine = refused->number;
    return reported == 0;
}

// ---- queries ---------------------------------------------------------------

size_t nl_sharing_hosts(const struct nl_sharing *sharing, uint64_t now_ms, const char *agent_id,
                        Nodelink__V1__AgentHost ***ret) {
    struct shared_id *id = find_id(sharing, now_ms, agent_id);
    if (!is_shared(id)) {
        return 0;
    }
    *ret = id->pointers;
    return NL_SHARING_HOSTS;
}

size_t nl_sharing_list(const struct nl_sharing *sharing, uint64_t now_ms, const char **ret_ids,
                       size_t max) {
    size_t n = 0;
    for (struct shared_id *id = next_id(sharing, ""); id != nullptr;
         id = next_id(sharing, id->id)) {
        if (is_shared(id) && !has_expired(id, now_ms)) {
            if (n < max) {
                ret_ids[n] = id->id;
            }
            n++;
        }
    }
    return n;
}
