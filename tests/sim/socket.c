#include "tests/sim/socket.h"

#include <assert.h>
#include <stdlib.h>
#include <utlist.h>

#include "agent/link/core/core.h"
#include "common/proto/messages.h"
#include "tests/sim/agents.h"

enum { LATENCY_US = 50 };

// A queued message. An item without a message means that the socket was opened or closed.
struct item {
    ProtobufCMessage *message;  // owned
    enum nl_link_event_type type;
    struct item *prev, *next;
};

static struct item *to_link[SIM_AGENTS_MAX], *to_supervisor[SIM_AGENTS_MAX];

static void free_item(struct item *item) {
    if (item->message != NULL) {
        protobuf_c_message_free_unpacked(item->message, NULL);
    }
    free(item);
}

static void lose(struct item **queue) {
    struct item *item, *next;
    DL_FOREACH_SAFE (*queue, item, next) {
        free_item(item);
    }
    *queue = NULL;
}

void sim_sockets_free(void) {
    for (unsigned i = 0; i < SIM_AGENTS_MAX; i++) {
        lose(&to_link[i]);
        lose(&to_supervisor[i]);
    }
}

static struct item *take(struct item **queue) {
    struct item *item = *queue;
    if (item != NULL) {
        DL_DELETE(*queue, item);
    }
    return item;
}

static void deliver_to_link(uint64_t agent) {
    struct item *item = take(&to_link[agent]);
    if (item != NULL) {
        struct nl_link_event event = {.type = item->type};
        event.from_sup = (const Nodelink__V1__FromSupervisor *)item->message;
        sim_link_event((unsigned)agent, &event);
        free_item(item);
    }
}

static void deliver_to_supervisor(uint64_t agent) {
    struct item *item = take(&to_supervisor[agent]);
    if (item != NULL) {
        sim_supervisor_hears((unsigned)agent, (const Nodelink__V1__ToSupervisor *)item->message);
        free_item(item);
    }
}

static struct item *item_new(enum nl_link_event_type type, const ProtobufCMessage *message) {
    struct item *item = calloc(1, sizeof *item);
    assert(item != NULL);
    item->type = type;
    item->message = message != NULL ? nl_message_clone(message) : NULL;
    assert(message == NULL || item->message != NULL);
    return item;
}

static void push_to_link(unsigned agent, struct item *item) {
    DL_APPEND(to_link[agent], item);
    sim_at(sim.now_us + LATENCY_US, deliver_to_link, agent);
}

void sim_socket_opened(unsigned agent) {
    push_to_link(agent, item_new(NL_LINK_SUP_UP, NULL));
}

void sim_socket_closed(unsigned agent) {
    lose(&to_link[agent]);
    lose(&to_supervisor[agent]);
    push_to_link(agent, item_new(NL_LINK_SUP_DOWN, NULL));
}

void sim_socket_link_gone(unsigned agent) {
    lose(&to_link[agent]);
}

void sim_socket_to_link(unsigned agent, const Nodelink__V1__FromSupervisor *message) {
    push_to_link(agent, item_new(NL_LINK_SUP_MESSAGE, &message->base));
}

void sim_socket_to_supervisor(unsigned agent, const Nodelink__V1__ToSupervisor *message) {
    struct item *item = item_new(NL_LINK_SUP_MESSAGE, &message->base);
    DL_APPEND(to_supervisor[agent], item);
    sim_at(sim.now_us + LATENCY_US, deliver_to_supervisor, agent);
}
