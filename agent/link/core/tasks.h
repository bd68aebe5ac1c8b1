// The link's table of tasks: what the supervisor said of each and what was told to the server.
// Pure. Losing it loses nothing: the supervisor's journal fills it again at the next attach.
//
//   STARTING --(SupTask RUNNING)--> RUNNING --(SupTask FINISHED)--> FINISHED --(ResultAck)-->
//   FORGOTTEN
//       \---(SupTask FINISHED, SupRefused, a cancel of what never ran)---^          FORGOTTEN ->
//       gone
//
// FORGOTTEN tasks are kept for readers of their spool, oldest out first, up to a limit.
#ifndef NODELINK_AGENT_LINK_CORE_TASKS_H
#define NODELINK_AGENT_LINK_CORE_TASKS_H

#include <nodelink/v1/supervisor.pb-c.h>
#include <stdint.h>
#include <sys/queue.h>

enum nl_link_phase {
    NL_LINK_STARTING,
    NL_LINK_RUNNING,
    NL_LINK_FINISHED,
    NL_LINK_FORGOTTEN,
};

// stdout is 0, stderr is 1.
enum { NL_LINK_OUT = 0, NL_LINK_ERR = 1, NL_LINK_STREAMS = 2 };

// A read of a task's output: how far both streams were after it.
struct nl_link_read {
    uint64_t end[NL_LINK_STREAMS];
    int stream;  // that it was of; -1: what was before the first one
};
enum { NL_LINK_READS_MAX = 64 };
struct nl_link_reads {
    struct nl_link_read list[NL_LINK_READS_MAX];  // the last ones
    size_t n;
};

struct nl_link_sub;
TAILQ_HEAD(nl_link_sub_list, nl_link_sub);

struct nl_link_task {
    TAILQ_ENTRY(nl_link_task) in_order;  // of arrival; FORGOTTEN ones in an order of their own
    LIST_ENTRY(nl_link_task) in_bucket;
    char *id;          // owned
    char *request_id;  // owned; of the client, for logs; NULL: none, or forgotten with a restart
    uint32_t attempt;
    enum nl_link_phase phase;
    uint64_t started_ms;  // wall clock
    int32_t pid;
    Nodelink__V1__TaskResult *result;    // owned; set from FINISHED on
    Nodelink__V1__ToSupervisor *run;     // owned; STARTING: to be sent again to a new supervisor
    bool run_sent;                       // STARTING: some supervisor may have got it
    uint64_t start_by_ms, finish_by_ms;  // monotonic; 0: none
    uint64_t outage;                     // STARTING: it may start without the journal in this one
    uint64_t timeout_ms;                 // as asked for
    char *cancel_reason;                 // owned; a cancel that has to reach the supervisor
    bool local;   // no supervisor knows it: it was refused, or cancelled before it came
    bool acked;   // the cluster has the result, the supervisor is still to be told
    bool seen;    // by the attach that goes on
    bool docker;  // a Docker operation
    bool lost;    // RUNNING: its supervisor died; LOST follows when what is left of it is gone
    uint64_t forgotten_at_ms;  // monotonic

    uint64_t asked_on;      // STARTING: the last stream whose node asked for it; 0: a stock server
    uint64_t start_due_ms;  // the report of its start waits until then; 0: it does not wait
    bool start_delayed;     // that wait has run its full length

    // What went out on which stream (number of its call; 0: none).
    uint64_t hello_on;
    uint64_t told_on[4];  // while it runs, by kind of report (report.c)
    uint64_t result_on;
    uint64_t result_at_ms;  // monotonic
    bool ack_deferred;      // the result was acknowledged during a move to another node

    // Spool
    char *spool_dir;                 // owned; relative to the state directory; NULL: not known yet
    uint64_t base[NL_LINK_STREAMS];  // lowest byte that is there
    uint64_t end[NL_LINK_STREAMS];
    uint64_t window;                         // as in SupSpool
    struct nl_link_reads *reads;             // owned; NULL: of one stream only, or not known
    uint64_t pushed[NL_LINK_STREAMS];        // to stock servers
    uint64_t released[NL_LINK_STREAMS];      // last told to the supervisor
    bool released_no_reader;                 // the same
    bool released_acknowledged;              // the same
    bool release_unknown;                    // what the supervisor was told last is not known
    uint32_t releases_sent, releases_taken;  // since the attach; taken: as the supervisor says
    uint64_t no_reader_at_ms;                // when to say so; 0: there is a reader, or it was said
    bool discard_when_read;                  // a private task, as a reader's node said
    bool discard_sent;                       // the supervisor was told that all of it was read
    uint64_t read_to[NL_LINK_STREAMS];       // everything below has reached a reader, or is gone
    bool scanning, secret_in_output;         // as in SupSpool
    uint64_t clean_end[NL_LINK_STREAMS];     // the same
    bool stdout_closed;                      // by the command, which kept running
    uint64_t stderr_at_close;                // end[NL_LINK_ERR] when that became known
    Nodelink__V1__OutputWait output_wait;    // as the supervisor has reported it
    Nodelink__V1__OutputWait told_wait;      // as the last TaskStarted has reported it
    struct nl_link_sub_list subs;
};

#define NL_LINK_TASK_BUCKETS 4096u

TAILQ_HEAD(nl_link_task_list, nl_link_task);

struct nl_link_tasks {
    LIST_HEAD(, nl_link_task) buckets[NL_LINK_TASK_BUCKETS];
    struct nl_link_task_list live;       // all but FORGOTTEN
    struct nl_link_task_list forgotten;  // oldest first
    uint32_t live_count, forgotten_count;
};

void nl_link_tasks_init(struct nl_link_tasks *t);
void nl_link_tasks_close(struct nl_link_tasks *t);  // subs must be gone

struct nl_link_task *nl_link_tasks_find(const struct nl_link_tasks *t, const char *id,
                                        uint32_t attempt);
// Its output has grown to `end`, by these reads (SupSpool.reads).
void nl_link_task_grown(struct nl_link_task *task, const uint64_t end[NL_LINK_STREAMS],
                        const uint64_t *reads, size_t n);
// Whether only readers with OutputOpen.reads_secrets may have its output.
bool nl_link_task_withholds_output(const struct nl_link_task *task);
// Newest attempt of a task, for frames that don't say one. NULL: none.
struct nl_link_task *nl_link_tasks_find_latest(const struct nl_link_tasks *t, const char *id);
// A new live task in phase STARTING. NULL: no memory.
struct nl_link_task *nl_link_tasks_add(struct nl_link_tasks *t, const char *id, uint32_t attempt);
void nl_link_tasks_remove(struct nl_link_tasks *t, struct nl_link_task *task);
void nl_link_tasks_forget(struct nl_link_tasks *t, struct nl_link_task *task, uint64_t now_ms);

#endif
