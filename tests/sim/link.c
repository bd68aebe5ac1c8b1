// Simulates an agent's link process. This file replaces agent/link/link.c and drives the real
// agent/link/core/core.h. Only the highest epoch is stored on disk and survives a restart.

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/core.h"
#include "common/base/err.h"
#include "common/link/timing.h"
#include "tests/sim/agents.h"
#include "tests/sim/operator/operator.h"

enum { RESTART_US = 200 * SIM_MS, ANSWERS_MAX = 8 };

static struct link {
    struct nl_link_core *core;  // NULL: the process does not run
    uint64_t epoch;             // the highest epoch, stored on disk
    uint64_t calls;             // offset that keeps call numbers unique across restarts
    uint64_t tick_us;           // time of the core's next tick, or UINT64_MAX if none
    unsigned connects;
} links[SIM_AGENTS_MAX];

static bool default_timing;

void sim_links_init(void) {
    memset(links, 0, sizeof links);
    default_timing = false;
}

void sim_links_use_default_timing(void) {
    default_timing = true;
}

bool sim_link_runs(unsigned agent) {
    return links[agent].core != NULL;
}

bool sim_link_is_up(unsigned agent) {
    return links[agent].core != NULL && nl_link_core_state(links[agent].core) == NL_LINK_UP;
}

bool sim_link_has_standby(unsigned agent) {
    return links[agent].core != NULL && nl_link_core_has_standby(links[agent].core);
}

unsigned sim_link_connects(unsigned agent) {
    return links[agent].connects;
}

// ---- actions -----------------------------------------------------------------------------

// Returns a call number that is unique across restarts, although each process counts from 1.
static uint64_t call_of(unsigned agent, uint64_t call) {
    return links[agent].calls + call;
}

static void connect_to(unsigned agent, const struct nl_link_action *action) {
    unsigned node = sim_machine_of(action->address);
    SIM_CHECK(node < sim.n, "agent %u connects to %s, which is nobody", agent + 1, action->address);
    sim_stream_open(agent, call_of(agent, action->call), node, action->standby);
    links[agent].connects += !action->standby;
}

static struct nl_link_event probe(unsigned agent, uint64_t call) {
    struct nl_link_event event = {.type = NL_LINK_CALL_UP, .call = call};
    if (!sim_stream_connected(agent, call_of(agent, call))) {
        sim_stream_cancel(agent, call_of(agent, call));
        event.type = NL_LINK_CALL_CLOSED;
        event.closed.code = NL_RPC_DEADLINE_EXCEEDED;
        event.closed.message = "no connection in time";
    }
    return event;
}

static void log_action(unsigned agent, const struct nl_link_action *a) {
    sim_note("agent %u: %s%s%s, epoch %llu%s%s", agent + 1, a->log.event,
             a->log.server != NULL ? " " : "", a->log.server != NULL ? a->log.server : "",
             (unsigned long long)a->log.epoch, a->log.reason != NULL ? ": " : "",
             a->log.reason != NULL ? a->log.reason : "");
}

// Performs an action of the core. Returns true if *answer must be passed to the core after this
// step.
static bool execute(unsigned agent, const struct nl_link_action *a, struct nl_link_event *answer) {
    switch (a->type) {
        case NL_LINK_CONNECT:
            connect_to(agent, a);
            return false;
        case NL_LINK_TAKE_OVER:
            sim.counts[SIM_STANDBY_TAKEOVERS]++;
            *answer = (struct nl_link_event){
                .type = NL_LINK_CALL_HEADERS, .call = a->call, .headers.extended = true};
            return true;
        case NL_LINK_PROBE:
            *answer = probe(agent, a->call);
            return true;
        case NL_LINK_LOOK:
            *answer = (struct nl_link_event){.type = NL_LINK_CALL_LATE, .call = a->call};
            return !sim_stream_connected(agent, call_of(agent, a->call));
        case NL_LINK_SEND:
            sim_stream_say(agent, call_of(agent, a->call), a->response);
            return false;
        case NL_LINK_LEAVE:
            sim_stream_leave(agent, call_of(agent, a->call));
            return false;
        case NL_LINK_CANCEL:
            sim_stream_cancel(agent, call_of(agent, a->call));
            return false;
        case NL_LINK_SUP_SEND:
            sim_supervisor_take(agent, a->to_sup);
            return false;
        case NL_LINK_SAVE_EPOCH:
            links[agent].epoch = a->epoch;
            *answer = (struct nl_link_event){.type = NL_LINK_EPOCH_SAVED, .ok = true};
            return true;
        case NL_LINK_LOG:
            log_action(agent, a);
            return false;
        case NL_LINK_SUP_DROP:
            sim_supervisor_drop(agent);
            return false;
        case NL_LINK_SUP_INPUT:  // simulated tasks have no standard input
        case NL_LINK_ADOPT:
        case NL_LINK_TRIAL_FAILED:
        case NL_LINK_SAVE_SERVERS:
        case NL_LINK_SAVE_NEWEST:
        case NL_LINK_OUTPUT:
        case NL_LINK_EXIT:
            return false;
    }
    return false;
}

// ---- steps -------------------------------------------------------------------------------

static void step(unsigned agent, struct nl_link_event *event) {
    struct nl_link_actions actions;
    struct nl_link_event answers[ANSWERS_MAX];
    size_t n = 0;
    event->random = sim_random();
    int rv = nl_link_core_step(links[agent].core, sim.now_us / SIM_MS, event, &actions);
    assert(rv == NL_OK);
    (void)rv;
    for (size_t i = 0; i < actions.count; i++) {
        assert(n < ANSWERS_MAX);
        n += execute(agent, &actions.items[i], &answers[n]);
    }
    for (size_t i = 0; i < n; i++) {
        step(agent, &answers[i]);
    }
}

static void tick(uint64_t agent);

static void arm(unsigned agent) {
    struct link *l = &links[agent];
    uint64_t at = nl_link_core_deadline_ms(l->core);
    uint64_t at_us = at == UINT64_MAX ? at : at * SIM_MS;
    at_us = at_us > sim.now_us ? at_us : sim.now_us + SIM_MS;
    if (at_us < l->tick_us) {
        l->tick_us = at_us;
        sim_at(at_us, tick, agent);
    }
}

static void tick(uint64_t agent) {
    struct link *l = &links[agent];
    struct nl_link_event event = {.type = NL_LINK_TICK};
    if (l->core != NULL && l->tick_us <= sim.now_us) {
        l->tick_us = UINT64_MAX;
        sim_link_event((unsigned)agent, &event);
    }
}

void sim_link_event(unsigned agent, struct nl_link_event *event) {
    struct link *l = &links[agent];
    if (l->core == NULL) {
        return;
    }
    if (event->call != 0) {
        if (event->call <= l->calls) {
            return;  // the call belongs to an earlier link process
        }
        event->call -= l->calls;
    }
    step(agent, event);
    arm(agent);
}

// ---- life --------------------------------------------------------------------------------

void sim_links_free(void) {
    for (unsigned i = 0; i < SIM_AGENTS_MAX; i++) {
        nl_link_core_free(links[i].core);
    }
    sim_links_init();
}

static void restart(uint64_t agent) {
    if (links[agent].core == NULL && sim_agents_any()) {
        sim_link_start((unsigned)agent);
    }
}

void sim_link_start(unsigned agent) {
    struct link *l = &links[agent];
    char id[16], boot_id[32] = "", *servers[SIM_NODES_MAX];
    sim_agent_name(agent, id);
    if (sim_operator_active()) {  // only runs and schedules wait for reboots
        snprintf(boot_id, sizeof boot_id, "boot-%u", sim_host_boots(agent));
    }
    for (unsigned i = 0; i < sim.n; i++) {
        servers[i] = sim.nodes[i].address;
    }
    struct nl_link_core_options options = {.agent_id = id,
                                           .version = "sim",
                                           .hostname = id,
                                           .host_boot_id = boot_id,
                                           .os = "sim",
                                           .pid = 1,
                                           .standby = agent % 2 == 0,
                                           .start_delay_ms = NL_LINK_START_DELAY_MS,
                                           .capacity = SIM_CAPACITY,
                                           .servers = {servers, sim.n},
                                           .epoch = l->epoch,
                                           .backoff_start_ms = default_timing ? 1000 : 200,
                                           .backoff_factor_percent = 150,
                                           .backoff_cap_ms = default_timing ? 60000 : 2000,
                                           .connect_ms = default_timing ? 3000 : 1000};
    int rv = nl_link_core_new(&options, &l->core);
    assert(rv == NL_OK);
    (void)rv;
    l->tick_us = UINT64_MAX;
    sim_note("agent %u: its link starts", agent + 1);
    sim_supervisor_connect(agent);
    arm(agent);
}

void sim_link_kill(unsigned agent) {
    struct link *l = &links[agent];
    if (l->core == NULL) {
        return;
    }
    sim_note("agent %u: its link is killed", agent + 1);
    nl_link_core_free(l->core);
    l->core = NULL;
    l->calls += 1000000;
    sim_streams_link_gone(agent);
    sim_supervisor_link_gone(agent);
    sim_at(sim.now_us + RESTART_US + sim_exponential(RESTART_US), restart, agent);
}
