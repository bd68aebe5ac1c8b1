#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "agent/supervisor/disk/calls.h"
#include "agent/supervisor/drain.h"
#include "agent/supervisor/driver.h"
#include "agent/supervisor/shell/command.h"
#include "agent/supervisor/space.h"
#include "agent/supervisor/spool.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"

#define DIGEST_BYTES_MAX (64u << 20)

enum {
    ANNOUNCE_BYTES = 256 * 1024,  // of a window: one message to the node
    BULK_BYTES = 4 << 20,
    BULK_STREAMS_MAX = 4,
    BULK_PIPE_BYTES = SUP_OVERSHOOT_BYTES / 2,
};

void sup_pipe_init(struct sup_pipe *p, struct sup_io *io, unsigned stream) {
    *p = (struct sup_pipe){.io = io, .stream = stream, .file = -1};
    p->watch = (struct sup_watch){.ready = sup_pipe_ready, .fd = -1};
}

static void step(struct sup_driver *d, struct sup_pipe *p, enum sup_event_type type,
                 const char *text) {
    struct sup_event e = {.type = type, .task = p->io->task, .stream = p->stream, .text = text};
    sup_driver_step(d, &e);
}

static void step_output(struct sup_driver *d, struct sup_pipe *p, size_t bytes, bool all) {
    struct sup_io *io = p->io;
    struct sup_event e = {
        .type = SUP_EV_OUTPUT, .task = io->task, .stream = p->stream, .bytes = bytes, .flag = all};
    if (io->times != NULL && io->task->window != 0) {
        sup_times_interrupt(io->times, d->spool_fd, io->task->key, d->now_ms,
                            io->task->out[p->stream].end);
    } else if (io->times != NULL) {
        e.beside = sup_times_output(io->times, d->spool_fd, io->task->key, d->now_ms,
                                    io->task->out[p->stream].end);
    }
    sup_driver_step(d, &e);
    if (io->times != NULL) {
        sup_check_recording(io);
    }
}

void sup_pipe_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events) {
    (void)events;
    step(d, (struct sup_pipe *)w, SUP_EV_READABLE, NULL);
}

static void end(struct sup_driver *d, struct sup_pipe *p) {
    if (p->watch.fd >= 0) {
        sup_watch_close(d, &p->watch);
        step(d, p, SUP_EV_EOF, NULL);
    }
}

void sup_output_hang_up(struct sup_driver *d, struct sup_io *io) {
    end(d, &io->out[0]);
    end(d, &io->out[1]);
}

// A Docker run that goes on under another supervisor. What is large or partly gone is not hashed
// again: the result goes without its digest.
static int reopen_spool(struct sup_driver *d, struct sup_io *io) {
    int files[2];
    if (sup_spool_reopen(d->spool_fd, io->task->key, files) != NL_OK) {
        return errno;
    }
    for (unsigned i = 0; i < 2; i++) {
        const struct sup_stream *s = &io->task->out[i];
        io->out[i].file = files[i];
        if (io->out[i].hash == NULL && io->task->window == 0 && s->base == 0 &&
            s->end <= DIGEST_BYTES_MAX) {
            io->out[i].hash = sup_spool_hash(files[i], s->end);
        }
    }
    return 0;
}

// A task's files are made when its first byte comes: most tasks say nothing, and three inodes cost
// more than the rest of a short one. 0 or an errno.
static int make_spool(struct sup_driver *d, struct sup_io *io) {
    const struct sup_task *t = io->task;
    if (io->spool_made && (t->out[0].end > 0 || t->out[1].end > 0)) {
        int failed = reopen_spool(d, io);
        if (failed != ENOENT || !(t->never_waits || t->window != 0)) {
            return failed;  // else there was no room for the files
        }
    }
    int files[2];
    io->spool_made = true;
    if (sup_spool_create(d->spool_fd, t->key, files) != NL_OK) {
        return errno;
    }
    if (t->docker == 0) {  // a supervisor without checksums may continue a container's output
        sup_spool_require_checksums(d->spool_fd, t->key, true);
    }
    if (t->never_waits) {
        sup_spool_set_base(d->spool_fd, t->key, (uint64_t[]){t->out[0].base, t->out[1].base});
    }
    io->out[0].file = files[0];
    io->out[1].file = files[1];
    return 0;
}

void sup_check_space(struct sup_driver *d) {
    struct sup_space space = sup_space_measure(d->options->state_dir);
    uint64_t reserve = d->options->disk_free_bytes_min;
    struct sup_event e = {
        .type = SUP_EV_DISK, .bytes = space.free, .beside = reserve != 0 ? reserve : space.reserve};
    sup_driver_step(d, &e);
    if (d->space_low && e.bytes >= e.beside) {
        sup_placeholders_create(d->options->state_dir);
    }
    d->space_low = e.bytes < e.beside;
    d->space_ms = d->now_ms;
    d->space_held = sup_core_held_bytes(d->core);
}

static void close_file(struct sup_pipe *p) {
    if (p->file >= 0) {
        nl_disk_close(p->file);
        p->file = -1;
    }
}

// Creates a stream's file again if someone has removed or replaced it. Returns 0 or an errno.
static int restore_file(struct sup_driver *d, struct sup_pipe *p) {
    struct sup_task *t = p->io->task;
    char path[SUP_SPOOL_PATH_SIZE];
    sup_spool_path(path, t->key, p->stream);
    if (!sup_path_has_left(d->spool_fd, path, p->file)) {
        return 0;
    }
    int file = sup_spool_recreate_stream(d->spool_fd, t->key, p->stream);
    if (file < 0) {
        return errno;
    }
    close_file(p);
    p->file = file;
    if (t->window == 0) {
        step(d, p, SUP_EV_OUTPUT_LOST, NULL);  // of no new bytes: readers skip the earlier ones
    }
    return nl_disk_truncate(file, (off_t)t->out[p->stream].end) == 0 ? 0 : errno;
}

// Makes sure that the task has files which the link process can read. Returns 0 or an errno.
static int open_files(struct sup_driver *d, struct sup_io *io) {
    int error = sup_follow_paths(d);
    if (error != 0) {
        return error;
    }
    if (io->out[0].file < 0) {
        return make_spool(d, io);
    }
    error = restore_file(d, &io->out[0]);
    return error != 0 ? error : restore_file(d, &io->out[1]);
}

static bool spill_stream(struct sup_driver *d, const struct sup_pipe *p) {
    const struct sup_task *t = p->io->task;
    const struct sup_stream *s = &t->out[p->stream];
    int error = 0;
    uint64_t at = s->base > s->window_from ? s->base : s->window_from;
    while (error == 0 && at < s->end) {
        size_t len = s->end - at < SUP_READ_BYTES_MAX ? s->end - at : SUP_READ_BYTES_MAX;
        error = sup_window_read(&p->io->window, p->stream, at, d->buffer, len);
        if (error == 0) {
            at += sup_spool_append(d->spool_fd, t->key, p->stream, p->file, at, d->buffer, len,
                                   &error);
        }
    }
    return error == 0 && nl_disk_truncate(p->file, (off_t)s->end) == 0 &&
           (t->phase < SUP_RECORDING || s->end == 0 || nl_disk_sync(p->file) == 0);
}

void sup_spill_window(struct sup_driver *d, struct sup_io *io) {
    struct sup_task *t = io->task;
    if (t->window == 0) {
        return;  // it has expired in the same step
    }
    // What was dropped from the window becomes a hole in the files.
    bool ok = open_files(d, io) == 0 &&
              (t->out[0].base + t->out[1].base == 0 || sup_record_bases(d, t) == NL_OK) &&
              spill_stream(d, &io->out[0]) && spill_stream(d, &io->out[1]);
    if (t->phase >= SUP_RECORDING) {
        close_file(&io->out[0]);
        close_file(&io->out[1]);
    }
    if (ok) {
        sup_window_close(&io->window);
        sup_mark_spool(d, io);
    }
    sup_driver_step(d, &(struct sup_event){.type = SUP_EV_SPILLED, .task = t, .flag = ok});
}

void sup_prepare_spool(struct sup_driver *d, struct sup_io *io) {
    if (io->task->never_waits && io->out[0].file < 0) {
        open_files(d, io);  // tried again when there is output
    }
}

// Reads of one stream in a row are one.
static void note_read(struct sup_io *io, unsigned stream, uint64_t bytes) {
    if (io->n_reads > 0 && io->reads[io->n_reads - 1] % 2 == stream) {
        io->reads[io->n_reads - 1] += 2 * bytes;
        return;
    }
    if (io->n_reads == SUP_READS_MAX) {
        io->n_reads /= 2;
        memmove(io->reads, io->reads + io->n_reads, io->n_reads * sizeof *io->reads);
    }
    io->reads[io->n_reads++] = 2 * bytes + stream;
}

// Whether somebody probably waits for these bytes: the first output of a task, the echo of a key,
// a short answer to standard input, or a full message of a window. The link hears of other output
// in batches.
static bool is_awaited(const struct sup_pipe *p, size_t len) {
    const struct sup_io *io = p->io;
    uint64_t end = io->task->out[p->stream].end;
    return end == 0 || sup_has_terminal(io) ||
           (io->input != NULL && len < SUP_READ_BYTES_MAX / 2) ||
           (io->task->window != 0 && end % ANNOUNCE_BYTES + len >= ANNOUNCE_BYTES);
}

// Returns 0 or an errno.
static int write_window(struct sup_driver *d, struct sup_pipe *p, const uint8_t *data, size_t len) {
    struct sup_io *io = p->io;
    uint64_t offset = io->task->out[p->stream].end;
    if (!io->bulk && offset >= BULK_BYTES && d->bulk_streams < BULK_STREAMS_MAX) {
        io->bulk = true;
        d->bulk_streams++;
        (void)fcntl(p->watch.fd, F_SETPIPE_SZ, BULK_PIPE_BYTES);
    }
    sup_record_memory_use(d, io->task);
    int error = io->window.number == 0 ? sup_window_open(&io->window, d->windows_fd, io->task) : 0;
    return error != 0 ? error : sup_window_write(&io->window, p->stream, offset, data, len);
}

static size_t write_output(struct sup_driver *d, struct sup_pipe *p, const uint8_t *data,
                           size_t len, int *ret_errno) {
    const struct sup_task *t = p->io->task;
    size_t n = 0;
    if (t->window == 0) {
        *ret_errno = open_files(d, p->io);
        if (*ret_errno == 0) {
            n = sup_spool_append(d->spool_fd, t->key, p->stream, p->file, t->out[p->stream].end,
                                 data, len, ret_errno);
        }
        if (n < len) {
            step(d, p, SUP_EV_DISK_FAILED, NULL);
        }
    }
    if (t->window != 0) {
        *ret_errno = write_window(d, p, data, len);
        n = *ret_errno == 0 ? len : 0;
    }
    return n;
}

static void note_stored(struct sup_driver *d, struct sup_pipe *p, size_t len, bool all) {
    note_read(p->io, p->stream, len);
    sup_mark_spool(d, p->io);
    d->spool_urgent = d->spool_urgent || is_awaited(p, len);
    step_output(d, p, len, all);
}

// Writes at the stream's end. Returns how much of it went; the core knows then.
static size_t store(struct sup_driver *d, struct sup_pipe *p, const uint8_t *data, size_t len,
                    int *ret_errno) {
    const struct sup_task *t = p->io->task;
    if (p->hash == NULL && t->out[p->stream].end == 0 && !t->policy.is_private) {
        p->hash = nl_sha256_new();
    }
    *ret_errno = EIO;
    size_t n = NL_FAILPOINT("spool.during_output") ? 0 : write_output(d, p, data, len, ret_errno);
    if (n > 0) {
        if (p->hash != NULL) {
            nl_sha256_update(p->hash, data, n);
        }
        note_stored(d, p, n, n == len);
    }
    return n;
}

static void failed(struct sup_driver *d, struct sup_pipe *p, int sys_errno) {
    uint32_t suppressed = 0;
    if (nl_log_allow(&d->spool_log, d->now_ms, 5, 10000, &suppressed)) {
        nl_log(NL_LOG_ERROR, "supervisor", "the spool can't be written; the task waits", "task",
               p->io->task->id, "error", strerror(sys_errno), "suppressed",
               nl_log_u64(suppressed).s, NULL);
    }
    step(d, p, SUP_EV_SPOOL_FAILED, strerror(sys_errno));
}

// The rest of a buffer that could not be written. Without memory for it the bytes are lost,
// so the stream ends here and the result says so.
static void keep(struct sup_driver *d, struct sup_pipe *p, const uint8_t *data, size_t len,
                 int sys_errno) {
    p->pending = malloc(len);
    p->pending_at = 0;
    p->pending_len = p->pending != NULL ? len : 0;
    if (p->pending != NULL) {
        memcpy(p->pending, data, len);
    } else {
        p->cut = true;
        p->io->task->out[p->stream].cut = true;
        p->io->task->result.cut_bytes[p->stream] += len;
    }
    failed(d, p, sys_errno);
}

// The task never waits: its output goes on behind these bytes.
static void lose(struct sup_driver *d, struct sup_pipe *p, const uint8_t *data, size_t len,
                 int sys_errno) {
    struct sup_task *t = p->io->task;
    uint32_t suppressed = 0;
    if (nl_log_allow(&d->spool_log, d->now_ms, 5, 10000, &suppressed)) {
        nl_log(NL_LOG_ERROR, "supervisor", "the spool can't be written; output is lost", "task",
               t->id, "error", strerror(sys_errno), "suppressed", nl_log_u64(suppressed).s, NULL);
    }
    if (p->hash != NULL) {
        nl_sha256_update(p->hash, data, len);
    }
    struct sup_event e = {.type = SUP_EV_OUTPUT_LOST, .task = t, .stream = p->stream, .bytes = len};
    sup_driver_step(d, &e);
    if (p->io->times != NULL) {
        sup_times_lost(p->io->times, sys_errno);
        sup_check_recording(p->io);
    }
    // Its length is the stream's, also when nothing comes behind them.
    bool longer = p->file >= 0 && t->window == 0 &&
                  nl_disk_truncate(p->file, (off_t)t->out[p->stream].end) == 0;
    (void)longer;
}

static void end_scan(struct sup_io *io, bool found) {
    io->task->result.secret_in_output = io->task->result.secret_in_output || found;
    sup_scan_free(io->scan);
    io->scan = NULL;
}

// Comes before the bytes are stored. Bytes that are then cut or lost can complete a value, too.
static void scan_output(struct sup_driver *d, struct sup_pipe *p, const uint8_t *data, size_t len) {
    struct sup_io *io = p->io;
    if (sup_scan_feed(io->scan, p->stream, data, len)) {
        end_scan(io, true);
        sup_mark_spool(d, io);
    } else {
        io->task->out[p->stream].clean_end = sup_scan_clean_end(io->scan, p->stream);
    }
}

// One read. False: nothing there now, or the end.
static bool read_once(struct sup_driver *d, struct sup_pipe *p, size_t max) {
    ssize_t n = TEMP_FAILURE_RETRY(read(p->watch.fd, d->buffer, max));
    if (n < 0 && errno == EAGAIN) {
        return false;
    }
    if (n <= 0) {
        end(d, p);
        return false;
    }
    if (p->io->scan != NULL) {
        scan_output(d, p, d->buffer, (size_t)n);
    }
    if (p->cut) {
        p->io->task->result.cut_bytes[p->stream] += (size_t)n;
        return true;
    }
    sup_stdin_shown(p->io, d->buffer, (size_t)n);
    int sys_errno = 0;
    size_t len = (size_t)n, done = store(d, p, d->buffer, len, &sys_errno);
    if (done < len && p->io->task->never_waits) {
        lose(d, p, d->buffer + done, len - done, sys_errno);
    } else if (done < len) {
        keep(d, p, d->buffer + done, len - done, sys_errno);
        return false;
    }
    return true;
}

// Moves output that this process need not see from the pipe to the window, which saves a copy.
// Returns false if nothing was moved. A plain read then finds the error or the end of the pipe.
static bool splice_once(struct sup_driver *d, struct sup_pipe *p, size_t max) {
    struct sup_io *io = p->io;
    if (!io->bulk || io->task->window == 0 || io->window.number == 0 || p->hash != NULL || p->cut ||
        io->scan != NULL || sup_has_terminal(io)) {
        return false;
    }
    sup_record_memory_use(d, io->task);
    size_t n =
        sup_window_splice(&io->window, p->stream, io->task->out[p->stream].end, p->watch.fd, max);
    if (n > 0) {
        note_stored(d, p, n, true);
    }
    return n > 0;
}

void sup_pipe_read(struct sup_driver *d, struct sup_pipe *p, size_t max) {
    if (p->watch.fd >= 0 && p->pending == NULL && !splice_once(d, p, max)) {
        read_once(d, p, max < SUP_READ_BYTES_MAX ? max : SUP_READ_BYTES_MAX);
    }
}

// What it left in the background may go on writing: it is read by another process from now on.
static void leave(struct sup_driver *d, struct sup_pipe *p) {
    const struct sup_task *t = p->io->task;
    // A terminal ends with its session's leader, whoever holds it.
    if (p->watch.fd >= 0 && t->exited && t->docker == 0 && !sup_has_terminal(p->io)) {
        int fd = p->watch.fd;
        sup_watch_set(d, &p->watch, 0);
        p->watch.fd = -1;
        sup_drainer_take(d, fd);
        struct sup_event e = {
            .type = SUP_EV_EOF, .task = p->io->task, .stream = p->stream, .flag = true};
        sup_driver_step(d, &e);
    }
}

void sup_pipe_read_last(struct sup_driver *d, struct sup_pipe *p, size_t max) {
    for (size_t done = 0; p->watch.fd >= 0 && p->pending == NULL && done < max;
         done += SUP_READ_BYTES_MAX) {
        if (!read_once(d, p, SUP_READ_BYTES_MAX)) {
            break;
        }
    }
    leave(d, p);
    end(d, p);
}

void sup_pipe_retry(struct sup_driver *d, struct sup_pipe *p) {
    while (p->pending != NULL) {
        int sys_errno = 0;
        size_t n = store(d, p, p->pending + p->pending_at, p->pending_len, &sys_errno);
        p->pending_at += n;
        p->pending_len -= n;
        if (p->pending_len > 0) {
            failed(d, p, sys_errno);
            return;
        }
        free(p->pending);
        p->pending = NULL;
    }
}

void sup_pipe_cut(struct sup_pipe *p) {
    p->io->task->result.cut_bytes[p->stream] += p->pending_len;
    p->cut = true;
    free(p->pending);
    p->pending = NULL;
    p->pending_len = 0;
}

void sup_pipe_free(struct sup_driver *d, struct sup_pipe *p) {
    sup_watch_close(d, &p->watch);
    close_file(p);
    nl_sha256_free(p->hash);
    p->hash = NULL;
    free(p->pending);
    p->pending = NULL;
}

// Without a hash: nothing was written, or an earlier supervisor did; what is large is not read at
// start.
static bool digest_of_file(struct sup_driver *d, struct sup_task *t, unsigned stream) {
    static const uint8_t of_nothing[NL_SHA256_LEN] = {
        0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4,
        0xc8, 0x99, 0x6f, 0xb9, 0x24, 0x27, 0xae, 0x41, 0xe4, 0x64, 0x9b,
        0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52, 0xb8, 0x55};
    const struct sup_stream *s = &t->out[stream];
    if (s->end == 0) {
        memcpy(t->result.sha256[stream], of_nothing, NL_SHA256_LEN);
        return true;
    }
    return s->base == 0 && s->end <= DIGEST_BYTES_MAX &&
           sup_spool_digest(d->spool_fd, t->key, stream, s->end, t->result.sha256[stream]) == NL_OK;
}

static void step_closed(struct sup_driver *d, struct sup_io *io) {
    struct sup_event e = {.type = SUP_EV_OUTPUT_CLOSED, .task = io->task};
    sup_driver_step(d, &e);
}

// The file, for the one who makes it durable; -1: there is nothing to be made.
static int hand_over(struct sup_driver *d, struct sup_pipe *p) {
    const struct sup_task *t = p->io->task;
    int file = p->file;
    if (t->out[p->stream].end == 0 || !p->io->spool_made) {
        return -1;
    }
    p->file = -1;
    return file >= 0 ? file : sup_spool_open_stream(d->spool_fd, t->key, p->stream);
}

// The output is durable before the result is: a result never names bytes that a power loss
// took away. Other tasks go on meanwhile.
void sup_close_output(struct sup_driver *d, struct sup_io *io) {
    struct sup_task *t = io->task;
    io->sync = (struct sup_sync_job){.files = {-1, -1}};
    // Without a scan, an earlier supervisor ran the task, and its findings are lost.
    end_scan(io, t->policy.scanned && io->scan == NULL && t->out[0].end + t->out[1].end > 0);
    for (unsigned i = 0; i < 2; i++) {
        struct sup_pipe *p = &io->out[i];
        t->result.bytes[i] = t->out[i].end;
        t->result.sha256_known[i] = true;
        if (t->policy.is_private || t->result.secret_in_output) {
            memset(t->result.sha256[i], 0, NL_SHA256_LEN);  // a digest would confirm a guess
        } else if (p->hash != NULL) {
            nl_sha256_peek(p->hash, t->result.sha256[i]);
        } else {
            t->result.sha256_known[i] = digest_of_file(d, t, i);
        }
        io->sync.files[i] = hand_over(d, p);
        io->sync.bytes += t->out[i].end - t->out[i].base;
        sup_pipe_free(d, p);
    }
    if (io->bulk) {
        io->bulk = false;
        d->bulk_streams--;
        sup_window_trim(&io->window, t, false);
    }
    if (io->times != NULL) {  // a terminal has no stderr
        io->sync.files[1] = sup_times_end(io->times);
        io->times = NULL;
    }
    t->result.processes_left = sup_count_left(d, t);
    sup_stdin_end(d, io);
    sup_watch_close(d, &io->status);
    sup_secrets_remove(&d->secrets, t->key);
    if (t->result.kind != SUP_KIND_EXITED || t->result.exit_code != 0) {
        sup_script_remove(sup_script_prefix(d->journal_id, t->id, t->attempt));
    }
    if (io->sync.files[0] < 0 && io->sync.files[1] < 0) {
        step_closed(d, io);
    } else {
        sup_syncer_add(d->syncer, &io->sync);
    }
}

static void synced_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events) {
    struct sup_sync_job *job;
    (void)w;
    (void)events;
    while ((job = sup_syncer_take(d->syncer)) != NULL) {
        if (job == &d->commit.job) {
            sup_commit_done(d);
            continue;
        }
        struct sup_io *io = (struct sup_io *)(void *)((char *)job - offsetof(struct sup_io, sync));
        if (job->error != 0) {
            nl_log(NL_LOG_ERROR, "supervisor", "the spool can't be made durable", "task",
                   io->task->id, "error", strerror(job->error), NULL);
        }
        step_closed(d, io);
    }
}

int sup_sync_open(struct sup_driver *d) {
    int rv = sup_syncer_new(&d->syncer);
    if (rv != NL_OK) {
        return rv;
    }
    d->synced = (struct sup_watch){.ready = synced_ready, .fd = sup_syncer_fd(d->syncer)};
    return sup_watch_set(d, &d->synced, EPOLLIN);
}

void sup_sync_close(struct sup_driver *d) {
    if (d->syncer != NULL && d->synced.events != 0) {
        sup_watch_set(d, &d->synced, 0);
    }
    sup_syncer_free(d->syncer);
    d->syncer = NULL;
}
