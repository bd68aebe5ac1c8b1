#include "tools/copy/probe.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/tree/path.h"
#include "common/tree/survey.h"
#include "tools/copy/task.h"
#include "tools/core/interrupt.h"
#include "tools/core/verdict.h"
#include "tools/run/disconnected.h"
#include "tools/run/submit.h"
#include "tools/task/cancel.h"

enum {
    OUTPUT_MAX = 1 << 20,
    TICK_MS = 500,
    STRAGGLER_MS = 5000,
    STRAGGLER_FACTOR = 3,
    CANCEL_MS = 2000,
    ONE_BY_ONE_MAX = 8,
};

// The state of one agent's task. The task is submitted and followed, and it is cancelled if the
// probe stops first.
struct slot {
    struct session *session;
    bool busy, refused;
    size_t index;
    uint64_t started_ms;
    char task_id[NL_TASK_ID_SIZE];
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__SubmitTaskRequest submit;
    Nodelink__V1__CancelTaskRequest cancel;
    struct nl_run_take_back back;
    struct nl_follow *follow;
    struct nl_buf output[NL_N_STREAMS];
};

struct session {
    const struct nl_cli *cli;
    uint64_t reported_waits;  // a bit for each kind, so that many hosts cause only one line
    const struct nl_copy_probe *probe;
    struct nl_client *client;
    struct nl_copy_task task;
    struct slot *slots;
    size_t n_slots, width, n_busy, next;
    uint64_t deadline_ms, slowest_ms;
    bool stopped;
    int rv;
};

static void stop_probe(struct session *s, int rv) {
    if (s->stopped) {
        return;
    }
    s->stopped = true;
    s->rv = rv;
    for (size_t i = 0; i < s->n_slots; i++) {
        if (s->slots[i].follow != NULL) {
            nl_follow_stop(s->slots[i].follow);
        }
    }
}

static void release_slot(struct slot *slot) {
    nl_buf_close(&slot->output[NL_STDOUT]);
    nl_buf_close(&slot->output[NL_STDERR]);
    slot->busy = false;
    slot->session->n_busy--;
}

static void deliver_result(struct slot *slot, const char *reason, bool succeeded) {
    struct session *s = slot->session;
    struct nl_buf *out = &slot->output[NL_STDOUT], *err = &slot->output[NL_STDERR];
    uint64_t now = nl_clock_mono_ms();
    const char *errors = nl_buf_append(err, "", 1) == NL_OK ? (const char *)err->data : "";
    const struct nl_copy_probe_result result = {
        .index = slot->index,
        .reason = reason,
        .succeeded = succeeded,
        .refused = slot->refused,
        .bytes = out,
        .output = json_loadb((const char *)out->data, out->len, JSON_DISABLE_EOF_CHECK, NULL),
        .errors = errors};
    s->slowest_ms = now - slot->started_ms > s->slowest_ms ? now - slot->started_ms : s->slowest_ms;
    s->deadline_ms = now + STRAGGLER_MS + STRAGGLER_FACTOR * s->slowest_ms;
    if (!s->stopped && !s->probe->on_result(s->probe->user, &result)) {
        stop_probe(s, NL_OK);
    }
    json_decref(result.output);
    release_slot(slot);
}

// ---- one task --------------------------------------------------------------

static void on_cancelled(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    (void)error;  // a failed cancel is harmless: the task writes nothing and ends by itself
    nl_rpc_message_free(reply);
    release_slot(user);
}

static void cancel_task(struct slot *slot) {
    struct nl_client_call call =
        nl_cancel_call(&slot->cancel, slot->task_id, "its result is no longer needed");
    call.timeout_ms = CANCEL_MS;
    if (nl_client_start(slot->session->client, &call, on_cancelled, slot) != NL_OK) {
        release_slot(slot);
    }
}

static void on_output(void *user, enum nl_stream stream, const uint8_t *data, size_t len) {
    struct nl_buf *to = &((struct slot *)user)->output[stream];
    nl_buf_append(to, data, len < OUTPUT_MAX - to->len ? len : OUTPUT_MAX - to->len);
}

// Replaces missing output with a line break, so that the incomplete answer does not parse as JSON.
static void on_gap(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason) {
    (void)from;
    (void)to;
    (void)reason;
    on_output(user, stream, (const uint8_t *)"\n", 1);
}

static void on_end(void *user, const struct nl_client_error *error,
                   const Nodelink__V1__Task *task) {
    struct slot *slot = user;
    slot->follow = NULL;
    if (error != NULL && slot->session->stopped) {
        cancel_task(slot);
    } else if (error != NULL || task == NULL) {
        deliver_result(slot, error != NULL ? error->text : "the task was not found", false);
    } else {
        bool exited = task->has_result && task->result != NULL &&
                      task->result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED;
        const char *reason = task->reason[0] != '\0' ? task->reason : "the task did not finish";
        slot->refused = !exited && nl_verdict_of_task(task, false).exit_code == NL_EXIT_CLUSTER;
        deliver_result(slot, exited ? NULL : reason,
                       task->state == NODELINK__V1__TASK_STATE__TASK_COMPLETED);
    }
}

static void on_wait(void *user, Nodelink__V1__WaitKind kind, const char *line) {
    struct session *s = ((struct slot *)user)->session;
    uint64_t bit = (uint64_t)1 << ((unsigned)kind % 64);
    if ((s->reported_waits & bit) == 0 && nl_output_is_text(s->cli)) {
        nl_output_notice(s->cli, "%s", line);
    }
    s->reported_waits |= bit;
}

static void follow_task(void *user, const struct nl_client_error *error) {
    static const struct nl_follow_events events = {
        .on_wait = on_wait, .on_output = on_output, .on_gap = on_gap, .on_end = on_end};
    struct slot *slot = user;
    struct session *s = slot->session;
    const struct nl_follow_options options = {.task_id = slot->task_id,
                                              .output = true,
                                              .submitted = true,
                                              .attempt = 1,
                                              .patience_ms = s->probe->copy->options->patience_ms};
    if (error != NULL) {
        slot->refused = nl_verdict_of_submit(error).exit_code == NL_EXIT_CLUSTER;
        deliver_result(slot, error->text, false);
    } else if (s->stopped) {
        cancel_task(slot);
    } else if (nl_follow_start(s->client, &options, &events, slot, &slot->follow) != NL_OK) {
        deliver_result(slot, "out of memory", false);
    }
}

static void on_submitted(void *user, const struct nl_client_error *error,
                         ProtobufCMessage *message) {
    struct slot *slot = user;
    const Nodelink__V1__SubmitTaskReply *reply = (const Nodelink__V1__SubmitTaskReply *)message;
    if (error == NULL && slot->spec.wait_for_agent_ms == 0 &&
        reply->state == NODELINK__V1__TASK_STATE__TASK_PENDING) {
        slot->back = (struct nl_run_take_back){.task_id = slot->task_id,
                                               .agent = slot->spec.agent_id,
                                               .allow_paused = slot->spec.allow_paused,
                                               .done = follow_task,
                                               .user = slot};
        nl_run_take_back(slot->session->client, &slot->back);
    } else {
        follow_task(slot, error);
    }
    nl_rpc_message_free(message);
}

static void submit_next_task(struct session *s, struct slot *slot) {
    *slot = (struct slot){.session = s,
                          .busy = true,
                          .index = s->next++,
                          .started_ms = nl_clock_mono_ms(),
                          .spec = s->task.spec,
                          .submit = NODELINK__V1__SUBMIT_TASK_REQUEST__INIT};
    s->n_busy++;
    nl_random_id(slot->task_id);
    slot->spec.agent_id = s->probe->agents->ids[slot->index];
    slot->submit.task_id = slot->task_id;
    slot->submit.spec = &slot->spec;
    if (nl_run_submit(s->client, &slot->submit, s->probe->copy->options->patience_ms, on_submitted,
                      slot) != NL_OK) {
        deliver_result(slot, "out of memory", false);
    }
}

// ---- all tasks -------------------------------------------------------------

static bool has_more_agents(const struct session *s) {
    return !s->stopped && s->next < s->probe->agents->n;
}

static void on_tick(uv_timer_t *timer) {
    struct session *s = timer->data;
    s->width += s->width < s->n_slots && s->width < ONE_BY_ONE_MAX ? 1 : 0;
    if (s->probe->first_result_ms > 0 && nl_clock_mono_ms() > s->deadline_ms) {
        stop_probe(s, NL_ETIMEOUT);
    }
}

static void on_interrupt(void *user, unsigned count) {
    struct session *s = user;
    (void)count;
    stop_probe(s, NL_ECANCELED);
    s->rv = NL_ECANCELED;
}

static void run_probe_loop(struct session *s) {
    uv_loop_t *loop = nl_client_loop(s->client);
    uv_timer_t timer = {0};
    bool watching = nl_interrupt_watch(loop, on_interrupt, s) == NL_OK;
    uv_timer_init(loop, &timer);
    timer.data = s;
    uv_timer_start(&timer, on_tick, TICK_MS, TICK_MS);
    while (has_more_agents(s) || s->n_busy > 0) {
        for (size_t i = 0; i < s->width && has_more_agents(s); i++) {
            if (!s->slots[i].busy) {
                submit_next_task(s, &s->slots[i]);
            }
        }
        uv_run(loop, UV_RUN_ONCE);
    }
    uv_close((uv_handle_t *)&timer, NULL);
    if (watching) {
        nl_interrupt_close();
    }
    uv_run(loop, UV_RUN_NOWAIT);
}

int nl_copy_probe(struct nl_cli *cli, const struct nl_copy_probe *probe) {
    struct session s = {.cli = cli,
                        .probe = probe,
                        .n_slots = probe->copy->options->parallel,
                        .deadline_ms = nl_clock_mono_ms() + probe->first_result_ms};
    s.width = probe->one_by_one ? 1 : s.n_slots;
    s.slots = calloc(s.n_slots, sizeof *s.slots);
    if (nl_copy_task_init_probe(&s.task, probe->copy) == NL_OK && s.slots != NULL) {
        s.client = nl_cli_client(cli);
    }
    if (s.client != NULL) {
        const char *flags[2];
        size_t n = 0;
        if (probe->copy->put) {
            flags[n++] = "--dry-run";
        }
        if (probe->survey) {
            flags[n++] = NL_TREE_FLAG_SURVEY;
        }
        nl_copy_task_add_flags(&s.task, flags, n);
        s.task.spec.upload = (char *)(uintptr_t)probe->upload;
        if (probe->first_result_ms > 0) {
            s.task.spec.wait_for_agent_ms = 0;
        }
        run_probe_loop(&s);
        nl_client_free(s.client);
    }
    if (s.rv == NL_ECANCELED) {
        fputs("nodelink: cancelled; nothing was done\n", stderr);
    }
    nl_copy_task_close(&s.task);
    free(s.slots);
    return s.client != NULL ? s.rv : NL_ENOMEM;
}
