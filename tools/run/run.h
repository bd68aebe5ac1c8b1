// `nodelink run`: what the command line asked for, and the two ways to do it.
#ifndef NODELINK_TOOLS_RUN_RUN_H
#define NODELINK_TOOLS_RUN_RUN_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/client/follow.h"
#include "tools/core/cli.h"
#include "tools/core/view.h"
#include "tools/run/script.h"
#include "tools/select/select.h"
#include "tools/terminal/console.h"

struct nl_run_many;
struct nl_run_secrets;

// Flags that every command with a struct nl_run_options in its options has.
#define NL_RUN_AS_ARG(at)                                                \
    {                                                                    \
        "as", 0, NL_ARG_STRING, (at), "USER", NULL,                      \
            "Run as this host user, if your role and the agent allow it" \
    }
#define NL_RUN_PRIVATE_ARG                                                                      \
    {                                                                                           \
        "private", 0, NL_ARG_BOOL, offsetof(struct nl_run_options, private_output), NULL, NULL, \
            "Only you can read the output, and the cluster stores none of it"                   \
    }
#define NL_RUN_BOUNDS_ARGS(memory, cpus, processes)                                     \
    {"memory",                                                                          \
     0,                                                                                 \
     NL_ARG_STRING,                                                                     \
     (memory),                                                                          \
     "SIZE",                                                                            \
     NULL,                                                                              \
     "Memory limit for the command and its children, such as 512M"},                    \
        {"cpus", 0, NL_ARG_STRING, (cpus), "NUMBER", NULL, "CPU limit, such as 1.5"}, { \
        "processes", 0, NL_ARG_U64, (processes), "N", "0",                              \
            "Maximum number of processes and threads; 0 is unlimited"                   \
    }

// How the output of many agents is shown, of commands whose options are a struct nl_run_options.
// clang-format off
#define NL_RUN_LOOK_ARGS \
    {"no-prefix", 0, NL_ARG_BOOL, offsetof(struct nl_run_options, no_prefix), NULL, NULL, \
     "Do not start each line with the agent's name"}, \
    {"gather", 'b', NL_ARG_BOOL, offsetof(struct nl_run_options, gather), NULL, NULL, \
     "Group hosts with identical output, printed at the end"}, \
    {"diff", 0, NL_ARG_BOOL, offsetof(struct nl_run_options, diff), NULL, NULL, \
     "Show only how each host's output differs from the most common one"}, \
    {"output-dir", 0, NL_ARG_STRING, offsetof(struct nl_run_options, output_dir), "DIR", NULL, \
     "Write each agent's output to a file in this directory"}

// Rollout settings, of the same commands.
#define NL_RUN_OPTION(f) offsetof(struct nl_run_options, f)
#define NL_RUN_ROLLOUT_ARGS \
    {"batch", 0, NL_ARG_STRING, NL_RUN_OPTION(batch), "LIST", NULL, \
     "Batch sizes, such as 1,10%,50%; the last one repeats"}, \
    {"pause", 0, NL_ARG_STRING, NL_RUN_OPTION(pause), "DURATION", NULL, \
     "Pause between batches; 'ask' waits for 'nodelink run resume'"}, \
    {"stop-after", 0, NL_ARG_STRING, NL_RUN_OPTION(stop_after), "N or P%", NULL, \
     "Start no more hosts after this many failures (default: 1 with --verify or --reboot, " \
     "otherwise never stop)"}, \
    {"check", 0, NL_ARG_STRING, NL_RUN_OPTION(check), "CMD", NULL, \
     "Run this command once between batches; the rollout stops if it fails"}, \
    {"check-on", 0, NL_ARG_STRING, NL_RUN_OPTION(check_on), "AGENT", NULL, \
     "Agent that runs --check (default: the first agent of the run)"}, \
    {"check-timeout", 0, NL_ARG_DURATION, NL_RUN_OPTION(check_ms), "DURATION", NULL, \
     "Time limit for --check (default: 10m)"}, \
    {"verify", 0, NL_ARG_STRING, NL_RUN_OPTION(verify), "CMD", NULL, \
     "Health check that runs on each host after its command, and is retried until it succeeds"}, \
    {"verify-timeout", 0, NL_ARG_DURATION, NL_RUN_OPTION(verify_ms), "DURATION", NULL, \
     "Count a host as failed if --verify has not succeeded after this long (default: 5m)"}, \
    {"reboot", 0, NL_ARG_BOOL, NL_RUN_OPTION(reboot), NULL, NULL, \
     "The command reboots the host: wait until it is back. The default batch size is 1"}, \
    {"reboot-timeout", 0, NL_ARG_DURATION, NL_RUN_OPTION(reboot_ms), "DURATION", NULL, \
     "Count a host as failed if it is not back after this long (default: 10m)"}
#define NL_RUN_ROLLOUT_FLAGS \
    "batch", "pause", "stop-after", "check", "check-on", "check-timeout", "verify", \
    "verify-timeout", "reboot", "reboot-timeout"
// clang-format on

struct nl_run_options {
    bool detach;
    bool all;
    bool no_prefix;
    bool dry_run;
    bool gather;  // -b
    bool diff;
    const char *hosts_from, *output_dir;
    const char *agent;                            // by its name, whatever that is
    const char *batch, *pause, *stop_after;       // of a run in batches
    const char *check, *check_on, *retry_failed;  // the last one: a run
    const char *verify;
    uint64_t check_ms, verify_ms, reboot_ms;  // 0: the default
    bool reboot;
    bool retry_unknown;
    bool no_input;
    bool private_output;
    bool interactive;  // -i
    bool tty;          // -t
    const char *escape;
    const char *record;
    uint64_t keep_ms;  // a session without a client
    const char *task_id;
    const char *idempotency_key;
    const char *cwd;
    const char *as_user;        // of the host
    const char *memory, *cpus;  // bounds; NULL: none
    uint64_t processes;
    uint64_t timeout_ms;  // of the task
    uint64_t kill_grace_ms;
    const char *wait_for_agent;  // a duration; NULL: as long as it is expected back
    uint64_t attempts;
    const char *retry_on;
    const char *retry_delay, *retry_delay_max;  // durations; NULL: the defaults
    const char *start_by, *finish_by;           // a duration or a time
    uint64_t patience_ms;
    uint64_t parallel;
    struct nl_arg_list env;
    struct nl_arg_list labels;
    struct nl_arg_list secrets;
};

enum { NL_RETRY_ON_MAX = 5 };

// Standard output of a task that is part of something else than `run`: nothing is printed
// but what went wrong.
struct nl_run_transfer {
    // NULL: what the task says is kept in `said`. An error cancels the task.
    int (*write)(void *user, const uint8_t *data, size_t len);
    // Optional: receives the task's standard error, which is then not printed.
    void (*write_stderr)(void *user, const uint8_t *data, size_t len);
    void *user;
    uint8_t said[4096];
    size_t said_len;
    // All optional, on the loop: before anything else; something is about to be written to stderr
    // past stdio; nothing is read any more, and `read` must not wait. The last may come twice.
    void (*on_begin)(void *user, uv_loop_t *loop);
    void (*on_message)(void *user);
    void (*on_end)(void *user);
    const struct nl_console *console;  // set between the last two, if it has one
};

// Follows the jobs of nl_run_many in its place.
struct nl_run_job;
struct nl_run_worker {
    // The job's task_id names the task that the run has started. If it is NULL there is no run, and
    // the worker submits a task itself. On NL_OK it calls nl_run_job_end later, from the loop.
    int (*start)(struct nl_run_job *job);
    void (*stop)(struct nl_run_job *job, bool at_once);  // on Ctrl-C, for each unfinished job
    void *user;
    bool without_run;  // the tasks differ from agent to agent
};

struct nl_run_plan {
    const struct nl_run_options *options;
    struct nl_wanted who;              // for nl_run_many
    const struct nl_selected *chosen;  // not NULL: these instead
    const Nodelink__V1__Run *run;      // not NULL: it is there, with its plan, and is gone on with
    const Nodelink__V1__Run *retried;  // whose failures are tried again, with its plan; or NULL
    bool parallel_given;               // --parallel is not just its default
    Nodelink__V1__TaskSpec spec;       // agent_id is set per task; points into the rest of this
    struct nl_labels labels;
    char *cmd;                       // owned
    struct nl_run_script script;     // if there is one
    struct nl_run_secrets *secrets;  // owned; NULL: none. Sealed when it is known for which agent
    Nodelink__V1__RetryOn retry_on[NL_RETRY_ON_MAX];
    Nodelink__V1__Terminal terminal;  // if the spec points to it
    Nodelink__V1__Bounds bounds;      // the same
    uint8_t escape;
    // Not NULL: the task is there, and is gone on with from here.
    const struct nl_follow_options *existing;
    struct nl_run_transfer *transfer;  // or NULL
    // With `input`, instead of this standard input: on a thread of its own; 0: the end. `size` is
    // at least 64 KiB.
    size_t (*read)(void *user, uint8_t *data, size_t size);
    void *read_user;
    bool watch;  // with it: as one who only looks
    // With `existing`, of a terminal: its modes, as its agent says them.
    ProtobufCBinaryData modes;
    bool no_wait;  // for an agent that is not connected now
    // Not NULL: standard output is collected and given to it in the end, unless it is too long.
    void (*render)(const char *text, size_t len);
    // Not NULL: what it makes of all of standard output is "objects" of -o json, if that is whole.
    json_t *(*objects)(const char *text, size_t len);
    // Not NULL, on many agents: what each said is kept (nl_run_job.said), and this tells in the end
    // how it went, instead of a table of tasks. Only standard error is shown as it comes.
    void (*report)(const struct nl_run_many *m, bool ok);
    const struct nl_run_worker *worker;  // or NULL
    // Not NULL, on many agents: more for the line on a terminal.
    void (*progress)(const struct nl_run_many *m, char *out, size_t size);
    // Not NULL: what to do after this refusal of a node or an agent, or NULL.
    const char *(*advice)(const char *refusal);
};

enum { NL_TASK_ID_SIZE = 65 };
// The id of the task on `agent` ("": of a run that the cluster carries out): --task-id, or made
// from --idempotency-key and the agent, or random. out holds NL_TASK_ID_SIZE for the last two; the
// result is borrowed.
const char *nl_run_task_id(const struct nl_run_options *options, const char *agent, char *out);

// Flags that exclude each other, or don't go with many agents. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_check(const struct nl_cli *cli, const struct nl_run_options *options, bool many);
// --wait-for-agent into the plan. NL_EXIT_OK or NL_EXIT_USAGE, said on stderr.
int nl_run_wait(const struct nl_cli *cli, struct nl_run_plan *plan);
// --attempts, --retry-on, --retry-delay, --retry-delay-max, --start-by, --finish-by into the spec.
// Says on stderr what is wrong. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_limits(const struct nl_cli *cli, struct nl_run_plan *plan);
// The text of a flag, a time or a duration from now; one of both is set. NULL: neither.
int nl_run_deadline(const struct nl_cli *cli, const char *flag, const char *text, uint64_t *ret_by,
                    uint64_t *ret_within);

// --as, --memory, --cpus and --processes into the spec. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_set_host(const struct nl_cli *cli, struct nl_run_plan *plan);
// Applies --private, after checking that all nodes support it. Reports a failure on stderr.
int nl_run_set_private(const struct nl_cli *cli, struct nl_run_plan *plan);
// --env. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_check_env(const struct nl_cli *cli, const struct nl_arg_list *env);
// The terminal of -t, and what else a session wants, into the plan. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_set_terminal(const struct nl_cli *cli, struct nl_run_plan *plan);

// In a refusal: the fields of the API that it names become the flags that set them.
void nl_run_name_flags(char *text);

// The command behind -- and the flags that say how it runs, into a zeroed plan for many agents.
// NL_EXIT_OK or NL_EXIT_USAGE. To be closed in every case.
int nl_run_read_plan(struct nl_cli *cli, struct nl_run_plan *plan,
                     const struct nl_operands *operands, size_t script_operand);
// The same, but a long script is uploaded instead of refused.
int nl_run_read_and_upload_plan(struct nl_cli *cli, struct nl_run_plan *plan,
                                const struct nl_operands *operands, size_t script_operand);
// Only the flags; as above.
int nl_run_read_flags(struct nl_cli *cli, struct nl_run_plan *plan);
void nl_run_plan_close(struct nl_run_plan *plan);

// On the agents that the operands and options choose, what the spec has: a saved job. Closes the
// plan.
int nl_run_go(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_operands *operands);

// Exit codes.
int nl_run_one(struct nl_cli *cli, const struct nl_run_plan *plan, const char *agent);
int nl_run_many(struct nl_cli *cli, const struct nl_run_plan *plan);

#endif
