// The flags of the commands that start tasks, each defined once. Rollout flags are in
// rollout_flags.h. A command that uses either has a struct nl_run_options as the first member of
// its options.
#ifndef NODELINK_TOOLS_RUN_OPTIONS_H
#define NODELINK_TOOLS_RUN_OPTIONS_H

#include <nodelink/v1/command.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/core/args.h"
#include "tools/run/rollout_flags.h"

// The default delay before the first retry, and the default limit to which it grows.
enum { NL_RUN_RETRY_DELAY_MS = 1000, NL_RUN_RETRY_DELAY_MAX_MS = 60000 };

struct nl_run_options {
    // Flags whose value goes into the task unchanged write to this. They need no other code: they
    // reach the task's spec, and --retry-failed inherits them. Strings are NULL if not given.
    Nodelink__V1__TaskSpec spec;
    struct nl_arg_list env, env_files, labels, secrets;
    const char *memory, *cpus;
    uint64_t processes, kill_grace_ms, attempts;
    const char *retry_on, *retry_delay, *retry_delay_max;
    const char *wait_for_agent, *start_by, *finish_by;
    const char *task_id, *idempotency_key, *if_plan;
    bool detach, dry_run, private_output, allow_paused;
    uint64_t patience_ms;
    // Input and terminal.
    bool interactive, tty, no_input;
    const char *escape, *record;
    uint64_t keep_ms;
    // Which agents.
    bool all, retry_unknown, overwrite_newer;
    const char *agent, *retry_failed;
    struct nl_arg_list hosts_from, unset;
    // Rollout.
    NL_ROLLOUT_FLAGS(NL_ROLLOUT_MEMBER)
    uint64_t lock_wait_ms;
    // Output of many agents.
    bool no_prefix, quiet, gather, diff;
    const char *output_dir;
};

// clang-format off
#define NL_RUN_OPTION(f) offsetof(struct nl_run_options, f)

// For run, shell, job set and schedule add.
#define NL_RUN_PROCESS_ARGS \
    {"env", 'e', NL_ARG_LIST, NL_RUN_OPTION(env), "KEY=VALUE", NULL, \
     "Set an environment variable for the command"}, \
    {"env-file", 0, NL_ARG_LIST, NL_RUN_OPTION(env_files), "FILE", NULL, \
     "Read environment variables from this file of KEY=VALUE lines; --env overrides them"}, \
    {"cwd", 0, NL_ARG_STRING, NL_RUN_OPTION(spec.working_dir), "DIR", NULL, \
     "Working directory on the host (default: the user's home directory for a login shell and " \
     "with --as or --login, otherwise the agent's working directory)"}
// For run, job set and schedule add.
#define NL_RUN_SHELL_ARGS \
    {"shell", 0, NL_ARG_STRING, NL_RUN_OPTION(spec.shell), "PROGRAM", NULL, \
     "Shell, such as zsh, that runs the health checks and a command that you give as one " \
     "argument (default: bash, or else /bin/sh; with --login, the Unix user's shell)"}, \
    {"login", 0, NL_ARG_BOOL, NL_RUN_OPTION(spec.login), NULL, NULL, \
     "Run in the Unix user's login environment, as 'su -' does. The agent must run as root"}
#define NL_RUN_AS_ARG(at) \
    {"as", 0, NL_ARG_STRING, (at), "USER", NULL, \
     "Run as this Unix user of the host. Your role and the agent's task-users setting must both " \
     "allow that user. To switch users, the agent must run as root"}
#define NL_RUN_HOST_ARGS \
    NL_RUN_AS_ARG(NL_RUN_OPTION(spec.as_user)), \
    {"memory", 0, NL_ARG_STRING, NL_RUN_OPTION(memory), "SIZE", NULL, \
     "Memory limit for the command and its children, such as 512M. Like --cpus and --processes, " \
     "this flag needs a cgroup on the host (see the agent's task-group setting)"}, \
    {"cpus", 0, NL_ARG_STRING, NL_RUN_OPTION(cpus), "NUMBER", NULL, "Maximum number of CPUs that " \
                                                                    "the command can use, such " \
                                                                    "as 1.5"}, \
    {"processes", 0, NL_ARG_U64, NL_RUN_OPTION(processes), "N", "0", \
     "Maximum number of processes and threads; 0 is unlimited"}
#define NL_RUN_TIMEOUT_ARG \
    {"timeout", 0, NL_ARG_DURATION, NL_RUN_OPTION(spec.timeout_ms), "DURATION", NULL, \
     "Kill the command after this long (default: the saved job's time limit if you run a job, " \
     "otherwise no limit)"}
#define NL_RUN_KILL_GRACE_ARG \
    {"kill-grace", 0, NL_ARG_DURATION, NL_RUN_OPTION(kill_grace_ms), "DURATION", "", \
     "When the command is stopped, how long to wait between SIGTERM and SIGKILL (default: the " \
     "agent's kill-grace setting)"}
#define NL_RUN_ATTEMPTS_ARG \
    {"attempts", 0, NL_ARG_U64, NL_RUN_OPTION(attempts), "N", "1", \
     "Retry a failed command, making at most this many attempts in total"}
#define NL_RUN_WAIT_ARG(fallback, default_help) \
    {"wait-for-agent", 0, NL_ARG_STRING, NL_RUN_OPTION(wait_for_agent), "DURATION", (fallback), \
     "How long to wait for a disconnected or paused agent; 0s does not wait" default_help}
#define NL_RUN_WAIT_UNTIL_LOST_ARG \
    NL_RUN_WAIT_ARG(NULL, \
     ". A run on several agents normally skips paused agents instead (default: until a " \
     "disconnected agent is marked as lost, which takes about a minute; a task for a paused " \
     "agent fails at once)")

#define NL_RUN_ALLOW_PAUSED_ARG(at) \
    {"allow-paused", 0, NL_ARG_BOOL, (at), NULL, NULL, \
     "Proceed even if the agent is paused; needs the admin permission"}

// For commands that submit work and follow it.
#define NL_RUN_DETACH_ARG \
    {"detach", 'd', NL_ARG_BOOL, NL_RUN_OPTION(detach), NULL, NULL, \
     "Start the command and return without waiting for it. Prints the id of each task, or of the " \
     "run if it is a rollout"}
#define NL_RUN_PATIENCE_ARG \
    {"patience", 0, NL_ARG_DURATION, NL_RUN_OPTION(patience_ms), "DURATION", "30s", \
     "If the cluster does not answer for this long, stop waiting for the result and exit with " \
     "127"}
#define NL_RUN_DRY_RUN_ARG \
    {"dry-run", 0, NL_ARG_BOOL, NL_RUN_OPTION(dry_run), NULL, NULL, \
     "Run nothing. Print the selected agents on standard output, and the plan (rules and " \
     "batches) on standard error"}
#define NL_RUN_IF_PLAN_ARG \
    {"if-plan", 0, NL_ARG_STRING, NL_RUN_OPTION(if_plan), "DIGEST", NULL, \
     "Start only if the hosts, job and rules have not changed since --dry-run printed this " \
     "digest"}
#define NL_RUN_SUBMIT_ARGS \
    NL_RUN_DETACH_ARG, \
    {"task-id", 0, NL_ARG_STRING, NL_RUN_OPTION(task_id), "ID", NULL, \
     "Use this id for the task. If you repeat the same request with the same id while the " \
     "cluster still has the task's record, the command does not run again. Works with only one " \
     "agent"}, \
    {"idempotency-key", 0, NL_ARG_STRING, NL_RUN_OPTION(idempotency_key), "KEY", NULL, \
     "Make the request safe to repeat. If you repeat it with the same key while the cluster " \
     "still has the first request's record, no agent runs the command twice and no second " \
     "rollout starts"}, \
    {"private", 0, NL_ARG_BOOL, NL_RUN_OPTION(private_output), NULL, NULL, \
     "Let only you read the output, and do not store it on the nodes. Other users can still see " \
     "the command"}, \
    NL_RUN_TIMEOUT_ARG, \
    NL_RUN_WAIT_UNTIL_LOST_ARG, \
    NL_RUN_ALLOW_PAUSED_ARG(NL_RUN_OPTION(allow_paused)), \
    {"start-by", 0, NL_ARG_STRING, NL_RUN_OPTION(start_by), "WHEN", NULL, \
     "Do not start the command after this deadline. A duration counts from when the cluster " \
     "accepts the request"}, \
    {"finish-by", 0, NL_ARG_STRING, NL_RUN_OPTION(finish_by), "WHEN", NULL, \
     "Kill the command if it still runs at this deadline. A duration counts from when the " \
     "cluster accepts the request"}, \
    {"wait-for-lock", 0, NL_ARG_DURATION, NL_RUN_OPTION(lock_wait_ms), "DURATION", NULL, \
     "If another run holds the lock (see --lock), wait up to this long for the lock instead of " \
     "failing at once"}

#define NL_RUN_TERMINAL_ARGS \
    {"escape", 0, NL_ARG_TEXT, NL_RUN_OPTION(escape), "CHARACTER", "~", \
     "Character that starts an escape sequence in a terminal session. After you press Enter, ~. " \
     "ends the session and ~d detaches; 'none' or an empty value disables escapes"}, \
    {"record", 0, NL_ARG_STRING, NL_RUN_OPTION(record), "FILE", NULL, \
     "Record the output of a terminal session to this local file, for 'asciinema play'"}
#define NL_RUN_KEEP_ARG \
    {"keep", 0, NL_ARG_DURATION, NL_RUN_OPTION(keep_ms), "DURATION", "10m", \
     "End a terminal session, or a command that is reading your input (-i), when no client has " \
     "been attached for this long"}

#define NL_RUN_OUTPUT_ARGS \
    {"no-prefix", 0, NL_ARG_BOOL, NL_RUN_OPTION(no_prefix), NULL, NULL, \
     "Do not start each line with the agent's name"}, \
    {"quiet", 'q', NL_ARG_BOOL, NL_RUN_OPTION(quiet), NULL, NULL, \
     "Show only the hosts that have output, and a short summary of any failures"}, \
    {"gather", 'b', NL_ARG_BOOL, NL_RUN_OPTION(gather), NULL, NULL, \
     "Group hosts with identical output, printed at the end"}, \
    {"diff", 0, NL_ARG_BOOL, NL_RUN_OPTION(diff), NULL, NULL, \
     "At the end, show only how each host's output differs from the most common output"}, \
    {"output-dir", 0, NL_ARG_STRING, NL_RUN_OPTION(output_dir), "DIR", NULL, \
     "At the end, write each agent's stdout to the file DIR/AGENT, and any stderr to " \
     "DIR/AGENT@stderr"}
// clang-format on

#endif
