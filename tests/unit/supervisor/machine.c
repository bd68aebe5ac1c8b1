#include "tests/unit/supervisor/machine.h"

struct sup_limits limits(void) {
    return (struct sup_limits){.kill_grace_ms = 1000,
                               .drain_ms = 200,
                               .task_bytes_max = 100,
                               .total_bytes_max = 250,
                               .keep_ms = 5000,
                               .spent_ms = 50000,
                               .stuck_ms = 3000,
                               .tasks_max = 3};
}

void open_with(struct machine *m, const struct sup_limits *l) {
    memset(m, 0, sizeof *m);
    m->now = 1000;
    nl_buf_init(&m->said, 0);
    assert_int_equal(sup_core_new(l, &m->core), NL_OK);
}

int setup(void **state) {
    struct machine *m = malloc(sizeof *m);
    struct sup_limits l = limits();
    open_with(m, &l);
    *state = m;
    return 0;
}

int teardown(void **state) {
    struct machine *m = *state;
    sup_core_free(m->core);
    nl_buf_close(&m->said);
    free(m);
    return 0;
}

// Appends one action to the transcript, in a form such as "read(t.1 out 64)".
static void say(struct machine *m, const struct sup_action *a) {
    static const char *const streams[] = {"out", "err"};
    const char *name = sup_action_name(a->type);
    struct nl_buf *b = &m->said;
    nl_buf_printf(b, "%s%s", b->len > 0 ? " " : "", name);
    switch (a->type) {
        case SUP_DO_REFUSE:
            nl_buf_printf(b, "(%s.%u: %s)", a->id, a->attempt, a->text);
            break;
        case SUP_DO_SIGNAL:
            nl_buf_printf(b, "(%s %s)", a->task->key, a->arg == SIGKILL ? "KILL" : "TERM");
            break;
        case SUP_DO_READ:
            nl_buf_printf(b, "(%s %s %u)", a->task->key, streams[a->stream], (unsigned)a->arg);
            break;
        case SUP_DO_READ_LAST:
        case SUP_DO_PAUSE:
        case SUP_DO_RESUME:
        case SUP_DO_RETRY:
        case SUP_DO_CUT:
            nl_buf_printf(b, "(%s %s)", a->task->key, streams[a->stream]);
            break;
        case SUP_DO_DROP:
            nl_buf_printf(b, "(%s %u %u)", a->task->key, (unsigned)a->task->out[0].base,
                          (unsigned)a->task->out[1].base);
            break;
        case SUP_DO_CLEAN_DOCKER:
            nl_buf_printf(b, "(%s%s)", a->task->key, a->arg == 1 ? " remove" : "");
            break;
        case SUP_DO_EXIT:
            break;
        default:
            nl_buf_printf(b, "(%s)", a->task->key);
    }
    if (a->type == SUP_DO_FREE) {
        sup_core_free_task(m->core, a->task);
    }
}

void expect(struct machine *m, const struct sup_event *e, const char *want) {
    struct sup_action a;
    nl_buf_clear(&m->said);
    sup_core_step(m->core, m->now, WALL_MS + m->now, e);
    while (sup_core_next(m->core, &a)) {
        say(m, &a);
    }
    assert_int_equal(nl_buf_append(&m->said, "", 1), NL_OK);
    assert_string_equal((char *)m->said.data, want);
}

void tick_at(struct machine *m, uint64_t now, const char *want) {
    m->now = now;
    EXPECT(m, want, .type = SUP_EV_TICK);
}

const uint8_t DIGEST[NL_SHA256_LEN] = {0}, OTHER_DIGEST[NL_SHA256_LEN] = {1};

struct sup_task *run(struct machine *m, const char *id, uint64_t timeout_ms) {
    char want[80];
    snprintf(want, sizeof want, "journal-intent(%s.1)", id);
    EXPECT(m, want, .type = SUP_EV_RUN, .id = id, .attempt = 1, .digest = DIGEST,
           .timeout_ms = timeout_ms);
    return sup_core_find(m->core, id, 1);
}

struct sup_task *start(struct machine *m, const char *id, uint64_t timeout_ms) {
    struct sup_task *t = run(m, id, timeout_ms);
    char want[80];
    snprintf(want, sizeof want, "spawn(%s.1)", id);
    EXPECT(m, want, .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    snprintf(want, sizeof want, "journal-started(%s.1)", id);
    EXPECT(m, want, .type = SUP_EV_SPAWNED, .task = t, .pid = 77, .pid_start = 5);
    snprintf(want, sizeof want, "report(%s.1)", id);
    EXPECT(m, want, .type = SUP_EV_EXEC_OK, .task = t);
    return t;
}

void finish(struct machine *m, struct sup_task *t) {
    char want[400];
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t, .wait_status = 0);
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 0);
    snprintf(want, sizeof want, "close-output(%s)", t->key);
    EXPECT(m, want, .type = SUP_EV_EOF, .task = t, .stream = 1);
    snprintf(want, sizeof want, "journal-result(%s)", t->key);
    EXPECT(m, want, .type = SUP_EV_OUTPUT_CLOSED, .task = t);
    snprintf(want, sizeof want, "report(%s)", t->key);
    EXPECT(m, want, .type = SUP_EV_RESULT_WRITTEN, .task = t, .flag = true);
}

struct sup_task *restored(struct machine *m, const char *id, enum sup_phase phase, int32_t pid) {
    struct sup_task *t = NULL;
    assert_int_equal(sup_core_restore(m->core, id, 1, &t), NL_OK);
    t->phase = phase;
    t->pid = pid;
    t->grace_ms = 100;
    return t;
}

void reopen(struct machine *m, struct sup_limits l) {
    sup_core_free(m->core);
    nl_buf_close(&m->said);
    open_with(m, &l);
}

struct sup_task *admit(struct machine *m, struct sup_event request) {
    request.type = SUP_EV_RUN;
    request.id = "t";
    request.attempt = 1;
    request.digest = DIGEST;
    expect(m, &request, "journal-intent(t.1)");
    struct sup_task *t = sup_core_find(m->core, "t", 1);
    EXPECT(m, "spawn(t.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    return t;
}

struct sup_task *launch(struct machine *m, struct sup_event request) {
    struct sup_task *t = admit(m, request);
    EXPECT(m, "journal-started(t.1)", .type = SUP_EV_SPAWNED, .task = t, .pid = 77);
    EXPECT(m, "report(t.1)", .type = SUP_EV_EXEC_OK, .task = t);
    return t;
}

void close_pipes(struct machine *m, struct sup_task *t, const char *want) {
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 0);
    EXPECT(m, want, .type = SUP_EV_EOF, .task = t, .stream = 1);
}

void writes(struct machine *m, struct sup_task *t, unsigned stream, uint64_t bytes) {
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = stream, .bytes = bytes);
}

void readable(struct machine *m, struct sup_task *t, unsigned stream, const char *want) {
    EXPECT(m, want, .type = SUP_EV_READABLE, .task = t, .stream = stream);
}

void wakes_at(struct machine *m, uint64_t at, const char *want) {
    char id[32];
    snprintf(id, sizeof id, "other%zu", sup_core_count(m->core));
    finish(m, start(m, id, 1));
    tick_at(m, m->now + 1, "");
    assert_int_equal(sup_core_deadline(m->core), at);
    tick_at(m, at - 1, "");
    tick_at(m, at, want);
}
