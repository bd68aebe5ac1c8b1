#include "server/jobs/runs.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "cluster/load.h"
#include "cluster/state/notify.h"
#include "cluster/state/rights.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/lock_queue.h"
#include "cluster/state/runs/pacing.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "server/base/feature_version.h"
#include "server/jobs/job_access.h"
#include "server/jobs/pace.h"
#include "server/jobs/rollout.h"
#include "server/jobs/schedule_job.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/schedule_turns.h"
#include "server/jobs/stored_mistakes.h"

enum {
    TICK_MS = 100,
    IN_FLIGHT_MAX = 64,
    TURN_MS = 5,      // the time limit for firing schedules in one event loop iteration
    AHEAD_MS = 5000,  // how far the state machine's time may be ahead of the nodes' clocks
    // The state's time must stay ahead for this long before it is set back, so that the other nodes
    // can report their clocks again.
    SURE_MS = 1000,
    LINES = 20,
    LINES_PERIOD_MS = 1000,
    ARRIVALS_MS = 1000,  // hosts that join or boot within this time share a run
    // no_room_since_ms (see below) is when schedules started to wait for task capacity. A schedule
    // that became due up to this long before that time also counts as waiting, not as missed.
    WAITED_MS = 60000,
    REPORT_MS = 1000,     // how often schedules that cannot fire are considered for a report
    HELD_MS_MAX = 10000,  // how long a due schedule waits for busy nodes
    BUSY_LOG_MS = 60000,
    SWEEP_ROUNDS = 5,  // one round in this many looks for hosts that have left a selector
};

static_assert((int)HELD_MS_MAX < (int)NL_SCHEDULE_LATE_MS, "pacing must not skip a late schedule");

// One look at every schedule for join or boot. It may take several passes.
struct round {
    bool active;
    bool only_starts;  // an extra round that starts the hosts which the last one made due
    bool found_hosts;
    char last[NL_STATE_ACCESS_NAME_MAX + 1];  // the schedule after which the round continues
    uint64_t number, next_ms;                 // of the regular rounds; monotonic time
};

struct nl_runs {
    struct nl_server *server;
    uv_timer_t timer;
    struct nl_defer_item again;
    // The cluster time since which schedules have been waiting for capacity, or 0 if none is
    // waiting.
    uint64_t no_room_since_ms;
    uint64_t ahead_since_ms;  // monotonic; 0: state time is not ahead
    uint32_t in_flight;
    struct nl_pace pace;
    struct round round;
    uint64_t log_at_ms;          // monotonic; when busy nodes may be logged again
    uint64_t turn;               // see nl_pace_share
    uint32_t fired;              // hosts that the schedules of this pass start at once
    bool held;                   // work waits for answers from hosts
    uint64_t report_at_ms;       // monotonic
    bool reports;                // this pass reports the schedules that cannot fire
    bool leads, stopped, waits;  // waits: a schedule lacks capacity in this pass
};

#define CONTAINER(ptr, type, member) ((type *)(void *)((char *)(ptr)-offsetof(type, member)))

// ---- runs --------------------------------------------------------------------

static void on_proposed(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    struct nl_runs *runs = user;
    (void)outcome;
    (void)index;
    (void)term;
    // Look for remaining work: at once after a success, otherwise at the next tick.
    if (--runs->in_flight == 0 && result == NL_OK && !runs->stopped) {
        nl_defer_post(&runs->server->defer, &runs->again);
    }
}

static void propose_run_step(struct nl_runs *runs, const struct nl_run *run, uint32_t hosts) {
    Nodelink__V1__RunStep m = NODELINK__V1__RUN_STEP__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.run_id = run->id;
    m.hosts = hosts;
    command.body_case = NODELINK__V1__COMMAND__BODY_RUN_STEP;
    command.run_step = &m;
    runs->in_flight +=
        nl_cluster_propose(runs->server->cluster, &command, 0, on_proposed, runs) == NL_OK;
}

static void advance_open_runs(struct nl_runs *runs, uint64_t now_ms) {
    const struct nl_state *state = nl_cluster_state(runs->server->cluster);
    const struct nl_run *run = nl_state_run_open_next(state, NULL);
    for (; run != NULL && runs->in_flight < IN_FLIGHT_MAX;
         run = nl_state_run_open_next(state, run)) {
        // This step may open a paced batch, which then waits for its share.
        if (nl_run_waits(run, now_ms) && !nl_run_awaits_pace(state, run, now_ms)) {
            propose_run_step(runs, run, 1);
        }
    }
}

// Divides the room in the window among the paced runs.
static void advance_paced_runs(struct nl_runs *runs, uint64_t now_ms, uint32_t room) {
    const struct nl_state *state = nl_cluster_state(runs->server->cluster);
    const struct nl_run *run = NULL;
    uint32_t waiting = 0;
    while ((run = nl_state_run_open_next(state, run)) != NULL) {
        waiting += nl_run_awaits_pace(state, run, now_ms);
    }
    if (waiting == 0) {
        return;
    }
    runs->pace.limited = runs->pace.limited || room <= NL_RUN_STEPS_MAX;
    if (room == 0) {
        runs->held = true;
        return;
    }
    struct nl_pace_shares shares = nl_pace_share(room, waiting, runs->turn);
    runs->turn += shares.runs;
    runs->pace.granted_ms = nl_clock_mono_ms();
    for (uint32_t i = 0; (run = nl_state_run_open_next(state, run)) != NULL;) {
        if (nl_run_awaits_pace(state, run, now_ms) &&
            (i++ + waiting - shares.first) % waiting < shares.runs) {
            propose_run_step(runs, run, shares.hosts);
        }
    }
}

static void note_silent_waiters(struct nl_runs *runs, uint64_t now_ms) {
    const struct nl_state *state = nl_cluster_state(runs->server->cluster);
    const Nodelink__V1__LockWaiter *waiter = NULL;
    while (runs->in_flight < IN_FLIGHT_MAX &&
           (waiter = nl_state_lock_waiter_next(state, waiter)) != NULL) {
        if (!nl_lock_waiter_is_late(waiter, now_ms)) {
            continue;
        }
        Nodelink__V1__LockWait m = NODELINK__V1__LOCK_WAIT__INIT;
        Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
        m.verb = NODELINK__V1__LOCK_WAIT__VERB__MISS;
        m.key = waiter->key;
        m.if_seen_ms = waiter->seen_ms;
        command.body_case = NODELINK__V1__COMMAND__BODY_LOCK_WAIT;
        command.lock_wait = &m;
        runs->in_flight +=
            nl_cluster_propose(runs->server->cluster, &command, 0, on_proposed, runs) == NL_OK;
    }
}

// ---- schedules ---------------------------------------------------------------

// Returns NL_EINVAL if the schedule's job was removed, or its owner may no longer run the command.
static int check_scheduled_command(const struct nl_state *state, const Nodelink__V1__TaskSpec *spec,
                                   char *error, size_t error_size) {
    char why[NL_RIGHTS_WHY] = "";
    if (!nl_owner_may_start(state, spec, NULL, why)) {
        nl_text_format(error, error_size, "%s", why);
        return NL_EINVAL;
    }
    if (spec->job[0] != '\0' && nl_state_job(state, spec->job) == NULL) {
        snprintf(error, error_size, "there is no job %s any more", spec->job);
        return NL_EINVAL;
    }
    return NL_OK;
}

// Copies the plan's agent order into the ScheduleFire command, and adds the parts that differ from
// the stored plan. May return NL_ENOMEM.
static int store_plan_in_command(Nodelink__V1__RunPlan plan, Nodelink__V1__ScheduleFire *m) {
    char **agents = calloc(plan.n_agents + 1, sizeof *agents);
    if (agents == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < plan.n_agents; i++) {
        agents[i] = plan.agents[i];
    }
    free((void *)m->agents);
    m->agents = agents;
    m->n_agents = plan.n_agents;
    plan.n_agents = 0;
    if (plan.spec->job[0] != '\0') {
        m->spec = (void *)nl_message_clone(&plan.spec->base);
        if (m->spec == NULL) {
            return NL_ENOMEM;
        }
        plan.spec = NULL;
    }
    if (plan.n_groups == 0 && plan.request == NULL && m->spec == NULL) {
        return NL_OK;
    }
    m->plan = (void *)nl_message_clone(&plan.base);
    return m->plan != NULL ? NL_OK : NL_ENOMEM;
}

// Builds the plan for the agents in `m`, using the job's current definition. May return NL_EINVAL
// or NL_ENOMEM.
static int build_current_plan(const struct nl_state *state, Nodelink__V1__Schedule schedule,
                              Nodelink__V1__ScheduleFire *m, char *error, size_t error_size) {
    const struct nl_who owner = nl_schedule_owner(&schedule);
    struct nl_rollout rollout;
    if (nl_job_is_hidden(state, &owner, nl_state_job(state, schedule.plan->spec->job), NULL,
                         rollout.why)) {
        nl_text_format(error, error_size, "%s", rollout.why);
        return NL_EINVAL;
    }
    char mistake[NL_STORED_REFUSAL_SIZE];
    if (nl_schedule_has_stored_mistake(state, &schedule, m->agents, m->n_agents, mistake)) {
        nl_text_format(error, error_size, "%s", mistake);
        return NL_EINVAL;
    }
    int rv = nl_rollout_of_schedule(state, &schedule, m->agents, m->n_agents, &rollout);
    schedule.plan = &rollout.made.plan;
    if (rv == NL_EINVAL || rv == NL_EPERM) {
        nl_text_format(error, error_size, "%s", rollout.why);
        rv = NL_EINVAL;
    } else if (rv == NL_OK && !nl_schedule_check_ok(state, &schedule)) {
        snprintf(error, error_size, "its owner may not run its check any more");
        rv = NL_EINVAL;
    } else if (rv == NL_OK && nl_schedule_trigger_problem(&schedule, schedule.plan) != NULL) {
        snprintf(error, error_size, "%s", nl_schedule_trigger_problem(&schedule, schedule.plan));
        rv = NL_EINVAL;
    } else if (rv == NL_OK && nl_schedule_pick_problem(&schedule, schedule.plan) != NULL) {
        snprintf(error, error_size, "%s", nl_schedule_pick_problem(&schedule, schedule.plan));
        rv = NL_EINVAL;
    } else if (rv == NL_OK && nl_plan_needs_newer_agent(state, schedule.plan, mistake)) {
        nl_text_format(error, error_size, "%s", mistake);
        rv = NL_EINVAL;
    } else if (rv == NL_OK) {
        rv = store_plan_in_command(rollout.made.plan, m);
    }
    nl_rollout_close(&rollout);
    return rv;
}

// Checks that the run's task specs fit within `specs_max`. Each task keeps its spec until it ends.
// Returns NL_EFULL if they do not fit now, or NL_EINVAL if they can never fit.
static int check_spec_capacity(const struct nl_server *server, const Nodelink__V1__RunPlan *stored,
                               const Nodelink__V1__ScheduleFire *m, char *error,
                               size_t error_size) {
    struct nl_state_counts counts;
    uint64_t max = server->settings->specs_max;
    uint64_t bytes =
        nl_plan_spec_bytes(m->plan, m->spec != NULL ? m->spec : stored->spec, m->n_agents);
    nl_state_counts(nl_cluster_state(server->cluster), &counts);
    if (counts.specs_active_bytes + bytes <= max) {
        return NL_OK;
    }
    snprintf(error, error_size,
             "its requests take %" PRIu64 " bytes, those of unfinished tasks %" PRIu64
             " of at most %" PRIu64 " (specs-max)",
             bytes, counts.specs_active_bytes, max);
    return bytes > max ? NL_EINVAL : NL_EFULL;
}

void nl_runs_command_close(Nodelink__V1__ScheduleFire *m) {
    free(m->agents);
    free(m->dropped);
    free((void *)m->arrived);
    free((void *)m->unselected);
    if (m->plan != NULL) {
        protobuf_c_message_free_unpacked(&m->plan->base, NULL);
    }
    if (m->spec != NULL) {
        protobuf_c_message_free_unpacked(&m->spec->base, NULL);
    }
}

// Returns the time at which to evaluate the schedule. If the schedule has been waiting for
// capacity, that is its due time, so that the run does not count as missed.
static uint64_t evaluation_time_ms(const struct nl_server *server,
                                   const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms) {
    uint64_t since_ms = server->runs->no_room_since_ms;
    return since_ms != 0 && !record->replan && record->next_ms <= now_ms &&
                   since_ms < record->next_ms + WAITED_MS
               ? record->next_ms
               : now_ms;
}

int nl_runs_command(struct nl_server *server, const Nodelink__V1__ScheduleRecord *record,
                    const char *run_id, Nodelink__V1__ScheduleFire *m, char *error,
                    size_t error_size) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    uint64_t now_ms = nl_cluster_wall_ms(server->cluster);
    struct nl_due due = {0};
    nodelink__v1__schedule_fire__init(m);
    int rv = run_id == NULL ? nl_schedule_judge(record, evaluation_time_ms(server, record, now_ms),
                                                &due, error, error_size)
                            : NL_OK;
    m->replan = run_id == NULL && record->replan;
    if (rv == NL_OK && due.reason == NULL && !m->replan) {
        rv = check_scheduled_command(state, record->schedule->plan->spec, error, error_size);
        rv = rv == NL_OK ? nl_schedule_agents(state, record->schedule, &m->agents, &m->n_agents,
                                              error, error_size)
                         : rv;
        rv = rv == NL_OK ? nl_schedule_dropped(state, record->schedule, m) : rv;
        if (rv == NL_OK && m->n_agents > 0) {
            rv = build_current_plan(state, *record->schedule, m, error, error_size);
        }
        // A repeated request creates no new run, so it needs no capacity check.
        bool begun = run_id != NULL && nl_state_run(state, run_id) != NULL;
        rv = rv == NL_OK && !begun
                 ? check_spec_capacity(server, record->schedule->plan, m, error, error_size)
                 : rv;
        due.reason = rv == NL_EINVAL && run_id == NULL ? error
                     : m->n_agents == 0 ? "no agent matches, or none that its owner may use"
                                        : NULL;
        // If a group or job was removed, skip this due time and keep the schedule running.
        rv = due.reason == error ? NL_OK : rv;
    }
    if (rv != NL_OK) {
        nl_runs_command_close(m);
        return rv;
    }
    m->name = record->name;
    m->version = record->version;
    m->now = run_id != NULL;
    m->planned_ms = m->now ? now_ms : record->next_ms;
    m->next_ms = due.next_ms;
    m->run_id = nl_message_text(due.reason == NULL ? run_id : NULL);
    m->reason = nl_message_text(due.reason);
    m->blocked = nl_message_text(due.blocked);
    m->blocked_by_cluster = due.blocked_by_cluster;
    return NL_OK;
}

// Returns NL_EAGAIN while another run holds the plan's lock. May return NL_ENOMEM.
static int check_lock(const struct nl_state *state, const Nodelink__V1__RunPlan *plan) {
    enum nl_outcome_code code;
    char why[NL_RUN_OBSTACLE_WHY];
    int rv = nl_run_obstacle(state, plan, &code, why);
    return rv == NL_OK && code == NL_OUTCOME_LOCKED ? NL_EAGAIN : rv;
}

static bool has_waited(const struct nl_server *server, const Nodelink__V1__ScheduleRecord *record,
                       uint64_t default_ms) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const Nodelink__V1__Notify *notify = nl_state_schedule_notify(state, record);
    uint64_t limit_ms = notify != NULL && notify->stuck_ms != 0 ? notify->stuck_ms : default_ms;
    uint64_t since_ms = nl_schedule_is_trigger(record->schedule)
                            ? nl_turns_ready_since_ms(state, record->name)
                            : record->next_ms;
    uint64_t now_ms = nl_cluster_wall_ms(server->cluster);
    return since_ms != 0 && now_ms >= since_ms && now_ms - since_ms >= limit_ms;
}

// Returns why the schedule cannot fire after the result `rv`, or NULL if that is temporary. The
// text must not change while the cause lasts, because each change sends a notification.
static const char *describe_block(int rv, const char *error) {
    switch (rv) {
        case NL_EINVAL:
            return error;
        case NL_EFULL:
            return "unfinished tasks have used up specs-max; cancel some, or raise the setting";
        case NL_EAGAIN:
            return "hosts that joined or booted wait for a lock that another run holds; finish or "
                   "cancel that run (see nodelink run list)";
        case NL_ETOOBIG:
            return "its run is too large to store (at most 50000 hosts and 2 MiB); select fewer "
                   "hosts";
        default:
            return NULL;
    }
}

static int propose_firing(struct nl_runs *runs, Nodelink__V1__ScheduleFire *m) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_SCHEDULE_FIRE;
    command.schedule_fire = m;
    int rv = nl_cluster_propose(runs->server->cluster, &command, 0, on_proposed, runs);
    runs->in_flight += rv == NL_OK;
    if (rv == NL_OK) {
        runs->fired += m->n_agents < NL_RUN_STEPS_MAX ? (uint32_t)m->n_agents : NL_RUN_STEPS_MAX;
    }
    return rv;
}

// Records why a schedule stays due, which notifies its targets. Short waits are normal. With NL_OK,
// ends the block.
static void report_block(struct nl_runs *runs, const Nodelink__V1__ScheduleRecord *record, int rv,
                         const char *error) {
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    const char *why = rv == NL_OK ? "" : describe_block(rv, error);
    if (why == NULL || strcmp(why, record->blocked) == 0 ||
        (rv == NL_EFULL && !has_waited(runs->server, record, NL_SCHEDULE_LATE_MS)) ||
        (rv == NL_EAGAIN && !has_waited(runs->server, record, NL_NOTIFY_STUCK_MS))) {
        return;
    }
    m.name = record->name;
    m.version = record->version;
    m.planned_ms = record->next_ms;
    m.stays_due = true;
    m.replan = rv == NL_OK;  // no run is skipped, so the audit log records nothing
    m.blocked = nl_message_text(why);
    m.blocked_by_cluster =
        rv == NL_EFULL || (rv == NL_EINVAL && !nl_schedule_is_trigger(record->schedule));
    (void)propose_firing(runs, &m);
}

static void fire_schedule(struct nl_runs *runs, const Nodelink__V1__ScheduleRecord *record) {
    static struct nl_log_limit limit;
    Nodelink__V1__ScheduleFire m;
    char error[512] = "", id[NL_STATE_ID_MAX];
    int rv = nl_runs_command(runs->server, record, NULL, &m, error, sizeof error);
    runs->waits = runs->waits || rv == NL_EFULL;
    if (rv == NL_EINVAL || rv == NL_EFULL) {
        nl_log_limited(
            &limit, nl_clock_mono_ms(), LINES, LINES_PERIOD_MS, NL_LOG_ERROR, "runs",
            rv == NL_EFULL ? "a schedule is waiting for capacity" : "a schedule can't fire",
            "schedule", record->name, "why", error, NULL);
    }
    if (rv == NL_OK) {
        // The id depends only on the schedule and its due time, so every leader proposes the same.
        nl_schedule_run_id(record->name, m.planned_ms, id, sizeof id);
        m.run_id = m.reason[0] == '\0' && !m.replan ? id : m.run_id;
        rv = propose_firing(runs, &m) == NL_ETOOBIG ? NL_ETOOBIG : NL_OK;
        nl_runs_command_close(&m);
    }
    if (rv != NL_OK && runs->reports) {
        nl_text_utf8_mend(error);
        report_block(runs, record, rv, error);
    }
}

// Fires the schedules that are due. A schedule that cannot fire stays due, and must not block the
// others. Small runs are not paced, so many small schedules wait here for room in the window.
static void fire_due_schedules(struct nl_runs *runs, uint64_t now_ms, uint32_t room) {
    const struct nl_state *state = nl_cluster_state(runs->server->cluster);
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule_next(state, NULL);
    uint64_t begun = nl_clock_mono_ms();
    runs->waits = false;
    runs->fired = 0;
    while (record != NULL && !record->paused && record->next_ms != 0 &&
           (record->replan || record->next_ms <= now_ms) && runs->in_flight < IN_FLIGHT_MAX &&
           nl_clock_mono_ms() - begun < TURN_MS) {
        if (runs->fired >= room && !record->replan && now_ms < record->next_ms + HELD_MS_MAX) {
            runs->held = runs->pace.limited = true;
            // This pass does not see whether the remaining schedules still lack capacity.
            runs->waits = runs->waits || runs->no_room_since_ms != 0;
            break;
        }
        if (!nl_schedule_catches_up(state, record, now_ms)) {
            fire_schedule(runs, record);
        }
        record = nl_state_schedule_next(state, record);
    }
    if (runs->fired > 0) {
        runs->pace.granted_ms = nl_clock_mono_ms();
    }
    runs->no_room_since_ms = !runs->waits                  ? 0
                             : runs->no_room_since_ms == 0 ? now_ms
                                                           : runs->no_room_since_ms;
}

// ---- the turns of hosts that have joined or booted ---------------------------

static Nodelink__V1__ScheduleFire make_host_command(const Nodelink__V1__ScheduleRecord *record) {
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    m.name = record->name;
    m.version = record->version;
    m.by_host = true;
    return m;
}

static bool has_hosts(const struct nl_state *state, const char *schedule, enum nl_turn turn) {
    return nl_state_schedule_host_next(state, schedule, turn, NULL) != NULL;
}

// Proposes that the selected hosts among the arrivals become due, and that the schedule forgets the
// hosts which it no longer selects.
static int note_arrivals(struct nl_runs *runs, const Nodelink__V1__ScheduleRecord *record,
                         const struct nl_arrivals *arrivals, char *error, size_t error_size) {
    const struct nl_state *state = nl_cluster_state(runs->server->cluster);
    Nodelink__V1__ScheduleFire m = make_host_command(record);
    int rv = NL_OK;
    m.replan = true;
    m.arrivals_after = m.arrivals_until = record->arrival;
    if (record->arrival != nl_state_last_arrival(state)) {
        rv = nl_turns_find_arrived(state, record, arrivals, &m, error, error_size);
    }
    if (rv == NL_OK && runs->round.number % SWEEP_ROUNDS == 0 &&
        (has_hosts(state, record->name, NL_TURN_DUE) ||
         has_hosts(state, record->name, NL_TURN_FAILED))) {
        // An invalid selector blocks the schedule only when a host needs it.
        (void)nl_turns_find_unselected(state, record, &m, error, error_size);
    }
    if (rv == NL_OK && (m.arrivals_until != record->arrival || m.n_unselected > 0)) {
        rv = propose_firing(runs, &m);
        runs->round.found_hosts = runs->round.found_hosts || m.n_arrived > 0;
    }
    nl_runs_command_close(&m);
    return rv;
}

// Checks everything that does not depend on the hosts. They stay due while this fails.
static int check_can_start(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                           char *error, size_t error_size) {
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    int rv = check_scheduled_command(state, schedule->plan->spec, error, error_size);
    rv = rv == NL_OK ? build_current_plan(state, *schedule, &m, error, error_size) : rv;
    rv = rv == NL_OK ? check_lock(state, m.plan != NULL ? m.plan : schedule->plan) : rv;
    nl_runs_command_close(&m);
    return rv;
}

// Proposes a run on the due hosts that are available. Hosts for which no run can be planned fail.
static int start_turns(struct nl_runs *runs, const Nodelink__V1__ScheduleRecord *record,
                       char *error, size_t error_size) {
    const struct nl_state *state = nl_cluster_state(runs->server->cluster);
    Nodelink__V1__ScheduleFire m = make_host_command(record);
    char id[NL_STATE_ID_MAX];
    if (nl_turns_ready_since_ms(state, record->name) == 0) {
        return NL_OK;
    }
    int rv = check_can_start(state, record->schedule, error, error_size);
    rv = rv == NL_OK ? nl_turns_find_ready(state, record, &m, error, error_size) : rv;
    if (rv == NL_OK && m.n_agents > 0 && m.reason[0] == '\0') {
        rv = build_current_plan(state, *record->schedule, &m, error, error_size);
        rv = rv == NL_OK
                 ? check_spec_capacity(runs->server, record->schedule->plan, &m, error, error_size)
                 : rv;
        if (rv == NL_EINVAL) {
            nl_text_utf8_mend(error);
            m.reason = error;
            rv = NL_OK;
        }
    }
    if (rv == NL_OK && m.n_agents > 0) {
        m.planned_ms = nl_cluster_wall_ms(runs->server->cluster);
        nl_schedule_run_id(record->name, m.planned_ms, id, sizeof id);
        m.run_id = m.reason[0] == '\0' ? id : m.run_id;
        rv = propose_firing(runs, &m);
    }
    nl_runs_command_close(&m);
    return rv;
}

static void advance_trigger(struct nl_runs *runs, const Nodelink__V1__ScheduleRecord *record,
                            const struct nl_arrivals *arrivals) {
    char error[512] = "";
    if (runs->round.only_starts) {
        (void)start_turns(runs, record, error, sizeof error);
        return;
    }
    int rv = note_arrivals(runs, record, arrivals, error, sizeof error);
    uint32_t before = runs->in_flight;
    rv = rv == NL_OK ? start_turns(runs, record, error, sizeof error) : rv;
    if (runs->in_flight == before) {  // a start ends a block by itself
        nl_text_utf8_mend(error);
        report_block(runs, record, rv, error);
    }
}

// Returns whether a round is active, after starting one if it is time.
static bool begin_round(struct round *round) {
    uint64_t now_ms = nl_clock_mono_ms();
    if (round->active || (!round->found_hosts && now_ms < round->next_ms)) {
        return round->active;
    }
    round->active = true;
    round->only_starts = round->found_hosts;
    round->found_hosts = false;
    round->last[0] = '\0';
    if (!round->only_starts) {
        round->number++;
        round->next_ms = now_ms + ARRIVALS_MS;
    }
    return true;
}

static void advance_triggers(struct nl_runs *runs) {
    const struct nl_state *state = nl_cluster_state(runs->server->cluster);
    struct round *round = &runs->round;
    Nodelink__V1__ScheduleRecord last = NODELINK__V1__SCHEDULE_RECORD__INIT;
    struct nl_arrivals arrivals = {0};
    uint64_t begun = nl_clock_mono_ms();
    last.name = round->last;
    if (!begin_round(round)) {
        return;
    }
    while (runs->in_flight < IN_FLIGHT_MAX && nl_clock_mono_ms() - begun < TURN_MS) {
        const Nodelink__V1__ScheduleRecord *record = nl_state_trigger_next(state, &last);
        bool scanned = arrivals.list != NULL;
        round->active = record != NULL;
        if (record == NULL ||
            (!round->only_starts && nl_arrivals_cover(&arrivals, state, record) != NL_OK)) {
            break;
        }
        if (!scanned && arrivals.list != NULL) {
            begun = nl_clock_mono_ms();  // or a large fleet would leave time for only one schedule
        }
        advance_trigger(runs, record, &arrivals);
        snprintf(round->last, sizeof round->last, "%s", record->name);
    }
    free((void *)arrivals.list);
}

// ---- time and changes --------------------------------------------------------

// Proposes setting the state machine's time back if it is ahead of the nodes' clocks, and returns
// whether it did. That time otherwise only increases. If a majority of the clocks had been ahead,
// pauses and retries would then wait until real time caught up.
static bool rewind_clock(struct nl_runs *runs, uint64_t now_ms) {
    struct nl_cluster *cluster = runs->server->cluster;
    Nodelink__V1__ClockRewind m = NODELINK__V1__CLOCK_REWIND__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.from_ms = nl_state_clock_ms(nl_cluster_state(cluster));
    runs->ahead_since_ms = m.from_ms <= now_ms + AHEAD_MS ? 0
                           : runs->ahead_since_ms == 0    ? nl_clock_mono_ms()
                                                          : runs->ahead_since_ms;
    if (runs->ahead_since_ms == 0 || nl_clock_mono_ms() - runs->ahead_since_ms < SURE_MS ||
        !nl_cluster_clock_has_majority(cluster)) {
        return false;
    }
    nl_log(NL_LOG_WARN, "runs", "cluster time is ahead of the nodes' clocks; setting it back",
           "ahead_ms", nl_log_u64(m.from_ms - now_ms).s, NULL);
    runs->ahead_since_ms = 0;
    command.body_case = NODELINK__V1__COMMAND__BODY_CLOCK_REWIND;
    command.clock_rewind = &m;
    runs->in_flight += nl_cluster_propose(cluster, &command, 0, on_proposed, runs) == NL_OK;
    return true;
}

static void process_runs_and_schedules(struct nl_runs *runs) {
    struct nl_cluster *cluster = runs->server->cluster;
    uint64_t now_ms = cluster != NULL ? nl_cluster_wall_ms(cluster) : 0;
    if (runs->server->incarnation.replaced != NULL) {
        return;  // Abandoned nodes may still have a quorum, but their successor does this work.
    }
    if (!runs->leads || runs->stopped || runs->in_flight > 0 || now_ms == 0) {
        return;
    }
    // Waiting work must not depend on somebody else sending a command.
    if (nl_feature_version_is_due(cluster)) {
        runs->in_flight += nl_feature_version_adopt(cluster, 0, on_proposed, runs) == NL_OK;
        return;
    }
    if (!nl_state_is_supported(nl_cluster_state(cluster)) || rewind_clock(runs, now_ms)) {
        return;
    }
    runs->reports = nl_clock_mono_ms() >= runs->report_at_ms;
    if (runs->reports) {
        runs->report_at_ms = nl_clock_mono_ms() + REPORT_MS;
    }
    // Schedules and paced runs each get the whole room, so that neither can starve the other.
    uint32_t room = nl_pace_room(&runs->pace, nl_clock_mono_ms());
    runs->held = false;
    advance_open_runs(runs, now_ms);
    note_silent_waiters(runs, now_ms);
    fire_due_schedules(runs, now_ms, room);
    advance_triggers(runs);
    advance_paced_runs(runs, now_ms, room);
}

static void adjust_pace(struct nl_runs *runs) {
    if (!runs->leads || runs->server->cluster == NULL) {
        return;
    }
    uint64_t delay_ms = nl_cluster_delay_ms(runs->server->cluster);
    bool limited = runs->pace.limited;
    nl_pace_adjust(&runs->pace, delay_ms);
    if (limited && runs->pace.window == NL_PACE_WINDOW_MIN &&
        nl_clock_mono_ms() >= runs->log_at_ms) {
        runs->log_at_ms = nl_clock_mono_ms() + BUSY_LOG_MS;
        nl_log(NL_LOG_INFO, "runs", "a node is busy, so large runs start their hosts more slowly",
               "delay_ms", nl_log_u64(delay_ms).s, NULL);
    }
}

static void on_timer(uv_timer_t *timer) {
    adjust_pace(timer->data);
    process_runs_and_schedules(timer->data);
}

static void on_deferred_pass(struct nl_defer_item *item) {
    process_runs_and_schedules(CONTAINER(item, struct nl_runs, again));
}

// Counts unanswered tasks. Followers count too, so that a new leader knows the load. Returns true
// if work that waits for the window can now continue.
static bool track_dispatch(struct nl_runs *runs, const struct nl_task *task,
                           enum nl_task_state old) {
    if (task->state == old) {
        return false;
    }
    if (task->state == NL_TASK_DISPATCHED) {
        nl_pace_dispatched(&runs->pace, nl_clock_mono_ms(), task->dispatched_ms);
    }
    if (old != NL_TASK_DISPATCHED) {
        return false;
    }
    nl_pace_answered(&runs->pace, task->dispatched_ms);
    return runs->held && nl_pace_room(&runs->pace, nl_clock_mono_ms()) > 0;
}

void nl_runs_on_effect(struct nl_runs *runs, const struct nl_effect *effect) {
    bool due =
        effect->kind == NL_EFFECT_TASK && track_dispatch(runs, effect->task, effect->old_state);
    if (!runs->leads || runs->in_flight > 0 || runs->stopped) {
        return;
    }
    if (due || effect->kind == NL_EFFECT_NODE ||
        (effect->kind == NL_EFFECT_RUN &&
         nl_run_waits(effect->run, nl_cluster_wall_ms(runs->server->cluster)))) {
        nl_defer_post(&runs->server->defer, &runs->again);
    }
}

void nl_runs_on_role(struct nl_runs *runs, enum nl_cluster_role role) {
    runs->leads = role == NL_ROLE_LEADER;
}

// ---- setup and cleanup -------------------------------------------------------

struct nl_runs *nl_runs_new(struct nl_server *server) {
    struct nl_runs *runs = calloc(1, sizeof *runs);
    if (runs != NULL) {
        runs->server = server;
        nl_pace_init(&runs->pace);
        runs->again.run = on_deferred_pass;
        uv_timer_init(server->loop, &runs->timer);
        runs->timer.data = runs;
    }
    return runs;
}

void nl_runs_start(struct nl_runs *runs) {
    uv_timer_start(&runs->timer, on_timer, TICK_MS, TICK_MS);
}

void nl_runs_stop(struct nl_runs *runs) {
    if (runs != NULL) {
        runs->stopped = true;
        uv_timer_stop(&runs->timer);
        nl_defer_cancel(&runs->server->defer, &runs->again);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

void nl_runs_close(struct nl_runs *runs) {
    if (runs != NULL) {
        uv_close((uv_handle_t *)&runs->timer, on_timer_closed);
    }
}
