// Passes the standard input of tasks from the link process to a pipe or a terminal.
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "agent/supervisor/driver.h"
#include "agent/supervisor/terminal.h"
#include "common/base/err.h"
#include "common/proto/orphan_input.h"
#include "common/term/modes.h"

#define CONTAINER(ptr, type, member) ((type *)(void *)((char *)(ptr)-offsetof(type, member)))

enum { LACK_SIZE = 160, REDRAW_MS = 100 };

struct sup_stdin {
    struct sup_watch watch;  // the write end; fd -1: not open yet, or closed
    struct sup_io *io;
    struct sup_input who;
    struct nl_buf waits;  // accepted input; unwritten from offset `at`
    size_t at;
    bool truncated;             // input was lost, so the task must not see end of file
    struct nl_modes modes;      // terminal modes
    uint64_t other_size_until;  // end of a temporary resize that forces a redraw; 0: none
    TAILQ_ENTRY(sup_stdin) all;
};

// ---- reports to writers ----------------------------------------------------

// Returns how much more a writer may send: this task's share of the window, minus buffered input.
static size_t get_send_credit(const struct sup_driver *d, const struct sup_stdin *s) {
    size_t window = SUP_INPUT_WINDOW_MAX / (d->attended > 0 ? d->attended : 1);
    size_t held = s->waits.len - s->at;
    window = window > SUP_INPUT_WINDOW_MIN ? window : SUP_INPUT_WINDOW_MIN;
    return window > held ? window - held : 0;
}

static void send_input_report(struct sup_driver *d, uint64_t stream,
                              Nodelink__V1__InputTaken *taken) {
    Nodelink__V1__FromSupervisor m = NODELINK__V1__FROM_SUPERVISOR__INIT;
    Nodelink__V1__SupInputTaken input = NODELINK__V1__SUP_INPUT_TAKEN__INIT;
    input.stream = stream;
    input.taken = taken;
    m.body_case = NODELINK__V1__FROM_SUPERVISOR__BODY_INPUT;
    m.input = &input;
    sup_send_to_link(d, &m);
}

static void end_writer(struct sup_driver *d, uint64_t stream, uint64_t sub,
                       Nodelink__V1__InputTaken__End end, const char *why) {
    Nodelink__V1__InputTaken taken = NODELINK__V1__INPUT_TAKEN__INIT;
    taken.sub = sub;
    taken.end = end;
    taken.message = (char *)(uintptr_t)why;
    send_input_report(d, stream, &taken);
}

static void refuse_writer(struct sup_driver *d, uint64_t stream, uint64_t sub, const char *why) {
    end_writer(d, stream, sub, NODELINK__V1__INPUT_TAKEN__END__REFUSED, why);
}

// Describes what is missing from the session recording, and why. Returns "" if nothing is missing.
static const char *describe_recording_gap(const struct sup_io *io, char text[LACK_SIZE]) {
    text[0] = '\0';
    if (io->times == NULL) {
        return text;
    }
    if (sup_times_error(io->times) != 0) {
        snprintf(text, LACK_SIZE, "a part: %s", strerror(sup_times_error(io->times)));
    } else if (io->task->out[0].base > 0) {
        snprintf(text, LACK_SIZE, "the oldest output, which exceeded the size limit");
    }
    return text;
}

static void send_writer_status(struct sup_driver *d, const struct sup_stdin *s, uint64_t stream,
                               struct sup_input_word *word) {
    char lack[LACK_SIZE];
    if (word->taken.others != NULL) {
        word->others.recorded = s->io->times != NULL;
        word->others.record_lacks = (char *)(uintptr_t)describe_recording_gap(s->io, lack);
    }
    word->taken.hangs_up = s->io->task->hangs_up;
    word->taken.output_end = s->who.terminal ? s->io->task->out[0].end + 1 : 0;
    send_input_report(d, stream, &word->taken);
}

void sup_pack_inputs(struct sup_driver *d) {
    struct sup_input_word word;
    for (struct sup_stdin *s = TAILQ_FIRST(&d->stdins), *next; s != NULL; s = next) {
        next = TAILQ_NEXT(s, all);
        while (sup_link_has_room(d) && sup_input_next(&s->who, get_send_credit(d, s), &word)) {
            send_writer_status(d, s, word.stream, &word);
        }
        // The task is remembered for a day, but its input is needed only for the last reports.
        if (s->io->task->phase >= SUP_FORGOTTEN && sup_link_has_room(d)) {
            sup_stdin_free(d, s->io);
        }
    }
}

// Limits the terminal's output to what its client can accept. Returns when to call this again, or 0
// if not before the next event.
static uint64_t apply_backpressure(struct sup_driver *d, struct sup_stdin *s) {
    struct sup_task *t = s->io->task;
    uint64_t at = 0;
    uint64_t limit = sup_input_output_limit(&s->who, d->now_ms, t->out[0].end, &at);
    if (limit != t->output_limit) {
        struct sup_event e = {.type = SUP_EV_OUTPUT_LIMIT, .task = t, .bytes = limit};
        sup_driver_step(d, &e);
    }
    return at;
}

static uint64_t earlier_deadline(uint64_t a, uint64_t b) {
    return a == 0 || (b != 0 && b < a) ? b : a;
}

int sup_tick_inputs(struct sup_driver *d) {
    struct sup_stdin *s;
    uint64_t next = 0;
    TAILQ_FOREACH(s, &d->stdins, all) {
        next = earlier_deadline(next, sup_input_tick(&s->who, d->now_ms));
        next = earlier_deadline(next, apply_backpressure(d, s));
    }
    return next != 0 ? (int)(next - d->now_ms) : -1;
}

void sup_check_recording(struct sup_io *io) {
    char lack[LACK_SIZE];
    if (!io->lacks_told && describe_recording_gap(io, lack)[0] != '\0') {
        io->lacks_told = true;
        nl_log(NL_LOG_ERROR, "supervisor", "the recording of a session is incomplete", "task",
               io->task->id, "lacks", lack, NULL);
        sup_input_tell_all(&io->input->who);
    }
}

// ---- writing ---------------------------------------------------------------

static void close_write_end(struct sup_driver *d, struct sup_stdin *s) {
    sup_watch_close(d, &s->watch);
    nl_buf_close(&s->waits);
    s->at = 0;
}

// Returns true if this input gets a share of the input window that all tasks use. Closed inputs
// must not count, because they are kept until the task's result is acknowledged.
static bool has_window_share(const struct sup_stdin *s) {
    return !s->who.closed && sup_input_is_attended(&s->who);
}

static void report_attended(struct sup_driver *d, const struct sup_stdin *s, bool attended) {
    struct sup_event e = {.type = SUP_EV_ATTENDED, .task = s->io->task, .flag = attended};
    sup_driver_step(d, &e);
}

// Notifies the writers that nothing reads the input any more. The task continues. The writers will
// not return, so the task no longer needs an attached client.
static void dismiss_writers(struct sup_driver *d, struct sup_stdin *s) {
    d->attended -= has_window_share(s);
    s->who.closed = true;
    sup_input_all_due(&s->who);
    report_attended(d, s, true);
}

static void on_broken_pipe(struct sup_driver *d, struct sup_stdin *s) {
    close_write_end(d, s);
    dismiss_writers(d, s);
}

// Kills a task whose input the supervisor cannot pass on because it is out of memory.
static void truncate_input(struct sup_driver *d, struct sup_stdin *s) {
    nl_log(NL_LOG_ERROR, "supervisor", "cannot pass on the input of a task; killing the task",
           "task", s->io->task->id, NULL);
    s->truncated = true;
    sup_tree_signal_group(s->io->task, SIGKILL);
    on_broken_pipe(d, s);
}

// Returns the number of bytes written. May also return 0 because the pipe broke.
static size_t write_to_task(struct sup_driver *d, struct sup_stdin *s, const uint8_t *data,
                            size_t len) {
    size_t done = 0;
    while (done < len && s->watch.fd >= 0) {
        ssize_t n = write(s->watch.fd, data + done, len - done);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n < 0 && errno != EAGAIN && s->io->task->hangs_up) {
            // Close only the pipe. The client stays attached so that it can hang up, and stops
            // sending when its flow-control credit runs out.
            sup_watch_close(d, &s->watch);
        } else if (n < 0 && errno != EAGAIN) {
            on_broken_pipe(d, s);
            return 0;
        }
        if (n <= 0) {
            break;
        }
        done += (size_t)n;
    }
    return done;
}

static void flush_buffered_input(struct sup_driver *d, struct sup_stdin *s) {
    if (s->watch.fd < 0) {
        return;
    }
    s->at += write_to_task(d, s, s->waits.data + s->at, s->waits.len - s->at);
    bool all = s->at == s->waits.len;
    if (all) {
        s->at = 0;
        nl_buf_clear(&s->waits);
    }
    if (all && s->who.ended) {
        close_write_end(d, s);  // the task sees end of file
        sup_input_guard_release(&s->io->guard);
    } else if (s->watch.fd >= 0 && sup_watch_set(d, &s->watch, all ? 0 : EPOLLOUT) != NL_OK) {
        truncate_input(d, s);
    }
    sup_input_has_room(&s->who, get_send_credit(d, s));
}

static void on_stdin_writable(struct sup_driver *d, struct sup_watch *w, uint32_t events) {
    (void)events;
    flush_buffered_input(d, CONTAINER(w, struct sup_stdin, watch));
}

// Appends to the buffered input. Written bytes are dropped only when they exceed the unwritten
// ones, so that each byte is moved once on average.
static void buffer_input(struct sup_driver *d, struct sup_stdin *s, const uint8_t *data,
                         size_t len) {
    if (s->at > s->waits.len / 2) {
        nl_buf_consume(&s->waits, s->at);
        s->at = 0;
    }
    if (nl_buf_append(&s->waits, data, len) != NL_OK) {
        truncate_input(d, s);
    }
}

static void deliver_input(struct sup_driver *d, struct sup_stdin *s, const uint8_t *data,
                          size_t len) {
    bool waits = s->at < s->waits.len;
    if (waits && s->who.terminal && s->watch.fd >= 0) {
        size_t done = sup_terminal_interrupt(s->watch.fd, data, len);
        if (done > 0) {  // like a terminal, discard what was typed earlier
            nl_buf_clear(&s->waits);
            s->at = 0;
            waits = false;
            data += done;
            len -= done;
        }
    }
    size_t done = waits || s->watch.fd < 0 ? 0 : write_to_task(d, s, data, len);
    if (done < len && !s->who.closed) {
        buffer_input(d, s, data + done, len - done);
    }
    flush_buffered_input(d, s);
}

// ---- from the link ---------------------------------------------------------

// Tracks whether a client is attached, which determines how long the task may keep running.
static void update_attended(struct sup_driver *d, struct sup_stdin *s, bool before) {
    bool now = sup_input_is_attended(&s->who);
    if (now == before) {
        return;
    }
    s->who.alone_at = now ? 0 : d->now_ms;
    if (!s->who.closed) {
        d->attended = now ? d->attended + 1 : d->attended - 1;
        report_attended(d, s, now);
    }
}

void sup_inputs_leave(struct sup_driver *d) {
    struct sup_stdin *s;
    TAILQ_FOREACH(s, &d->stdins, all) {
        bool before = sup_input_is_attended(&s->who);
        sup_input_leave_all(&s->who);
        update_attended(d, s, before);
    }
}

// The cluster has recorded the task as failed, so its client will not return.
static void answer_orphan_probe(struct sup_driver *d, struct sup_stdin *s, uint64_t stream,
                                uint64_t sub) {
    if (!s->who.ended && !s->who.closed) {
        refuse_writer(d, stream, sub, "its standard input is incomplete");
        return;
    }
    dismiss_writers(d, s);
    end_writer(d, stream, sub, NODELINK__V1__INPUT_TAKEN__END__CLOSED, "");
}

static void on_input_open(struct sup_driver *d, uint64_t stream,
                          const Nodelink__V1__InputOpen *open) {
    uint32_t attempt = open->look_at != 0 ? open->look_at : open->attempt;
    struct sup_task *t = sup_core_find(d->core, open->task_id, attempt);
    struct sup_io *io = t != NULL ? t->io : NULL;
    const char *why = NULL;
    if (t != NULL && t->phase >= SUP_RECORDING && open->look_at == 0) {
        // A short task may end before its input is opened. That is not an error.
        end_writer(d, stream, open->sub, NODELINK__V1__INPUT_TAKEN__END__CLOSED, "");
        return;
    }
    if (io == NULL || t->phase >= SUP_RECORDING) {
        refuse_writer(d, stream, open->sub, "the task has ended or never reached this agent");
        return;
    }
    if (io->input == NULL) {
        refuse_writer(d, stream, open->sub, "the task was started without a standard input");
        return;
    }
    if (strcmp(open->writer, NL_ORPHAN_INPUT_PROBE) == 0) {
        answer_orphan_probe(d, io->input, stream, open->sub);
        return;
    }
    if (open->look_at != 0) {
        struct sup_input_word word;
        char modes[NL_MODES_TEXT_MAX];
        sup_input_look(&io->input->who, d->now_ms, &word);
        word.others.modes.len = nl_modes_restore(&io->input->modes, modes);
        word.others.modes.data = (uint8_t *)modes;
        word.taken.sub = open->sub;
        send_writer_status(d, io->input, stream, &word);
        return;
    }
    bool before = sup_input_is_attended(&io->input->who);
    if (sup_input_open(&io->input->who, stream, open, &why) == NULL) {
        refuse_writer(d, stream, open->sub, why);
    }
    update_attended(d, io->input, before);
}

// Finds the writer with this stream and subscription. Tries the most recently used input first,
// which usually matches.
static struct sup_writer *find_writer(struct sup_driver *d, uint64_t stream, uint64_t sub,
                                      struct sup_stdin **ret) {
    struct sup_writer *w =
        d->last_stdin != NULL ? sup_input_find(&d->last_stdin->who, stream, sub) : NULL;
    if (w != NULL) {
        *ret = d->last_stdin;
        return w;
    }
    struct sup_stdin *s;
    TAILQ_FOREACH(s, &d->stdins, all) {
        w = sup_input_find(&s->who, stream, sub);
        if (w != NULL) {
            *ret = d->last_stdin = s;
            return w;
        }
    }
    return NULL;
}

// Applies the current size to the terminal. With `redraw`, briefly makes the terminal one row
// smaller, because a size change makes programs redraw the screen.
static void resize_terminal(struct sup_driver *d, struct sup_stdin *s, bool redraw) {
    const struct sup_io *io = s->io;
    uint16_t rows = s->who.rows;
    uint16_t other = rows > 1 ? (uint16_t)(rows - 1) : 2;
    sup_terminal_resize(s->watch.fd, s->who.columns, redraw ? other : rows);
    d->redraws += redraw && s->other_size_until == 0;
    d->redraws -= !redraw && s->other_size_until != 0;
    s->other_size_until = redraw ? d->now_ms + REDRAW_MS : 0;
    if (io->times != NULL) {
        sup_times_resize(io->times, d->now_ms, io->task->out[0].end, s->who.columns, s->who.rows);
    }
}

static void end_redraw(struct sup_driver *d, struct sup_stdin *s) {
    if (s->other_size_until != 0 && s->watch.fd >= 0) {
        sup_terminal_resize(s->watch.fd, s->who.columns, s->who.rows);
    }
    d->redraws -= s->other_size_until != 0;
    s->other_size_until = 0;
}

int sup_end_redraws(struct sup_driver *d) {
    struct sup_stdin *s;
    int wait = -1;
    if (d->redraws == 0) {
        return wait;
    }
    TAILQ_FOREACH(s, &d->stdins, all) {
        if (s->other_size_until != 0 && s->other_size_until <= d->now_ms) {
            end_redraw(d, s);
        } else if (s->other_size_until != 0) {
            int left = (int)(s->other_size_until - d->now_ms);
            wait = wait < 0 || left < wait ? left : wait;
        }
    }
    return wait;
}

// Detaches a client that hung up. A shared terminal stays open for the other clients that can type.
static void on_hang_up(struct sup_driver *d, struct sup_stdin *s, struct sup_writer *w) {
    bool last = !w->watch;
    end_writer(d, w->stream, w->sub, NODELINK__V1__INPUT_TAKEN__END__CLOSED, "");
    sup_input_leave(&s->who, w);
    update_attended(d, s, true);
    for (size_t i = 0; i < s->who.n; i++) {
        last = last && (s->who.writers[i].stream == 0 || s->who.writers[i].watch);
    }
    if (last) {
        sup_driver_step(d, &(struct sup_event){.type = SUP_EV_HANG_UP, .task = s->io->task});
    }
}

static void on_input_data(struct sup_driver *d, uint64_t stream,
                          const Nodelink__V1__InputData *data) {
    struct sup_stdin *s = NULL;
    struct sup_writer *w = find_writer(d, stream, data->sub, &s);
    size_t skip = 0, len = 0;
    if (w == NULL) {
        return;  // the writer was refused or has left
    }
    if (data->hang_up && s->io->task->hangs_up) {
        on_hang_up(d, s, w);
        return;
    }
    sup_input_allow_output(w, data->output_limit);
    if (data->output_limit != 0 && data->data.len == 0 && data->size == NULL && !data->end) {
        return;  // nothing was typed, so the terminal keeps its size
    }
    bool redraw = data->size != NULL && data->size->redraw && !w->watch;
    bool resized = sup_input_resize(&s->who, w, data->size);
    if (resized) {
        sup_input_record_size(&s->who, s->io->task->out[0].end, s->who.columns, s->who.rows);
    }
    if ((resized || redraw) && s->watch.fd >= 0) {
        resize_terminal(d, s, redraw);
    }
    const char *wrong = sup_input_take(&s->who, w, d->now_ms, data, &skip, &len);
    if (wrong != NULL) {
        bool before = sup_input_is_attended(&s->who);
        refuse_writer(d, stream, data->sub, wrong);
        sup_input_leave(&s->who, w);
        update_attended(d, s, before);
    } else if (len > 0 || s->who.ended) {
        if (len > 0) {
            sup_input_record_typing(&s->who, w, d->now_ms);
        }
        end_redraw(d, s);  // restore the real size, which the typed command may query
        deliver_input(d, s, data->data.data + skip, len);
    }
}

static void on_input_close(struct sup_driver *d, uint64_t stream, uint64_t sub) {
    struct sup_stdin *s = NULL;
    struct sup_writer *w = find_writer(d, stream, sub, &s);
    if (w != NULL) {
        sup_input_leave(&s->who, w);
        update_attended(d, s, true);
    }
}

void sup_on_input(struct sup_driver *d, const Nodelink__V1__SupInput *m) {
    switch (m->what_case) {
        case NODELINK__V1__SUP_INPUT__WHAT_OPEN:
            on_input_open(d, m->stream, m->open);
            break;
        case NODELINK__V1__SUP_INPUT__WHAT_DATA:
            on_input_data(d, m->stream, m->data);
            break;
        case NODELINK__V1__SUP_INPUT__WHAT_CLOSE:
            on_input_close(d, m->stream, m->close->sub);
            break;
        default:
            sup_inputs_leave(d);
            break;
    }
}

// ---- setup and cleanup -----------------------------------------------------

static int start_recording(const struct sup_driver *d, struct sup_io *io) {
    const char *agent = d->options->agent_id != NULL ? d->options->agent_id : "";
    char title[2 * SUP_ID_LEN_MAX + 8];
    snprintf(title, sizeof title, "%s on %s", io->task->id, agent);
    io->times = sup_times_new(io->spec->terminal, title, d->now_ms);
    return io->times != NULL ? NL_OK : NL_ENOMEM;
}

int sup_stdin_new(struct sup_driver *d, struct sup_io *io) {
    bool record = io->spec->terminal != NULL && io->spec->terminal->record;
    struct sup_stdin *s = !record || start_recording(d, io) == NL_OK ? calloc(1, sizeof *s) : NULL;
    if (s == NULL) {
        return NL_ENOMEM;
    }
    s->watch = (struct sup_watch){.ready = on_stdin_writable, .fd = -1};
    s->io = io;
    s->who.terminal = io->spec->terminal != NULL;
    if (io->spec->terminal != NULL) {
        sup_input_record_size(&s->who, 0, io->spec->terminal->columns, io->spec->terminal->rows);
    }
    s->who.alone_at = d->now_ms;
    nl_buf_init(&s->waits, 0);
    TAILQ_INSERT_TAIL(&d->stdins, s, all);
    io->input = s;
    return NL_OK;
}

bool sup_has_terminal(const struct sup_io *io) {
    return io->input != NULL && io->input->who.terminal;
}

void sup_stdin_shown(const struct sup_io *io, const uint8_t *data, size_t len) {
    if (sup_has_terminal(io)) {
        nl_modes_see(&io->input->modes, data, len);
    }
}

void sup_stdin_started(struct sup_driver *d, struct sup_io *io, int fd) {
    if (io->input == NULL) {
        return;
    }
    if (io->input->truncated) {
        sup_tree_signal_group(io->task, SIGKILL);
        close(fd);
        return;
    }
    io->input->watch.fd = fd;
    if (io->input->who.columns != 0) {
        resize_terminal(d, io->input, false);
    }
    flush_buffered_input(d, io->input);
}

void sup_stdin_end(struct sup_driver *d, struct sup_io *io) {
    sup_input_guard_disarm(&io->guard);
    if (io->input != NULL &&
        (!io->input->who.closed || io->input->watch.fd >= 0 || io->task->hung_up)) {
        on_broken_pipe(d, io->input);
    }
}

// Handles a client that hung up. If its input was complete, that input is still delivered.
// Otherwise guarantee P22 (truncated input is never treated as complete) forbids an end of file.
// The guard process (input_guard.h) therefore keeps the pipe open, and SIGHUP ends the processes
// that would wait for more input.
void sup_stdin_hang_up(struct sup_driver *d, struct sup_io *io) {
    struct sup_stdin *s = io->input;
    struct pollfd pipe = {.fd = s->watch.fd};
    if (s->who.ended) {
        dismiss_writers(d, s);
        return;
    }
    bool has_reader = !s->who.terminal && pipe.fd >= 0 && poll(&pipe, 1, 0) != 1;
    if (has_reader) {
        sup_tree_signal_group(io->task, SIGHUP);
    }
    sup_input_guard_disarm(&io->guard);
    on_broken_pipe(d, s);
}

void sup_stdin_free(struct sup_driver *d, struct sup_io *io) {
    struct sup_stdin *s = io->input;
    if (s == NULL) {
        return;
    }
    io->input = NULL;
    d->attended -= has_window_share(s);
    d->redraws -= s->other_size_until != 0;
    d->last_stdin = d->last_stdin == s ? NULL : d->last_stdin;
    TAILQ_REMOVE(&d->stdins, s, all);
    close_write_end(d, s);
    free(s);
}
