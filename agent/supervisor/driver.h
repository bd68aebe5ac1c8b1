// The supervisor's driver: everything with a descriptor. Private to this folder.
//
//   supervisor.c  the state directory, start and end
//   loop.c        epoll, signals, the order of things in one turn
//   actions.c     carries out what the core says; the journal's part of it
//   output.c      pipes and spool of one task
//   input.c       standard input of those that have one
//   processes.c   user lookups, keepers, exits, and signals to a task's processes
//   drainer.c     hands the pipes of what goes on in the background to a process that reads them
//   docker.c      the processes of Docker operations
//   sync.c        syncs finished output and the journal, on threads of its own
//   attach.c      the one attached link
//   driver/       the sockets and pid files; outages of the journal; shutdowns of the host
//
// One thread, but for sync.c and disk/. One turn: take what is ready, step the core for each, carry
// out its actions; then start one sync of the journal for all that waits for it; then tell the
// link.
#ifndef NODELINK_AGENT_SUPERVISOR_DRIVER_H
#define NODELINK_AGENT_SUPERVISOR_DRIVER_H

#include <nodelink/v1/supervisor.pb-c.h>
#include <stdint.h>
#include <sys/queue.h>

#include "agent/supervisor/cgroups.h"
#include "agent/supervisor/core/core.h"
#include "agent/supervisor/core/input.h"
#include "agent/supervisor/docker.h"
#include "agent/supervisor/journal.h"
#include "agent/supervisor/keeper.h"
#include "agent/supervisor/lookup.h"
#include "agent/supervisor/secrets.h"
#include "agent/supervisor/spawn.h"
#include "agent/supervisor/supervisor.h"
#include "agent/supervisor/sync.h"
#include "agent/supervisor/times.h"
#include "agent/supervisor/tree.h"
#include "agent/supervisor/window.h"
#include "common/base/buf.h"
#include "common/base/log.h"
#include "common/systemd/shutdown.h"

struct sup_driver;

// What epoll points to. fd -1: not watched. The object that embeds it is freed at the end of
// the turn, so that an event of the same turn never meets a freed one.
struct sup_watch {
    void (*ready)(struct sup_driver *d, struct sup_watch *w, uint32_t events);
    int fd;
    uint32_t events;  // watched now; 0: not in epoll
};

struct sup_drainer;
struct sup_io;
struct sup_stdin;

struct sup_pipe {
    struct sup_watch watch;  // the read end
    struct sup_io *io;
    unsigned stream;
    int file;                // of the spool, -1: none (nothing was written yet)
    struct nl_sha256 *hash;  // of the stream so far; or NULL
    uint8_t *pending;        // read, and not yet written because of a failure
    size_t pending_at, pending_len;
    bool cut;
};

enum { SUP_READS_MAX = 32 };

// The driver's side of a task; exists as long as the task.
struct sup_io {
    struct sup_task *task;
    struct sup_spec *spec;       // from the request until the exec
    bool bounded;                // it has a control group
    unsigned group;              // which one of its key
    struct sup_lookup *lookup;   // of its user; NULL: none is under way
    struct sup_spawned spawned;  // until sup_watch_process takes its descriptors
    struct sup_watch status;
    struct sup_pipe out[2];
    struct sup_scan *scan;  // of its output for secrets; NULL: none, or it is over
    struct sup_window window;
    bool bulk;                // one of the few streams that get more memory, for speed
    struct sup_stdin *input;  // NULL: it has none
    struct sup_input_guard guard;
    struct sup_times *times;   // of a session that is recorded; or NULL
    bool lacks_told;           // that its recording isn't whole
    struct sup_sync_job sync;  // while it is RECORDING
    uint8_t boot[16];
    int docker_fd;  // the file that a Docker operation's report will be in; -1: none
    bool waits_intent, waits_result;  // for the journal
    uint64_t commit;                  // number of the journal sync that it waits for
    bool failed;                      // the append
    uint64_t outage;                  // SupRun.outage
    bool spool_made;                  // its directory exists, or may
    bool report_dirty, spool_dirty;   // something the link has not been told
    uint32_t releases;                // taken since the link attached
    uint64_t reads[SUP_READS_MAX];    // the last ones, not told yet: SupSpool.reads
    size_t n_reads;
    bool dead;
    TAILQ_ENTRY(sup_io) waiting;  // for the journal
    TAILQ_ENTRY(sup_io) report;
    TAILQ_ENTRY(sup_io) spool;
    TAILQ_ENTRY(sup_io) garbage;
};
TAILQ_HEAD(sup_io_list, sup_io);

// A connection; it is the link's once it has sent SupAttach.
struct sup_conn {
    struct sup_watch watch;
    struct nl_buf in, out;
    bool held;         // frames were left in `in` for want of room for answers
    bool has_windows;  // the memory file was passed to it
    bool closed;
    TAILQ_ENTRY(sup_conn) all;
};
TAILQ_HEAD(sup_conn_list, sup_conn);

// The journal sync that runs on the syncer's thread; one at a time.
struct sup_commit {
    struct sup_sync_job job;
    bool running;
    uint64_t number;
    uint64_t size;    // of the journal when the sync started
    unsigned probes;  // of the disk since then
};

// A period in which the journal cannot be written.
struct sup_outage {
    uint64_t id;     // 0: there is none
    char cause[64];  // empty without one
    bool hangs;
    uint64_t probe_ms;               // when the disk is probed next
    struct nl_log_limit beginnings;  // counts recent outages
};

struct sup_shutdown {
    bool begun;  // the link process has announced a shutdown of the host
    struct nl_shutdown_query query;
    struct sup_watch watch;    // its descriptor is the query's
    bool ask_again, repeated;  // a command has exited during the query; this is the second query
};

struct sup_driver {
    const struct nl_supervisor_options *options;
    char journal_id[27];
    char boot_id[27];  // of this supervisor, not the kernel's
    uint8_t kernel_boot[16];
    struct sup_core *core;
    struct sup_journal *journal;
    struct sup_tree *tree;
    bool tree_fresh;  // taken in this turn
    int state_fd, spool_fd, lock_fd, epoll_fd;
    int windows_fd;  // -1: there are no memory windows
    unsigned bulk_streams;
    uint64_t space_ms, space_held;  // when the free space was measured, and the spool's size then
    bool space_low;
    struct sup_watch signals;
    struct sup_watch listener, abstract_listener;  // on supervisor.sock; without a file
    bool has_names;                                // it has begun to create its sockets
    bool names_missing;                            // the disk did not take all of them
    struct sup_watch keeper_reports;               // the read end of the keepers' pipe
    int report_fd;                                 // its write end
    struct sup_syncer *syncer;
    struct sup_watch synced;  // its descriptor is the syncer's
    struct sup_cgroups groups;
    struct sup_lookups *lookups;  // NULL: nobody was looked up yet
    struct sup_watch found;       // its descriptor is theirs
    struct sup_spawn_base spawn_base;
    uint8_t *buffer;  // SUP_READ_BYTES_MAX
    uint64_t now_ms, wall_ms;
    uint64_t asleep_ms;  // of the host since its start, as far as the core knows
    bool exiting;
    bool draining;              // actions are being carried out
    bool again;                 // input waits that epoll will not report
    struct sup_spec *run_spec;  // of the SUP_EV_RUN being handled
    uint64_t run_outage;        // the same

    struct sup_outage outage;
    struct sup_shutdown shutdown;
    struct sup_commit commit;
    uint64_t commits;                    // journal syncs started so far
    struct sup_io_list waiting;          // for the journal, oldest first
    struct sup_io_list reports, spools;  // to be told to the link, oldest first
    struct sup_io_list garbage;
    uint64_t spool_told_ms;     // when growth was last announced
    bool spool_urgent;          // somebody is waiting for it
    uint64_t rewrite_after_ms;  // not before that
    uint64_t rewrite_size;      // rewrite the journal when it is larger

    struct sup_conn_list conns;
    size_t conn_count;
    struct sup_conn *link;  // one of conns, NULL: none
    TAILQ_HEAD(, sup_stdin) stdins;
    struct sup_stdin *last_stdin;  // that something came for; or NULL
    size_t attended;               // of them
    size_t redraws;                // of them: terminals that have another size for a moment
    struct sup_docker_cleaner cleaner;
    struct sup_drainer *drainer;  // NULL: never needed
    struct sup_secrets secrets;
    struct nl_log_limit refuse_log, spool_log;
};

// loop.c
int sup_loop_open(struct sup_driver *d);
void sup_loop_close(struct sup_driver *d);
void sup_loop_run(struct sup_driver *d);  // until SUP_DO_EXIT
// Each event has its own time: what was done for the one before may have waited for the disk.
void sup_read_clocks(struct sup_driver *d);
// events 0: out of epoll, which would report a hang-up for ever. NL_ENOMEM, NL_EFULL.
int sup_watch_set(struct sup_driver *d, struct sup_watch *w, uint32_t events);
void sup_watch_close(struct sup_driver *d, struct sup_watch *w);
// Steps the core and does what it says, until there is nothing more to do. Called while
// that goes on it only steps: the actions follow in their turn.
void sup_driver_step(struct sup_driver *d, const struct sup_event *e);

// actions.c
void sup_do(struct sup_driver *d, const struct sup_action *a);
// The end of a turn: starts a journal sync for the tasks that wait for one.
void sup_commit(struct sup_driver *d);
void sup_commit_done(struct sup_driver *d);  // the syncer has returned d->commit.job
// Blocks until no task waits for the journal. Not while actions are carried out.
void sup_commit_now(struct sup_driver *d);
void sup_maintain_journal(struct sup_driver *d);
void sup_record_intent(struct sup_driver *d, const struct sup_task *t);
int sup_record_bases(struct sup_driver *d, const struct sup_task *t);  // durably
// Lets the next supervisor report that output in memory was lost with this one.
void sup_record_memory_use(struct sup_driver *d, struct sup_task *t);
struct sup_io *sup_io_new(struct sup_task *t);  // sets t->io; NULL: no memory
void sup_io_free(struct sup_driver *d, struct sup_io *io);
int sup_journal_emit_all(void *user, struct sup_journal *fresh);
// Of a task that is STARTING, by io->spec.
void sup_start_process(struct sup_driver *d, struct sup_task *t);
// Continues the start once io->spawned has the pid of the main process.
void sup_watch_process(struct sup_driver *d, struct sup_task *t);
// Reads whether the exec has worked. Call it before reporting an exit.
void sup_read_status(struct sup_driver *d, struct sup_io *io);
// `process`: there is one that will exit.
void sup_step_not_started(struct sup_driver *d, struct sup_task *t, const char *reason,
                          bool process);
// The same if the host lacks the memory, processes or descriptors to start any task.
void sup_step_cannot_fork(struct sup_driver *d, struct sup_task *t, const char *reason);

// processes.c
void sup_start_as_user(struct sup_driver *d, struct sup_task *t);  // when it is known who that is
void sup_lookups_close(struct sup_driver *d);
int sup_keepers_open(struct sup_driver *d);
void sup_keepers_close(struct sup_driver *d);
// Starts a keeper, which starts the main process. sup_watch_process follows when that has reported.
int sup_spawn_kept(struct sup_driver *d, struct sup_task *t, char reason[256]);
void sup_reap(struct sup_driver *d);
// Signals the task's processes, unless `sig` is 0, and tells the core how many there are.
void sup_signal_task(struct sup_driver *d, struct sup_task *t, int sig);
// Call it when the result is durable. Only a failed attempt still needs its keeper then.
void sup_settle_keeper(struct sup_task *t);
void sup_forget_keeper(struct sup_task *t);  // before the task is freed
// Only signals. It steps nothing, so it may be called in the middle of an action.
void sup_send_signal(struct sup_driver *d, const struct sup_task *t, int sig);
uint32_t sup_count_left(struct sup_driver *d, const struct sup_task *t);  // when it has ended

// output.c
void sup_pipe_init(struct sup_pipe *p, struct sup_io *io, unsigned stream);
// Of a task that never waits: its files are there from the start on, and say so to the supervisor
// after this one.
void sup_prepare_spool(struct sup_driver *d, struct sup_io *io);
void sup_output_hang_up(struct sup_driver *d, struct sup_io *io);
void sup_pipe_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events);
void sup_pipe_read(struct sup_driver *d, struct sup_pipe *p, size_t max);
void sup_pipe_read_last(struct sup_driver *d, struct sup_pipe *p, size_t max);
void sup_pipe_retry(struct sup_driver *d, struct sup_pipe *p);
void sup_pipe_cut(struct sup_pipe *p);
void sup_spill_window(struct sup_driver *d, struct sup_io *io);
// Tells the core the free space. Not while actions are carried out.
void sup_check_space(struct sup_driver *d);
void sup_pipe_free(struct sup_driver *d, struct sup_pipe *p);
void sup_close_output(struct sup_driver *d, struct sup_io *io);
int sup_sync_open(struct sup_driver *d);
void sup_sync_close(struct sup_driver *d);  // waits for what is under way

// input.c
int sup_stdin_new(struct sup_driver *d, struct sup_io *io);               // NL_ENOMEM
void sup_stdin_started(struct sup_driver *d, struct sup_io *io, int fd);  // takes the descriptor
void sup_stdin_end(struct sup_driver *d, struct sup_io *io);              // the task reads no more
void sup_stdin_hang_up(struct sup_driver *d, struct sup_io *io);
void sup_stdin_free(struct sup_driver *d, struct sup_io *io);
bool sup_has_terminal(const struct sup_io *io);
void sup_stdin_shown(const struct sup_io *io, const uint8_t *data, size_t len);  // by its terminal
void sup_on_input(struct sup_driver *d, const Nodelink__V1__SupInput *m);
void sup_inputs_leave(struct sup_driver *d);  // the link is gone, and all who came by it
void sup_pack_inputs(struct sup_driver *d);
// Both return ms until the next one is due, -1: none.
int sup_tick_inputs(struct sup_driver *d);
int sup_end_redraws(struct sup_driver *d);
// Log and clients hear of it, once, if the recording of this session lacks something now.
void sup_check_recording(struct sup_io *io);

// driver/names.c
// A disk fault is no error here. sup_names_complete then creates the missing files later.
int sup_names_create(struct sup_driver *d);
void sup_names_complete(struct sup_driver *d);
void sup_names_remove(struct sup_driver *d);

// driver/outage.c
// Begins, changes or ends the outage to match the journal, and tells the link.
void sup_outage_update(struct sup_driver *d);
// Probes the disk if that is due. Not while actions are carried out.
void sup_outage_tick(struct sup_driver *d);
int sup_outage_wait_ms(const struct sup_driver *d);  // until the next tick
void sup_outage_to_message(struct sup_driver *d, Nodelink__V1__SupOutage *ret);

// driver/shutdown.c
void sup_shutdown_recover(struct sup_driver *d);  // after the replay, before SUP_EV_RECOVER
void sup_shutdown_begin(struct sup_driver *d);
void sup_shutdown_cancel(struct sup_driver *d);  // a link process has attached
// systemd can stop a command before it stops the agent, for example one in a login session. If the
// wait status suggests that, this asks systemd and returns true. SUP_EV_HOST_STATE then follows.
bool sup_shutdown_ask(struct sup_driver *d, const struct sup_task *t, int status);
void sup_shutdown_tick(struct sup_driver *d);
void sup_shutdown_close(struct sup_driver *d);

// driver/stall.c
// Enforces timeouts and cancels while the loop waits for a write. `user` is the driver.
void sup_signal_while_stalled(void *user);

// driver/paths.c
#define SUP_STATE_DIR_GONE EIDRM  // an errno value that no file system returns
// Whether `path` is missing, or names another file than `fd`.
bool sup_path_has_left(int dir, const char *path, int fd);
bool sup_state_dir_is_gone(const struct sup_driver *d);
// Creates the spool again if it is gone. Breaks the journal if the state directory is gone. Returns
// 0, or an errno value if the link process could not read what is written to the spool.
int sup_follow_paths(struct sup_driver *d);

// supervisor.c
void sup_sweep_spool(struct sup_driver *d);  // deletes output that belongs to no task

// attach.c
void sup_accept(struct sup_driver *d, struct sup_watch *w, uint32_t events);
void sup_hang_up_all(struct sup_driver *d);
void sup_mark_report(struct sup_driver *d, struct sup_io *io);
void sup_mark_spool(struct sup_driver *d, struct sup_io *io);
void sup_unmark(struct sup_driver *d, struct sup_io *io);
// There is a link, and room for more messages to it.
bool sup_link_has_room(const struct sup_driver *d);
void sup_send_to_link(struct sup_driver *d, Nodelink__V1__FromSupervisor *m);
void sup_send_refused(struct sup_driver *d, const char *id, uint32_t attempt, const char *text);
// Packs what is dirty while there is room, and writes. Returns ms until growth may be announced
// again, -1: nothing waits for that.
int sup_flush_link(struct sup_driver *d);
void sup_bury_conns(struct sup_driver *d);
// Frames that were received and not handled yet.
void sup_process_again(struct sup_driver *d);

#endif
