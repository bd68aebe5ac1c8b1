#include "server/jobs/schedule_turns.h"

#include <stdlib.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/jobs/schedule_search.h"

typedef Nodelink__V1__ScheduleFire Fire;
typedef Nodelink__V1__ScheduleHost Host;
typedef Nodelink__V1__ScheduleRecord Record;

static const struct nl_agent *agent_of(const struct nl_state *state, const Host *host) {
    return nl_state_agent(state, nl_host_agent_id(host));
}

// ---- arrivals ----------------------------------------------------------------

int nl_arrivals_cover(struct nl_arrivals *arrivals, const struct nl_state *state,
                      const Record *record) {
    struct nl_state_counts counts;
    if (record->arrival == nl_state_last_arrival(state) ||
        (arrivals->list != NULL && arrivals->after <= record->arrival)) {
        return NL_OK;
    }
    nl_state_counts(state, &counts);
    if (arrivals->list == NULL) {
        arrivals->list = calloc(counts.agents_total + 1, sizeof(const struct nl_agent *));
    }
    if (arrivals->list == NULL) {
        return NL_ENOMEM;
    }
    arrivals->n = 0;
    arrivals->after = record->arrival;
    const struct nl_agent *agent = nl_state_agent_next(state, NULL);
    for (; agent != NULL; agent = nl_state_agent_after(state, agent)) {
        if (agent->boot_arrival > arrivals->after) {  // a join also counts as a boot
            arrivals->list[arrivals->n++] = agent;
        }
    }
    return NL_OK;
}

int nl_turns_find_arrived(const struct nl_state *state, const Record *record,
                          const struct nl_arrivals *arrivals, Fire *m, char *error,
                          size_t error_size) {
    struct nl_schedule_search s;
    uint64_t last = nl_state_last_arrival(state);
    m->arrivals_after = record->arrival;
    m->arrivals_until = last - record->arrival > NL_TURNS_PER_COMMAND
                            ? record->arrival + NL_TURNS_PER_COMMAND
                            : last;
    int rv = nl_schedule_search_open(state, record->schedule, true, &s, error, error_size);
    // If the owner may run the command nowhere, the hosts wait until that is fixed.
    bool any_host = !nl_owner_may_start(state, s.plan->spec, NULL, NULL);
    for (size_t i = 0; rv == NL_OK && i < arrivals->n; i++) {
        const struct nl_agent *agent = arrivals->list[i];
        if (nl_schedule_awaits(record, agent) &&
            nl_schedule_arrival_of(record, agent) <= m->arrivals_until &&
            nl_schedule_search_matches(&s, agent) &&
            (any_host || nl_schedule_search_permits(&s, agent))) {
            rv = nl_selection_add(&m->arrived, &m->n_arrived, agent->id);
        }
    }
    nl_schedule_search_close(&s);
    return rv;
}

// ---- hosts that have arrived earlier -----------------------------------------

// Terms about host facts and agent states count only when the host arrives, because those values
// change by themselves.
static bool still_matches(struct nl_selector *selector, const struct nl_agent *agent) {
    struct nl_selector_agent host = {.id = agent->id};
    host.labels = nl_agent_labels(agent, &host.n_labels);
    return selector == NULL || nl_selector_takes(selector, &host) ||
           nl_selector_lacks_facts(selector, &host);
}

static bool is_still_selected(struct nl_schedule_search *s, const struct nl_agent *agent) {
    return still_matches(s->choose, agent) && still_matches(s->of_job, agent);
}

int nl_turns_find_unselected(const struct nl_state *state, const Record *record, Fire *m,
                             char *error, size_t error_size) {
    static const enum nl_turn TURNS[] = {NL_TURN_DUE, NL_TURN_FAILED};
    struct nl_schedule_search s;
    int rv = nl_schedule_search_open(state, record->schedule, true, &s, error, error_size);
    for (size_t i = 0; i < sizeof TURNS / sizeof *TURNS; i++) {
        const Host *host = NULL;
        while (rv == NL_OK && m->n_unselected < NL_TURNS_PER_COMMAND &&
               (host = nl_state_schedule_host_next(state, record->name, TURNS[i], host)) != NULL) {
            if (!is_still_selected(&s, agent_of(state, host))) {
                rv = nl_selection_add(&m->unselected, &m->n_unselected, nl_host_agent_id(host));
            }
        }
    }
    nl_schedule_search_close(&s);
    return rv;
}

// Returns why the schedule may not use the agent, or NULL. The text is stored with each refused
// host, so it names none.
static const char *find_refusal(struct nl_schedule_search *s, const struct nl_agent *agent) {
    if (!nl_schedule_search_permits(s, agent)) {
        return "its owner may not run the command on the host";
    }
    if (!nl_schedule_search_trusts(s, agent)) {
        return "the host matches only by labels or facts that it reports itself; assign labels "
               "with nodelink agent label";
    }
    return NULL;
}

int nl_turns_find_ready(const struct nl_state *state, const Record *record, Fire *m, char *error,
                        size_t error_size) {
    struct nl_schedule_search s;
    const char *reason = NULL;
    const Host *host = NULL;
    int rv = nl_schedule_search_open(state, record->schedule, true, &s, error, error_size);
    while (rv == NL_OK && m->n_agents < NL_TURNS_PER_COMMAND &&
           (host = nl_state_schedule_host_next(state, record->name, NL_TURN_DUE, host)) != NULL) {
        const struct nl_agent *agent = agent_of(state, host);
        if (!nl_agent_is_available(agent) || !is_still_selected(&s, agent)) {
            continue;
        }
        const char *refusal = find_refusal(&s, agent);
        if (refusal != NULL && reason == NULL) {
            reason = refusal;
            m->n_agents = 0;
        }
        rv = refusal == reason ? nl_selection_add(&m->agents, &m->n_agents, agent->id) : NL_OK;
    }
    nl_selection_sort(m->agents, m->n_agents);
    m->reason = nl_message_text(reason);
    nl_schedule_search_close(&s);
    return rv;
}

uint64_t nl_turns_ready_since_ms(const struct nl_state *state, const char *schedule) {
    uint64_t first_ms = 0;
    const Host *host = NULL;
    while ((host = nl_state_schedule_host_next(state, schedule, NL_TURN_DUE, host)) != NULL) {
        const struct nl_agent *agent = agent_of(state, host);
        uint64_t since_ms = host->due_ms > agent->connected_ms ? host->due_ms : agent->connected_ms;
        if (nl_agent_is_available(agent) && (first_ms == 0 || since_ms < first_ms)) {
            first_ms = since_ms;
        }
    }
    return first_ms;
}

// ---- the report --------------------------------------------------------------

static const char *describe_wait(const Record *record, const struct nl_agent *agent) {
    if (agent->paused != NULL) {
        return "the agent is paused";
    }
    if (agent->connection != NL_AGENT_CONNECTED) {
        return "the agent is not connected";
    }
    return record->paused ? "the schedule is paused" : "waiting to start";
}

static void list_hosts(const struct nl_state *state, const Record *record, const struct nl_who *who,
                       enum nl_turn turn, struct nl_turns_report *ret) {
    static const char *const NAMES[NL_TURNS] = {
        [NL_TURN_DUE] = "due", [NL_TURN_RUNNING] = "running", [NL_TURN_FAILED] = "failed"};
    const Host *host = NULL;
    while (ret->hosts.n_listed < NL_TURNS_LISTED &&
           (host = nl_state_schedule_host_next(state, record->name, turn, host)) != NULL) {
        if (!nl_access_shows(state, who, nl_host_agent_id(host), NULL)) {
            continue;
        }
        Nodelink__V1__ScheduleHostStatus *item = &ret->items[ret->hosts.n_listed];
        nodelink__v1__schedule_host_status__init(item);
        item->agent = nl_host_agent_id(host);
        item->state = nl_message_text(NAMES[turn]);
        if (turn == NL_TURN_DUE) {
            item->reason = nl_message_text(describe_wait(record, agent_of(state, host)));
        } else {
            item->run = host->run;
            item->reason = turn == NL_TURN_FAILED ? host->reason : item->reason;
        }
        ret->pointers[ret->hosts.n_listed++] = item;
    }
}

Nodelink__V1__ScheduleHosts *nl_turns_report(const struct nl_state *state, const Record *record,
                                             const struct nl_who *who,
                                             struct nl_turns_report *ret) {
    if (!nl_schedule_is_trigger(record->schedule)) {
        return NULL;
    }
    nodelink__v1__schedule_hosts__init(&ret->hosts);
    ret->hosts.due = nl_state_schedule_host_count(state, record->name, NL_TURN_DUE);
    ret->hosts.running = nl_state_schedule_host_count(state, record->name, NL_TURN_RUNNING);
    ret->hosts.failed = nl_state_schedule_host_count(state, record->name, NL_TURN_FAILED);
    ret->hosts.done = nl_state_schedule_host_count(state, record->name, NL_TURN_DONE);
    ret->hosts.listed = ret->pointers;
    list_hosts(state, record, who, NL_TURN_FAILED, ret);
    list_hosts(state, record, who, NL_TURN_DUE, ret);
    list_hosts(state, record, who, NL_TURN_RUNNING, ret);
    return &ret->hosts;
}
