// The table of rollout flags. The options, the help, the plan of a run and the definition of a job
// or schedule are all derived from it, so a new flag needs only a row here.
#ifndef NODELINK_TOOLS_RUN_ROLLOUT_FLAGS_H
#define NODELINK_TOOLS_RUN_ROLLOUT_FLAGS_H

#include <stddef.h>
#include <stdint.h>

#include "common/proto/plan.h"
#include "tools/core/args.h"

// How a flag's value becomes the value of its field.
enum nl_rollout_form {
    NL_ROLLOUT_TRUE,  // the flag takes no value
    NL_ROLLOUT_TEXT,
    NL_ROLLOUT_COMMAND,   // a text that adds one of the plan's extra commands
    NL_ROLLOUT_NAMES,     // comma-separated; all occurrences together replace the list
    NL_ROLLOUT_COUNT,     // a number or a percentage of hosts
    NL_ROLLOUT_COUNTS,    // a list of those
    NL_ROLLOUT_NUMBER,    // 0 means that the field is not set
    NL_ROLLOUT_DURATION,  // the same
    NL_ROLLOUT_PAUSE,     // a duration, or "ask", which sets the field `ask` instead
};

struct nl_rollout_flag {
    const char *name;
    size_t offset;  // in struct nl_run_options
    enum nl_arg_type type;
    enum nl_rollout_form form;
    const char *field;  // of RunPlan, named as in a definition
    // The largest NUMBER that the field can hold. The node checks all other limits, such as the
    // length of a name, so the client has no copy of them.
    uint64_t max;
    const char *needs;  // a field that must be set, which is also the name of its flag
    bool of_hooks;      // `field` belongs to both `before` and `after`, and needs one of them
    bool refuses_zero;  // except in an edit, where 0 removes the field
    bool is_passive;    // this flag alone does not turn a command into a rollout
};

// clang-format off
#define NL_PARALLEL_OF_RUN \
    WITH("50", ". The default does not apply to a run with batches, or to most runs with --detach")
#define NL_PAUSE_OF_STEPS WITH(NULL, ". The pause also applies between a job's steps")
#define NL_STOP_AFTER_DEFAULT \
    WITH(NULL, " (default: 1 with --verify, --reboot, --before or --after, otherwise never stop)")

// F(member of struct nl_run_options, flag, type of argument, name of its value,
//   `run` and `job run`, `job set` and `edit`, `schedule add` and `edit`, `cp`, `agent upgrade`,
//   help, form, field, other members of struct nl_rollout_flag)
// The column of a command is NO, YES or WITH(default, more help).
#define NL_ROLLOUT_FLAGS(F) \
    F(parallel, "parallel", U64, "N", NL_PARALLEL_OF_RUN, YES, YES, WITH("32", ""), NO, \
      "Maximum number of agents to work on at the same time", \
      NUMBER, "parallel", .max = UINT32_MAX, .is_passive = true) \
    F(pick, "pick", STRING, "N", YES, YES, YES, NO, NO, \
      "Run on any N of the selected hosts, preferring hosts that are connected, not paused and " \
      "below their task limit (capacity)", \
      NUMBER, "pick", .max = UINT32_MAX, .refuses_zero = true) \
    F(batch, "batch", STRING, "LIST", YES, YES, YES, YES, WITH("1,10%", ""), \
      "Batch sizes, as numbers or percentages of the hosts, such as 1,10%,50%; the last size " \
      "repeats", \
      COUNTS, "batches") \
    F(batch_by, "batch-by", STRING, "LABEL", YES, YES, YES, NO, NO, \
      "Sort the hosts by the value of this label, and put only hosts with the same value into " \
      "one batch", \
      TEXT, "batch_by") \
    F(lock, "lock", STRING, "NAME", YES, YES, YES, NO, NO, \
      "Hold the lock with this name during the run. If another run holds the lock, the cluster " \
      "refuses the new run", \
      TEXT, "lock") \
    F(pause, "pause", STRING, "DURATION", \
      NL_PAUSE_OF_STEPS, NL_PAUSE_OF_STEPS, NL_PAUSE_OF_STEPS, YES, YES, \
      "Wait this long between batches. The value 'ask' waits until you run 'nodelink run resume " \
      "RUN'. Needs batches, for example from --batch", \
      PAUSE, "pause_ms") \
    F(stop_after, "stop-after", STRING, "N or P%", \
      NL_STOP_AFTER_DEFAULT, NL_STOP_AFTER_DEFAULT, NL_STOP_AFTER_DEFAULT, YES, WITH("1", ""), \
      "After this many hosts have failed, do not start on any further host", \
      COUNT, "stop_after") \
    F(check, "check", STRING, "CMD", YES, YES, YES, NO, NO, \
      "Run this check on one agent (--check-on) between batches and between a job's steps. If " \
      "the check fails, the rollout stops. Needs batches, for example from --batch", \
      COMMAND, "check.cmd") \
    F(check_on, "check-on", STRING, "AGENT", YES, YES, YES, NO, NO, \
      "Agent that runs --check (default: the first available agent of the run)", \
      TEXT, "check.agent", .needs = "check", .is_passive = true) \
    F(check_ms, "check-timeout", DURATION, "DURATION", YES, YES, YES, NO, NO, \
      "Time limit for --check (default: 10m)", \
      DURATION, "check.timeout_ms", .needs = "check") \
    F(before, "before", STRING, "CMD", YES, YES, YES, NO, NO, \
      "Run this command once before each batch, on the --hooks-on agent. $NODELINK_BATCH_HOSTS " \
      "lists the hosts of the batch", \
      COMMAND, "before.cmd") \
    F(after, "after", STRING, "CMD", YES, YES, YES, NO, NO, \
      "Run this command once after each batch, on the --hooks-on agent. $NODELINK_BATCH_HOSTS " \
      "lists the hosts of the batch that did not fail. If all of them failed, this command does " \
      "not run", \
      COMMAND, "after.cmd") \
    F(hooks_on, "hooks-on", STRING, "AGENT", YES, YES, YES, NO, NO, \
      "Agent that runs --before and --after; required with either flag", \
      TEXT, "agent", .of_hooks = true) \
    F(hook_ms, "hook-timeout", DURATION, "DURATION", YES, YES, YES, NO, NO, \
      "Time limit for --before and --after (default: 10m)", \
      DURATION, "timeout_ms", .of_hooks = true) \
    F(verify, "verify", STRING, "CMD", YES, YES, YES, NO, NO, \
      "Health check that runs on each host after the main command. A failing check is repeated " \
      "until it succeeds, for at most --verify-timeout", \
      COMMAND, "verify.cmd") \
    F(verify_ms, "verify-timeout", DURATION, "DURATION", YES, YES, YES, NO, NO, \
      "Time limit for all tries of --verify on one host. If no try succeeds, the host counts as " \
      "failed (default: 5m)", \
      DURATION, "verify_ms") \
    F(reboot, "reboot", BOOL, NULL, YES, YES, YES, NO, NO, \
      "Expect the command to reboot the host, and wait until the host's agent reconnects. With " \
      "this flag, the default batch size is 1", \
      TRUE, "reboot") \
    F(reboot_if, "reboot-if", STRING, "CMD", YES, YES, YES, NO, NO, \
      "Like --reboot, but first run this test command on each host, and skip the host if the " \
      "test exits with 1", \
      COMMAND, "reboot_if.cmd") \
    F(reboot_ms, "reboot-timeout", DURATION, "DURATION", YES, YES, YES, NO, NO, \
      "Count a host as failed if it has not rebooted and reconnected after this long (default: " \
      "10m)", \
      DURATION, "reboot_ms") \
    F(notify, "notify", LIST, "NAME", YES, YES, YES, NO, NO, \
      "Report failures and recoveries to this notification target (see 'nodelink notify add')", \
      NAMES, "notify.targets") \
    F(notify_stuck_ms, "notify-stuck", DURATION, "DURATION", YES, YES, YES, NO, NO, \
      "With --notify, send a notification if no host of the run finishes for this long " \
      "(default: the longest of 1h, twice --timeout, and twice the duration of the schedule's " \
      "last successful run)", \
      DURATION, "notify.stuck_ms", .needs = "notify", .is_passive = true) \
    F(notify_output, "notify-output", BOOL, NULL, YES, YES, YES, NO, NO, \
      "With --notify, include the end of the failed hosts' output in the notification", \
      TRUE, "notify.output", .needs = "notify") \
    F(notify_no_recovery, "notify-no-recovery", BOOL, NULL, YES, YES, YES, NO, NO, \
      "With --notify, report failures but not recoveries", \
      TRUE, "notify.no_recovery", .needs = "notify") \
    F(notify_after, "notify-after", U64, "N", NO, NO, YES, NO, NO, \
      "With --notify, send a notification only after the schedule has failed this many times in " \
      "a row (default: 1)", \
      NUMBER, "notify.after", .max = UINT32_MAX, .needs = "notify") \
    F(notify_once, "notify-once", BOOL, NULL, NO, NO, YES, NO, NO, \
      "With --notify, report a failure once, and report no further failures until the schedule " \
      "has succeeded again", \
      TRUE, "notify.once", .needs = "notify")

// ---- what is derived from the table ------------------------------------------

// NL_ROLLOUT_IF(column, ROW, ...) is ROW(default, more help, ...), or nothing for NO.
#define NL_ROLLOUT_IF(column, ...) NL_ROLLOUT_EXPAND(NL_ROLLOUT_COLUMN_##column, __VA_ARGS__)
#define NL_ROLLOUT_EXPAND(...) NL_ROLLOUT_FILTER(__VA_ARGS__)
#define NL_ROLLOUT_FILTER(FILTER, fallback, more, ROW, ...) FILTER(ROW(fallback, more, __VA_ARGS__))
#define NL_ROLLOUT_KEEP(...) __VA_ARGS__
#define NL_ROLLOUT_DROP(...)
#define NL_ROLLOUT_COLUMN_NO NL_ROLLOUT_DROP, NULL, ""
#define NL_ROLLOUT_COLUMN_YES NL_ROLLOUT_KEEP, NULL, ""
#define NL_ROLLOUT_COLUMN_WITH(fallback, more) NL_ROLLOUT_KEEP, fallback, more

// NL_ROLLOUT_FLAGS(NL_ROLLOUT_OF_RUN) and so on are a command's rows of struct nl_arg, with commas.
#define NL_ROLLOUT_ARG(fallback, more, member, flag, type, value, help) \
    {(flag), 0, NL_ARG_##type, offsetof(struct nl_run_options, member), (value), (fallback), \
     help more},
#define NL_ROLLOUT_OF_RUN(member, flag, type, value, run, job, schedule, cp, upgrade, help, ...) \
    NL_ROLLOUT_IF(run, NL_ROLLOUT_ARG, member, flag, type, value, help)
#define NL_ROLLOUT_OF_JOB(member, flag, type, value, run, job, schedule, cp, upgrade, help, ...) \
    NL_ROLLOUT_IF(job, NL_ROLLOUT_ARG, member, flag, type, value, help)
#define NL_ROLLOUT_OF_SCHEDULE(member, flag, type, value, run, job, schedule, cp, upgrade, help, \
                               ...) \
    NL_ROLLOUT_IF(schedule, NL_ROLLOUT_ARG, member, flag, type, value, help)
#define NL_ROLLOUT_OF_CP(member, flag, type, value, run, job, schedule, cp, upgrade, help, ...) \
    NL_ROLLOUT_IF(cp, NL_ROLLOUT_ARG, member, flag, type, value, help)
#define NL_ROLLOUT_OF_UPGRADE(member, flag, type, value, run, job, schedule, cp, upgrade, help, \
                              ...) \
    NL_ROLLOUT_IF(upgrade, NL_ROLLOUT_ARG, member, flag, type, value, help)

// NL_ROLLOUT_FLAGS(NL_ROLLOUT_MEMBER) declares the members of struct nl_run_options.
#define NL_ROLLOUT_MEMBER(member, flag, type, ...) NL_ROLLOUT_TYPE_##type member;
#define NL_ROLLOUT_TYPE_BOOL bool
#define NL_ROLLOUT_TYPE_STRING const char *
#define NL_ROLLOUT_TYPE_LIST struct nl_arg_list
#define NL_ROLLOUT_TYPE_U64 uint64_t
#define NL_ROLLOUT_TYPE_DURATION uint64_t
// clang-format on

// ---- the converter -----------------------------------------------------------

// The room for names is several times what a node accepts.
enum { NL_ROLLOUT_NAMES_MAX = 64, NL_ROLLOUT_NAMES_SIZE = 4096, NL_ROLLOUT_WHY_SIZE = 512 };

// A converted value. Zero it first. `names` point into `text`, so it must not be moved.
struct nl_rollout_value {
    uint64_t number;  // also of a duration or a count; a percentage has the bit NL_RUN_PERCENT
    bool ask;
    size_t n;  // of `counts` or `names`
    uint32_t counts[NL_PLAN_BATCHES_MAX];
    char *names[NL_ROLLOUT_NAMES_MAX];
    char text[NL_ROLLOUT_NAMES_SIZE];
    size_t text_len;
};

// Returns the rollout flag with this name, or nullptr.
const struct nl_rollout_flag *nl_rollout_find(const char *name);
// Converts and checks the text of a flag. Adds to the list that `value` already has. A text or a
// command needs no conversion. If the text is invalid, returns false and writes a message to `why`.
[[nodiscard]] bool nl_rollout_convert(const struct nl_rollout_flag *flag, const char *text,
                                      struct nl_rollout_value *value,
                                      char why[NL_ROLLOUT_WHY_SIZE]);

#endif
