#include "server/node/housekeeping_core.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

#include "cluster/state/failures.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "server/base/settings.h"

// A pruned task costs every node a few microseconds of its loop, and all of a command's go at once.
enum { AGAIN_MS = 1000, PRUNE_MAX = 250, PART_OF_FAILED = 10 };
enum { SPARED_MS_MAX = 600000 };

enum kind { AGENT_UNREACHABLE, AGENT_LOST, AGENT_EXPIRED, TASK_WAITED, TASK_DEADLINE, TASK_SILENT };

struct due {
    uint64_t at_ms, first_at_ms;
    enum kind kind;
    uint64_t epoch, serial;  // of the agent
    size_t place;            // in the heap
    UT_hash_handle hh;
    char id[];
};

// Binary heap by time. An agent's entries whose condition no longer holds are dropped when their
// time comes; a task has one, which goes when the task changes its state.
struct nl_housekeeper {
    bool leading;
    uint64_t spare_until_ms;
    struct due **heap;
    size_t count, cap;
    struct due *tasks;  // those of tasks, by id
};

struct nl_housekeeper *nl_housekeeper_new(void) {
    return calloc(1, sizeof(struct nl_housekeeper));
}

void nl_housekeeper_follow(struct nl_housekeeper *hk) {
    HASH_CLEAR(hh, hk->tasks);
    for (size_t i = 0; i < hk->count; i++) {
        free(hk->heap[i]);
    }
    hk->count = 0;
    hk->leading = false;
}

void nl_housekeeper_free(struct nl_housekeeper *hk) {
    if (hk != NULL) {
        nl_housekeeper_follow(hk);
        free(hk->heap);
        free(hk);
    }
}

size_t nl_housekeeper_count(const struct nl_housekeeper *hk) {
    return hk->count;
}

// ---- heap ------------------------------------------------------------------

static void put(struct nl_housekeeper *hk, size_t i, struct due *due) {
    hk->heap[i] = due;
    due->place = i;
}

static void swap(struct nl_housekeeper *hk, size_t i, size_t j) {
    struct due *due = hk->heap[i];
    put(hk, i, hk->heap[j]);
    put(hk, j, due);
}

static void sift_up(struct nl_housekeeper *hk, size_t i) {
    while (i > 0 && hk->heap[(i - 1) / 2]->at_ms > hk->heap[i]->at_ms) {
        swap(hk, i, (i - 1) / 2);
        i = (i - 1) / 2;
    }
}

static void sift_down(struct nl_housekeeper *hk, size_t i) {
    for (;;) {
        size_t least = i;
        for (size_t child = 2 * i + 1; child <= 2 * i + 2 && child < hk->count; child++) {
            least = hk->heap[child]->at_ms < hk->heap[least]->at_ms ? child : least;
        }
        if (least == i) {
            return;
        }
        swap(hk, i, least);
        i = least;
    }
}

static struct due *push(struct nl_housekeeper *hk, uint64_t at_ms, enum kind kind, const char *id,
                        uint64_t epoch) {
    assert(hk->leading);
    if (hk->count == hk->cap) {
        size_t cap = hk->cap > 0 ? 2 * hk->cap : 64;
        struct due **heap = realloc(hk->heap, cap * sizeof *heap);
        if (heap == NULL) {
            return NULL;
        }
        hk->heap = heap;
        hk->cap = cap;
    }
    size_t size = strlen(id) + 1;
    struct due *due = calloc(1, sizeof *due + size);
    if (due == NULL) {
        return NULL;
    }
    due->at_ms = due->first_at_ms = at_ms;
    due->kind = kind;
    due->epoch = epoch;
    memcpy(due->id, id, size);
    put(hk, hk->count, due);
    sift_up(hk, hk->count++);
    return due;
}

static bool is_of_agent(const struct due *due) {
    return due->kind == AGENT_UNREACHABLE || due->kind == AGENT_LOST || due->kind == AGENT_EXPIRED;
}

static void drop(struct nl_housekeeper *hk, struct due *due) {
    size_t i = due->place;
    assert(i < hk->count && hk->heap[i] == due);
    if (!is_of_agent(due)) {
        HASH_DEL(hk->tasks, due);
    }
    free(due);
    hk->count--;
    if (i < hk->count) {
        put(hk, i, hk->heap[hk->count]);
        sift_down(hk, i);
        sift_up(hk, i);
    }
}

// ---- what is to be watched -------------------------------------------------

static int push_agent(struct nl_housekeeper *hk, uint64_t at_ms, enum kind kind,
                      const struct nl_agent *agent) {
    struct due *due = push(hk, at_ms, kind, agent->id, agent->epoch);
    if (due == NULL) {
        return NL_ENOMEM;
    }
    due->serial = agent->serial;
    return NL_OK;
}

static int push_task(struct nl_housekeeper *hk, uint64_t at_ms, enum kind kind,
                     const struct nl_task *task) {
    struct due *due = push(hk, at_ms, kind, task->id, 0);
    if (due == NULL) {
        return NL_ENOMEM;
    }
    HASH_ADD_STR(hk->tasks, id, due);
    return NL_OK;
}

static int watch_agent(struct nl_housekeeper *hk, uint64_t now,
                       const struct nl_housekeeping_times *times, const struct nl_agent *agent) {
    int rv = NL_OK;
    uint64_t lost_at = now + times->disconnect_grace_ms;
    if (agent->connection == NL_AGENT_DISCONNECTED &&
        times->unreachable_after_ms < times->disconnect_grace_ms) {
        rv = push_agent(hk, now + times->unreachable_after_ms, AGENT_UNREACHABLE, agent);
    }
    if (rv == NL_OK &&
        (agent->connection == NL_AGENT_DISCONNECTED || agent->connection == NL_AGENT_UNREACHABLE)) {
        rv = push_agent(hk, lost_at, AGENT_LOST, agent);
    }
    return rv;
}

static int watch_ephemeral(struct nl_housekeeper *hk, uint64_t lost_at_ms,
                           const struct nl_agent *agent) {
    bool gone = agent->connection == NL_AGENT_LOST || agent->connection == NL_AGENT_NEVER_CONNECTED;
    return gone && agent->ephemeral_ms != 0
               ? push_agent(hk, lost_at_ms + agent->ephemeral_ms, AGENT_EXPIRED, agent)
               : NL_OK;
}

static uint64_t later(uint64_t now, uint64_t ms) {
    return ms < UINT64_MAX - now ? now + ms : UINT64_MAX;
}

// A task that was sent is the agent's, and one that may be sent its owner's: they keep its
// deadlines. Whichever time comes first ends it.
static int watch_pending(struct nl_housekeeper *hk, uint64_t now,
                         const struct nl_housekeeping_times *times, const struct nl_task *task) {
    uint64_t wait = task->spec->wait_for_agent_ms;
    uint64_t start = nl_task_start_deadline_ms(task), finish = nl_task_finish_deadline_ms(task);
    uint64_t first = start == 0 || (finish != 0 && finish < start) ? finish : start;
    uint64_t left = first > times->wall_ms ? first - times->wall_ms : 0;
    if (first != 0 && (wait == 0 || left <= wait)) {
        return push_task(hk, later(now, left), TASK_DEADLINE, task);
    }
    return wait > 0 ? push_task(hk, later(now, wait), TASK_WAITED, task) : NL_OK;
}

static int watch_task(struct nl_housekeeper *hk, uint64_t now,
                      const struct nl_housekeeping_times *times, const struct nl_task *task) {
    if (task->state == NL_TASK_PENDING) {
        return watch_pending(hk, now, times, task);
    }
    if (task->state == NL_TASK_UNKNOWN) {
        return push_task(hk, now + times->disconnect_grace_ms, TASK_SILENT, task);
    }
    return NL_OK;
}

int nl_housekeeper_lead(struct nl_housekeeper *hk, uint64_t now_ms,
                        const struct nl_housekeeping_times *times, const struct nl_state *state) {
    nl_housekeeper_follow(hk);
    hk->leading = true;
    int rv = NL_OK;
    const struct nl_agent *agent = nl_state_agent_next(state, NULL);
    for (; rv == NL_OK && agent != NULL; agent = nl_state_agent_after(state, agent)) {
        rv = watch_agent(hk, now_ms, times, agent);
        rv = rv == NL_OK ? watch_ephemeral(hk, now_ms + times->disconnect_grace_ms, agent) : rv;
        const struct nl_task *task = NULL;
        while (rv == NL_OK && (task = nl_state_agent_task_next(state, agent, task)) != NULL) {
            rv = watch_task(hk, now_ms, times, task);
        }
    }
    return rv;
}

int nl_housekeeper_on_agent(struct nl_housekeeper *hk, uint64_t now_ms,
                            const struct nl_housekeeping_times *times, const struct nl_agent *agent,
                            enum nl_agent_connection old) {
    bool left = agent->connection == NL_AGENT_DISCONNECTED && old != NL_AGENT_DISCONNECTED;
    if (!hk->leading || agent->connection == old) {
        return NL_OK;
    }
    // A host that has just joined gets the grace period to connect.
    bool joined = old == 0 || old == NL_AGENT_DELETED;
    return left ? watch_agent(hk, now_ms, times, agent)
                : watch_ephemeral(hk, now_ms + (joined ? times->disconnect_grace_ms : 0), agent);
}

int nl_housekeeper_on_task(struct nl_housekeeper *hk, uint64_t now_ms,
                           const struct nl_housekeeping_times *times, const struct nl_task *task,
                           enum nl_task_state old) {
    struct due *due = NULL;
    if (!hk->leading || task->state == old) {
        return NL_OK;
    }
    // It would cut short what a task that comes back to its old state may take.
    HASH_FIND_STR(hk->tasks, task->id, due);
    if (due != NULL) {
        drop(hk, due);
    }
    return watch_task(hk, now_ms, times, task);
}

void nl_housekeeper_on_backlog(struct nl_housekeeper *hk, uint64_t now_ms,
                               const struct nl_housekeeping_times *times) {
    hk->spare_until_ms = later(now_ms, times->disconnect_grace_ms);
}

// ---- judgements ------------------------------------------------------------

static bool judge_ephemeral(const struct due *due, const struct nl_agent *agent,
                            struct nl_judgement *ret) {
    if (agent == NULL || agent->ephemeral_ms == 0 || agent->serial != due->serial ||
        agent->epoch != due->epoch) {
        return false;
    }
    nodelink__v1__agent_delete__init(&ret->body.deletion);
    ret->body.deletion.agent_id = agent->id;
    ret->body.deletion.busy = true;
    ret->body.deletion.expired_serial = agent->serial;
    ret->body.deletion.expired_epoch = agent->epoch;
    ret->command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_DELETE;
    ret->command.agent_delete = &ret->body.deletion;
    ret->agent_id = agent->id;
    ret->what = "ephemeral agent expired";
    return true;
}

static bool judge_agent(const struct due *due, const struct nl_state *state,
                        struct nl_judgement *ret) {
    const struct nl_agent *agent = nl_state_agent(state, due->id);
    if (due->kind == AGENT_EXPIRED) {
        return judge_ephemeral(due, agent, ret);
    }
    bool lost = due->kind == AGENT_LOST;
    if (agent == NULL || agent->epoch != due->epoch ||
        !(agent->connection == NL_AGENT_DISCONNECTED ||
          (lost && agent->connection == NL_AGENT_UNREACHABLE))) {
        return false;
    }
    nodelink__v1__agent_timeout__init(&ret->body.timeout);
    ret->body.timeout.agent_id = agent->id;
    ret->body.timeout.epoch = agent->epoch;
    ret->body.timeout.stage = lost ? NODELINK__V1__AGENT_TIMEOUT__STAGE__LOST
                                   : NODELINK__V1__AGENT_TIMEOUT__STAGE__UNREACHABLE;
    ret->command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_TIMEOUT;
    ret->command.agent_timeout = &ret->body.timeout;
    ret->agent_id = agent->id;
    ret->what = lost ? "agent lost" : "agent unreachable";
    return true;
}

static const char *explain_missed_boot(const struct nl_agent *agent, const struct nl_task *task) {
    bool rebooted = agent != NULL && agent->host_boot_id != NULL &&
                    agent->host_boot_id[0] != '\0' &&
                    strcmp(agent->host_boot_id, task->spec->after_boot_id) != 0;
    if (rebooted && agent->facts != NULL && agent->facts->disk_error[0] != '\0') {
        return "the host has rebooted, but its agent can't write its journal; repair the disk with "
               "an administrator's command or shell";
    }
    return "the host did not come back with a new boot id in time";
}

static bool judge_task(const struct due *due, const struct nl_state *state,
                       struct nl_judgement *ret) {
    const struct nl_task *task = nl_state_task(state, due->id);
    bool silent = due->kind == TASK_SILENT;
    if (task == NULL || task->state != (silent ? NL_TASK_UNKNOWN : NL_TASK_PENDING)) {
        return false;
    }
    const struct nl_agent *agent = nl_state_agent(state, task->spec->agent_id);
    if (silent && agent != NULL && agent->extended) {
        return false;  // its journal knows; if it stays away, the agent's own time-out ends it
    }
    nodelink__v1__task_expire__init(&ret->body.expire);
    ret->body.expire.task_id = task->id;
    ret->body.expire.version = task->version;
    bool paused = agent != NULL && agent->paused != NULL && !task->spec->allow_paused;
    ret->body.expire.reason = nl_message_text(
        silent       ? "the agent did not report the outcome"
        : task->held ? "its time limit passed while it was on hold"
        : task->spec->after_boot_id[0] != '\0' && !paused ? explain_missed_boot(agent, task)
        : paused                   ? "the agent is paused, and the task's wait time has expired"
        : due->kind == TASK_WAITED ? "the agent did not connect within the time "
                                     "the task may wait"
                                   : "not started by its deadline");
    ret->command.body_case = NODELINK__V1__COMMAND__BODY_TASK_EXPIRE;
    ret->command.task_expire = &ret->body.expire;
    ret->task_id = task->id;
    ret->what = silent ? "no report about a task" : "task waited too long";
    return true;
}

static uint64_t spared_until(const struct nl_housekeeper *hk, const struct due *due) {
    if (due->kind != AGENT_LOST && due->kind != AGENT_EXPIRED && due->kind != TASK_SILENT) {
        return 0;
    }
    uint64_t latest = later(due->first_at_ms, SPARED_MS_MAX);
    return hk->spare_until_ms < latest ? hk->spare_until_ms : latest;
}

// A paused agent is kept, and expires when it is resumed.
static bool is_kept(const struct due *due, const struct nl_state *state) {
    const struct nl_agent *agent =
        due->kind == AGENT_EXPIRED ? nl_state_agent(state, due->id) : NULL;
    return agent != NULL && agent->serial == due->serial && agent->epoch == due->epoch &&
           agent->paused != NULL;
}

bool nl_housekeeper_next(struct nl_housekeeper *hk, uint64_t now_ms, const struct nl_state *state,
                         struct nl_judgement *ret) {
    while (hk->count > 0 && hk->heap[0]->at_ms <= now_ms) {
        struct due *due = hk->heap[0];
        uint64_t until_ms = is_kept(due, state) ? now_ms + AGAIN_MS : spared_until(hk, due);
        if (until_ms > now_ms) {
            due->at_ms = until_ms;
            sift_down(hk, 0);
            continue;
        }
        ret->agent_id = ret->task_id = NULL;
        nodelink__v1__command__init(&ret->command);
        if (is_of_agent(due) ? judge_agent(due, state, ret) : judge_task(due, state, ret)) {
            due->at_ms = now_ms + AGAIN_MS;  // until the state shows it
            sift_down(hk, 0);
            return true;
        }
        drop(hk, due);
    }
    return false;
}

struct nl_retention nl_housekeeper_retention(const struct nl_settings *settings) {
    return (struct nl_retention){.time_ms = settings->retention_time_ms,
                                 .count = settings->retention_count,
                                 .specs_bytes_max = settings->specs_max,
                                 .failed_time_ms = settings->retention_failed_ms,
                                 .tails_bytes_max = settings->retention_output_size};
}

bool nl_housekeeper_prune(const struct nl_state *state, uint64_t wall_ms,
                          const struct nl_retention *keep, Nodelink__V1__TaskPrune *ret) {
    struct nl_state_counts counts;
    nl_state_counts(state, &counts);
    uint64_t before = wall_ms > keep->time_ms ? wall_ms - keep->time_ms : 0;
    bool trims = keep->specs_bytes_max > 0 && counts.specs_bytes > keep->specs_bytes_max &&
                 counts.specs_large > 0;
    bool tails = keep->tails_bytes_max > 0 && keep->tails_bytes_max != nl_state_tails_max(state);
    nodelink__v1__task_prune__init(ret);
    ret->finished_before_ms = before;
    ret->keep_max = keep->count;
    ret->specs_bytes_max = keep->specs_bytes_max;
    ret->tails_bytes_max = keep->tails_bytes_max;
    ret->limit = PRUNE_MAX;
    if (keep->failed_time_ms > keep->time_ms) {
        ret->failed_keep_max = keep->count / PART_OF_FAILED;
        // Never 0, which means that failures have no retention of their own.
        ret->failed_before_ms = wall_ms > keep->failed_time_ms ? wall_ms - keep->failed_time_ms : 1;
    }
    return trims || tails || nl_state_prunes_run(state, ret) != NULL ||
           nl_state_prunes(state, ret) != NULL || nl_state_prunes_failures(state, ret);
}
