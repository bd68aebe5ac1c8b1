// Prints the output of many hosts as it arrives, in whole lines, and the progress line below it.
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "tools/core/write.h"
#include "tools/output/line.h"
#include "tools/run/many.h"
#include "tools/run/rollout.h"

enum {
    HELD_BYTES_MAX = 8 << 20,    // of all unfinished lines; then they are cut sooner
    LINE_BYTES_KEPT = 64 << 10,  // of its memory, for the next one
    UNREAD_NOTICE_MS = 1000,
};

// Without this, a command that never ends would look like a client that hangs.
static void tell_unread(struct nl_run_many *m) {
    uint64_t now_ms = nl_clock_mono_ms();
    if (m->tell_unread_ms == 0) {
        m->tell_unread_ms = now_ms + UNREAD_NOTICE_MS;
    } else if (now_ms >= m->tell_unread_ms && m->active > 0 && !m->cancelled) {
        m->tell_unread_ms = UINT64_MAX;
        fprintf(stderr,
                "nodelink: the output is discarded, but the commands continue; waiting for them to "
                "end (Ctrl-C %s)\n",
                nl_run_only_watches(m) ? "stops waiting" : "cancels them");
    }
}

// The tasks go on: they may be halfway through something.
static void write_out(struct nl_run_many *m, enum nl_stream stream, const uint8_t *data,
                      size_t len) {
    int fd = stream == NL_STDOUT ? STDOUT_FILENO : STDERR_FILENO;
    m->unwritten = m->unwritten || nl_cli_write(m->cli, fd, data, len) != NL_OK;
    if (m->unwritten) {
        tell_unread(m);
    }
}

static void write_line(struct nl_run_job *job, enum nl_stream stream, const uint8_t *data,
                       size_t len) {
    struct nl_run_many *m = job->many;
    struct nl_buf out;
    nl_buf_init(&out, 0);
    nl_run_many_clear(m);
    if (nl_run_line(&out, job->prefix, data, len, m->colours[stream]) == NL_OK) {
        write_out(m, stream, out.data, out.len);
    }
    nl_buf_close(&out);
}

static void flush_line(struct nl_run_job *job, enum nl_stream stream, bool whole) {
    struct nl_buf *line = &job->line[stream];
    if (whole || line->len > 0) {
        write_line(job, stream, line->data, line->len);
        job->many->held -= line->len;
        if (line->len > LINE_BYTES_KEPT) {
            nl_buf_close(line);
            nl_buf_init(line, NL_RUN_LINE_BYTES_MAX);
        }
        nl_buf_clear(line);
    }
}

// Writes several complete lines at once. Returns how many bytes of `data` they have.
static size_t write_lines(struct nl_run_job *job, enum nl_stream stream, const uint8_t *data,
                          size_t len) {
    struct nl_buf out;
    nl_buf_init(&out, 0);
    size_t used = nl_run_lines(&out, job->prefix, data, len, job->many->colours[stream]);
    if (used > 0) {
        nl_run_many_clear(job->many);
        write_out(job->many, stream, out.data, out.len);
    }
    nl_buf_close(&out);
    return used;
}

// Whole lines only, so that the agents' lines don't mix; a very long one is cut into several.
void nl_run_job_print(struct nl_run_job *job, enum nl_stream stream, const uint8_t *data,
                      size_t len) {
    struct nl_buf *line = &job->line[stream];
    while (len > 0) {
        size_t written = line->len == 0 ? write_lines(job, stream, data, len) : 0;
        if (written > 0) {
            data += written;
            len -= written;
            continue;
        }
        const uint8_t *newline = memchr(data, '\n', len);
        size_t part = newline != NULL ? (size_t)(newline - data) : len;
        size_t room = NL_RUN_LINE_BYTES_MAX - line->len, left = HELD_BYTES_MAX - job->many->held;
        room = room < left ? room : left;
        bool full = part > room;
        part = full ? room : part;
        nl_buf_append(line, data, part);
        job->many->held += part;
        if (full || newline != NULL) {
            flush_line(job, stream, newline != NULL && !full);
            part += !full;
        }
        data += part;
        len -= part;
    }
}

void nl_run_job_flush(struct nl_run_job *job) {
    flush_line(job, NL_STDOUT, false);
    flush_line(job, NL_STDERR, false);
}

void nl_run_many_clear(struct nl_run_many *m) {
    if (m->shown) {
        fputs("\r\033[K", stderr);
        m->shown = false;
    }
}

void nl_run_many_show_progress(uv_timer_t *timer) {
    struct nl_run_many *m = timer->data;
    char more[200] = "";
    if (m->plan->progress != NULL) {
        m->plan->progress(m, more, sizeof more);
    }
    fprintf(stderr, "\r\033[K%zu of %zu done, %zu failed, %zu running%s%s", m->done - m->unused,
            m->n - m->unused, m->failed, m->active, m->cancelled ? ", cancelling" : "", more);
    fflush(stderr);
    m->shown = true;
}
