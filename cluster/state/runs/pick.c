// RunPlan.pick: runs the command on only some of a plan's hosts, and keeps the others as spares.
//
// Hosts are tried in order. A spare replaces a host only if that host has certainly not started the
// command, so no more than `pick` hosts ever start it. Every other host is skipped, which
// leaves exactly `pick` hosts with a result of their own.

#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/unfinished.h"
#include "cluster/state/untracked.h"

// Bounds the search for a better spare, which is repeated for each host that is passed over.
enum { LOOK_AHEAD = 100 };

static uint32_t get_pick(const struct nl_run *run) {
    return nl_run_step(run)->plan.pick;
}

// Returns how many hosts of the current step have started or failed, including the one at its turn.
static uint32_t count_taken(const struct nl_run *run) {
    return run->begun - nl_run_step(run)->start - (run->n[NL_RUN_SKIPPED] - run->skipped_earlier);
}

bool nl_run_has_picked(const struct nl_run *run) {
    return get_pick(run) != 0 && count_taken(run) >= get_pick(run);
}

bool nl_run_has_more_to_start(const struct nl_run *run) {
    uint32_t next = nl_run_has_picked(run) ? nl_run_step(run)->end : run->begun;
    return next < run->plan->n_agents || run->due[NL_PHASE_BEFORE] + run->due[NL_PHASE_COMMAND] > 0;
}

bool nl_run_may_have_picked(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const struct nl_run_step *step = nl_run_step(run);
    return get_pick(run) != 0 && get_pick(run) < step->end - step->start &&
           nl_may_have_run_untracked(state, run->plan->agents[i], run->created_ms);
}

// IMPAIRED: unable to write its journal. BUSY: at its capacity. A host that was passed over gets no
// second turn, so it must not give way to a spare that would refuse the command.
enum readiness { UNAVAILABLE, IMPAIRED, UNFINISHED, BUSY, READY };

static enum readiness get_readiness(const struct nl_state *state, const struct nl_run *run,
                                    uint32_t i) {
    const struct nl_agent *agent = nl_state_agent(state, run->plan->agents[i]);
    if (agent == NULL || !nl_agent_takes(state, agent, nl_run_step(run)->plan.spec)) {
        return UNAVAILABLE;
    }
    bool full = agent->capacity != 0 && agent->tasks_active >= agent->capacity;
    bool disk_error = agent->facts != NULL && agent->facts->disk_error[0] != '\0';
    if (disk_error || (full && !run->rules.returns_only_good)) {
        return IMPAIRED;
    }
    if (run->rules.returns_only_good && nl_agent_is_unfinished(state, agent->id)) {
        return UNFINISHED;
    }
    return full ? BUSY : READY;
}

// An earlier run has completed the command on such a host, so no spare may run it again.
static bool can_give_way(const struct nl_run *run, uint32_t i) {
    const struct nl_run_step *step = nl_run_step(run);
    return step->plan.pick != 0 && i - step->start >= step->plan.resumed;
}

bool nl_run_has_better_spare(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const struct nl_run_step *step = nl_run_step(run);
    enum readiness own = can_give_way(run, i) ? get_readiness(state, run, i) : READY;
    if (own == READY) {
        return false;
    }
    uint32_t needed = get_pick(run) - count_taken(run) + 1;
    uint32_t end = step->end - i > needed + LOOK_AHEAD ? i + needed + LOOK_AHEAD : step->end;
    for (uint32_t k = i + 1; k < end && needed > 0; k++) {
        needed -= get_readiness(state, run, k) > own;
    }
    return needed == 0;
}

struct nl_run_host nl_run_pass_over(const struct nl_run *run, uint32_t i, struct nl_run_host host) {
    if (get_pick(run) == 0) {
        return host;
    }
    uint32_t spares = nl_run_step(run)->end - run->begun;
    if (nl_run_continues(run) && can_give_way(run, i) &&
        count_taken(run) + spares > get_pick(run)) {
        return HOST(host.phase, NL_HOST_SKIPPED, NL_CAUSE_PASSED_OVER);
    }
    if (host.outcome == NL_HOST_SKIPPED && host.cause != NL_CAUSE_BUSY) {
        return HOST(host.phase, NL_HOST_NOT_STARTED,
                    host.cause == NL_CAUSE_GONE ? NL_CAUSE_OFFLINE : NL_CAUSE_PAUSED);
    }
    return host;
}

int nl_run_leave_spares(struct nl_state *state, struct nl_run_rec *rec) {
    struct nl_run *run = &rec->run;
    uint32_t end = nl_run_step(run)->end;
    int rv = NL_OK;
    while (rv == NL_OK && run->begun < end) {
        rv = nl_run_set_host(state, rec, run->begun++,
                             HOST(NL_PHASE_START, NL_HOST_SKIPPED, NL_CAUSE_NOT_PICKED));
    }
    run->told = run->begun;
    return rv;
}
