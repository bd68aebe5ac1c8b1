// Concurrent calls of clients and one agent to a complete node. stream_checks.c checks the replies.
//
// The input is a list of steps. Each has an action byte, a flags byte, a length byte and a payload.
// The low three bits of the flags select one of eight calls. Call 0 is the agent's stream.
#include <string.h>

#include "server/control/control.h"
#include "server/control/input.h"
#include "server/control/upload.h"
#include "server/server.h"
#include "tests/fuzz/fake_loop.h"
#include "tests/fuzz/stream_checks.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { SLOTS = 8, STEPS_MAX = 64 };

enum action {
    OPEN,  // the payload is the method's name; for call 0, the agent reconnects
    SEND,  // the payload is a request
    HALF_CLOSE,
    CANCEL,
    STALL,     // read the queued replies, then stop reading
    READ,      // resume reading
    WAIT,      // for N * N milliseconds, where N is the first byte of the payload
    ONE_TURN,  // complete one Raft request or disk operation
    QUORUM,    // lose or regain the quorum
    RELOAD,
    STOP,  // stop the node while the calls are open
    ACTIONS,
};

enum {
    FLAG_UNKNOWN_TOKEN = 0x20,
    FLAG_VIEWER = 0x40,
    FLAG_HURRY = 0x80,  // the next step does not wait for Raft, the disk or deferred work
};

struct run {
    struct scenario scenario;
    struct stream streams[STEPS_MAX + 1];
    size_t count;
    struct fake_client *slots[SLOTS];
};

static void attach(struct run *r, unsigned slot, struct fake_client *client) {
    if (client != NULL) {
        r->slots[slot] = client;
        stream_attach(&r->streams[r->count++], &r->scenario, client);
    }
}

static void open_call(struct run *r, unsigned flags, const uint8_t *data, size_t len) {
    char method[UINT8_MAX + 1] = "";
    const char *token = (flags & FLAG_VIEWER) != 0 ? AS_VIEWER : AS_ADMIN;
    if ((flags & FLAG_UNKNOWN_TOKEN) != 0) {
        token = "Bearer nlu_" VIEWER_SECRET "_" VIEWER_SECRET;
    }
    if (flags % SLOTS == 0) {
        node_connect_agent(&r->scenario.node);
        attach(r, 0, r->scenario.node.agent);
    } else {
        memcpy(method, data, len);
        attach(r, flags % SLOTS, fake_client_new(method, token));
    }
}

static void act_on_call(struct fake_client *c, enum action action, const uint8_t *data,
                        size_t len) {
    if (action == SEND) {
        fake_client_send(c, data, len);
    } else if (action == HALF_CLOSE) {
        c->half_closed = true;
    } else if (action == CANCEL) {
        c->call.cancelled = true;
    } else {
        c->call.stalled = action == STALL;
        c->call.queued_bytes = 0;
    }
}

static void step(struct run *r, enum action action, unsigned flags, const uint8_t *data,
                 size_t len) {
    struct node *node = &r->scenario.node;
    if (action == OPEN) {
        open_call(r, flags, data, len);
    } else if (action == WAIT) {
        fake_loop_advance(len > 0 ? (uint64_t)data[0] * data[0] : 0);
        uv_run(&node->loop, UV_RUN_NOWAIT);
    } else if (action == ONE_TURN) {
        fake_loop_run_job();
    } else if (action == QUORUM) {
        fake_cluster_set_quorum(node->server->cluster, node->server->cluster->quorum_lost_ms != 0);
    } else if (action == RELOAD) {
        nl_server_reloaded(node->server);
    } else if (r->slots[flags % SLOTS] != NULL) {
        act_on_call(r->slots[flags % SLOTS], action, data, len);
    }
    fake_network_deliver();
    if ((flags & FLAG_HURRY) == 0) {
        node_settle(node);
    }
}

// Lets all calls finish that can, cancels the others, and checks that the node has released them.
static void finish_calls(struct run *r) {
    struct node *node = &r->scenario.node;
    const struct nl_control *control = node->server->control;
    fake_cluster_set_quorum(node->server->cluster, true);
    for (size_t i = 0; i < r->count; i++) {
        act_on_call(r->streams[i].client, READ, NULL, 0);
    }
    node_wait(node, 1000);
    node_wait(node, 6000);  // longer than a resumed upload waits for the previous writer
    for (size_t i = 0; i < r->count; i++) {
        stream_check_outcome(&r->streams[i]);
        act_on_call(r->streams[i].client, CANCEL, NULL, 0);
    }
    node_settle(node);
    fuzz_require(control->operations == 0 && nl_watches_count(control->watches) == 0 &&
                     nl_inputs_count(control->inputs) == 0 && nl_givers_count(control->givers) == 0,
                 "closed calls do not count against any limit");
    fuzz_require(node->server->windows.bytes == 0, "closed calls hold no transfer memory");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct run r = {.count = 0};
    node_start(&r.scenario.node);
    attach(&r, 0, r.scenario.node.agent);
    for (unsigned n = 0; n < STEPS_MAX && size >= 3 && data[0] % ACTIONS != STOP; n++) {
        size_t len = data[2] < size - 3 ? data[2] : size - 3;
        step(&r, (enum action)(data[0] % ACTIONS), data[1], data + 3, len);
        data += 3 + len;
        size -= 3 + len;
    }
    if (size == 0 || data[0] % ACTIONS != STOP) {
        finish_calls(&r);
    }
    node_stop(&r.scenario.node);
    for (size_t i = 0; i < r.count; i++) {
        stream_close(&r.streams[i]);
    }
    return 0;
}
