// A link core with a transcript: each step appends one line per action, short enough to read and to
// compare. Asserts on failures. Time is a field, random numbers come from a seed.
#ifndef NODELINK_TESTS_UNIT_LINK_FIXTURE_H
#define NODELINK_TESTS_UNIT_LINK_FIXTURE_H

#include <nodelink/v1/supervisor.pb-c.h>
#include <nodelink/v1/task.pb-c.h>

#include "agent/link/core/core.h"

struct fixture {
    struct nl_link_core *core;
    uint64_t now_ms;
    uint64_t seed;
    char *transcript;  // owned; lines of the steps since the last `expect`
    size_t transcript_len;
    uint64_t call;        // of the last CONNECT
    char connect_to[64];  // its address
    uint64_t renews;      // the call that it only replaces
    uint64_t adopted;     // call of the last ADOPT
    uint64_t looked_at;   // call of the last LOOK; it is up unless fx_late says otherwise
    uint64_t epoch_to_save;
    uint64_t disk_ms;              // what saving it takes
    uint64_t pinged;               // nonce of the last Ping
    uint64_t beat_ms;              // of the next Welcome; 0: none
    uint64_t standby_within_ms;    // the same
    uint64_t grace_ms;             // the same
    uint64_t tail_base, tail_end;  // of stdout, where the last response's tail is; equal: none
    const char *journal_id;        // of the supervisor; NULL: "journal"
    const char *certificate;       // its sealing certificate; NULL: none
    const char *boot_id;           // NULL: "boot"
    const char *build;             // its version and fingerprint; NULL: it reports neither
    // The last of the last step, or NULL; the core's, until the next step.
    const struct nl_link_action *sent, *logged;
    bool quiet;  // keeps no transcript
    bool hide_logs;
    int connects;
};

// Servers "a:1", "b:1" ... Defaults: agent "agent-1", backoff 1 s * 1.5 up to 60 s, connect 3 s.
void fx_init(struct fixture *f, const char *servers);
void fx_init_with(struct fixture *f, const char *servers,
                  const struct nl_link_core_options *options);
struct nl_link_core_options fx_options(void);  // those defaults
void fx_close(struct fixture *f);

// The transcript since the last call is exactly this; then it is emptied.
void fx_expect(struct fixture *f, const char *transcript);
void fx_expect_part(struct fixture *f, const char *part);  // the same, if it has this in it
void fx_expect_no(struct fixture *f, const char *part);    // or has not
void fx_forget(struct fixture *f);                         // empties it

void fx_step(struct fixture *f, struct nl_link_event *event);
// Moves time on; ticks whenever the core asks for it.
void fx_advance(struct fixture *f, uint64_t ms);
// Moves time on at once, as for a process that stood still; then one tick.
void fx_jump(struct fixture *f, uint64_t ms);
// The same as fx_advance, with a server that answers pings.
void fx_advance_alive(struct fixture *f, uint64_t call, uint64_t ms);

void fx_attach(struct fixture *f, uint32_t tasks);  // SUP_UP and SupAttached
void fx_attach_to(struct fixture *f, uint32_t version, uint32_t tasks);
void fx_sup_task(struct fixture *f, const char *id, Nodelink__V1__TaskRef__Phase phase,
                 uint64_t stdout_end);  // FINISHED: exit code 0
void fx_sup_says(struct fixture *f, Nodelink__V1__SupTask *task);
void fx_sup_ended(struct fixture *f, const char *id, Nodelink__V1__TaskResult *result,
                  bool forgotten);
void fx_sup_lost(struct fixture *f, const char *id);  // what is left of it is being taken down
void fx_sup_spool(struct fixture *f, const char *id, uint64_t stdout_base, uint64_t stdout_end,
                  uint32_t releases);
void fx_sup_stderr(struct fixture *f, const char *id, uint64_t stderr_base, uint64_t stderr_end);
// Both ends, and the reads that led there.
void fx_sup_reads(struct fixture *f, const char *id, uint64_t stdout_end, uint64_t stderr_end,
                  uint64_t *reads, size_t n);
void fx_sup_refused(struct fixture *f, const char *id, const char *reason);
void fx_sup_down(struct fixture *f);

void fx_call_up(struct fixture *f, uint64_t call);
void fx_late(struct fixture *f, uint64_t call);
void fx_headers(struct fixture *f, uint64_t call, bool extended);
void fx_closed(struct fixture *f, uint64_t call, int code, const char *message);
void fx_request(struct fixture *f, uint64_t call, Nodelink__V1__TaskRequest *request);
void fx_welcome(struct fixture *f, uint64_t call, uint64_t epoch);  // and saves the epoch
void fx_shell(struct fixture *f, uint64_t call, const char *id, uint64_t epoch);
void fx_shell_with(struct fixture *f, uint64_t call, const char *id, uint64_t epoch,
                   Nodelink__V1__ShellOptions *options);
// The same, with limits in ms.
void fx_shell_within(struct fixture *f, uint64_t call, const char *id, uint64_t epoch,
                     uint64_t timeout_ms, uint64_t start_ms, uint64_t finish_ms);
void fx_cancel(struct fixture *f, uint64_t call, const char *id);
void fx_ack(struct fixture *f, uint64_t call, const char *id);
void fx_open(struct fixture *f, uint64_t call, uint64_t sub, const char *id, uint64_t offset,
             uint64_t credit);
void fx_open_now(struct fixture *f, uint64_t call, uint64_t sub, const char *id, uint64_t offset,
                 uint64_t credit);
void fx_credit(struct fixture *f, uint64_t call, uint64_t sub, uint64_t bytes);
void fx_close_reader(struct fixture *f, uint64_t call, uint64_t sub);
void fx_output_sent(struct fixture *f);
void fx_drain(struct fixture *f, uint64_t call, char **servers, size_t n);
void fx_config(struct fixture *f, char **servers, size_t n);  // without labels
void fx_stop(struct fixture *f, bool kill);

// Attached without tasks, connected and welcomed with this epoch; the transcript is empty.
void fx_up(struct fixture *f, uint64_t epoch);
// The same with a stock server.
void fx_up_stock(struct fixture *f);
// Asked for on the newest stream and started; the transcript is empty.
void fx_running(struct fixture *f, const char *id, uint64_t stdout_end);

// The newest attempt is `call`, and it is late.
void fx_pass_late(struct fixture *f, uint64_t call);

#endif
