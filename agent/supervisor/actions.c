#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "agent/supervisor/driver.h"
#include "agent/supervisor/spool.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"

enum {
    REWRITE_SIZE_MIN = 4 * 1024 * 1024,
    REWRITE_RETRY_MS = 5000,
    CRAMPED_RETRY_MS = 60000,
};

// ---- io objects ------------------------------------------------------------

static void status_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events);

struct sup_io *sup_io_new(struct sup_task *t) {
    struct sup_io *io = calloc(1, sizeof *io);
    if (io == NULL) {
        return NULL;
    }
    io->task = t;
    io->docker_fd = -1;
    io->status = (struct sup_watch){.ready = status_ready, .fd = -1};
    sup_pipe_init(&io->out[0], io, 0);
    sup_pipe_init(&io->out[1], io, 1);
    t->io = io;
    return io;
}

void sup_io_free(struct sup_driver *d, struct sup_io *io) {
    if (io->lookup != NULL) {
        sup_lookup_drop(d->lookups, io->lookup);
    }
    sup_stdin_free(d, io);
    sup_pipe_free(d, &io->out[0]);
    sup_pipe_free(d, &io->out[1]);
    sup_watch_close(d, &io->status);
    sup_times_free(io->times);
    sup_scan_free(io->scan);
    sup_spec_free(io->spec);
    if (io->docker_fd >= 0) {
        close(io->docker_fd);
    }
    free(io);
}

static void bury(struct sup_driver *d, struct sup_task *t) {
    struct sup_io *io = t->io;
    if (io != NULL) {
        sup_unmark(d, io);
        if (io->waits_intent || io->waits_result) {
            TAILQ_REMOVE(&d->waiting, io, waiting);
        }
        sup_stdin_free(d, io);
        sup_watch_close(d, &io->status);
        sup_watch_close(d, &io->out[0].watch);
        sup_watch_close(d, &io->out[1].watch);
        io->dead = true;
        io->task = NULL;
        t->io = NULL;
        TAILQ_INSERT_TAIL(&d->garbage, io, garbage);
    }
    sup_forget_keeper(t);
    sup_tree_forget(d->tree, t);
    sup_core_free_task(d->core, t);
}

// ---- journal ---------------------------------------------------------------

static void name_record(struct sup_record *r, enum sup_record_type type, const struct sup_task *t) {
    memset(r, 0, sizeof *r);
    r->type = type;
    memcpy(r->id, t->id, sizeof r->id);
    r->attempt = t->attempt;
}

static int append_intent(struct sup_journal *j, const struct sup_task *t) {
    struct sup_record r;
    name_record(&r, SUP_REC_INTENT, t);
    r.epoch = t->epoch;
    r.timeout_ms = t->timeout_ms;
    r.grace_ms = t->grace_ms;
    memcpy(r.digest, t->digest, sizeof r.digest);
    r.docker = t->docker;
    r.scanned = t->policy.scanned;
    return sup_journal_append(j, &r);
}

static int append_started(struct sup_journal *j, const struct sup_task *t) {
    struct sup_record r;
    const struct sup_io *io = t->io;
    name_record(&r, SUP_REC_STARTED, t);
    r.pid = t->pid;
    r.pid_start = t->pid_start;
    r.started_wall_ms = t->started_wall_ms;
    memcpy(r.boot, io->boot, sizeof r.boot);
    return sup_journal_append(j, &r);
}

static int append_result(struct sup_journal *j, const struct sup_task *t) {
    struct sup_record r;
    name_record(&r, SUP_REC_RESULT, t);
    r.result = t->result;
    return sup_journal_append(j, &r);
}

static int append_dropped(struct sup_journal *j, const struct sup_task *t) {
    struct sup_record r;
    name_record(&r, SUP_REC_DROPPED, t);
    r.base[0] = t->out[0].base;
    r.base[1] = t->out[1].base;
    return sup_journal_append(j, &r);
}

static int append_bare(struct sup_journal *j, enum sup_record_type type, const struct sup_task *t) {
    struct sup_record r;
    name_record(&r, type, t);
    return sup_journal_append(j, &r);
}

// All that the journal has to say about one task.
static int emit_task(struct sup_journal *fresh, const struct sup_task *t) {
    int rv = append_intent(fresh, t);
    if (rv == NL_OK && t->pid != 0) {
        rv = append_started(fresh, t);
    }
    if (rv == NL_OK && t->used_memory && t->phase < SUP_FINISHED) {
        rv = append_bare(fresh, SUP_REC_DROPPED, t);
    }
    if (rv == NL_OK && (t->out[0].base > 0 || t->out[1].base > 0)) {
        rv = append_dropped(fresh, t);
    }
    if (rv == NL_OK && t->phase >= SUP_FINISHED) {
        rv = append_result(fresh, t);
    }
    if (rv == NL_OK && t->phase >= SUP_FORGOTTEN) {
        rv = append_bare(fresh, SUP_REC_FORGOTTEN, t);
    }
    if (rv == NL_OK && t->phase >= SUP_SPENT) {
        rv = append_bare(fresh, SUP_REC_SPENT, t);
    }
    return rv;
}

int sup_journal_emit_all(void *user, struct sup_journal *fresh) {
    struct sup_driver *d = user;
    int rv = NL_OK;
    for (struct sup_task *t = sup_core_walk(d->core, NULL); t != NULL && rv == NL_OK;
         t = sup_core_walk(d->core, t)) {
        // An intent that waits is written again by its own retry or was refused.
        const struct sup_io *io = t->io;
        if (!t->freeing && io != NULL && t->phase != SUP_INTENT) {
            rv = emit_task(fresh, t);
        }
    }
    return rv;
}

static bool rewrite_is_due(const struct sup_driver *d) {
    bool large = sup_journal_size(d->journal) > d->rewrite_size || sup_journal_cramped(d->journal);
    return (large || sup_journal_broken(d->journal)) && d->now_ms >= d->rewrite_after_ms;
}

// The new file would lack the records that tasks still wait for.
void sup_maintain_journal(struct sup_driver *d) {
    if (!rewrite_is_due(d) || d->commit.running || !TAILQ_EMPTY(&d->waiting)) {
        return;
    }
    if (sup_follow_paths(d) == SUP_STATE_DIR_GONE) {
        d->rewrite_after_ms = d->now_ms + REWRITE_RETRY_MS;
        return;
    }
    bool broken = sup_journal_broken(d->journal);
    int rv = sup_journal_rewrite(d->journal, sup_journal_emit_all, d);
    sup_read_clocks(d);
    sup_outage_update(d);
    if (rv != NL_OK) {
        if (!broken) {
            nl_log(NL_LOG_ERROR, "supervisor", "the journal can't be rewritten", "error",
                   nl_strerror(rv), NULL);
        }
        d->rewrite_after_ms = d->now_ms + REWRITE_RETRY_MS;
        return;
    }
    if (sup_journal_cramped(d->journal)) {
        d->rewrite_after_ms = d->now_ms + CRAMPED_RETRY_MS;
    }
    uint64_t twice = 2 * sup_journal_size(d->journal);
    d->rewrite_size = twice > REWRITE_SIZE_MIN ? twice : REWRITE_SIZE_MIN;
    nl_log(NL_LOG_INFO, "supervisor", "journal rewritten", "bytes",
           nl_log_u64(sup_journal_size(d->journal)).s, NULL);
}

// A record that is missing begins an outage. The rewrite that ends it adds the record.
static int note_append(struct sup_driver *d, int rv) {
    if (rv != NL_OK) {
        sup_journal_break(d->journal, sup_journal_error(d->journal));
    }
    return rv;
}

void sup_record_intent(struct sup_driver *d, const struct sup_task *t) {
    (void)note_append(d, append_intent(d->journal, t));
}

static void wait_for_journal(struct sup_driver *d, struct sup_io *io, int rv) {
    io->failed = note_append(d, rv) != NL_OK;
    io->commit = d->commits + 1;  // a sync that is running may have missed the record
    TAILQ_INSERT_TAIL(&d->waiting, io, waiting);
}

static void do_intent(struct sup_driver *d, struct sup_task *t) {
    struct sup_io *io = sup_io_new(t);
    if (io != NULL) {
        io->spec = d->run_spec;
        io->outage = d->run_outage;
        d->run_spec = NULL;
    }
    if (io == NULL || (io->spec->input && sup_stdin_new(d, io) != NL_OK)) {
        struct sup_event e = {.type = SUP_EV_INTENT_WRITTEN, .task = t, .text = "out of memory"};
        sup_driver_step(d, &e);
        return;
    }
    (void)sup_follow_paths(d);
    int rv = NL_FAILPOINT("journal.before_intent") ? NL_EIO : append_intent(d->journal, t);
    io->waits_intent = true;
    wait_for_journal(d, io, rv);
}

static void do_result(struct sup_driver *d, struct sup_task *t) {
    struct sup_io *io = t->io;
    int rv = NL_FAILPOINT("exit.before_record") ? NL_EIO : append_result(d->journal, t);
    io->waits_result = true;
    wait_for_journal(d, io, rv);
}

static void step_written(struct sup_driver *d, struct sup_io *io, bool durable) {
    struct sup_event e = {.task = io->task};
    char text[256];
    if (!durable) {
        sup_outage_update(d);
    }
    if (io->waits_intent) {
        io->waits_intent = false;
        e.type = SUP_EV_INTENT_WRITTEN;
        e.flag = durable || (io->outage != 0 && io->outage == d->outage.id);
        snprintf(text, sizeof text,
                 "the agent's journal can't be written: %s; repair the disk with an "
                 "administrator's command or shell",
                 d->outage.cause);
        e.text = text;
        (void)NL_FAILPOINT("journal.after_intent");
    } else {
        io->waits_result = false;
        e.type = SUP_EV_RESULT_WRITTEN;
        (void)NL_FAILPOINT("exit.after_record");
        sup_settle_keeper(io->task);
    }
    sup_read_clocks(d);
    sup_driver_step(d, &e);
}

// What these tasks do next may wait for the journal again, but for a later sync.
static void step_committed(struct sup_driver *d, uint64_t number, int rv) {
    struct sup_io *io;
    while ((io = TAILQ_FIRST(&d->waiting)) != NULL && io->commit <= number) {
        TAILQ_REMOVE(&d->waiting, io, waiting);
        step_written(d, io, rv == NL_OK && !io->failed);
    }
}

void sup_commit_now(struct sup_driver *d) {
    while (!TAILQ_EMPTY(&d->waiting)) {
        int rv = sup_journal_sync(d->journal);
        step_committed(d, ++d->commits, rv);
    }
}

void sup_commit_done(struct sup_driver *d) {
    struct sup_commit *c = &d->commit;
    c->running = false;
    int rv = sup_journal_flushed(d->journal, c->size, c->job.error == 0 ? NL_OK : NL_EIO);
    step_committed(d, c->number, rv);
}

void sup_commit(struct sup_driver *d) {
    if (TAILQ_EMPTY(&d->waiting)) {
        return;
    }
    if (d->commit.running && !sup_journal_broken(d->journal)) {
        return;
    }
    if (rewrite_is_due(d) || sup_journal_broken(d->journal) || !sup_journal_dirty(d->journal)) {
        sup_commit_now(d);
        return;
    }
    d->commit = (struct sup_commit){.job = {.journal = d->journal},
                                    .running = true,
                                    .number = ++d->commits,
                                    .size = sup_journal_size(d->journal)};
    sup_syncer_add(d->syncer, &d->commit.job);
}

// ---- processes -------------------------------------------------------------

void sup_step_not_started(struct sup_driver *d, struct sup_task *t, const char *reason,
                          bool process) {
    struct sup_event e = {.type = SUP_EV_NOT_STARTED, .task = t, .text = reason, .flag = process};
    sup_driver_step(d, &e);
}

void sup_step_cannot_fork(struct sup_driver *d, struct sup_task *t, const char *reason) {
    struct sup_event e = {
        .type = SUP_EV_NOT_STARTED, .task = t, .text = reason, .cannot_fork = true};
    sup_driver_step(d, &e);
}

// The files are the user's whose the task's processes will be.
static int give_secrets(struct sup_driver *d, struct sup_task *t, char reason[256]) {
    struct sup_io *io = t->io;
    const struct sup_spec *spec = io->spec;
    uid_t uid = spec->user != NULL ? spec->user->uid : geteuid();
    gid_t gid = spec->user != NULL ? spec->user->gid : getegid();
    if (spec->sealed == NULL) {
        return NL_OK;
    }
    int rv = sup_secrets_write(&d->secrets, t->key, spec->sealed, uid, gid, reason);
    if (rv == NL_OK && t->policy.scanned) {
        rv = sup_secrets_new_scan(&d->secrets, spec->sealed, reason, &io->scan);
    }
    return rv;
}

void sup_start_process(struct sup_driver *d, struct sup_task *t) {
    struct sup_io *io = t->io;
    char reason[256];
    int rv = t->docker != 0 ? sup_docker_prepare(d, t, reason) : give_secrets(d, t, reason);
    if (rv == NL_OK && io->spec->bounds != NULL) {
        rv = sup_cgroup_make(&d->groups, t->key, io->spec->bounds, reason, &io->group,
                             &io->spec->group_fd);
        io->bounded = rv == NL_OK;
    }
    if (rv != NL_OK) {
        sup_step_not_started(d, t, reason, false);
        return;
    }
    rv = t->docker != 0 ? sup_spawn(io->spec, &d->spawn_base, reason, &io->spawned)
                        : sup_spawn_kept(d, t, reason);
    if (rv != NL_OK) {
        sup_step_cannot_fork(d, t, reason);
        return;
    }
    (void)NL_FAILPOINT("spawn.after_fork");
    if (t->docker != 0) {
        sup_watch_process(d, t);
    }
}

void sup_watch_process(struct sup_driver *d, struct sup_task *t) {
    struct sup_io *io = t->io;
    struct sup_spawned s = io->spawned;
    // Killing nodelink-docker would close its connection, and the engine would pass that on to the
    // command as end of file.
    sup_input_guard_arm(&s.guard, t->docker == 0 ? s.pid : 0, s.start);
    sup_prepare_spool(d, io);
    io->guard = s.guard;
    io->status.fd = s.status_fd;
    io->out[0].watch.fd = s.out_fds[0];
    io->out[1].watch.fd = s.out_fds[1];
    memcpy(io->boot, d->kernel_boot, sizeof io->boot);
    int rv = sup_watch_set(d, &io->status, EPOLLIN);
    for (unsigned i = 0; i < 2 && rv == NL_OK; i++) {
        rv = s.out_fds[i] < 0 ? NL_OK : sup_watch_set(d, &io->out[i].watch, EPOLLIN);
    }
    struct sup_event e = {.type = SUP_EV_SPAWNED, .task = t, .pid = s.pid, .pid_start = s.start};
    sup_driver_step(d, &e);
    if (rv != NL_OK) {
        // epoll without memory: the task can't be served, so it does not run.
        sup_tree_signal_group(t, SIGKILL);
        sup_step_not_started(d, t, "the supervisor can't watch its output", true);
    }
    sup_stdin_started(d, io, s.in_fd);
    if (s.out_fds[1] < 0) {  // a terminal has one stream
        struct sup_event none = {.type = SUP_EV_EOF, .task = t, .stream = 1};
        sup_driver_step(d, &none);
    }
}

static void do_spawn(struct sup_driver *d, struct sup_task *t) {
    const struct sup_spec *spec = ((struct sup_io *)t->io)->spec;
    if (spec != NULL && spec->request != NULL) {
        sup_start_as_user(d, t);
    } else {
        sup_start_process(d, t);
    }
}

void sup_read_status(struct sup_driver *d, struct sup_io *io) {
    uint8_t status[SUP_STATUS_LEN];
    if (io->status.fd < 0) {
        return;
    }
    ssize_t n = read(io->status.fd, status, sizeof status);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    sup_watch_close(d, &io->status);
    if (n == (ssize_t)sizeof status) {
        char reason[256];
        sup_spawn_explain(io->spec, status, reason);
        sup_step_not_started(d, io->task, reason, true);
        return;
    }
    bool started = n > 0 || io->spec == NULL || !io->spec->confirms_start;
    sup_spec_free(io->spec);
    io->spec = NULL;
    if (started) {
        sup_driver_step(d, &(struct sup_event){.type = SUP_EV_EXEC_OK, .task = io->task});
    }
}

static void status_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events) {
    (void)events;
    struct sup_io *io = (struct sup_io *)(void *)((char *)w - offsetof(struct sup_io, status));
    sup_read_status(d, io);
}

// ---- the rest --------------------------------------------------------------

// Durable first: after a restart a hole must not be taken for zeros that the task wrote.
int sup_record_bases(struct sup_driver *d, const struct sup_task *t) {
    if (t->never_waits) {
        return sup_spool_set_base(d->spool_fd, t->key,
                                  (uint64_t[]){t->out[0].base, t->out[1].base});
    }
    int rv = note_append(d, append_dropped(d->journal, t));
    return rv == NL_OK ? sup_journal_sync(d->journal) : rv;
}

// Not synced, like the output itself. If the append fails, the next rewrite adds the record.
void sup_record_memory_use(struct sup_driver *d, struct sup_task *t) {
    if (t->used_memory) {
        return;
    }
    t->used_memory = true;
    (void)append_bare(d->journal, SUP_REC_DROPPED, t);
}

static void do_drop(struct sup_driver *d, struct sup_task *t) {
    const uint64_t base[] = {t->out[0].base, t->out[1].base};
    int rv = sup_record_bases(d, t);
    if (rv == NL_OK) {
        rv = sup_spool_punch(d->spool_fd, t->key, base);
    }
    uint32_t suppressed = 0;
    if (rv != NL_OK && nl_log_allow(&d->spool_log, d->now_ms, 5, 10000, &suppressed)) {
        nl_log(NL_LOG_WARN, "supervisor", "space of dropped output can't be freed", "task", t->id,
               "error", nl_strerror(rv), NULL);
    }
    sup_mark_spool(d, t->io);
}

// False: there was none.
static bool remove_spool(struct sup_driver *d, const struct sup_task *t) {
    struct sup_io *io = t->io;
    if (io == NULL || (!io->spool_made && io->window.number == 0)) {
        return false;
    }
    sup_window_close(&io->window);
    io->spool_made = false;
    sup_spool_delete(d->spool_fd, t->key);
    return true;
}

static void do_delete_spool(struct sup_driver *d, struct sup_task *t) {
    note_append(d, append_bare(d->journal, SUP_REC_SPENT, t));
    if (remove_spool(d, t)) {
        sup_mark_spool(d, t->io);
    }
}

static void do_free(struct sup_driver *d, struct sup_task *t) {
    if (!t->stand_in) {
        remove_spool(d, t);
    } else if (t->gave_up) {
        nl_log(NL_LOG_WARN, "supervisor",
               "processes of a failed attempt could not be killed; end them on the host", "task",
               t->id, "process", t->survivor, NULL);
    }
    bury(d, t);
}

static void do_stream(struct sup_driver *d, const struct sup_action *a) {
    struct sup_io *io = a->task->io;
    struct sup_pipe *p = &io->out[a->stream];
    switch (a->type) {
        case SUP_DO_READ:
            sup_pipe_read(d, p, a->arg);
            break;
        case SUP_DO_READ_LAST:
            sup_pipe_read_last(d, p, a->arg);
            break;
        case SUP_DO_PAUSE:
            sup_watch_set(d, &p->watch, 0);
            break;
        case SUP_DO_RESUME:
            if (p->watch.fd >= 0 && sup_watch_set(d, &p->watch, EPOLLIN) != NL_OK) {
                sup_pipe_read_last(d, p, SUP_OVERSHOOT_BYTES);
            }
            break;
        case SUP_DO_RETRY:
            sup_pipe_retry(d, p);
            break;
        case SUP_DO_TRIM:
            sup_window_trim(&io->window, a->task, io->bulk);
            sup_mark_spool(d, io);
            break;
        case SUP_DO_SPILL:
            sup_spill_window(d, io);
            break;
        case SUP_DO_CUT:
            sup_pipe_cut(p);
            break;
        default:
            break;
    }
}

void sup_do(struct sup_driver *d, const struct sup_action *a) {
    struct sup_task *t = a->task;
    switch (a->type) {
        case SUP_DO_JOURNAL_INTENT:
            do_intent(d, t);
            break;
        case SUP_DO_REFUSE:
            sup_send_refused(d, a->id, a->attempt, a->text);
            break;
        case SUP_DO_SPAWN:
            do_spawn(d, t);
            break;
        case SUP_DO_JOURNAL_STARTED:
            note_append(d, append_started(d->journal, t));
            break;
        case SUP_DO_REPORT:
            sup_mark_report(d, t->io);
            break;
        case SUP_DO_SIGNAL:
            sup_signal_task(d, t, (int)a->arg);
            break;
        case SUP_DO_HANG_UP:
            sup_stdin_hang_up(d, t->io);
            sup_output_hang_up(d, t->io);
            break;
        case SUP_DO_SCAN:
            sup_signal_task(d, t, 0);
            break;
        case SUP_DO_DROP:
            do_drop(d, t);
            break;
        case SUP_DO_CLOSE_OUTPUT:
            sup_close_output(d, t->io);
            sup_cgroup_end(&d->groups, t->key, ((struct sup_io *)t->io)->group);
            break;
        case SUP_DO_JOURNAL_RESULT:
            do_result(d, t);
            break;
        case SUP_DO_JOURNAL_FORGOTTEN:
            note_append(d, append_bare(d->journal, SUP_REC_FORGOTTEN, t));
            break;
        case SUP_DO_DELETE_SPOOL:
            do_delete_spool(d, t);
            break;
        case SUP_DO_CLEAN_DOCKER:
            sup_docker_clean(d, t, a->arg != 0);
            break;
        case SUP_DO_FREE:
            do_free(d, t);
            break;
        case SUP_DO_EXIT:
            d->exiting = true;
            break;
        default:
            do_stream(d, a);
            break;
    }
}
