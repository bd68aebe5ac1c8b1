// The supervisor's decisions, without processes, files, sockets or clocks: a machine that
// takes one event at a time and says what to do. The driver (loop.c and its parts) does it
// and reports back with further events. Single-threaded.
//
//   RUN --> INTENT --durable--> STARTING --exec--> RUNNING --main exited--> DRAINING
//             |                    |                                          |
//             | not written        | did not start                   output and tree done
//             v                    +------------------------------------------+
//          refused                                                            v
//   SPENT <--kept long enough-- FORGOTTEN <--forget-- FINISHED <--durable-- RECORDING
//                                                            (first output, then result)
//     ^--------------forget, and there is no output---------+
//
// After a restart a task that was before RECORDING comes back as DRAINING with why = LOST:
// what is left of it is killed, then it is recorded as lost; it is never started again.
// Not so a Docker run (SUP_DOCKER_RUN): its container lives on, so its process is started again
// (STARTING), only to find the container and go on; the same if that process itself is killed.
//
// A kill (cancel, timeout, stop, lost) runs beside the phases: NONE -> TERM -> KILL; it is
// over when the tree is empty. A task being killed is not recorded before that. An attempt after
// the first begins STARTING with the same kill, for the processes that earlier attempts left.
// If the task ends before that attempt is sent, a stand-in for the attempt performs this kill.
#ifndef NODELINK_AGENT_SUPERVISOR_CORE_CORE_H
#define NODELINK_AGENT_SUPERVISOR_CORE_CORE_H

#include <stddef.h>
#include <stdint.h>
#include <sys/queue.h>

#include "common/base/crypto.h"

#define SUP_ID_LEN_MAX 128
#define SUP_KEY_SIZE (SUP_ID_LEN_MAX + 12)  // "ID.ATTEMPT" and NUL
#define SUP_READ_BYTES_MAX (64u * 1024u)
// What a pipe can still hold when its main process exits; read beyond the bounds so that no
// byte of the main process is lost.
#define SUP_OVERSHOOT_BYTES (1024u * 1024u)
#define SUP_SURVIVOR_SIZE 96
#define SUP_SPENT_MAX 4096u
// How long streamed or private output stays after a client has acknowledged all of it.
#define SUP_DISCARD_MS 10000u
// How long a reader that has not acknowledged everything is expected to come back.
#define SUP_READER_AWAY_MS (15u * 60u * 1000u)
// Output in memory. Windows shrink as their sum approaches SUP_MEMORY_BYTES.
#define SUP_WINDOW_BYTES_MAX (8u << 20)
#define SUP_WINDOW_BYTES_MIN (256u << 10)
#define SUP_MEMORY_BYTES (128u << 20)
#define SUP_FORGOTTEN_MAX 16384u
// A command that exits closes its standard output first. Readers learn of the close only if the
// command still runs after this time, so that a normal end reaches them together with its result.
#define SUP_CLOSE_MS 25u

enum sup_phase {
    SUP_INTENT,
    SUP_STARTING,
    SUP_RUNNING,
    SUP_DRAINING,
    SUP_RECORDING,
    SUP_FINISHED,
    SUP_FORGOTTEN,  // acknowledged; its output stays for readers
    SUP_SPENT,      // only remembered, so that a late duplicate is not started
};

enum sup_why { SUP_WHY_NONE, SUP_WHY_CANCEL, SUP_WHY_TIMEOUT, SUP_WHY_LOST };
enum sup_kill { SUP_KILL_NONE, SUP_KILL_TERM, SUP_KILL_KILL, SUP_KILL_DONE };

// The numbers are TaskResult.Kind's.
enum sup_kind {
    SUP_KIND_NONE,
    SUP_KIND_EXITED,
    SUP_KIND_SIGNALLED,
    SUP_KIND_TIMED_OUT,
    SUP_KIND_CANCELLED,
    SUP_KIND_NOT_STARTED,
    SUP_KIND_LOST,
};

// The numbers are HostEvent's.
enum sup_host_event { SUP_HOST_UNKNOWN, SUP_HOST_NONE, SUP_HOST_SHUTDOWN, SUP_HOST_CRASH };

// What the journal has to know of a Docker operation.
enum sup_docker {
    SUP_DOCKER = 1,         // it is one
    SUP_DOCKER_RUN = 2,     // with a container of its own
    SUP_DOCKER_REMOVE = 4,  // which goes when the result is durable
};
#define SUP_DOCKER_RESPONSE_MAX 384u  // bytes; a longer one is left out
// Beyond a Docker task's grace: the engine needs its time to stop a container, and may be away.
#define SUP_DOCKER_GRACE_MS 30000u
#define SUP_DOCKER_STARTS_MAX 5u  // of its process

struct sup_result {
    enum sup_kind kind;
    int32_t exit_code;
    int32_t signal;
    uint64_t bytes[2];                                     // of stdout, stderr
    uint64_t cut_bytes[2], dropped_bytes, keep_failed_ms;  // as in TaskResult
    uint8_t sha256[2][NL_SHA256_LEN];
    bool sha256_known[2];
    uint64_t started_wall_ms, finished_wall_ms;
    uint64_t user_us, system_us, max_rss_kb;
    uint32_t processes_left;  // in the background
    bool cannot_fork;         // as in TaskResult
    bool secret_in_output;    // the same; set as soon as it is known
    enum sup_host_event host_event;
    char reason[384];
    uint8_t docker[SUP_DOCKER_RESPONSE_MAX];  // packed DockerOperationResponse
    uint16_t docker_len;
    bool docker_said;  // it was a Docker operation, whose response may be empty
};

// How a Docker operation ended, as its process says.
struct sup_docker_outcome {
    enum sup_kind kind;
    int32_t exit_code;
    char reason[384];
    uint8_t response[SUP_DOCKER_RESPONSE_MAX];
    uint16_t response_len;
};

struct sup_stream {
    uint64_t base;            // lowest offset still in the spool
    uint64_t end;             // bytes so far
    uint64_t released;        // delivered to every reader
    uint64_t clean_end;       // with policy.scanned: no byte below it is part of a secret
    uint64_t window_from;     // with a window: the output from here on is in memory
    uint64_t overshoot_end;   // set at exit: how far the bound may be exceeded
    uint64_t stuck_since_ms;  // 0: the spool can be written
    bool eof;
    bool paused;     // the driver does not watch the pipe
    bool cut;        // bytes from here on are read and dropped; the result says so
    bool held_back;  // it was paused after the main process had exited
};

// How the node wants a task's output to be kept (ShellOptions). Only `scanned` is journalled.
struct sup_output_policy {
    bool streamed, is_private, recorded;
    bool scanned;  // for the values of the task's secrets
    uint64_t keep_failed_ms;
};

struct sup_timers {  // monotonic ms, 0: not set
    uint64_t timeout_at, kill_at, scan_at, give_up_at, drain_at, retry_at, keep_at, alone_at,
        look_at, close_at, window_at;
};

struct sup_task {
    char id[SUP_ID_LEN_MAX + 1];
    char key[SUP_KEY_SIZE];  // also the name of its spool directory
    uint32_t attempt;
    uint64_t epoch;
    uint8_t digest[NL_SHA256_LEN];  // of when it was made, or of the request: which task it is
    enum sup_phase phase;
    enum sup_why why;
    enum sup_kill kill;
    uint64_t timeout_ms, grace_ms;
    uint64_t unattended_ms;  // it has a standard input: ended when nobody was there for so long
    uint64_t start_by_ms, finish_by_ms;  // monotonic; 0: no matter
    bool attended;
    bool hangs_up, hung_up;  // it ends as under sshd (hangup.c); its client has left
    int32_t pid;             // 0: none yet; process group and session have the same number
    uint64_t pid_start;      // from /proc, with pid it names one process of this boot
    uint64_t started_wall_ms;
    bool exited;  // the main process
    int32_t wait_status;
    bool no_reader;
    bool discard;      // private, and all of its output was read
    bool never_waits;  // for room: its oldest output goes, read or not
    bool freeing;      // SUP_DO_FREE is under way: no longer found
    bool not_started;  // the result's reason says why
    bool looking;      // STARTING: its user is being looked up, there is no process yet
    bool forking;      // STARTING: its keeper has not reported the main process yet
    bool clearing;     // STARTING: the kill is for the processes of earlier attempts
    bool stand_in;     // it only clears: it has no io, journal record or result, and is never found
    bool gave_up;      // some of its processes could not be killed
    bool stopped_by_shutdown;          // the host's shutdown is the reason for its cancel
    bool awaits_host_state;            // DRAINING: its result waits for SUP_EV_HOST_STATE
    char survivor[SUP_SURVIVOR_SIZE];  // one process that SIGKILL has not ended, and why
    // The driver sets these two.
    bool kept;       // its processes are exactly the descendants of a keeper (../keeper.h)
    int32_t keeper;  // the keeper's pid; 0: none, or not a child of this supervisor
    struct sup_stream out[2];
    uint64_t window;  // number of the memory window that holds its newest output; 0: none
    struct sup_output_policy policy;
    bool had_reader;
    bool used_memory;           // some of its output has been in a window; journalled
    bool was_used_up;           // a client has acknowledged all of its final output before
    bool acknowledged;          // a client has confirmed the released offsets
    uint64_t disk_retry_ms;     // a write failed: the disk is not tried again before this time
    uint64_t starved_since_ms;  // it has had neither disk space nor a reader since then; or 0
    uint64_t reader_left_ms;    // when no_reader was last set
    uint64_t blocked_since_ms;  // its output has not been read since then; or 0
    uint16_t output_wait;       // OutputWait, as reported to the link process
    bool admin_shell;           // an administrator's task with a terminal (capacity.c)
    bool stdout_closed;     // by a command with standard input that kept running; not journalled
    uint64_t output_limit;  // of a terminal: reading pauses at this offset; 0: never
    uint64_t beside;        // bytes that its spool holds beside the output: when a session said it
    struct sup_timers timers;
    struct sup_result result;
    uint8_t docker;          // enum sup_docker
    unsigned docker_starts;  // of its process
    bool docker_again;       // it only looks for the container that there is
    bool docker_known;       // it said how the operation ended: docker_kind, docker_exit_code
    enum sup_kind docker_kind;
    int32_t docker_exit_code;
    bool by_pid;  // in the table of processes
    void *io;     // the driver's; freed on SUP_DO_FREE
    LIST_ENTRY(sup_task) bucket;
    LIST_ENTRY(sup_task) pid_bucket;
    TAILQ_ENTRY(sup_task) order;  // all tasks, in the order they came
    TAILQ_ENTRY(sup_task) shelf;  // forgotten or spent ones, in the order they became so
};
TAILQ_HEAD(sup_task_list, sup_task);

enum sup_event_type {
    SUP_EV_RUN,             // id, attempt, epoch, digest, timeout_ms, grace_ms, text (refusal),
                            // flag (never waits), unattended_ms, start_within_ms,
                            // finish_within_ms
    SUP_EV_CANCEL,          // id, attempt, text (reason)
    SUP_EV_CLEAR,           // id, digest, attempt: the task ended before this attempt started
    SUP_EV_ATTENDED,        // task, flag: somebody is at its standard input
    SUP_EV_HANG_UP,         // task: its client has left for good
    SUP_EV_OUTPUT_LIMIT,    // task, bytes: the new output_limit
    SUP_EV_FORGET,          // id, attempt
    SUP_EV_RELEASE,         // id, attempt, offsets, flag (no_reader)
    SUP_EV_STOP,            // flag: kill the tasks
    SUP_EV_SHUTDOWN,        // the host is shutting down
    SUP_EV_HOST_STATE,      // host_event: whether it is, for the tasks that wait for that answer
    SUP_EV_RECOVER,         // once, after the journal was read
    SUP_EV_INTENT_WRITTEN,  // task, flag (it may start), text (why not)
    SUP_EV_LOOKING,         // task: before it is spawned its user is looked up, which may take long
    SUP_EV_FORKING,         // task: SPAWNED or NOT_STARTED follows soon
    SUP_EV_SPAWNED,         // task, pid, pid_start
    SUP_EV_EXEC_OK,         // task
    SUP_EV_NOT_STARTED,     // task, text; flag: there is a process that will exit
    SUP_EV_EXITED,          // task, wait_status, user_us, system_us, max_rss_kb, text (what its
                            // bounds did to it; or NULL), flag: SUP_EV_HOST_STATE follows
    SUP_EV_READABLE,        // task, stream
    SUP_EV_OUTPUT,        // task, stream, bytes: written to the spool; flag: nothing is left over;
                          // beside: bytes written there beside the output
    SUP_EV_EOF,           // task, stream, flag: a background process still holds the pipe
    SUP_EV_SPOOL_FAILED,  // task, stream, text
    SUP_EV_OUTPUT_LOST,   // task, stream, bytes: could not be written, of one that never waits
    SUP_EV_DISK,          // bytes: free space; beside: how much of it the spool has to leave
    SUP_EV_DISK_FAILED,   // task: a write failed; the task gets a window if there are any
    SUP_EV_SPILLED,       // task, flag (its window is on the disk now)
    SUP_EV_TREE,          // task, bytes: living processes; after a SIGKILL also text (one of them),
                          // flag (the supervisor may signal none of them)
    SUP_EV_OUTPUT_CLOSED,   // task: its output is durable
    SUP_EV_RESULT_WRITTEN,  // task: durable, or the journal has an outage
    SUP_EV_TICK,
};

struct sup_event {
    enum sup_event_type type;
    struct sup_task *task;
    const char *id;
    uint32_t attempt;
    uint64_t epoch;
    const uint8_t *digest;
    uint64_t timeout_ms, grace_ms, unattended_ms, start_within_ms, finish_within_ms;
    uint8_t docker;                                   // RUN
    const struct sup_docker_outcome *docker_outcome;  // EXITED; NULL: it said nothing
    bool hangs_up, admin_shell;                       // RUN
    const char *text;
    bool flag;
    bool cannot_fork;  // NOT_STARTED
    enum sup_host_event host_event;
    bool discard, acknowledged;       // RELEASE
    struct sup_output_policy policy;  // RUN
    unsigned stream;
    uint64_t bytes, beside;
    uint64_t offsets[2];
    int32_t pid;
    uint64_t pid_start;
    int32_t wait_status;
    uint64_t user_us, system_us, max_rss_kb;
};

enum sup_action_type {
    SUP_DO_JOURNAL_INTENT,  // then SUP_EV_INTENT_WRITTEN
    SUP_DO_REFUSE,          // id, attempt, text; task NULL
    SUP_DO_SPAWN,           // then SPAWNED or NOT_STARTED; before it LOOKING or FORKING
    SUP_DO_JOURNAL_STARTED,
    SUP_DO_REPORT,          // tell the link
    SUP_DO_SIGNAL,          // arg: signal for the whole tree, then SUP_EV_TREE
    SUP_DO_SCAN,            // then SUP_EV_TREE
    SUP_DO_HANG_UP,         // close its pipes or terminal; then SUP_EV_EOF
    SUP_DO_READ,            // stream, arg bytes at most; then OUTPUT, EOF or SPOOL_FAILED
    SUP_DO_READ_LAST,       // stream: what there is, then EOF whatever comes
    SUP_DO_PAUSE,           // stream
    SUP_DO_RESUME,          // stream
    SUP_DO_RETRY,           // stream: write what is left over from a failure
    SUP_DO_CUT,             // stream: drop it, and what comes after
    SUP_DO_DROP,            // journal the new bases durably, then free the bytes below
    SUP_DO_TRIM,            // free the bytes of its window below the bases
    SUP_DO_SPILL,           // move its window to the disk; then SUP_EV_SPILLED
    SUP_DO_CLOSE_OUTPUT,    // close the pipes, put totals, digests and what it left running into
                            // the result, make the output durable; then SUP_EV_OUTPUT_CLOSED
    SUP_DO_JOURNAL_RESULT,  // then SUP_EV_RESULT_WRITTEN
    SUP_DO_JOURNAL_FORGOTTEN,
    SUP_DO_DELETE_SPOOL,
    SUP_DO_CLEAN_DOCKER,  // its container: removed (arg 1), or made sure that it does not run
    SUP_DO_FREE,          // the task leaves the core: free io, then sup_core_free_task
    SUP_DO_EXIT,
};

struct sup_action {
    enum sup_action_type type;
    struct sup_task *task;
    unsigned stream;
    uint64_t arg;
    char id[SUP_ID_LEN_MAX + 1];  // for SUP_DO_REFUSE
    uint32_t attempt;
    char text[256];
};

struct sup_limits {
    uint64_t kill_grace_ms, drain_ms;
    uint64_t task_bytes_max, total_bytes_max;
    uint64_t keep_ms, recording_keep_ms, spent_ms, stuck_ms, idle_exit_ms;
    uint32_t tasks_max;
    bool leave_lost, drop_unread, drop_unwatched;
};

// The state of the journal's disk (../disk/design.md).
enum sup_disk { SUP_DISK_WORKS, SUP_DISK_FAILS, SUP_DISK_HANGS };

struct sup_core;

// NL_ENOMEM.
int sup_core_new(const struct sup_limits *limits, struct sup_core **ret);
// Frees the tasks too; their `io` is the driver's to free before.
void sup_core_free(struct sup_core *core);

// Journal replay: adds a task as it was read; the caller fills in the fields, phase included,
// before SUP_EV_RECOVER. NL_ENOMEM, NL_EINVAL (id), NL_EEXIST.
int sup_core_restore(struct sup_core *core, const char *id, uint32_t attempt,
                     struct sup_task **ret);
// Journal replay: tells a task whether the boot in which it ran had begun an orderly shutdown, and
// whether the host has booted since. Before SUP_EV_RECOVER.
void sup_note_earlier_boot(struct sup_task *t, bool shut_down, bool rebooted);
// One event. The actions wait in sup_core_next; all must be done before the next wait.
void sup_core_step(struct sup_core *core, uint64_t now_ms, uint64_t wall_ms,
                   const struct sup_event *event);
// False: nothing to do.
bool sup_core_next(struct sup_core *core, struct sup_action *ret);
// The host slept for so long, which no now_ms counts: deadlines are nearer, timeouts are not.
// Before the next event.
void sup_core_slept(struct sup_core *core, uint64_t ms);
// Monotonic ms of the next SUP_EV_TICK that is needed, 0: none.
uint64_t sup_core_deadline(const struct sup_core *core);
// Answers SUP_DO_FREE.
void sup_core_free_task(struct sup_core *core, struct sup_task *task);

struct sup_task *sup_core_find(const struct sup_core *core, const char *id, uint32_t attempt);
// Whether a run with this digest is another task, whose id was used again: the one that is known
// was acknowledged, and makes room for it.
bool sup_core_is_reused(const struct sup_task *known, const uint8_t digest[NL_SHA256_LEN]);
// The task whose main process this is, if it has not been said to have ended.
struct sup_task *sup_core_find_pid(const struct sup_core *core, int32_t pid);
// The task that answers for the processes of an attempt: the attempt itself, or a later one that is
// ending them. NULL: none.
struct sup_task *sup_core_owner(const struct sup_core *core, const char *id, uint32_t attempt,
                                const uint8_t digest[NL_SHA256_LEN]);
// An attempt that exited by itself keeps its detached processes through a retry. Returns the later
// attempt that is ending its other processes, or NULL.
struct sup_task *sup_core_retry_of(const struct sup_core *core, const struct sup_task *t);
bool sup_core_has_stand_ins(const struct sup_core *core);
bool sup_has_failed(const struct sup_task *t);  // by its result
// Known tasks in the order they came; NULL at the end. `after` NULL: the first.
struct sup_task *sup_core_walk(const struct sup_core *core, const struct sup_task *after);
size_t sup_core_running(const struct sup_core *core);  // before FINISHED
size_t sup_core_count(const struct sup_core *core);    // all
uint64_t sup_core_held_bytes(const struct sup_core *core);
uint64_t sup_core_memory_bytes(const struct sup_core *core);
// Whether tasks can get memory windows from now on. At first they cannot.
void sup_core_allow_windows(struct sup_core *core, bool allow);
void sup_core_set_disk(struct sup_core *core, enum sup_disk disk);
bool sup_core_stopping(const struct sup_core *core);
// For the idle exit: whether a link is attached.
void sup_core_set_link(struct sup_core *core, uint64_t now_ms, bool attached);

const char *sup_action_name(enum sup_action_type type);

#endif
