// `nodelink run`: what the command line asked for, and the two ways to do it.
#ifndef NODELINK_TOOLS_RUN_RUN_H
#define NODELINK_TOOLS_RUN_RUN_H

#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/client/follow.h"
#include "tools/core/cli.h"
#include "tools/core/view.h"
#include "tools/run/options.h"
#include "tools/run/script.h"
#include "tools/select/select.h"
#include "tools/terminal/console.h"

struct nl_run_many;
struct nl_run_secrets;

enum {
    NL_RETRY_ON_MAX = 5,
    NL_RUN_PARALLEL_LIMIT = 1000,  // hosts whose output one client reads at a time
};

// Standard output of a task that is part of something else than `run`: nothing is printed
// but what went wrong.
struct nl_run_transfer {
    // Receives the task's standard output. An error cancels the task.
    int (*write)(void *user, const uint8_t *data, size_t len);
    // Optional: receives the task's standard error, which is then not printed.
    void (*write_stderr)(void *user, const uint8_t *data, size_t len);
    // Optional: the command has closed its standard output, and keeps running.
    void (*on_close)(void *user);
    void *user;
    // All optional, on the loop: before anything else; something is about to be written to stderr
    // past stdio; nothing is read any more, and `read` must not wait. The last may come twice.
    void (*on_begin)(void *user, uv_loop_t *loop);
    void (*on_message)(void *user);
    void (*on_end)(void *user);
    struct nl_console *console;  // set between the last two, if it has one
    struct nl_follow *follow;    // the same
    void *session;               // the same; private to one.c
    bool complete;  // result: the command exited by itself, and none of its output is missing
};
void nl_run_transfer_cancel(struct nl_run_transfer *transfer);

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
    const Nodelink__V1__RunPlan *inherited;  // with `retried`: the request that the flags change
    const Nodelink__V1__JobSet *job;         // the saved job, if it was read; or NULL
    bool parallel_given;                     // --parallel is not just its default
    bool input_awaited;  // standard input was an open, empty pipe when the command was checked
    bool parallel_is_default;     // with parallel_given: it always applies, but was not typed
    Nodelink__V1__TaskSpec spec;  // agent_id is set per task; points into the rest of this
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
    ProtobufCBinaryData input_prefix;  // sent before the standard input
    ProtobufCBinaryData ssh_line;      // for the audit log
    // It carries another program's connection: a hangup cancels it, and a cancel prints nothing.
    bool is_stream;
    bool hangs_up;  // `nodelink ssh`: it leaves with a hangup instead of a cancel, if the agent can
    // Not NULL: the connection to use, which nl_run_one frees. The caller has chosen the node.
    struct nl_client *client;
    int own_failure_exit;  // not 0: the exit code if the command did not exit by itself
    bool watch;            // with it: as one who only looks
    bool foreign;  // `run` or `existing` may be the work of another user, so leaving never cancels
                   // it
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
// The time of a schedule's --at in a time zone. Both may be NULL; *ret_ms starts as 0. An exit
// code.
int nl_run_read_at(const struct nl_cli *cli, const char *at, const char *zone, uint64_t *ret_ms);

// The flags that say how the process runs, into the spec. These two report failures on stderr and
// return an exit code.
int nl_run_set_process(const struct nl_cli *cli, struct nl_run_plan *plan);
// Its part for --as and the resource limits.
int nl_run_set_host(const struct nl_cli *cli, struct nl_run_plan *plan);
// Checks the ranges of --attempts and --processes. Returns an exit code.
int nl_run_check_numbers(const struct nl_cli *cli, const struct nl_run_options *o);
// The terminal of -t, and what else a session wants, into the plan. NL_EXIT_OK or NL_EXIT_USAGE.
int nl_run_set_terminal(const struct nl_cli *cli, struct nl_run_plan *plan);

// In a refusal: the fields of the API that it names become the flags that set them.
void nl_run_name_flags(char *text);

// Any command behind -- and the flags that say how it runs, into a zeroed plan for many agents.
// A long script is uploaded. Returns an exit code. Close the plan in every case.
int nl_run_read_and_upload_plan(struct nl_cli *cli, struct nl_run_plan *plan,
                                const struct nl_operands *operands);
void nl_run_plan_close(struct nl_run_plan *plan);

// On the agents that the operands and options choose, what the spec has: a saved job. Closes the
// plan.
int nl_run_go(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_operands *operands);

// Replaces the request's agents with its selector, if the node has to narrow a saved job's hosts.
void nl_run_let_node_select(const struct nl_run_plan *of, Nodelink__V1__CreateRunRequest *request);

// Returns whether a node would refuse the plan for its size or its number of agents.
bool nl_run_plan_is_too_large(const Nodelink__V1__RunPlan *plan);

// For --dry-run: prints the agents, and on stderr the plan that a node makes. An exit code.
int nl_run_preview(struct nl_cli *cli, const struct nl_run_plan *plan,
                   const struct nl_selected *chosen);

// Exit codes.
int nl_run_one(struct nl_cli *cli, const struct nl_run_plan *plan, const char *agent);
int nl_run_many(struct nl_cli *cli, const struct nl_run_plan *plan);

#endif
