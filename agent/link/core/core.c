#include "agent/link/core/core.h"

#include <stdlib.h>
#include <string.h>

#include "agent/link/core/internal.h"
#include "common/base/err.h"
#include "common/base/host_shutdown.h"
#include "common/link/timing.h"

enum {
    ATTACH_MS = 10000,
    SUPERVISOR_MS = 10000,
    SILENT_MS = 30000,
    PLAIN_MS = 500,
    STOCK_SETTLE_MS = 15000,
    READER_LINGER_MS = 30000,
    KILL_WAIT_MS = 20000,
    DELIVER_MS = 5000,  // how long a shutdown waits for results and output after the last command
    FORGOTTEN_KEEP_MS = 3600 * 1000,
    TASKS_MAX = 16384,
    SUBS_MAX = 1024,
    HOUSEKEEP_MS = 1000,
    SLEPT_MS = 2000,  // later than it wanted to be
};

// ---- life ------------------------------------------------------------------

static void set_default(uint64_t *field, uint64_t value) {
    *field = *field == 0 ? value : *field;
}

static void set_default32(uint32_t *field, uint32_t value) {
    *field = *field == 0 ? value : *field;
}

static void set_defaults(struct nl_link_core_options *o) {
    set_default(&o->attach_ms, ATTACH_MS);
    set_default(&o->supervisor_ms, SUPERVISOR_MS);
    set_default(&o->silent_ms, SILENT_MS);
    set_default(&o->headers_ms, NL_LINK_HEADERS_MS);
    set_default(&o->plain_ms, PLAIN_MS);
    set_default(&o->welcome_ms, NL_LINK_WELCOME_MS);
    set_default(&o->stable_ms, NL_LINK_STABLE_MS);
    set_default(&o->stock_settle_ms, STOCK_SETTLE_MS);
    set_default(&o->reader_linger_ms, READER_LINGER_MS);
    set_default(&o->kill_wait_ms, KILL_WAIT_MS);
    set_default(&o->forgotten_keep_ms, FORGOTTEN_KEEP_MS);
    set_default32(&o->tasks_max, TASKS_MAX);
    set_default32(&o->forgotten_max, TASKS_MAX);
    set_default32(&o->subs_max, SUBS_MAX);
}

static void set_labels(struct nl_link_core *core, struct nl_link_strings list) {
    const char *bad = NULL;
    nl_labels_close(&core->labels);
    // The settings have been checked: there are no others than KEY=VALUE.
    int rv = nl_labels_parse((const char *const *)list.items, list.count, &core->labels, &bad);
    core->no_memory = core->no_memory || rv != NL_OK;
}

static void copy_strings(struct nl_link_core *core) {
    struct nl_link_core_options *o = &core->options;
    o->agent_id = nl_link_strdup(core, o->agent_id);
    o->version = nl_link_strdup(core, o->version);
    o->hostname = nl_link_strdup(core, o->hostname);
    o->os = nl_link_strdup(core, o->os);
    o->host_boot_id = nl_link_strdup(core, o->host_boot_id != NULL ? o->host_boot_id : "");
    o->labels = o->servers = o->learned = (struct nl_link_strings){NULL, 0};
    o->last_good = NULL;
}

static int init_servers(struct nl_link_core *core, const struct nl_link_core_options *options) {
    struct nl_link_servers *s = &core->servers;
    int rv = nl_link_servers_init(s, options->agent_id);
    if (rv == NL_OK) {
        rv = nl_link_servers_set_configured(s, options->servers, NULL);
    }
    if (rv == NL_OK && !options->servers_only) {
        rv = nl_link_servers_set_learned(s, options->learned, NULL);
    }
    bool changed = false;
    if (rv == NL_OK && options->last_good != NULL) {
        rv = nl_link_servers_good(s, options->last_good, &changed);
    }
    return rv;
}

int nl_link_core_new(const struct nl_link_core_options *options, struct nl_link_core **ret) {
    struct nl_link_core *core = calloc(1, sizeof *core);
    if (core == NULL) {
        return NL_ENOMEM;
    }
    core->options = *options;
    nl_link_tasks_init(&core->tasks);
    nl_link_subs_init(&core->subs);
    copy_strings(core);
    set_defaults(&core->options);
    set_labels(core, options->labels);
    core->epoch = options->epoch;
    core->newest = options->newest;
    nl_link_grace_init(core);
    core->attach_by_ms = core->sup_back_by_ms = core->sup_word_by_ms = UINT64_MAX;
    core->backoff = (struct nl_link_backoff){.start_ms = options->backoff_start_ms,
                                             .cap_ms = options->backoff_cap_ms,
                                             .factor_percent = options->backoff_factor_percent};
    if (init_servers(core, options) != NL_OK || core->no_memory) {
        nl_link_core_free(core);
        return NL_ENOMEM;
    }
    *ret = core;
    return NL_OK;
}

void nl_link_core_free(struct nl_link_core *core) {
    if (core == NULL) {
        return;
    }
    nl_link_actions_clear(core);
    free(core->actions);
    struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        while (!TAILQ_EMPTY(&task->subs)) {
            nl_link_subs_close(&core->subs, TAILQ_FIRST(&task->subs));
        }
    }
    TAILQ_FOREACH(task, &core->tasks.forgotten, in_order) {
        while (!TAILQ_EMPTY(&task->subs)) {
            nl_link_subs_close(&core->subs, TAILQ_FIRST(&task->subs));
        }
    }
    nl_link_tasks_close(&core->tasks);
    nl_link_servers_close(&core->servers);
    nl_link_trial_close(&core->trial);
    nl_labels_close(&core->labels);
    free(core->main.address);
    free(core->spare.address);
    free(core->standby.conn.address);
    free(core->standby.node);
    free(core->standby.owner);
    for (size_t i = 0; i < NL_LINK_RIVALS_MAX; i++) {
        free(core->rivals[i].address);
    }
    free(core->boot_id);
    free(core->journal_id);
    free(core->sealing_certificate);
    free((char *)core->options.agent_id);
    free((char *)core->options.version);
    free((char *)core->options.hostname);
    free((char *)core->options.os);
    free((char *)core->options.host_boot_id);
    free(core);
}

// ---- housekeeping ----------------------------------------------------------

void nl_link_housekeep_soon(struct nl_link_core *core) {
    if (core->housekeep_ms == 0) {
        core->housekeep_ms = core->now_ms + HOUSEKEEP_MS;
    }
}

void nl_link_remove_task(struct nl_link_core *core, struct nl_link_task *task) {
    nl_link_output_task_gone(core, task);
    nl_link_tasks_remove(&core->tasks, task);
}

// A stock server acknowledges nothing: that its stream lived on is all that can be known.
static bool is_settled_on_stock(const struct nl_link_core *core, const struct nl_link_task *task) {
    return core->main.state == NL_LINK_STOCK && task->phase == NL_LINK_FINISHED &&
           task->result_on == core->main.call &&
           task->result_at_ms + core->options.stock_settle_ms <= core->now_ms;
}

// What a stock server has only time can tell, and time without a connection tells nothing.
static void begin_settling_anew(struct nl_link_core *core) {
    struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        if (core->main.state == NL_LINK_STOCK && task->phase == NL_LINK_FINISHED) {
            task->result_at_ms = core->now_ms;
        }
    }
}

// The supervisor keeps the output of a failed task longer, and reports when it has deleted it.
static bool has_failure_output(const struct nl_link_task *task) {
    return task->result != NULL && task->result->keep_failed_ms > 0 &&
           (task->base[0] < task->end[0] || task->base[1] < task->end[1]);
}

static void expire_forgotten(struct nl_link_core *core) {
    struct nl_link_task *task;
    uint32_t spared = 0;
    while ((task = TAILQ_FIRST(&core->tasks.forgotten)) != NULL &&
           (core->tasks.forgotten_count > core->options.forgotten_max ||
            task->forgotten_at_ms + core->options.forgotten_keep_ms <= core->now_ms)) {
        if (has_failure_output(task) && spared++ < core->options.forgotten_max / 2) {
            task->forgotten_at_ms = core->now_ms;
            TAILQ_REMOVE(&core->tasks.forgotten, task, in_order);
            TAILQ_INSERT_TAIL(&core->tasks.forgotten, task, in_order);
        } else {
            nl_link_remove_task(core, task);
        }
    }
}

static void housekeep(struct nl_link_core *core) {
    if (core->now_ms > core->housekeep_ms + SLEPT_MS) {
        begin_settling_anew(core);
    }
    core->housekeep_ms = 0;
    struct nl_link_task *task = TAILQ_FIRST(&core->tasks.live);
    while (task != NULL) {
        struct nl_link_task *next = TAILQ_NEXT(task, in_order);
        if (task->no_reader_at_ms != 0 && task->no_reader_at_ms <= core->now_ms) {
            nl_link_sup_release(core, task);
        }
        if (is_settled_on_stock(core, task)) {
            if (task->local) {
                nl_link_remove_task(core, task);
            } else {
                nl_link_sup_forget(core, task);
            }
        }
        task = next;
    }
    expire_forgotten(core);
    if (!TAILQ_EMPTY(&core->tasks.live) || !TAILQ_EMPTY(&core->tasks.forgotten)) {
        nl_link_housekeep_soon(core);
    }
}

// ---- stop ------------------------------------------------------------------

// An acknowledged task leaves the list of live tasks.
static bool are_all_results_acknowledged(const struct nl_link_core *core) {
    const struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        if (task->seen || task->run_sent || task->phase == NL_LINK_FINISHED) {
            return false;
        }
    }
    return core->sup_attached;
}

static void leave(struct nl_link_core *core) {
    nl_link_race_end(core);
    nl_link_trial_cancel(core);
    nl_link_standby_reset(core);
    const char *why = "the agent is stopping";
    if (core->shutdown_by_ms != 0 && are_all_results_acknowledged(core)) {
        why = NL_GOODBYE_SHUTDOWN;
    }
    if (core->main.state != NL_LINK_NONE) {
        nl_link_conn_goodbye(core, &core->main, why);
    }
    if (core->spare.state != NL_LINK_NONE) {
        nl_link_conn_goodbye(core, &core->spare, why);
    }
    nl_link_output_drop_all(core);
    core->exited = true;
    nl_link_do(core, NL_LINK_EXIT, 0);
}

// With kill_tasks the supervisor ends after its tasks, and their results still go out: its socket's
// end is the sign, and that no result is held back.
static void stop(struct nl_link_core *core, bool kill_tasks) {
    bool again = core->stopping;
    core->stopping = true;
    nl_link_sup_stop(core, kill_tasks);
    if (kill_tasks && !again && core->sup_up) {
        core->stop_at_ms = core->now_ms + core->options.kill_wait_ms;
    } else {
        leave(core);
    }
}

static bool is_stop_over(const struct nl_link_core *core) {
    bool all_said = !core->sup_up && !core->main.results_held;
    return core->stopping && (all_said || core->stop_at_ms <= core->now_ms);
}

// ---- shutdown of the host --------------------------------------------------

// The link process stays connected while the supervisor stops the commands, so that their clients
// learn the cause before the network is down.
static void begin_shutdown(struct nl_link_core *core) {
    if (core->stopping || core->shutdown_by_ms != 0) {
        return;
    }
    if (nl_link_sup_shutdown(core)) {
        core->shutdown_by_ms = core->now_ms + NL_SHUTDOWN_GRACE_MS_MAX + DELIVER_MS;
        nl_link_short_request_ack(core);
    } else {
        stop(core, false);
    }
}

// The supervisor does not stop Docker operations, so nothing waits for them.
static void continue_shutdown(struct nl_link_core *core) {
    bool running = false, undelivered = false;
    const struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        bool sent = task->seen || task->run_sent;
        running = running || (task->phase < NL_LINK_FINISHED && sent && !task->docker);
        undelivered = undelivered || task->phase == NL_LINK_FINISHED;
    }
    TAILQ_FOREACH(task, &core->tasks.forgotten, in_order) {
        undelivered = undelivered || !TAILQ_EMPTY(&task->subs);
    }
    if (!running && !core->shutdown_delivers) {
        core->shutdown_delivers = true;
        core->shutdown_by_ms = core->now_ms + DELIVER_MS;
    }
    if (!(running || undelivered) || !core->sup_attached || core->shutdown_by_ms <= core->now_ms) {
        stop(core, false);
    }
}

static bool is_shutting_down(const struct nl_link_core *core) {
    return core->shutdown_by_ms != 0 && !core->stopping;
}

// ---- step ------------------------------------------------------------------

static void config(struct nl_link_core *core, const struct nl_link_event *event) {
    const struct nl_link_strings *labels = &event->config.labels;
    if (!nl_labels_are(&core->labels, (const char *const *)labels->items, labels->count)) {
        set_labels(core, event->config.labels);
        nl_link_conn_hello_changed(core);
    }
    if (nl_link_conn_set_route(core, &event->config.route)) {
        nl_link_conn_servers_changed(core);
    }
    nl_link_conn_settings_read(core);
}

static void dispatch(struct nl_link_core *core, const struct nl_link_event *event) {
    switch (event->type) {
        case NL_LINK_TICK:
            break;
        case NL_LINK_CONFIG:
            config(core, event);
            break;
        case NL_LINK_TRIAL:
            nl_link_trial_set(core, event->trial);
            break;
        case NL_LINK_FACTS:
            nl_link_conn_hello_changed(core);
            break;
        case NL_LINK_STOP:
            stop(core, event->kill_tasks);
            break;
        case NL_LINK_SHUTDOWN:
            begin_shutdown(core);
            break;
        case NL_LINK_EPOCH_SAVED:
        case NL_LINK_CALL_UP:
        case NL_LINK_CALL_LATE:
        case NL_LINK_CALL_HEADERS:
        case NL_LINK_CALL_MESSAGE:
        case NL_LINK_CALL_CLOSED:
            nl_link_conn_event(core, event);
            break;
        case NL_LINK_SUP_UP:
        case NL_LINK_SUP_DOWN:
        case NL_LINK_SUP_MESSAGE:
            nl_link_sup_event(core, event);
            break;
        case NL_LINK_OUTPUT_SENT:
        case NL_LINK_OUTPUT_FAILED:
        case NL_LINK_OUTPUT_DROPPED:
        case NL_LINK_OUTPUT_DAMAGED:
            nl_link_output_event(core, event);
            break;
    }
}

int nl_link_core_step(struct nl_link_core *core, uint64_t now_ms, const struct nl_link_event *event,
                      struct nl_link_actions *ret) {
    nl_link_actions_clear(core);
    core->now_ms = now_ms;
    core->random = event->random;
    if (!core->exited) {
        nl_link_conn_awake(core);
        dispatch(core, event);
    }
    if (!core->exited) {
        nl_link_trial_tick(core);
        nl_link_conn_tick(core);
        nl_link_standby_tick(core);
        nl_link_sup_tick(core);
        nl_link_short_report_starts(core, now_ms);
        if (!is_shutting_down(core)) {
            nl_link_replace_if_idle(core);
        }
        if (core->housekeep_ms != 0 && core->housekeep_ms <= now_ms) {
            housekeep(core);
        }
        if (is_stop_over(core)) {
            leave(core);
        } else if (is_shutting_down(core)) {
            continue_shutdown(core);
        }
    }
    if (core->no_memory) {
        return NL_ENOMEM;
    }
    *ret = (struct nl_link_actions){core->actions, core->action_count};
    return NL_OK;
}

uint64_t nl_link_core_deadline_ms(const struct nl_link_core *core) {
    uint64_t at = min_u64(nl_link_conn_deadline_ms(core), nl_link_standby_deadline_ms(core));
    if (core->exited) {
        return UINT64_MAX;
    }
    at = min_u64(at, nl_link_trial_deadline_ms(core));
    if (core->housekeep_ms != 0) {
        at = min_u64(at, core->housekeep_ms);
    }
    at = min_u64(at, min_u64(core->attach_by_ms, core->sup_back_by_ms));
    at = min_u64(at, core->sup_word_by_ms);
    if (core->starts_due_ms != 0) {
        at = min_u64(at, core->starts_due_ms);
    }
    if (is_shutting_down(core)) {
        at = min_u64(at, core->shutdown_by_ms);
    }
    return core->stopping ? min_u64(at, core->stop_at_ms) : at;
}

const struct nl_link_servers *nl_link_core_servers(const struct nl_link_core *core) {
    return &core->servers;
}

enum nl_link_state nl_link_core_state(const struct nl_link_core *core) {
    return core->main.state;
}

const struct nl_link_newest *nl_link_core_newest(const struct nl_link_core *core) {
    return &core->newest;
}

uint64_t nl_link_core_epoch(const struct nl_link_core *core) {
    return core->epoch;
}

uint32_t nl_link_core_tasks(const struct nl_link_core *core) {
    return core->tasks.live_count;
}

bool nl_link_core_attached(const struct nl_link_core *core) {
    return core->sup_attached;
}

bool nl_link_core_replacing(const struct nl_link_core *core) {
    return core->sup_leaving;
}
