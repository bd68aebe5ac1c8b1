#include "tools/drill/canary.h"

#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "tools/core/format.h"
#include "tools/core/interrupt.h"

enum {
    UNDER_WAY_MAX = 256,
    SUBMIT_MS = 60000,
    READ_MS = 10000,
    WAIT_FOR_AGENT_MS = 120000,
    AGAIN_MS = 200,
    SILENT_MS = 5000,  // the evaluation waits at least this long for an answer
    ID_SIZE = 64,
    TEXT_SIZE = 56,
    ARGS = 6,
};

struct bird {
    bool acknowledged;
    bool ended;
    bool unchecked;
    uint8_t starts;  // as the commands themselves say
    // On the client's monotonic clock; 0: it has not happened.
    uint64_t submitted_ms, acknowledged_ms, completed_ms;
};

struct submit {
    struct nl_canary *canary;
    size_t number;
    char id[ID_SIZE];
    char text[TEXT_SIZE];  // what it writes: the drill and its number
    char *argv[ARGS];
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__SubmitTaskRequest request;
};

// The call that reads a task. It may outlast the evaluation.
struct lookup {
    char id[ID_SIZE];
    Nodelink__V1__GetTaskRequest request;
    bool over, not_found;
    ProtobufCMessage *reply;  // owned; or NULL
};

struct nl_canary {
    struct nl_canary_plan plan;
    uv_timer_t timer;
    char run[27];        // random, in all ids of this drill
    struct bird *birds;  // owned
    size_t n, room;      // birds that flew; and their room
    size_t under_way;    // calls
    uint64_t acknowledged_ms, gap_ms;
    struct lookup lookup;
    uint64_t deadline_ms;  // of the evaluation
    uint64_t answered_ms;  // the cluster's last answer, or the start of the evaluation
    unsigned signals;      // received before the evaluation
    bool gave_up;
    bool closed;  // the last call frees the canary
};

struct nl_canary *nl_canary_new(const struct nl_canary_plan *plan) {
    struct nl_canary *c = calloc(1, sizeof *c);
    if (c == NULL) {
        return NULL;
    }
    c->plan = *plan;
    nl_random_id(c->run);
    uv_timer_init(nl_client_loop(plan->client), &c->timer);
    c->timer.data = c;
    return c;
}

static void free_if_unused(struct nl_canary *c) {
    if (c->closed && c->under_way == 0) {
        nl_rpc_message_free(c->lookup.reply);
        free(c->birds);
        free(c);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_canary *c = handle->data;
    c->closed = true;
    free_if_unused(c);
}

void nl_canary_free(struct nl_canary *c) {
    if (c != NULL) {
        uv_close((uv_handle_t *)&c->timer, on_timer_closed);
    }
}

static void id_of(const struct nl_canary *c, size_t number, char out[ID_SIZE]) {
    snprintf(out, ID_SIZE, "drill-%s-%zu", c->run, number);
}

// ---- submit ----------------------------------------------------------------

static void note_gap(struct nl_canary *c, uint64_t now_ms) {
    uint64_t gap = now_ms - c->acknowledged_ms;
    c->gap_ms = gap > c->gap_ms ? gap : c->gap_ms;
}

static void on_submitted(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct submit *s = user;
    struct nl_canary *c = s->canary;
    uint64_t now_ms = nl_clock_mono_ms();
    c->under_way--;
    if (error == NULL) {
        note_gap(c, now_ms);
        c->acknowledged_ms = c->answered_ms = now_ms;
        c->birds[s->number].acknowledged = true;
        c->birds[s->number].acknowledged_ms = now_ms;
    }
    nl_rpc_message_free(reply);
    free(s);
    free_if_unused(c);
}

static void fill(struct submit *s) {
    const struct nl_canary_plan *plan = &s->canary->plan;
    id_of(s->canary, s->number, s->id);
    snprintf(s->text, sizeof s->text, "%s %zu", s->canary->run, s->number);
    char *const fixed[ARGS] = {
        (char *)"/bin/sh", (char *)"-c", (char *)"[ -z \"$2\" ] || echo \"$1\" >> \"$2\"",
        (char *)"drill",   s->text,      (char *)(plan->evidence != NULL ? plan->evidence : "")};
    memcpy(s->argv, fixed, sizeof fixed);
    nodelink__v1__task_spec__init(&s->spec);
    s->spec.agent_id = (char *)plan->agents[s->number % plan->n_agents];
    s->spec.argv = s->argv;
    s->spec.n_argv = ARGS - (plan->evidence == NULL);  // strict mode refuses an empty argument
    s->spec.wait_for_agent_ms = WAIT_FOR_AGENT_MS;
    nodelink__v1__submit_task_request__init(&s->request);
    s->request.task_id = s->id;
    s->request.spec = &s->spec;
}

static bool make_room(struct nl_canary *c) {
    if (c->n < c->room) {
        return true;
    }
    size_t room = c->room == 0 ? 1024 : 2 * c->room;
    struct bird *birds = realloc(c->birds, room * sizeof *birds);
    if (birds == NULL) {
        return false;
    }
    memset(birds + c->room, 0, (room - c->room) * sizeof *birds);
    c->birds = birds;
    c->room = room;
    return true;
}

static void on_timer(uv_timer_t *timer) {
    struct nl_canary *c = timer->data;
    struct submit *s = c->under_way < UNDER_WAY_MAX && make_room(c) ? calloc(1, sizeof *s) : NULL;
    if (s == NULL) {
        return;
    }
    s->canary = c;
    s->number = c->n++;
    c->birds[s->number].submitted_ms = nl_clock_mono_ms();
    fill(s);
    struct nl_client_call call = {.method = "SubmitTask",
                                  .request = &s->request.base,
                                  .repeat = NL_CLIENT_IDEMPOTENT,
                                  .timeout_ms = SUBMIT_MS};
    nl_client_next(c->plan.client, nl_client_address(c->plan.client));  // each node in turn
    if (nl_client_start(c->plan.client, &call, on_submitted, s) == NL_OK) {
        c->under_way++;
    } else {
        free(s);
    }
}

int nl_canary_start(struct nl_canary *c) {
    nl_canary_mark(c);
    return uv_timer_start(&c->timer, on_timer, 0, c->plan.every_ms) == 0 ? NL_OK : NL_EIO;
}

void nl_canary_mark(struct nl_canary *c) {
    c->acknowledged_ms = nl_clock_mono_ms();
    c->gap_ms = 0;
}

uint64_t nl_canary_gap_ms(const struct nl_canary *c) {
    uint64_t gap = nl_clock_mono_ms() - c->acknowledged_ms;
    return gap > c->gap_ms ? gap : c->gap_ms;
}

// ---- judge -----------------------------------------------------------------

static void on_wake(uv_timer_t *timer) {
    (void)timer;  // It only makes keep_waiting check the time.
}

// Runs the loop once. Returns false if the evaluation must end.
static bool keep_waiting(struct nl_canary *c) {
    uint64_t now_ms = nl_clock_mono_ms();
    bool silent = now_ms - c->answered_ms >= SILENT_MS;
    c->gave_up = c->gave_up || nl_interrupt_count() > c->signals ||
                 (silent && (now_ms >= c->deadline_ms || c->signals > 0));
    if (!c->gave_up) {
        uv_run(nl_client_loop(c->plan.client), UV_RUN_ONCE);
    }
    return !c->gave_up;
}

static void on_looked_up(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct nl_canary *c = user;
    c->under_way--;
    c->lookup.over = true;
    c->lookup.reply = reply;
    c->lookup.not_found = error != NULL && error->code == NL_RPC_NOT_FOUND;
    if (error == NULL || c->lookup.not_found) {
        c->answered_ms = nl_clock_mono_ms();
    }
    free_if_unused(c);
}

// Reads a task into c->lookup. Returns false if the cluster did not answer.
static bool look_up(struct nl_canary *c, size_t number) {
    struct lookup *l = &c->lookup;
    nl_rpc_message_free(l->reply);
    *l = (struct lookup){.request = NODELINK__V1__GET_TASK_REQUEST__INIT};
    id_of(c, number, l->id);
    l->request.task_id = l->id;
    struct nl_client_call call = {
        .method = "GetTask", .request = &l->request.base, .timeout_ms = READ_MS};
    if (nl_client_start(c->plan.client, &call, on_looked_up, c) != NL_OK) {
        return false;
    }
    c->under_way++;
    while (!l->over && keep_waiting(c)) {
    }
    return l->reply != NULL || l->not_found;
}

static void note(struct nl_canary_report *report, uint64_t *count, const char *id,
                 const char *what) {
    (*count)++;
    if (report->example[0] == '\0') {
        snprintf(report->example, sizeof report->example, "task %s %s", id, what);
    }
}

// Tasks of an earlier drill may still come to run, and have the same numbers.
static void read_evidence(struct nl_canary *c) {
    FILE *file = c->plan.evidence != NULL ? fopen(c->plan.evidence, "re") : NULL;
    char run[sizeof c->run];
    size_t number;
    while (file != NULL && fscanf(file, "%26s %zu", run, &number) == 2) {
        bool ours = strcmp(run, c->run) == 0 && number < c->n;
        if (ours && c->birds[number].starts < UINT8_MAX) {
            c->birds[number].starts++;
        }
    }
    if (file != NULL) {
        fclose(file);
    }
}

// Returns how long the cluster waited for the result. Both times are from the cluster's clock, so
// the clocks of the client and the host do not matter.
static uint64_t time_to_result_ms(const Nodelink__V1__Task *task) {
    return task->reported_ms > task->created_ms ? task->reported_ms - task->created_ms : 0;
}

// Returns whether the task in c->lookup has ended, and reports a bad end.
static bool judge_end(struct nl_canary *c, size_t number, struct nl_canary_report *report) {
    const char *id = c->lookup.id;
    char what[160];
    if (c->lookup.not_found) {
        note(report, &report->lost, id, "was acknowledged but does not exist");
        c->birds[number].acknowledged = false;  // counted
        return true;
    }
    const Nodelink__V1__Task *task = ((const Nodelink__V1__GetTaskReply *)c->lookup.reply)->task;
    bool ended = nl_task_is_terminal(task->state);
    if (task->state == NODELINK__V1__TASK_STATE__TASK_COMPLETED) {
        c->birds[number].completed_ms = c->birds[number].acknowledged_ms + time_to_result_ms(task);
    } else if (ended) {
        nl_text_format(what, sizeof what, "did not complete: %.120s", task->reason);
        note(report, &report->wrong, id, what);
    }
    return ended;
}

// Waits for an acknowledged task to end. Returns false if the evaluation ends first.
static bool judge_task(struct nl_canary *c, size_t number, struct nl_canary_report *report) {
    while (!c->gave_up) {
        bool answered = look_up(c, number);
        if (answered && judge_end(c, number, report)) {
            c->birds[number].ended = true;
            return true;
        }
        uint64_t now_ms = nl_clock_mono_ms();
        if (answered && now_ms >= c->deadline_ms) {
            note(report, &report->lost, c->lookup.id, "was acknowledged and has not ended");
            return true;
        }
        while (nl_clock_mono_ms() < now_ms + AGAIN_MS && keep_waiting(c)) {
        }
    }
    return false;
}

static void explain_giving_up(const struct nl_canary *c, struct nl_canary_report *report) {
    char why[96] = "the drill was interrupted", silence[32];
    if (nl_interrupt_count() == c->signals) {
        nl_text_format(why, sizeof why, "the cluster did not answer for %s",
                       nl_format_age(silence, nl_clock_mono_ms() - c->answered_ms));
    }
    nl_text_format(report->example, sizeof report->example,
                   "%s, so %llu of %llu acknowledged tasks were not checked; see nodelink status",
                   why, (unsigned long long)report->unchecked,
                   (unsigned long long)report->acknowledged);
}

static void judge_starts(struct nl_canary *c, struct nl_canary_report *report) {
    char id[ID_SIZE];
    read_evidence(c);
    for (size_t i = 0; i < c->n; i++) {
        const struct bird *bird = &c->birds[i];
        id_of(c, i, id);
        if (bird->starts > 1) {
            note(report, &report->twice, id, "ran more than once");
        } else if (bird->acknowledged && bird->ended && bird->starts == 0) {
            note(report, &report->lost, id, "was acknowledged and left no trace");
        }
    }
}

// A later task that completes also ends a gap, so one submission that waits at a silent node does
// not count against a host that runs other commands.
static void judge_host(const struct nl_canary *c, size_t agent, struct nl_canary_report *report) {
    uint64_t usable_ms = nl_clock_mono_ms();
    for (size_t i = c->n; i-- > 0;) {
        const struct bird *bird = &c->birds[i];
        if (i % c->plan.n_agents != agent || bird->unchecked) {
            continue;
        }
        if (bird->completed_ms != 0 && bird->completed_ms < usable_ms) {
            usable_ms = bird->completed_ms;
        }
        if (usable_ms - bird->submitted_ms >= report->host_gap_ms) {
            report->host_gap_ms = usable_ms - bird->submitted_ms;
            report->host = c->plan.agents[agent];
        }
    }
}

void nl_canary_judge(struct nl_canary *c, uint64_t timeout_ms, unsigned signals,
                     struct nl_canary_report *ret) {
    *ret = (struct nl_canary_report){0};
    c->answered_ms = nl_clock_mono_ms();
    c->deadline_ms = c->answered_ms + timeout_ms;
    c->signals = signals;
    uv_timer_start(&c->timer, on_wake, AGAIN_MS, AGAIN_MS);  // replaces the submissions
    while (c->under_way > 0 && keep_waiting(c)) {
    }
    for (size_t i = 0; i < c->n; i++) {
        struct bird *bird = &c->birds[i];
        ret->acknowledged += bird->acknowledged;
        bird->unchecked = bird->acknowledged && !judge_task(c, i, ret);
        ret->unchecked += bird->unchecked;
    }
    uv_timer_stop(&c->timer);
    if (c->gave_up && ret->example[0] == '\0') {
        explain_giving_up(c, ret);
    }
    if (c->plan.evidence != NULL) {
        judge_starts(c, ret);
    }
    for (size_t agent = 0; agent < c->plan.n_agents; agent++) {
        judge_host(c, agent, ret);
    }
}
