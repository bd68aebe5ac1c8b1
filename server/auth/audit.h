// The audit log: JSON lines in files of bounded size. Every node keeps the lines of all nodes.
//
// Changes are written from the applied log commands, so each node writes the same lines with the
// real outcome (audit_history.c). Reads, refusals and requests without a log command are written by
// the node that served them, which then passes them to the others through the Raft log.
//
// Loop thread. Lines are gathered for a tenth of a second and written on uv's pool, so no request
// waits for the disk. A node remembers the periods for which it lacks lines.
#ifndef NODELINK_SERVER_AUTH_AUDIT_H
#define NODELINK_SERVER_AUTH_AUDIT_H

#include <stddef.h>
#include <stdint.h>

#include "common/json/audit.h"
#include "server/auth/audit_line.h"
#include "server/base/parts.h"

struct nl_audit;

// Each kind of line has its own files and its own share of the audit-max size limit, so that reads
// and refusals cannot push out changes. The values must match command.proto and control.proto.
enum nl_audit_kind { NL_AUDIT_CHANGES, NL_AUDIT_READS, NL_AUDIT_REFUSALS, NL_AUDIT_KINDS };

// Creates the audit log, or returns NULL if memory runs out. Blocks to read the position file in
// the data directory.
struct nl_audit *nl_audit_new(struct nl_server *server);
// Writes the remaining lines and frees the log. The event loop must run until that is done. NULL is
// allowed.
void nl_audit_close(struct nl_audit *audit);
// Returns false if `audit` is NULL or the audit-max setting is 0.
bool nl_audit_is_on(const struct nl_audit *audit);

// Records a request that this node served or refused. NULL is allowed.
void nl_audit_note(struct nl_audit *audit, const struct nl_audit_entry *entry);
// Records what the state machine did; see nl_cluster_events.on_history. NULL is allowed.
void nl_audit_on_history(struct nl_audit *audit, const struct nl_state *state,
                         const struct nl_effect *effect);

// ---- reading -----------------------------------------------------------------

// Parses "TIME_MS.INDEX.ID". False: the text has another form.
bool nl_audit_key_parse(const char *text, struct nl_audit_key *ret);

struct nl_audit_query {
    char user[NL_STATE_USER_NAME_MAX + 1], agent[NL_STATE_ID_MAX + 1];  // "": all
    uint64_t since_ms, until_ms;  // until_ms is exclusive; 0: no limit
    struct nl_audit_key before;   // only older lines; time_ms 0: no limit
    uint32_t limit;               // return at most this many lines, the newest ones
    bool all_nodes;               // false: only the lines that name this node
    bool audit_reads;             // include reads of the audit log
    bool without_run_tasks;       // leave out the tasks that runs have created
    bool without_reads;           // leave out the lines of the kind NL_AUDIT_READS
};

struct nl_audit_gap {
    uint64_t from_ms, to_ms;
    const char *reason;
    enum nl_audit_kind kind;
};
enum { NL_AUDIT_GAPS_MAX = 32, NL_AUDIT_ANSWER_GAPS_MAX = NL_AUDIT_GAPS_MAX + NL_AUDIT_KINDS + 1 };

struct nl_audit_answer {
    const char *lines;  // oldest first; the line of an ended task includes its outcome
    size_t len;
    bool truncated;  // older lines match too
    struct nl_audit_gap gaps[NL_AUDIT_ANSWER_GAPS_MAX];
    size_t n_gaps;
};
// Receives the result of nl_audit_read. `answer` is borrowed. It is NULL if memory ran out or a
// file could not be read.
typedef void (*nl_audit_read_cb)(void *user, const struct nl_audit_answer *answer);
// Reads everything recorded before the call, on uv's pool. After NL_ENOMEM, `done` is not called.
int nl_audit_read(struct nl_audit *audit, const struct nl_audit_query *query, nl_audit_read_cb done,
                  void *user);

#endif
