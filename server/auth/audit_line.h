// One line of the audit log as JSON. Pure; any thread.
#ifndef NODELINK_SERVER_AUTH_AUDIT_LINE_H
#define NODELINK_SERVER_AUTH_AUDIT_LINE_H

#include <stdint.h>

#include "common/base/buf.h"
#include "server/auth/rbac.h"

// Longer texts are truncated, with a notice that gives their full length and SHA-256.
enum { NL_AUDIT_TEXT_MAX = 8192, NL_AUDIT_SHORT_TEXT_MAX = 1024 };

// The content of one audit line. Strings may be NULL.
struct nl_audit_entry {
    const struct nl_who *who;  // if NULL, `user` and `token` are used
    const char *user, *token;
    const char *actor;  // set if no user or admin token acted: "cluster", "host", "unknown"
    const char *peer, *request_id;
    const char *event;  // the kind of log command, such as "user_set"; NULL: "request"
    const char *verb, *agent, *task;
    char *const *agents;  // the agents of a run
    size_t n_agents;
    const char *run, *schedule;  // the run or schedule that created the task
    const char *step;            // the run's step, unless it is the main command: "check"
    const char *as_user;         // the user on the host
    const char *command;         // the command, or the API method and its object
    bool short_command;          // truncate more, as another line has the full command
    const char *job;
    const char *role;    // the role that allowed the request
    const char *why;     // the reason for a refusal; NULL if allowed
    const char *result;  // "ok", "no such agent", "unknown", ...
    const char *error;   // details of the result
    bool failed;
    // the request changes nothing; implied if `verb` is view or output
    bool is_read;
    uint64_t count;               // the line stands for this many refusals; 0: one
    uint64_t index;               // the command's log index, or the last one this node had applied
    const struct nl_task *ended;  // adds the outcome of this task
    const struct nl_buf *args;    // from nl_audit_args; or NULL
};

struct nl_audit_stamp {
    uint64_t time_ms;
    const char *id;    // equal in every node's copy of the line
    const char *node;  // the node that served the request
    uint64_t lost;     // lines before this one that were not written
};

// Appends the line with its newline. On failure `out` is unchanged.
int nl_audit_format(struct nl_buf *out, const struct nl_audit_stamp *stamp,
                    const struct nl_audit_entry *entry);

struct nl_audit_args_options {
    bool commands;                       // the audit-commands setting
    const Nodelink__V1__TaskSpec *main;  // a spec whose command the line already shows, or NULL
};
// Appends the fields of `message` that are set as a JSON object. Binary fields (hashes, sealed
// secrets) and the values of environment variables are left out.
int nl_audit_args(struct nl_buf *out, const ProtobufCMessage *message,
                  const struct nl_audit_args_options *options);

// Returns the first non-empty text field with this name in the message or, failing that, in a
// nested message other than a task spec. Returns NULL if there is none.
const char *nl_audit_find_text(const ProtobufCMessage *message, const char *name);

#endif
