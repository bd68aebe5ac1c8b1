// Reports results that --idempotency-key or --task-id replays from an earlier command.
#ifndef NODELINK_TOOLS_RUN_REPLAY_H
#define NODELINK_TOOLS_RUN_REPLAY_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/core/cli.h"
#include "tools/run/options.h"

struct nl_run_plan;
struct nl_run_job;
struct nl_run_many;

struct nl_run_replay {
    bool replayed;
    uint64_t submitted_ms;  // when the earlier command submitted it; 0: unknown
};

// Returns true if the user chose the ID. Otherwise the ID is random, and nothing can be replayed.
bool nl_run_can_replay(const struct nl_run_options *options);
// Call it for a task or run that already existed when it was submitted. `doubt` is true if the
// reply to an earlier try of the same call was lost, so that try may have created it. `sent_ms` is
// this host's time of the first try.
struct nl_run_replay nl_run_replay_of(uint64_t created_ms, bool doubt, uint64_t sent_ms);
// Adds the JSON fields of a replay, and returns `object`.
json_t *nl_run_replay_json(json_t *object, struct nl_run_replay replay);

// The functions below print on stderr, and only for a replay with text output.

// Announces the replay of a "task" or a "run", before its output.
void nl_run_replay_announce(const struct nl_cli *cli, const struct nl_run_options *options,
                            const char *noun, const char *id, struct nl_run_replay replay);
// Repeats the fact after the output of a single task.
void nl_run_replay_remind(const struct nl_cli *cli, struct nl_run_replay replay);
// Announces the replay of one host's task, if output is printed as it arrives.
void nl_run_replay_announce_host(const struct nl_run_job *job);
// Names the replayed hosts of a run on many agents.
void nl_run_replay_summarize(const struct nl_run_many *m);

// Whether cancelling the run would stop work that another command started. A repeated request may
// still stop the orphans that it waits for. A client that submits the tasks itself is no watcher,
// because the remaining hosts depend on it.
bool nl_run_only_watches(const struct nl_run_many *m);

// Returns the number of replayed hosts, and the oldest replay in *ret.
size_t nl_run_replay_count(const struct nl_run_many *m, struct nl_run_replay *ret);
// Formats "at TIME", or "earlier" if the time is unknown. Returns `out`.
enum { NL_RUN_REPLAY_WHEN_SIZE = 40 };
const char *nl_run_replay_when(char out[NL_RUN_REPLAY_WHEN_SIZE], struct nl_run_replay replay);

// Refuses a plain run whose key has already started the same command as a rollout on one of these
// agents. The node checks the opposite order. Returns an exit code.
int nl_run_check_key(const struct nl_cli *cli, const struct nl_run_plan *plan,
                     const char *const *agents, size_t n_agents);

#endif
