#include "server/notify/notifier.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/notify.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "server/base/web_url.h"
#include "server/notify/disk_alarm.h"
#include "server/notify/job.h"
#include "server/notify/post.h"

#define KIND(name) NODELINK__V1__NOTIFY_TARGET__KIND__##name
#define STEP(name) NODELINK__V1__NOTIFY_ATTEMPT__STEP__##name

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__NotifyTargetRecord Target;

enum {
    IDLE_TICK_MS = 100,
    BUSY_TICK_MS = 20,
    SLACK_INTERVAL_MS = 1000,  // Slack accepts one message a second
    LINES = 20,
    LINK_SIZE = 512,
    LINES_PERIOD_MS = 1000,
};

// The phase of a delivery attempt. If a Raft proposal fails, the attempt is discarded, and the
// replicated state shows what remains to be done.
enum phase {
    FREE,
    STARTING,  // the start of the attempt was proposed to the Raft log
    STARTED,   // the HTTP request or the job's task is in progress
    ENDING,    // the result was proposed to the Raft log
};

struct attempt {
    enum phase phase;
    char target[NL_STATE_ACCESS_NAME_MAX + 1], key[NL_STATE_ID_MAX + 1], id[NL_STATE_ID_MAX + 1];
    uint32_t number;  // value of Notification.attempts after the start
    struct nl_download *request;
    struct nl_attempt_result result;  // `step` is 0 until there is a result
};

struct nl_notifier {
    struct nl_server *server;
    struct nl_notify_key key;
    uv_timer_t timer;
    bool leads;
    struct attempt attempts[NL_NOTIFY_TARGETS_MAX];
    struct nl_disk_alarm disk_alarm;
};

static void reset_attempt(struct attempt *attempt) {
    nl_download_free(attempt->request);
    *attempt = (struct attempt){0};
}

static void on_proposed(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    struct attempt *attempt = user;
    (void)index;
    (void)term;
    if (attempt->phase == STARTING && result == NL_OK && outcome.code == NL_OUTCOME_OK) {
        attempt->phase = STARTED;
    } else {
        reset_attempt(attempt);
    }
}

static void propose_attempt_step(struct nl_notifier *notifier, struct attempt *attempt,
                                 enum phase phase, Nodelink__V1__NotifyAttempt *m) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m->key = attempt->key;
    m->id = attempt->id;
    command.body_case = NODELINK__V1__COMMAND__BODY_NOTIFY_ATTEMPT;
    command.notify_attempt = m;
    attempt->phase = phase;
    if (nl_cluster_propose(notifier->server->cluster, &command, 0, on_proposed, attempt) != NL_OK) {
        reset_attempt(attempt);
    }
}

// ---- the start of an attempt -------------------------------------------------

static const Notification *next_due_notification(const struct nl_state *state, const Target *target,
                                                 uint64_t now_ms) {
    const Notification *n = nl_state_notify_next(state, target->name, NL_NOTIFY_TESTS, NULL);
    bool backs_off =
        now_ms < target->retry_ms && target->retry_ms - now_ms <= NL_NOTIFY_WAIT_MAX_MS;
    if (n != NULL || (target->held && !target->hold_reported) || backs_off) {
        return n;
    }
    do {
        n = nl_state_notify_next(state, target->name, NL_NOTIFY_QUEUE, n);
    } while (n != NULL && (nl_notification_collects(n, now_ms) ||
                           (target->held && !nl_notification_passes_hold(target, n))));
    return n;
}

// Builds the task for a target that runs a saved job. If the job cannot start, the failure still
// counts as a delivery attempt, so that its reason is recorded.
static void prepare_job_task(struct nl_notifier *notifier, struct attempt *attempt,
                             const Target *target, const Notification *n,
                             Nodelink__V1__TaskSubmit *task) {
    static_assert(sizeof attempt->result.error >= NL_NOTIFY_JOB_WHY, "it takes the reason");
    int rv = nl_notify_job_task(nl_cluster_state(notifier->server->cluster), target->target, n,
                                notifier->server->settings->cluster_name, &task->spec,
                                attempt->result.error);
    if (rv == NL_ENOMEM) {
        snprintf(attempt->result.error, sizeof attempt->result.error,
                 "the leader is out of memory");
    }
    if (rv != NL_OK) {
        attempt->result.step = STEP(UNAVAILABLE);
    }
}

// Writes the URL of the web UI page for this event, or "" if there is none.
static void make_web_ui_link(const struct nl_server *server, const Notification *n,
                             char out[LINK_SIZE]) {
    char base[NL_WEB_URL_SIZE];
    nl_web_url(server, base);
    out[0] = '\0';
    if (base[0] == '\0' || (n->run[0] == '\0' && n->schedule[0] == '\0')) {
        return;
    }
    if (n->n_others > 0) {
        snprintf(out, LINK_SIZE, "%s/", base);
    } else if (n->run[0] != '\0') {
        snprintf(out, LINK_SIZE, "%s/#/runs/%s", base, n->run);
    } else {
        snprintf(out, LINK_SIZE, "%s/#/schedule/%s", base, n->schedule);
    }
    nl_text_utf8_mend(out);
}

static void start_attempt(struct nl_notifier *notifier, struct attempt *attempt,
                          const Target *target, const Notification *n) {
    Nodelink__V1__NotifyAttempt m = NODELINK__V1__NOTIFY_ATTEMPT__INIT;
    Nodelink__V1__TaskSubmit task = NODELINK__V1__TASK_SUBMIT__INIT;
    char task_id[40] = "notify-";
    snprintf(attempt->target, sizeof attempt->target, "%s", target->name);
    snprintf(attempt->key, sizeof attempt->key, "%s", n->key);
    snprintf(attempt->id, sizeof attempt->id, "%s", n->id);
    attempt->number = n->attempts;
    if (n->sending && n->task[0] != '\0') {
        attempt->phase = STARTED;  // An earlier leader started the task, so do not start it again.
        return;
    }
    (void)NL_FAILPOINT("notify.before_start");
    char link[LINK_SIZE];
    Notification linked = *n;
    make_web_ui_link(notifier->server, n, link);
    m.url = linked.url = n->attempts == 0 ? link : n->url;
    if (target->target->kind == KIND(JOB)) {
        nl_random_id(task_id + strlen(task_id));
        task.task_id = task_id;
        prepare_job_task(notifier, attempt, target, &linked, &task);
    }
    m.step = STEP(START);
    m.attempts = attempt->number++;
    m.task = task.spec != NULL ? &task : NULL;
    propose_attempt_step(notifier, attempt, STARTING, &m);
    if (task.spec != NULL) {
        protobuf_c_message_free_unpacked(&task.spec->base, NULL);
    }
}

// Returns an unused attempt slot. Returns NULL if the target has an attempt in progress, or if no
// slot is free.
static struct attempt *find_free_attempt_slot(struct nl_notifier *notifier, const char *target) {
    struct attempt *found = NULL;
    for (size_t i = 0; i < NL_NOTIFY_TARGETS_MAX; i++) {
        struct attempt *attempt = &notifier->attempts[i];
        if (attempt->phase != FREE && strcmp(attempt->target, target) == 0) {
            return NULL;
        }
        found = attempt->phase == FREE ? attempt : found;
    }
    return found;
}

static void start_due_attempts(struct nl_notifier *notifier, uint64_t now_ms) {
    const struct nl_state *state = nl_cluster_state(notifier->server->cluster);
    const Target *target = nl_state_target_next(state, NULL);
    for (; target != NULL; target = nl_state_target_next(state, target->name)) {
        struct attempt *attempt =
            target->pending > 0 ? find_free_attempt_slot(notifier, target->name) : NULL;
        const Notification *n =
            attempt != NULL ? next_due_notification(state, target, now_ms) : NULL;
        if (n != NULL) {
            start_attempt(notifier, attempt, target, n);
        }
    }
}

// ---- its end -----------------------------------------------------------------

static void check_task_result(const struct nl_state *state, const char *id,
                              struct nl_attempt_result *ret) {
    const struct nl_task *task = nl_state_task(state, id);
    if (task == NULL) {
        ret->step = STEP(UNAVAILABLE);
        snprintf(ret->error, sizeof ret->error,
                 "task %s was refused, or removed before its result was read", id);
    } else if (task->state == NL_TASK_COMPLETED) {
        ret->step = STEP(DELIVERED);
    } else if (nl_task_is_terminal(task->state)) {
        // A task that ended without a result never reached its agent, or its agent was lost. The
        // target then counts as unavailable, unless the task was cancelled.
        ret->step = task->state == NL_TASK_CANCELLED ? STEP(GONE)
                    : task->result != NULL           ? STEP(REJECTED)
                                                     : STEP(UNAVAILABLE);
        snprintf(ret->error, sizeof ret->error,
                 "the job's task ended as %s; see nodelink task show %s",
                 nl_task_state_name(task->state), id);
    }
}

static void finish_attempt(struct nl_notifier *notifier, struct attempt *attempt,
                           const Target *target) {
    static struct nl_log_limit limit;
    Nodelink__V1__NotifyAttempt m = NODELINK__V1__NOTIFY_ATTEMPT__INIT;
    m.step = attempt->result.step;
    m.attempts = attempt->number;
    if (m.step == STEP(DELIVERED)) {
        m.wait_ms = target->target->kind == KIND(SLACK) ? SLACK_INTERVAL_MS : 0;
    } else {
        uint64_t wait_ms = nl_notify_backoff_ms(attempt->number);
        m.wait_ms = wait_ms > attempt->result.wait_ms ? wait_ms : attempt->result.wait_ms;
        m.error = attempt->result.error;
        nl_log_limited(&limit, nl_clock_mono_ms(), LINES, LINES_PERIOD_MS, NL_LOG_WARN, "notify",
                       "a notification was not delivered", "target", target->name, "id",
                       attempt->id, "why", m.error, NULL);
    }
    (void)NL_FAILPOINT("notify.before_result");
    propose_attempt_step(notifier, attempt, ENDING, &m);
}

static void advance_attempt(struct nl_notifier *notifier, struct attempt *attempt,
                            uint64_t now_ms) {
    const struct nl_state *state = nl_cluster_state(notifier->server->cluster);
    const Notification *n = nl_state_notification(state, attempt->key);
    if (!notifier->leads || n == NULL || strcmp(n->id, attempt->id) != 0 ||
        n->attempts != attempt->number) {
        reset_attempt(attempt);
        return;
    }
    const Target *target = nl_state_target(state, n->target);
    if (n->task[0] != '\0') {
        check_task_result(state, n->task, &attempt->result);
    } else if (attempt->request != NULL && nl_download_is_over(attempt->request)) {
        nl_notify_post_result(attempt->request, target->target->kind == KIND(SLACK),
                              &attempt->result);
    } else if (attempt->request == NULL && attempt->result.step == STEP(STEP_UNSPECIFIED)) {
        struct nl_attempt_result failure;
        (void)NL_FAILPOINT("notify.before_send");
        attempt->request = nl_notify_post(
            &notifier->key, target, n, notifier->server->settings->cluster_name, now_ms, &failure);
        attempt->result = attempt->request == NULL ? failure : attempt->result;
    }
    if (attempt->result.step != STEP(STEP_UNSPECIFIED)) {
        finish_attempt(notifier, attempt, target);
    }
}

// ---- setup and cleanup -------------------------------------------------------

static void drop_deliveries(struct nl_notifier *notifier) {
    nl_disk_alarm_stop(&notifier->disk_alarm);
    for (size_t i = 0; i < NL_NOTIFY_TARGETS_MAX; i++) {
        if (notifier->attempts[i].phase == STARTED) {
            reset_attempt(&notifier->attempts[i]);
        }
    }
}

static void on_timer(uv_timer_t *timer) {
    struct nl_notifier *notifier = timer->data;
    // An abandoned node sees the nodes and agents of its successor as down, so its alerts are
    // false.
    if (notifier->server->incarnation.replaced != NULL) {
        drop_deliveries(notifier);
        uv_timer_start(timer, on_timer, IDLE_TICK_MS, 0);
        return;
    }
    uint64_t now_ms = nl_cluster_wall_ms(notifier->server->cluster);
    bool busy = false;
    if (now_ms != 0) {
        nl_disk_alarm_tick(&notifier->disk_alarm, notifier->server, &notifier->key);
    }
    if (notifier->leads && now_ms != 0 &&
        nl_state_is_supported(nl_cluster_state(notifier->server->cluster))) {
        start_due_attempts(notifier, now_ms);
    }
    for (size_t i = 0; i < NL_NOTIFY_TARGETS_MAX; i++) {
        busy = busy || notifier->attempts[i].phase != FREE;
        if (notifier->attempts[i].phase == STARTED && now_ms != 0) {
            advance_attempt(notifier, &notifier->attempts[i], now_ms);
        }
    }
    uv_timer_start(timer, on_timer, busy ? BUSY_TICK_MS : IDLE_TICK_MS, 0);
}

struct nl_notifier *nl_notifier_new(struct nl_server *server, const char *cluster_secret) {
    struct nl_notifier *notifier = calloc(1, sizeof *notifier);
    if (notifier != NULL) {
        notifier->server = server;
        nl_notify_key_derive(cluster_secret, &notifier->key);
        uv_timer_init(server->loop, &notifier->timer);
        notifier->timer.data = notifier;
    }
    return notifier;
}

void nl_notifier_start(struct nl_notifier *notifier) {
    uv_timer_start(&notifier->timer, on_timer, IDLE_TICK_MS, 0);
}

void nl_notifier_stop(struct nl_notifier *notifier) {
    if (notifier == NULL) {
        return;
    }
    uv_timer_stop(&notifier->timer);
    nl_disk_alarm_stop(&notifier->disk_alarm);
    for (size_t i = 0; i < NL_NOTIFY_TARGETS_MAX; i++) {
        reset_attempt(&notifier->attempts[i]);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_notifier *notifier = handle->data;
    explicit_bzero(&notifier->key, sizeof notifier->key);
    free(notifier);
}

void nl_notifier_close(struct nl_notifier *notifier) {
    if (notifier != NULL) {
        uv_close((uv_handle_t *)&notifier->timer, on_timer_closed);
    }
}

void nl_notifier_on_role(struct nl_notifier *notifier, enum nl_cluster_role role) {
    notifier->leads = role == NL_ROLE_LEADER;
}

const struct nl_notify_key *nl_notifier_key(const struct nl_notifier *notifier) {
    return &notifier->key;
}
