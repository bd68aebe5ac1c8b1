#include "agent/supervisor/recording.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/supervisor/client.h"
#include "agent/supervisor/safeguards/checksums.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/term/asciicast.h"

enum { PIECE = 64 * 1024, EXIT_FAILED = 1, EXIT_USAGE = 2 };

struct cast {
    int output, checksums, base;  // files of the spool
    FILE *times;
    uint64_t at, end;  // output offsets: the next byte and the end
    uint64_t ms;       // when the byte at `at` arrived
    uint64_t gone;     // bytes that the spool has dropped
    bool gap;          // output is missing directly before `at`
    bool damaged;      // some of `gone` was changed on the disk
    bool unchecked;    // its checksums were removed
    struct nl_cast_text text;
    struct nl_buf lines;  // formatted but not written yet
};

static int report_error(const char *what, const char *why) {
    fprintf(stderr, "%s%s%s\n", what, why != NULL ? ": " : "", why != NULL ? why : "");
    return EXIT_FAILED;
}

static bool write_lines(struct cast *c, int made) {
    bool ok = made == NL_OK && fwrite(c->lines.data, 1, c->lines.len, stdout) == c->lines.len;
    if (!ok) {
        report_error("the recording can't be written",
                     made != NL_OK ? nl_strerror(made) : strerror(errno));
    }
    nl_buf_clear(&c->lines);
    return ok;
}

// ---- output ----------------------------------------------------------------

// Returns the offset below which the spool has dropped output. Call this after reading output, to
// confirm that those bytes were not dropped during the read (see client.h).
static uint64_t read_dropped_offset(const struct cast *c) {
    uint64_t base[2] = {0, 0};
    return pread(c->base, base, sizeof base, 0) == (ssize_t)sizeof base ? base[0] : 0;
}

static void skip_missing_output(struct cast *c, uint64_t upto) {
    c->gone += upto - c->at;
    c->at = upto;
    c->gap = true;
    c->text.n_rest = 0;
}

// Writes a notice about missing output that is visible during playback.
static bool write_gap_notice(struct cast *c) {
    char text[128];
    int n = snprintf(text, sizeof text,
                     "\r\n\x1b[0m[nodelink: %" PRIu64 " bytes before this are gone]\r\n", c->gone);
    c->gap = false;
    return write_lines(c, nl_cast_output(&c->lines, &c->text, c->ms, (uint8_t *)text, (size_t)n));
}

static bool write_output_events(struct cast *c, uint64_t upto) {
    static uint8_t piece[PIECE];
    while (c->at < upto) {
        size_t want = upto - c->at < PIECE ? (size_t)(upto - c->at) : PIECE;
        ssize_t n = pread(c->output, piece, want, (off_t)c->at);
        uint64_t resume = 0;
        const struct sup_checked_file file = {c->output, c->checksums, c->unchecked};
        bool intact = n <= 0 || sup_checksums_verify(file, c->at, (size_t)n, &resume);
        uint64_t base = read_dropped_offset(c);
        if (!intact && base <= c->at) {
            base = resume;
            c->damaged = true;
        }
        if (base > c->at) {
            skip_missing_output(c, base < upto ? base : upto);
            continue;
        }
        if (n <= 0) {
            report_error("the session's output can't be read",
                         n < 0 ? strerror(errno) : "it ends early");
            return false;
        }
        if ((c->gap && !write_gap_notice(c)) ||
            !write_lines(c, nl_cast_output(&c->lines, &c->text, c->ms, piece, (size_t)n))) {
            return false;
        }
        c->at += (uint64_t)n;
    }
    return true;
}

// ---- times -----------------------------------------------------------------

// Parses "MS OFFSET", optionally followed by " KIND TEXT". Skips invalid lines.
static bool process_timing_line(struct cast *c, char *line) {
    char *rest = NULL;
    unsigned columns = 0, rows = 0;
    uint64_t ms = strtoull(line, &rest, 10);
    uint64_t offset = *rest == ' ' ? strtoull(rest + 1, &rest, 10) : UINT64_MAX;
    if (offset < c->at || offset > c->end || ms < c->ms) {
        return true;
    }
    if (!write_output_events(c, offset)) {
        return false;
    }
    c->ms = ms;
    if (sscanf(rest, " r %ux%u", &columns, &rows) == 2) {
        return write_lines(c, nl_cast_resize(&c->lines, ms, columns, rows));
    }
    return strncmp(rest, " m ", 3) != 0 || write_lines(c, nl_cast_remark(&c->lines, ms, rest + 3));
}

static bool write_recording(struct cast *c) {
    char *line = NULL;
    size_t size = 0;
    ssize_t len = getline(&line, &size, c->times);
    bool ok = len > 0 && line[len - 1] == '\n' && fwrite(line, 1, (size_t)len, stdout) > 0;
    if (!ok) {
        report_error("the session's recording has no header", NULL);
    }
    while (ok && (len = getline(&line, &size, c->times)) > 0 && line[len - 1] == '\n') {
        line[len - 1] = '\0';
        ok = process_timing_line(c, line);
    }
    free(line);
    ok = ok && write_output_events(c, c->end);
    ok = ok && (!c->gap || write_gap_notice(c));
    return ok && write_lines(c, nl_cast_output_end(&c->lines, &c->text, c->ms));
}

// ---- files -----------------------------------------------------------------

static int open_at(int dir, const char *name) {
    return openat(dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
}

static int report_session_error(const char *task, const char *why) {
    fprintf(stderr, "session %s %s\n", task, why);
    return EXIT_FAILED;
}

static int open_recording_files(struct cast *c, int dir, const char *task) {
    struct stat st;
    // The times are created after the first checksums, so they are opened before them.
    int times = open_at(dir, NL_SUP_TIMES_FILE);
    c->checksums = open_at(dir, "stdout" SUP_CHECKSUMS_SUFFIX);
    uint64_t written = sup_checksums_output_size(c->checksums);
    c->output = open_at(dir, "stdout");
    if (c->output < 0 || fstat(c->output, &st) != 0) {
        return report_error("the session's output", strerror(errno));
    }
    c->end = written > (uint64_t)st.st_size ? written : (uint64_t)st.st_size;
    c->unchecked =
        written == 0 && fstat(dir, &st) == 0 && sup_checksums_are_required(&st, c->checksums);
    if (times >= 0 && fstat(times, &st) == 0 && st.st_size == 0) {
        close(times);
        return report_session_error(task,
                                    "has no recording, because the host's disk was full; "
                                    "nodelink logs may still have its output");
    }
    c->times = times >= 0 ? fdopen(times, "r") : NULL;
    if (c->times == NULL) {
        return report_session_error(
            task,
            c->end == 0
                ? "has no recording: it has produced no output, or the host's disk could not be "
                  "written"
                : "was not recorded; set record-sessions on the nodes to record future sessions");
    }
    c->base = open_at(dir, NL_SUP_BASE_FILE);
    return c->base >= 0 ? 0 : report_error("the session's recording", strerror(errno));
}

static int print_asciicast(int dir, const char *task) {
    struct cast c = {0};
    int rc = open_recording_files(&c, dir, task);
    if (rc != 0) {
        return rc;
    }
    if (!write_recording(&c)) {
        return EXIT_FAILED;
    }
    if (fflush(stdout) != 0) {
        return report_error("the recording can't be written", strerror(errno));
    }
    nl_buf_close(&c.lines);
    if (c.gone > 0) {
        fprintf(stderr,
                "the recording of session %s is incomplete: %" PRIu64 " bytes are gone (%s)\n",
                task, c.gone,
                c.damaged ? "its spool file was changed"
                          : "there was too much output, or the disk was full");
        return EXIT_FAILED;
    }
    return 0;
}

int nl_recording_main(int argc, char **argv) {
    char path[4096];
    if (argc != 3 || !nl_text_id_ok(argv[1]) || strspn(argv[2], "0123456789") != strlen(argv[2])) {
        fprintf(stderr, "usage: nodelink-agent recording STATE_DIR TASK ATTEMPT\n");
        return EXIT_USAGE;
    }
    snprintf(path, sizeof path, "%s/spool/%s.%s", argv[0], argv[1], argv[2]);
    int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (dir < 0) {
        return errno == ENOENT
                   ? report_session_error(
                         argv[1],
                         "has no recording here: it was deleted, or the host's disk was full")
                   : report_error(path, strerror(errno));
    }
    return print_asciicast(dir, argv[1]);
}
