// Declarations shared by the source files of the audit log.
#ifndef NODELINK_SERVER_AUTH_AUDIT_INTERNAL_H
#define NODELINK_SERVER_AUTH_AUDIT_INTERNAL_H

#include <stdio.h>
#include <uv.h>

#include "server/auth/audit.h"

// ---- files (audit_files.c): blocking; one thread at a time ----------------------

// The value of the state machine's clock before its first command. No audit line can be missing up
// to this time.
enum { NL_AUDIT_START_MS = 1 };

// Why audit lines are missing. These numbers are stored on disk and must not change.
enum nl_audit_gap_cause { NL_AUDIT_GAP_SNAPSHOT, NL_AUDIT_GAP_UNWRITTEN, NL_AUDIT_GAP_OFF };

// Records up to which Raft log entry the audit files are complete. It is stored in the file
// audit.position.
struct nl_audit_position {
    uint64_t index, time_ms;              // the last Raft command that was recorded
    uint64_t latest_ms;                   // the highest time_ms so far: state time can be set back
    uint64_t dropped_ms[NL_AUDIT_KINDS];  // lines up to this time were rotated out
    size_t n_gaps;
    struct {
        uint64_t from_ms, to_ms;
        enum nl_audit_gap_cause cause;
    } gaps[NL_AUDIT_GAPS_MAX];
};

struct nl_audit_paths {
    char *current[NL_AUDIT_KINDS], *older[NL_AUDIT_KINDS], *position;  // owned
};
int nl_audit_paths_init(struct nl_audit_paths *paths, const char *dir);  // NL_ENOMEM
void nl_audit_paths_close(struct nl_audit_paths *paths);

void nl_audit_position_load(const struct nl_audit_paths *paths, struct nl_audit_position *ret);
// Records a period with missing lines. If the list is full, its two oldest gaps are merged.
void nl_audit_position_add_gap(struct nl_audit_position *position, uint64_t from_ms, uint64_t to_ms,
                               enum nl_audit_gap_cause cause);

struct nl_audit_batch {
    struct nl_buf lines[NL_AUDIT_KINDS];
    struct nl_audit_position position;  // the position after writing these lines
    uint64_t size_max;                  // the size limit of all files together
};
// Appends the lines, then stores the position, whose dropped_ms it updates. Returns errno or 0.
int nl_audit_batch_write(const struct nl_audit_paths *paths, struct nl_audit_batch *batch);

// ---- reading (audit_read.c) ------------------------------------------------------

struct nl_audit_reading;
// Prepends a pending query to *list. Can fail with NL_ENOMEM.
int nl_audit_reading_add(struct nl_audit_reading **list, const struct nl_audit_query *query,
                         const char *node, nl_audit_read_cb done, void *user);
// Opens the audit files for these queries. It runs on the writing thread, so that no file is
// rotated meanwhile.
void nl_audit_readings_open(struct nl_audit_reading *list, const struct nl_audit_paths *paths);
// Starts the queries, each of which frees itself when it is done. Loop thread.
void nl_audit_readings_start(struct nl_audit_reading *list, uv_loop_t *loop,
                             const struct nl_audit_position *position, bool is_on);

// ---- refusals (audit_refusals.c): pure -------------------------------------------

// In each window, a caller's first NL_AUDIT_REFUSAL_LINES refusals get one line each. The rest are
// counted and summarized in one line.
enum { NL_AUDIT_REFUSAL_LINES = 20, NL_AUDIT_REFUSAL_WINDOW_MS = 60000 };
struct nl_audit_refusals;
typedef void (*nl_audit_summary_cb)(void *user, const struct nl_audit_entry *entry);
// Returns a new refusal counter, which is freed with free(), or NULL if memory runs out.
struct nl_audit_refusals *nl_audit_refusals_new(nl_audit_summary_cb summary, void *user);
// Whether the refusal gets its own line.
bool nl_audit_refusals_admit(struct nl_audit_refusals *refusals, const struct nl_audit_entry *entry,
                             uint64_t now_ms);
// Reports the refusal counts of the time windows that have ended. With `all`, reports every window.
void nl_audit_refusals_flush(struct nl_audit_refusals *refusals, uint64_t now_ms, bool all);

// ---- the log (audit.c) -----------------------------------------------------------

struct nl_audit {
    struct nl_server *server;
    struct nl_audit_paths paths;
    struct nl_audit_batch pending, writing;
    uv_work_t work;
    bool is_writing, is_dirty;
    int error;                         // result of the write in progress
    uint64_t written_ms;               // position.time_ms of the last write that succeeded
    struct nl_audit_reading *waiting;  // queries waiting for the pending lines to be written
    struct nl_audit_reading *opening;  // queries whose files the current write opens
    uv_timer_t gather, tick;
    int timers_open;
    bool closed, failing, was_off;
    uint64_t lost;  // lines dropped since the last one that was queued

    // Lines for requests that this node serves.
    struct nl_audit_refusals *refusals;
    char id_prefix[17];
    uint64_t id_next;
    struct nl_buf unshared[NL_AUDIT_KINDS];  // lines that the other nodes do not have yet
    size_t sharing[NL_AUDIT_KINDS];          // bytes of `unshared` in the current proposal
    bool is_sharing;
    uint64_t share_after_ms;  // monotonic

    // Lines from the Raft log.
    uint64_t resume_index, resume_ms;  // commands up to here were recorded before this start
    struct nl_buf held;                // task lines that follow the line of their command
    uint32_t n_held;
    struct nl_buf args;
};

// Queues whole lines, or records a gap if there is no room.
void nl_audit_queue(struct nl_audit *audit, enum nl_audit_kind kind, const void *lines, size_t len);
// Formats and queues one line.
void nl_audit_queue_entry(struct nl_audit *audit, enum nl_audit_kind kind,
                          struct nl_audit_stamp *stamp, const struct nl_audit_entry *entry);
void nl_audit_note_lost(struct nl_audit *audit);
// Schedules a write. Call it after changing the position or the pending lines.
void nl_audit_write_soon(struct nl_audit *audit);

#endif
