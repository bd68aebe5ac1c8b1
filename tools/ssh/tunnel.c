#include "tools/ssh/tunnel.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/forward/mux.h"
#include "common/proto/messages.h"
#include "common/proto/streams.h"
#include "common/term/escape.h"
#include "tools/run/submit.h"
#include "tools/task/cancel.h"
#include "tools/terminal/typing.h"

// A tunnel is a task, and occupies a capacity slot. It therefore ends after IDLE_MS without
// connections, and the next connection starts a new one.
enum { CANCEL_MS = 10000, IDLE_MS = 3000 };

struct nl_tunnel {
    const struct nl_cli *cli;
    const struct nl_run_plan *plan;
    char id[NL_TASK_ID_SIZE];
    char *argv[2];
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__SubmitTaskRequest submit;
    Nodelink__V1__CancelTaskRequest cancel;
    struct nl_mux *mux;  // NULL after a stop
    struct nl_follow *follow;
    struct nl_typing *typing;
    enum nl_tunnel_state state;  // never NL_TUNNEL_FULL
    // These times keep advancing while this machine is suspended, because the agent's clock also
    // keeps running.
    uint64_t started_ms;
    uint64_t used_ms;  // when it opened, or last had a connection
    bool calling;      // the submit or the cancel is in progress
    bool running;      // the task may exist, and has neither ended nor been cancelled
    bool stopping, input_ended;
    char errors[256];  // the start of the task's standard error
};

void nl_tunnel_stop(struct nl_tunnel *t) {
    t->stopping = true;
    if (t->state == NL_TUNNEL_STARTING) {
        t->state = NL_TUNNEL_FAILED;
    } else if (t->state == NL_TUNNEL_OPEN) {
        t->state = NL_TUNNEL_RETIRED;
    }
}

static void print_forward_error(const struct nl_tunnel *t, const char *why) {
    char *text = nl_text_escaped(why);
    nl_cli_fail(t->cli, &(struct nl_failure){.code = "UNAVAILABLE"},
                "cannot forward to %s on %s: %s", t->argv[0], t->spec.agent_id,
                text != NULL ? text : "out of memory");
    free(text);
}

static void fail_tunnel(struct nl_tunnel *t, const char *why) {
    if (!t->stopping) {
        print_forward_error(t, why);
    }
    nl_tunnel_stop(t);
}

// ---- input -----------------------------------------------------------------

static void send_input(void *user, const uint8_t *data, size_t len) {
    struct nl_tunnel *t = user;
    t->input_ended |= len == 0;
    if (t->typing != NULL && !t->stopping &&
        nl_typing_say(t->typing, data, len, len == 0) != NL_OK) {
        fail_tunnel(t, "out of memory");
    }
}

static void on_connection_failed(void *user, int error) {
    print_forward_error(
        user, error == NL_MUX_UNKNOWN_HOST ? "the host name was not found" : strerror(error));
}

static void on_input_room(void *user) {
    (void)user;  // Nothing to do here: the next nl_tunnel_step resumes reading from the sockets.
}

static void on_input_closed(void *user, const char *why) {
    if (why != NULL) {
        fail_tunnel(user, why);
    }
}

// Retires the tunnel when its agent disconnects. New connections then get a new task, which waits
// for the agent only for a limited time.
static void on_agent_disconnected(void *user, bool away) {
    struct nl_tunnel *t = user;
    if (away && t->state == NL_TUNNEL_OPEN) {
        t->state = NL_TUNNEL_RETIRED;
    }
}

// Opens the task's input stream. Call it only after the task has started, because the input of a
// rejected task would be rejected too.
static void open_input(struct nl_tunnel *t) {
    static const struct nl_typing_events events = {
        .on_room = on_input_room, .on_closed = on_input_closed, .on_away = on_agent_disconnected};
    const struct nl_typing_options options = {.task_id = t->id, .who = "nodelink forward"};
    if (t->state != NL_TUNNEL_STARTING) {
        return;
    }
    t->state = NL_TUNNEL_OPEN;
    t->used_ms = nl_clock_boot_ms();
    if (nl_typing_start(t->plan->client, &options, &events, t, &t->typing) != NL_OK) {
        fail_tunnel(t, "out of memory");
    }
}

// ---- the task --------------------------------------------------------------

static void on_wait(void *user, Nodelink__V1__WaitKind kind, const char *line) {
    const struct nl_tunnel *t = user;
    (void)kind;
    nl_output_notice(t->cli, "cannot forward to %s yet: %s", t->argv[0], line);
}

static void on_output(void *user, enum nl_stream stream, const uint8_t *data, size_t len) {
    struct nl_tunnel *t = user;
    if (stream == NL_STDERR) {
        size_t at = strlen(t->errors);
        memcpy(t->errors + at, data, MIN(len, sizeof t->errors - 1 - at));
    } else if (t->stopping || !nl_mux_receive(t->mux, data, len)) {
        fail_tunnel(t, "the agent sent invalid data");
    } else if (nl_mux_capacity(t->mux) > 0) {
        open_input(t);
    }
}

static void on_gap(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason) {
    char range[NL_GAP_TEXT], text[400];
    if (stream == NL_STDOUT) {
        snprintf(text, sizeof text, "%s (%s)", nl_follow_gap_text(range, from, to, reason), reason);
        fail_tunnel(user, text);
    }
}

static void on_end(void *user, const struct nl_client_error *error,
                   const Nodelink__V1__Task *task) {
    struct nl_tunnel *t = user;
    t->follow = NULL;
    if (error != NULL || task == NULL) {
        fail_tunnel(t, error != NULL ? error->text : "the node did not report the task");
        return;
    }
    t->running = false;
    if (task->state == NODELINK__V1__TASK_STATE__TASK_COMPLETED && t->input_ended) {
        return;
    }
    char text[600];
    t->errors[strcspn(t->errors, "\n")] = '\0';
    snprintf(text, sizeof text, "task %s ended: %s", t->id,
             t->errors[0] != '\0' ? t->errors : task->reason);
    fail_tunnel(t, text);
}

static void on_submitted(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    static const struct nl_follow_events events = {
        .on_wait = on_wait, .on_output = on_output, .on_gap = on_gap, .on_end = on_end};
    struct nl_tunnel *t = user;
    const struct nl_follow_options options = {.task_id = t->id,
                                              .output = true,
                                              .submitted = true,
                                              .attempt = 1,
                                              .patience_ms = t->plan->options->patience_ms};
    nl_rpc_message_free(reply);
    t->calling = false;
    t->running = error == NULL || error->outcome == NL_CLIENT_UNKNOWN;
    if (error != NULL) {
        fail_tunnel(t, error->text);
    } else if (nl_follow_start(t->plan->client, &options, &events, t, &t->follow) != NL_OK) {
        fail_tunnel(t, "out of memory");
    }
}

// A failed cancel is ignored, because the agent ends a task that has had no client for long enough.
static void on_cancelled(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct nl_tunnel *t = user;
    (void)error;
    nl_rpc_message_free(reply);
    t->calling = false;
}

static void cancel_task(struct nl_tunnel *t) {
    struct nl_client_call call = nl_cancel_call(&t->cancel, t->id, "the client stopped forwarding");
    call.timeout_ms = CANCEL_MS;
    t->running = false;
    t->calling = nl_client_start(t->plan->client, &call, on_cancelled, t) == NL_OK;
    if (t->follow != NULL) {
        nl_follow_stop(t->follow);
    }
}

static void retire_if_idle(struct nl_tunnel *t) {
    if (nl_mux_count(t->mux) > 0) {
        t->used_ms = nl_clock_boot_ms();
    } else if (t->state == NL_TUNNEL_OPEN && nl_clock_boot_ms() - t->used_ms >= IDLE_MS) {
        t->state = NL_TUNNEL_RETIRED;
    }
}

bool nl_tunnel_step(struct nl_tunnel *t) {
    if (!t->stopping) {
        retire_if_idle(t);
        nl_mux_pause(t->mux, t->typing == NULL || !nl_typing_has_room(t->typing));
        nl_mux_flush(t->mux);
        if (!t->input_ended && nl_mux_count(t->mux) == 0 &&
            nl_tunnel_state(t) == NL_TUNNEL_RETIRED) {
            send_input(t, NULL, 0);
        }
    }
    if (t->stopping) {
        nl_mux_free(t->mux);
        t->mux = NULL;
    }
    if (t->stopping && t->running) {
        cancel_task(t);
    }
    return t->calling || t->follow != NULL || nl_tunnel_connections(t) > 0;
}

struct nl_tunnel *nl_tunnel_start(const struct nl_cli *cli, const struct nl_run_plan *plan,
                                  const char *target) {
    static const struct nl_mux_events events = {.send = send_input,
                                                .on_failed = on_connection_failed};
    struct nl_tunnel *t = malloc(sizeof *t);
    struct nl_mux *mux =
        t != NULL ? nl_mux_new(nl_client_loop(plan->client), NL_MUX_CLIENT, &events, t) : NULL;
    if (mux == NULL) {
        free(t);
        return NULL;
    }
    *t =
        (struct nl_tunnel){.cli = cli,
                           .plan = plan,
                           .argv = {nl_message_text(target), nl_message_text(NL_FORWARD_MULTIPLEX)},
                           .spec = plan->spec,
                           .submit = NODELINK__V1__SUBMIT_TASK_REQUEST__INIT,
                           .mux = mux,
                           .started_ms = nl_clock_boot_ms()};
    t->spec.argv = t->argv;
    t->spec.n_argv = 2;
    t->submit.task_id = nl_message_text(nl_run_task_id(plan->options, t->spec.agent_id, t->id));
    t->submit.spec = &t->spec;
    nl_mux_pause(mux, true);
    t->calling = nl_run_submit(plan->client, &t->submit, plan->options->patience_ms, on_submitted,
                               t) == NL_OK;
    if (!t->calling) {
        fail_tunnel(t, "out of memory");
    }
    return t;
}

enum nl_tunnel_state nl_tunnel_state(const struct nl_tunnel *t) {
    if (t->state != NL_TUNNEL_OPEN) {
        return t->state;
    }
    if (nl_clock_boot_ms() - t->started_ms >= NL_MUX_ADMIT_MS) {
        return NL_TUNNEL_RETIRED;
    }
    return nl_mux_count(t->mux) < nl_mux_capacity(t->mux) ? NL_TUNNEL_OPEN : NL_TUNNEL_FULL;
}

void nl_tunnel_add(struct nl_tunnel *t, int fd) {
    nl_mux_add(t->mux, fd);
}

size_t nl_tunnel_connections(const struct nl_tunnel *t) {
    return t->mux != NULL ? nl_mux_count(t->mux) : 0;
}

void nl_tunnel_free(struct nl_tunnel *t) {
    nl_typing_stop(t->typing);
    nl_mux_free(t->mux);
    free(t);
}
