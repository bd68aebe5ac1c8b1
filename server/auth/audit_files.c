// Stores the audit log on disk: a current and a rotated file for each kind of line, and a position
// file that records how far they are complete.
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/io.h"
#include "server/auth/audit_internal.h"

// The position file is padded to POSITION_SIZE bytes, so that it can be overwritten in place.
enum { POSITION_SIZE = 2048, POSITION_NUMBERS = 3 + NL_AUDIT_KINDS };

static const struct {
    const char *name;
    unsigned eighths;  // this kind's share of audit-max, in eighths
} FILES[NL_AUDIT_KINDS] = {
    [NL_AUDIT_CHANGES] = {"audit.jsonl", 6},
    [NL_AUDIT_READS] = {"audit-reads.jsonl", 1},
    [NL_AUDIT_REFUSALS] = {"audit-refusals.jsonl", 1},
};

static char *make_file_path(const char *dir, const char *name, const char *suffix) {
    char *path = NULL;
    return asprintf(&path, "%s/%s%s", dir, name, suffix) >= 0 ? path : NULL;
}

int nl_audit_paths_init(struct nl_audit_paths *paths, const char *dir) {
    paths->position = make_file_path(dir, "audit.position", "");
    bool ok = paths->position != NULL;
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        paths->current[kind] = make_file_path(dir, FILES[kind].name, "");
        paths->older[kind] = make_file_path(dir, FILES[kind].name, ".1");
        ok = ok && paths->current[kind] != NULL && paths->older[kind] != NULL;
    }
    return ok ? NL_OK : NL_ENOMEM;
}

void nl_audit_paths_close(struct nl_audit_paths *paths) {
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        free(paths->current[kind]);
        free(paths->older[kind]);
    }
    free(paths->position);
}

static uint64_t modified_ms(const struct stat *st) {
    return (uint64_t)st->st_mtim.tv_sec * 1000 + (uint64_t)st->st_mtim.tv_nsec / 1000000;
}

// ---- the position ------------------------------------------------------------

void nl_audit_position_add_gap(struct nl_audit_position *p, uint64_t from_ms, uint64_t to_ms,
                               enum nl_audit_gap_cause cause) {
    if (p->n_gaps > 0 && p->gaps[p->n_gaps - 1].cause == cause &&
        p->gaps[p->n_gaps - 1].from_ms <= from_ms && from_ms <= p->gaps[p->n_gaps - 1].to_ms) {
        uint64_t *last = &p->gaps[p->n_gaps - 1].to_ms;
        *last = to_ms > *last ? to_ms : *last;
        return;
    }
    if (p->n_gaps == NL_AUDIT_GAPS_MAX) {
        p->gaps[1].from_ms =
            p->gaps[0].from_ms < p->gaps[1].from_ms ? p->gaps[0].from_ms : p->gaps[1].from_ms;
        p->gaps[1].to_ms =
            p->gaps[0].to_ms > p->gaps[1].to_ms ? p->gaps[0].to_ms : p->gaps[1].to_ms;
        memmove(p->gaps, p->gaps + 1, --p->n_gaps * sizeof p->gaps[0]);
    }
    p->gaps[p->n_gaps].from_ms = from_ms;
    p->gaps[p->n_gaps].to_ms = to_ms;
    p->gaps[p->n_gaps++].cause = cause;
}

// Parses the position file, which holds decimal numbers: the members of nl_audit_position in order,
// then the start, end and cause of each gap.
static bool parse_position(const char *text, struct nl_audit_position *ret) {
    uint64_t numbers[POSITION_NUMBERS + 3 * NL_AUDIT_GAPS_MAX];
    size_t n = 0;
    for (char *end = NULL; n < sizeof numbers / sizeof numbers[0]; text = end, n++) {
        numbers[n] = strtoull(text, &end, 10);
        if (end == text) {
            break;
        }
    }
    if (n < POSITION_NUMBERS || (n - POSITION_NUMBERS) % 3 != 0) {
        return false;
    }
    ret->index = numbers[0];
    ret->time_ms = numbers[1];
    ret->latest_ms = numbers[2];
    memcpy(ret->dropped_ms, numbers + 3, sizeof ret->dropped_ms);
    for (size_t i = POSITION_NUMBERS; i < n; i += 3) {
        uint64_t cause =
            numbers[i + 2] <= NL_AUDIT_GAP_OFF ? numbers[i + 2] : NL_AUDIT_GAP_UNWRITTEN;
        nl_audit_position_add_gap(ret, numbers[i], numbers[i + 1], (enum nl_audit_gap_cause)cause);
    }
    return true;
}

void nl_audit_position_load(const struct nl_audit_paths *paths, struct nl_audit_position *ret) {
    char *text = NULL;
    size_t len = 0;
    struct stat st;
    int rv = nl_fs_read(paths->position, POSITION_SIZE, &text, &len);
    bool parsed = false;
    *ret = (struct nl_audit_position){0};
    if (rv == NL_OK) {
        parsed = parse_position(text, ret);
        free(text);
    }
    if (parsed || stat(paths->current[NL_AUDIT_CHANGES], &st) != 0) {
        return;
    }
    // The position file is damaged, or missing because an earlier version wrote the log. Resume
    // from the time of the existing log.
    ret->index = UINT64_MAX;
    ret->time_ms = rv == NL_ENOTFOUND ? nl_clock_wall_ms() : modified_ms(&st);
    ret->latest_ms = modified_ms(&st);
    if (rv != NL_ENOTFOUND) {
        nl_audit_position_add_gap(ret, 0, nl_clock_wall_ms(), NL_AUDIT_GAP_UNWRITTEN);
    }
}

static int store_position(const char *path, const struct nl_audit_position *p) {
    char text[POSITION_SIZE];
    int at = snprintf(text, sizeof text, "%" PRIu64 " %" PRIu64 " %" PRIu64, p->index, p->time_ms,
                      p->latest_ms);
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        at += snprintf(text + at, sizeof text - (size_t)at, " %" PRIu64, p->dropped_ms[kind]);
    }
    for (size_t i = 0; i < p->n_gaps; i++) {
        at += snprintf(text + at, sizeof text - (size_t)at, "\n%" PRIu64 " %" PRIu64 " %d",
                       p->gaps[i].from_ms, p->gaps[i].to_ms, (int)p->gaps[i].cause);
    }
    memset(text + at, ' ', sizeof text - (size_t)at);
    text[sizeof text - 1] = '\n';
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return errno;
    }
    int error = nl_write_all(fd, text, sizeof text) ? 0 : errno;
    close(fd);
    return error;
}

// ---- lines -------------------------------------------------------------------

// Appends a newline if the file ends in a partial line, so that the next line stays separate. A
// full disk or a crash can leave a partial line.
static int terminate_partial_line(int fd) {
    char last = '\n';
    off_t size = lseek(fd, 0, SEEK_END);
    bool partial = size > 0 && pread(fd, &last, 1, size - 1) == 1 && last != '\n';
    return !partial || nl_write_all(fd, "\n", 1) ? 0 : errno;
}

// Appends the batch's lines of one kind. The file is rotated when it would exceed half of that
// kind's share of audit-max. If the new lines alone exceed that, only the last ones are kept.
static int append_and_rotate(const struct nl_audit_paths *paths, struct nl_audit_batch *batch,
                             int kind) {
    const struct nl_buf *lines = &batch->lines[kind];
    uint64_t room = batch->size_max / 8 * FILES[kind].eighths / 2;
    uint64_t *dropped_ms = &batch->position.dropped_ms[kind];
    struct stat st;
    if (stat(paths->current[kind], &st) == 0 && (uint64_t)st.st_size + lines->len > room) {
        if (stat(paths->older[kind], &st) == 0 && modified_ms(&st) > *dropped_ms) {
            *dropped_ms = modified_ms(&st);
        }
        if (rename(paths->current[kind], paths->older[kind]) != 0) {
            return errno;
        }
    }
    size_t skip = lines->len > room ? lines->len - (size_t)room : 0;
    while (skip > 0 && skip < lines->len && lines->data[skip - 1] != '\n') {
        skip++;
    }
    *dropped_ms = skip > 0 ? nl_clock_wall_ms() : *dropped_ms;
    int fd = open(paths->current[kind], O_RDWR | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return errno;
    }
    int error = terminate_partial_line(fd);
    if (error == 0 && !nl_write_all(fd, lines->data + skip, lines->len - skip)) {
        error = errno;
    }
    close(fd);
    return error;
}

int nl_audit_batch_write(const struct nl_audit_paths *paths, struct nl_audit_batch *batch) {
    int error = 0;
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        int failure = batch->lines[kind].len > 0 ? append_and_rotate(paths, batch, kind) : 0;
        error = error != 0 ? error : failure;
    }
    return error == 0 ? store_position(paths->position, &batch->position) : error;
}
