// ControlService.WatchRun. A change of the run only wakes the stream. Its turn queues the hosts
// that have changed, and sends one batch of them, which it builds from the current state. A slow
// reader therefore costs one queue entry for each host, and skips intermediate states.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "server/auth/auth.h"
#include "server/control/run_watch/run_batch.h"
#include "server/control/run_watch/run_changes.h"
#include "server/control/runs.h"
#include "server/jobs/run_marks.h"
#include "server/jobs/run_records.h"
#include "server/jobs/work_access.h"
#include "server/node/node_life.h"

#define NO_MEMORY "failed: this node is out of memory"

enum {
    GATHER_MS = 10,  // between two events, unless the batch is full or the run has finished
    TOPIC_SIZE = NL_STATE_RUN_ID_MAX + 8,
};

// Bits of nl_run_watch.flags.
enum { TASK_SENT = 1, LISTENS = 2 };

// The late mark of a lost host changes with its task and its agent, and not with the run.
struct lost_host {
    struct nl_run_watch *watch;
    uint32_t index;
    struct nl_topic_listener on_task, on_agent;
    struct lost_host *next;
};

struct nl_run_watch {
    struct nl_control *control;
    struct nl_rpc_call *call;                // a reference; NULL when it is over
    Nodelink__V1__WatchRunRequest *request;  // owned
    uint64_t created_ms;                     // of the run, whose id can be used again
    uint64_t access_index;                   // at which the reader was last allowed to view the run
    struct nl_topic_listener on_run;
    struct nl_reach_listener on_reach;
    struct nl_defer_item turn;
    uv_timer_t timer;
    struct nl_run_changes changes;
    uint8_t *flags;  // owned; by host
    struct lost_host *lost;
    uint64_t version;   // of the run, last sent; 0: no event was sent yet
    uint64_t tried_ms;  // when an event was last sent, or found no room
    bool blocked, finished;
    struct nl_run_watch *prev, *next;
};

static struct nl_server *server_of(const struct nl_run_watch *w) {
    return w->control->server;
}

static void wake(struct nl_run_watch *w) {
    nl_defer_post(&server_of(w)->defer, &w->turn);
}

// Runs share the topics of tasks. A task id cannot contain a space.
static const char *run_topic(const char *run_id, char topic[TOPIC_SIZE]) {
    snprintf(topic, TOPIC_SIZE, "run %s", run_id);
    return topic;
}

// ---- end -------------------------------------------------------------------

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

static void watch_free(struct nl_run_watch *w) {
    struct nl_server *server = server_of(w);
    struct lost_host *host, *next;
    LL_FOREACH_SAFE (w->lost, host, next) {
        nl_topics_leave(server->task_topics, &host->on_task);
        nl_topics_leave(server->agent_topics, &host->on_agent);
        free(host);
    }
    nl_defer_cancel(&server->defer, &w->turn);
    nl_topics_leave(server->task_topics, &w->on_run);
    nl_reach_leave(&w->on_reach);
    nl_run_changes_close(&w->changes);
    nl_rpc_message_free(&w->request->base);
    free(w->flags);
    DL_DELETE(w->control->run_watches, w);
    w->control->n_run_watches--;
    uv_close((uv_handle_t *)&w->timer, on_timer_closed);
}

static void finish(struct nl_run_watch *w, enum nl_rpc_code code, const char *text) {
    w->finished = true;
    nl_rpc_call_finish(w->call, code, text);
}

// ---- lost hosts ------------------------------------------------------------

static void lost_host_changed(const struct lost_host *host) {
    nl_run_changes_add(&host->watch->changes, host->index);
    wake(host->watch);
}

static void lost_task_changed(struct nl_topic_listener *listener) {
    lost_host_changed(NL_CONTAINER(listener, struct lost_host, on_task));
}

static void lost_agent_changed(struct nl_topic_listener *listener) {
    lost_host_changed(NL_CONTAINER(listener, struct lost_host, on_agent));
}

static int listen_if_lost(struct nl_run_watch *w, const struct nl_run *run, uint32_t index) {
    struct nl_server *server = server_of(w);
    if (run->marks[index] != NL_RUN_LOST || run->finished_ms != 0 || (w->flags[index] & LISTENS)) {
        return NL_OK;
    }
    const struct nl_task *task = nl_run_command_task(nl_cluster_state(server->cluster), run, index);
    if (task == NULL) {
        return NL_OK;
    }
    struct lost_host *host = malloc(sizeof *host);
    if (host == NULL) {
        return NL_ENOMEM;
    }
    *host = (struct lost_host){.watch = w,
                               .index = index,
                               .on_task.changed = lost_task_changed,
                               .on_agent.changed = lost_agent_changed};
    LL_PREPEND(w->lost, host);
    w->flags[index] |= LISTENS;
    int rv = nl_topics_listen(server->task_topics, task->id, &host->on_task);
    if (rv != NL_OK) {
        return rv;
    }
    return nl_topics_listen(server->agent_topics, task->spec->agent_id, &host->on_agent);
}

// ---- events ----------------------------------------------------------------

static bool is_task_due(const struct nl_run_watch *w, const struct nl_run *run, uint32_t host) {
    const ProtobufCBinaryData *received = &w->request->received;
    if (host / 8 < received->len && (received->data[host / 8] >> (host % 8) & 1) != 0) {
        return false;
    }
    return w->request->tasks && !(w->flags[host] & TASK_SENT) && nl_run_command_is_over(run, host);
}

// The first event has the marks of all hosts, so only those with more to tell stay in the queue.
static void drop_hosts_without_news(struct nl_run_watch *w, const struct nl_run *run) {
    for (uint32_t left = w->changes.n_queued; left > 0; left--) {
        uint32_t host = nl_run_changes_at(&w->changes, 0);
        nl_run_changes_drop(&w->changes, 1);
        if (is_task_due(w, run, host) || run->marks[host] == NL_RUN_LOST) {
            nl_run_changes_add(&w->changes, host);
        }
    }
}

// Sends the batch, which holds the first hosts of the queue. A later event includes the run only if
// it empties the queue, so that a reader never has a run that is ahead of its hosts' marks.
static int send_event(struct nl_run_watch *w, struct nl_run_batch *batch) {
    const struct nl_run *run = batch->run;
    Nodelink__V1__WatchRunEvent event = NODELINK__V1__WATCH_RUN_EVENT__INIT;
    Nodelink__V1__ReplyHeader header;
    Nodelink__V1__Run record;
    bool first = w->version == 0, all = batch->n == w->changes.n_queued;
    nl_control_header(server_of(w), &header);
    header.stale = w->request->stale;
    nl_run_fill(nl_cluster_state(server_of(w)->cluster), run, &record);
    if (!first) {
        record.marks.len = record.details.len = 0;
    } else if (!nl_run_late_marks(nl_cluster_state(server_of(w)->cluster), run,
                                  &record.late_marks)) {
        return NL_ENOMEM;
    }
    record.plan = first && w->request->with_plan ? run->plan : NULL;
    event.header = &header;
    event.run = first || (all && run->version != w->version) ? &record : NULL;
    event.hosts = batch->messages;
    event.n_hosts = batch->n;
    event.end = all && run->finished_ms != 0;
    int rv = nl_rpc_call_send(w->call, &event.base);
    free(record.late_marks.data);
    if (rv == NL_OK && event.run != NULL) {
        w->version = run->version;
    }
    return rv;
}

static int send_batch(struct nl_run_watch *w, const struct nl_run *run, const struct nl_who *who) {
    uint32_t queued = w->changes.n_queued;
    size_t room = queued < NL_RUN_BATCH_HOSTS_MAX ? queued + 1 : NL_RUN_BATCH_HOSTS_MAX;
    struct nl_run_batch batch = {.server = server_of(w),
                                 .run = run,
                                 .who = who,
                                 .request = w->request,
                                 .hosts = malloc(room * sizeof *batch.hosts)};
    int rv = batch.hosts != NULL ? NL_OK : NL_ENOMEM;
    while (rv == NL_OK && batch.n < queued && !nl_run_batch_is_full(&batch)) {
        uint32_t host = nl_run_changes_at(&w->changes, (uint32_t)batch.n);
        nl_run_batch_add(&batch, host, is_task_due(w, run, host));
        rv = listen_if_lost(w, run, host);
    }
    rv = rv == NL_OK ? send_event(w, &batch) : rv;
    if (rv == NL_OK) {
        nl_run_batch_audit(&batch, w->call);
        for (size_t i = 0; i < batch.n; i++) {
            uint32_t host = batch.messages[i]->index;
            w->flags[host] |= nl_run_command_is_over(run, host) ? TASK_SENT : 0;
        }
        nl_run_changes_drop(&w->changes, (uint32_t)batch.n);
    }
    nl_run_batch_close(&batch);
    return rv;
}

// ---- the turn --------------------------------------------------------------

static const struct nl_run *find_run(const struct nl_run_watch *w) {
    const struct nl_server *server = server_of(w);
    if (server->cluster == NULL) {
        return NULL;
    }
    const struct nl_run *run = nl_state_run(nl_cluster_state(server->cluster), w->request->run_id);
    bool same = run != NULL && run->created_ms == w->created_ms &&
                run->plan->n_agents == w->changes.n_hosts;
    return same ? run : NULL;
}

// Looks at the run's hosts only after a change of users, roles or labels, because it can have many.
static bool may_stay(struct nl_run_watch *w, const struct nl_run *run) {
    const struct nl_state *state = nl_cluster_state(server_of(w)->cluster);
    bool unchanged = w->access_index == nl_state_access_index(state);
    struct nl_who who;
    nl_auth_caller(server_of(w), w->call, &who);
    w->access_index = nl_state_access_index(state);
    return who.kind > NL_WHO_UNSURE && (unchanged || nl_run_allows(state, &who, "view", run));
}

static void on_timer(uv_timer_t *timer) {
    wake(timer->data);
}

// Returns true, and sets the timer, if the last try to send was less than `ms` ago.
static bool waits_for(struct nl_run_watch *w, uint64_t ms) {
    uint64_t waited_ms = nl_clock_mono_ms() - w->tried_ms;
    if (waited_ms >= ms) {
        return false;
    }
    uv_update_time(server_of(w)->loop);
    uv_timer_start(&w->timer, on_timer, ms - waited_ms, 0);
    return true;
}

static void send_next(struct nl_run_watch *w, const struct nl_run *run) {
    struct nl_who who;
    if (!may_stay(w, run)) {
        finish(w, NL_RPC_UNAUTHENTICATED, NL_WATCH_REVOKED);
        return;
    }
    nl_auth_caller(server_of(w), w->call, &who);
    int rv = send_batch(w, run, &who);
    w->tried_ms = nl_clock_mono_ms();
    w->blocked = rv == NL_EFULL;
    if (rv == NL_ENOMEM) {
        finish(w, NL_RPC_RESOURCE_EXHAUSTED, NO_MEMORY "; resume");
    } else if (rv == NL_ETOOBIG) {
        finish(w, NL_RPC_INTERNAL, "an event is too large to be sent");
    } else if (rv == NL_OK && w->changes.n_queued == 0 && run->finished_ms != 0) {
        finish(w, NL_RPC_OK, "");
    } else if (w->blocked || (rv == NL_OK && w->changes.n_queued > 0)) {
        wake(w);
    }
}

static void advance(struct nl_run_watch *w) {
    const struct nl_run *run = find_run(w);
    char why[NL_REACH_TEXT], text[NL_REACH_TEXT + 64];
    if (run == NULL) {
        finish(w, NL_RPC_NOT_FOUND, "the run was pruned");
        return;
    }
    if (run->finished_ms == 0 && nl_reach_is_cut_off(nl_node_life_reach(server_of(w)->life), why)) {
        snprintf(text, sizeof text, "failed: %s; continue on another node", why);
        finish(w, NL_RPC_UNAVAILABLE, text);
        return;
    }
    bool has_backlog = w->changes.n_queued > 0;
    if (!has_backlog && run->finished_ms == 0 &&
        (run->version == w->version || waits_for(w, GATHER_MS))) {
        return;
    }
    nl_run_changes_look(&w->changes, run);
    if (w->version == 0) {
        drop_hosts_without_news(w, run);
    }
    send_next(w, run);
}

static void check_reader(struct nl_run_watch *w) {
    uint64_t limit = server_of(w)->settings->reader_timeout_ms;
    char text[80];
    if (waits_for(w, limit)) {
        return;
    }
    snprintf(text, sizeof text, "failed: the client read nothing for %" PRIu64 " ms; resume",
             limit);
    nl_log(NL_LOG_WARN, "watch", "reader cut off", "run", w->request->run_id, "peer",
           nl_rpc_call_peer(w->call), NULL);
    finish(w, NL_RPC_RESOURCE_EXHAUSTED, text);
}

static void on_turn(struct nl_defer_item *item) {
    struct nl_run_watch *w = NL_CONTAINER(item, struct nl_run_watch, turn);
    if (w->call == NULL) {
        watch_free(w);
    } else if (!w->finished && w->blocked) {
        check_reader(w);
    } else if (!w->finished) {
        advance(w);
    }
}

// ---- the call --------------------------------------------------------------

static void on_writable(struct nl_rpc_call *call, void *user) {
    (void)call;
    struct nl_run_watch *w = user;
    w->blocked = false;
    wake(w);
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    (void)status;
    struct nl_run_watch *w = user;
    w->call = NULL;
    w->finished = true;
    nl_rpc_call_unref(call);
    wake(w);
}

static void run_changed(struct nl_topic_listener *listener) {
    wake(NL_CONTAINER(listener, struct nl_run_watch, on_run));
}

static void reach_changed(struct nl_reach_listener *listener) {
    wake(NL_CONTAINER(listener, struct nl_run_watch, on_reach));
}

// Takes the operation's request.
static void start(struct nl_control_op *op, const struct nl_run *run) {
    static const struct nl_rpc_handler handler = {.on_writable = on_writable,
                                                  .on_closed = on_closed};
    struct nl_server *server = op->control->server;
    char topic[TOPIC_SIZE];
    struct nl_run_watch *w = malloc(sizeof *w);
    if (w == NULL) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED, NO_MEMORY);
        return;
    }
    *w = (struct nl_run_watch){.control = op->control,
                               .call = op->call,
                               .request = (void *)op->request,
                               .created_ms = run->created_ms,
                               .access_index = nl_state_access_index(nl_control_state(op)),
                               .on_run.changed = run_changed,
                               .turn.run = on_turn,
                               .flags = calloc(run->plan->n_agents, 1)};
    op->request = NULL;
    nl_reach_listen(nl_node_life_reach(server->life), &w->on_reach, reach_changed);
    uv_timer_init(server->loop, &w->timer);
    w->timer.data = w;
    DL_APPEND(op->control->run_watches, w);
    op->control->n_run_watches++;
    nl_rpc_call_ref(w->call);
    nl_rpc_call_set_handler(w->call, &handler, w);
    if (w->flags == NULL ||
        nl_run_changes_init(&w->changes, (uint32_t)run->plan->n_agents) != NL_OK ||
        nl_topics_listen(server->task_topics, run_topic(run->id, topic), &w->on_run) != NL_OK) {
        finish(w, NL_RPC_RESOURCE_EXHAUSTED, NO_MEMORY);
    }
    wake(w);
}

static void watch_ready(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    (void)header;
    const Nodelink__V1__WatchRunRequest *request = (const void *)op->request;
    if (nl_rpc_call_is_closed(op->call)) {
        return;
    }
    const struct nl_run *run = nl_run_find_permitted(op, request->run_id, "view");
    if (run != NULL && nl_watches_admit(op)) {
        start(op, run);
    }
}

void nl_control_watch_run(struct nl_control_op *op) {
    const Nodelink__V1__WatchRunRequest *request = (const void *)op->request;
    if (request->received.len > (NL_STATE_RUN_AGENTS_MAX + 7) / 8) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "received is too long: give one bit for each host of the run");
    } else if (nl_control_id_ok(op, "run_id", request->run_id)) {
        nl_watches_read(op, request->stale, request->min_index, watch_ready);
    }
}

// ---- all streams -----------------------------------------------------------

void nl_run_watches_on_effect(const struct nl_control *control, const struct nl_effect *effect) {
    char topic[TOPIC_SIZE];
    if (effect->kind == NL_EFFECT_RUN && control->run_watches != NULL) {
        nl_topics_fire(control->server->task_topics, run_topic(effect->run->id, topic));
    }
}

void nl_run_watches_end(const struct nl_control *control, const char *text) {
    struct nl_run_watch *w;
    DL_FOREACH (control->run_watches, w) {
        if (!w->finished) {
            finish(w, NL_RPC_UNAVAILABLE, text);
        }
    }
}

void nl_run_watches_recheck(const struct nl_control *control) {
    struct nl_run_watch *w;
    DL_FOREACH (control->run_watches, w) {
        const struct nl_run *run = w->finished ? NULL : find_run(w);
        if (run != NULL && !may_stay(w, run)) {
            finish(w, NL_RPC_UNAUTHENTICATED, NL_WATCH_REVOKED);
        }
    }
}
