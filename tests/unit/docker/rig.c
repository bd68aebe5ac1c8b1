#include "tests/unit/docker/rig.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

// ---- what the machine asks for ---------------------------------------------

static void forget(struct rig_request *q) {
    free(q->body);
    memset(q, 0, sizeof *q);
}

static void take_request(struct rig *r, struct dk_action *a) {
    struct rig_request *q = &r->asked[a->slot];
    const char *path = a->path, *end;
    forget(q);
    if (strncmp(path, "/v1.", 4) == 0 && (end = strchr(path + 1, '/')) != NULL) {
        snprintf(r->api, sizeof r->api, "%.*s", (int)(end - path), path);
        path = end;
    }
    snprintf(q->text, sizeof q->text, "%s %s", a->method, path);
    q->busy = true;
    q->sink = a->sink;
    q->from_start = a->from_start;
    q->since_last = a->since_last;
    q->until_last = a->until_last;
    q->both_ways = a->both_ways;
    snprintf(q->registry, sizeof q->registry, "%s", a->registry != NULL ? a->registry : "");
    q->body = a->body;
    a->body = NULL;
}

static void take_action(struct rig *r, struct dk_action *a) {
    switch (a->type) {
        case DK_DO_REQUEST:
            take_request(r, a);
            break;
        case DK_DO_ABORT:
            forget(&r->asked[a->slot]);
            break;
        case DK_DO_TIMER:
            r->timer_ms = r->now_ms + a->ms;
            break;
        case DK_DO_OUTPUT:
            assert_true(r->output_len + a->len < sizeof r->output);
            memcpy(r->output + r->output_len, a->data, a->len);
            r->output_len += a->len;
            break;
        case DK_DO_SIGNAL:
            r->n_signals++;
            r->sig = a->sig;
            r->pid = a->pid;
            memcpy(r->signalled, a->text, sizeof r->signalled);
            break;
        case DK_DO_FINISH:
            r->finished = true;
            break;
    }
}

static void step(struct rig *r, const struct dk_event *e) {
    struct dk_action a;
    dk_op_step(r->op, r->now_ms, e);
    while (dk_op_next(r->op, &a)) {
        if (r->finished) {
            fail_msg("action %d after the end", a.type);
        }
        take_action(r, &a);
        dk_action_close(&a);
    }
    if (r->finished && (r->asked[0].busy || r->asked[1].busy)) {
        fail_msg("a request is under way at the end");
    }
}

// ---- events ----------------------------------------------------------------

void rig_open(struct rig *r, const Nodelink__V1__DockerJob *job) {
    memset(r, 0, sizeof *r);
    r->now_ms = 1000;
    assert_int_equal(dk_op_new(job, &r->op), NL_OK);
    step(r, &(struct dk_event){.type = DK_EV_BEGIN});
}

void rig_close(struct rig *r) {
    forget(&r->asked[DK_CONTROL]);
    forget(&r->asked[DK_STREAM]);
    dk_op_free(r->op);
    r->op = NULL;
}

void rig_give(struct rig *r, enum dk_event_type type, enum dk_slot slot, int status,
              const char *text) {
    size_t len = text != NULL ? strlen(text) : 0;
    // Of exactly this size, so that a sanitizer sees a read beyond its end.
    uint8_t *data = malloc(len + 1);
    assert_non_null(data);
    uint8_t *exact = len > 0 ? realloc(data, len) : data;
    assert_non_null(exact);
    if (len > 0) {
        memcpy(exact, text, len);
    }
    struct dk_event e = {
        .type = type, .slot = slot, .status = status, .len = len, .wall_ms = r->wall_ms};
    e.data = len > 0 ? exact : NULL;
    e.text = type != DK_EV_BROKEN ? r->no_login : len > 0 ? text : "the connection was closed";
    e.log = r->asked[slot].sink >= DK_SINK_COUNT ? r->log : DK_LOG_WHOLE;
    if (type == DK_EV_REPLY || type == DK_EV_BROKEN) {
        forget(&r->asked[slot]);
    }
    if (type == DK_EV_OPEN) {
        r->asked[slot].opened = true;
    }
    step(r, &e);
    free(exact);
}

void rig_fire(struct rig *r) {
    if (r->timer_ms == 0) {
        fail_msg("no timer is set");
    }
    r->now_ms = r->timer_ms > r->now_ms ? r->timer_ms : r->now_ms;
    r->timer_ms = 0;
    rig_give(r, DK_EV_TIMER, DK_CONTROL, 0, NULL);
}

void rig_resize(struct rig *r, uint16_t columns, uint16_t rows) {
    step(r, &(struct dk_event){.type = DK_EV_SIZE, .size = {columns, rows}});
}

// ---- conversations ---------------------------------------------------------

static enum dk_slot slot_of(const struct rig *r, size_t i, const char *asks) {
    for (int slot = 0; slot < DK_N_SLOTS; slot++) {
        const struct rig_request *q = &r->asked[slot];
        if (q->busy && strncmp(q->text, asks, strlen(asks)) == 0) {
            return (enum dk_slot)slot;
        }
    }
    fail_msg("turn %zu: '%s' was not asked, but '%s' and '%s'%s%s", i, asks, r->asked[0].text,
             r->asked[1].text, r->finished ? "; it ended: " : "",
             r->finished ? dk_op_report(r->op)->reason : "");
    return DK_CONTROL;
}

void rig_talk(struct rig *r, const struct turn *turns, size_t n) {
    for (size_t i = 0; i < n && turns[i].gets != 0; i++) {
        const struct turn *t = &turns[i];
        if (t->gets == TIMER) {
            rig_fire(r);
        } else if (t->gets == CANCEL) {
            rig_give(r, DK_EV_CANCEL, DK_CONTROL, 0, NULL);
        } else {
            enum dk_event_type type = t->gets == OPEN    ? DK_EV_OPEN
                                      : t->gets == LINE  ? DK_EV_LINE
                                      : t->gets == BREAK ? DK_EV_BROKEN
                                                         : DK_EV_REPLY;
            rig_give(r, type, slot_of(r, i, t->asks), t->gets, t->text);
        }
    }
}

void rig_ends(struct rig *r, struct ending ending) {
    if (!r->finished) {
        fail_msg("it has not ended, and asks '%s' and '%s'", r->asked[0].text, r->asked[1].text);
    }
    const Nodelink__V1__DockerReport *report = dk_op_report(r->op);
    bool reason = ending.reason == NULL ? report->reason[0] == '\0'
                                        : strstr(report->reason, ending.reason) != NULL;
    if (report->kind != ending.kind || report->exit_code != ending.exit_code || !reason) {
        fail_msg("ended as %d, exit code %d, '%s'", report->kind, report->exit_code,
                 report->reason);
    }
}

void rig_tests(struct CMUnitTest *tests, const struct talk *talks, size_t n,
               CMUnitTestFunction test, CMFixtureFunction tear_down) {
    for (size_t i = 0; i < n; i++) {
        tests[i] = (struct CMUnitTest){.name = talks[i].name,
                                       .test_func = test,
                                       .teardown_func = tear_down,
                                       .initial_state = (void *)(uintptr_t)&talks[i]};
    }
}

// ---- jobs ------------------------------------------------------------------

Nodelink__V1__DockerJob rig_job(Nodelink__V1__DockerOperation *operation) {
    Nodelink__V1__DockerJob job = NODELINK__V1__DOCKER_JOB__INIT;
    job.operation = operation;
    job.task_id = (char *)"t1";
    job.attempt = 2;
    job.journal_id = (char *)"j1";
    job.socket = (char *)"/run/docker.sock";
    job.grace_ms = 5000;
    job.engine_wait_ms = 60000;
    return job;
}

Nodelink__V1__DockerOperation rig_operation(Nodelink__V1__DockerOperation__OperationCase which,
                                            void *inner) {
    Nodelink__V1__DockerOperation operation = NODELINK__V1__DOCKER_OPERATION__INIT;
    operation.operation_case = which;
    operation.run = inner;  // a member of the union, as the others
    return operation;
}
