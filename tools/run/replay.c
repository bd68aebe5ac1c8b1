#include "tools/run/replay.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/json/replay.h"
#include "common/proto/messages.h"
#include "tools/run/batches.h"
#include "tools/run/rollout.h"

// How far this host's clock may be ahead of the cluster's.
enum { CLOCK_SKEW_MS = 5 * 60 * 1000 };

bool nl_run_can_replay(const struct nl_run_options *options) {
    return options->task_id != NULL || options->idempotency_key != NULL;
}

struct nl_run_replay nl_run_replay_of(uint64_t created_ms, bool doubt, uint64_t sent_ms) {
    bool clearly_older = created_ms != 0 && created_ms + CLOCK_SKEW_MS < sent_ms;
    return (struct nl_run_replay){.replayed = !doubt || clearly_older, .submitted_ms = created_ms};
}

json_t *nl_run_replay_json(json_t *object, struct nl_run_replay replay) {
    return nl_json_add_replay(object, replay.replayed, replay.submitted_ms);
}

const char *nl_run_replay_when(char out[NL_RUN_REPLAY_WHEN_SIZE], struct nl_run_replay replay) {
    char time[32];
    if (replay.submitted_ms == 0) {
        snprintf(out, NL_RUN_REPLAY_WHEN_SIZE, "earlier");
    } else {
        snprintf(out, NL_RUN_REPLAY_WHEN_SIZE, "at %s", nl_format_time(time, replay.submitted_ms));
    }
    return out;
}

void nl_run_replay_announce(const struct nl_cli *cli, const struct nl_run_options *options,
                            const char *noun, const char *id, struct nl_run_replay replay) {
    char when[NL_RUN_REPLAY_WHEN_SIZE];
    if (replay.replayed) {
        nl_output_note(cli,
                       "nodelink: replayed: %s %s was already submitted %s and does not run "
                       "again; for a new %s, use a different %s\n",
                       noun, id, nl_run_replay_when(when, replay), noun,
                       options->task_id != NULL ? "--task-id" : "--idempotency-key");
    }
    bool input_differs = options->interactive && strcmp(noun, "task") == 0;
    if (replay.replayed && (input_differs || options->secrets.count > 0)) {
        nl_output_note(cli, "nodelink: replayed: the new %s not compared with the first request\n",
                       input_differs ? "input is" : "values of the secrets are");
    }
}

void nl_run_replay_remind(const struct nl_cli *cli, struct nl_run_replay replay) {
    char when[NL_RUN_REPLAY_WHEN_SIZE];
    if (replay.replayed) {
        nl_output_note(cli, "nodelink: replayed: this is the result of the task submitted %s\n",
                       nl_run_replay_when(when, replay));
    }
}

void nl_run_replay_announce_host(const struct nl_run_job *job) {
    char when[NL_RUN_REPLAY_WHEN_SIZE];
    if (job->replay.replayed && job->many->look == NULL) {
        nl_run_many_clear(job->many);
        nl_output_note(job->many->cli,
                       "nodelink: %s: replayed: its task was already submitted %s and does not "
                       "run again\n",
                       job->agent, nl_run_replay_when(when, job->replay));
    }
}

bool nl_run_only_watches(const struct nl_run_many *m) {
    if (m->plan->run != NULL) {
        return true;
    }
    if (m->roll == NULL || nl_run_roll_is_over(m->roll)) {
        return false;
    }
    bool replayed = m->roll->replay.replayed;
    for (size_t i = 0; !replayed && i < m->next; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        replayed = job->replay.replayed && !job->done && !job->away.orphan;
    }
    return replayed;
}

size_t nl_run_replay_count(const struct nl_run_many *m, struct nl_run_replay *ret) {
    size_t count = 0;
    *ret = m->roll != NULL ? m->roll->replay : (struct nl_run_replay){0};
    for (size_t i = 0; i < m->n; i++) {
        struct nl_run_replay replay = m->jobs[i].replay;
        count += replay.replayed;
        if (replay.replayed && (!ret->replayed || replay.submitted_ms < ret->submitted_ms)) {
            *ret = replay;
        }
    }
    return count;
}

static bool is_replayed(const struct nl_run_job *job) {
    return job->replay.replayed;
}

void nl_run_replay_summarize(const struct nl_run_many *m) {
    char when[NL_RUN_REPLAY_WHEN_SIZE];
    struct nl_run_replay oldest;
    size_t count = nl_run_replay_count(m, &oldest);
    if (!oldest.replayed) {
        return;
    }
    nl_run_replay_when(when, oldest);
    if (m->roll != NULL && m->roll->replay.replayed) {
        nl_output_note(m->cli, "replayed: this is the result of run %s, which was submitted %s\n",
                       m->roll->id, when);
        return;
    }
    char *agents = nl_run_many_fold(m, is_replayed);
    nl_output_note(m->cli,
                   "replayed: the command did not run again on %zu of %zu hosts (%s), because its "
                   "--idempotency-key was first used %s\n",
                   count, m->n, agents != NULL ? agents : "?", when);
    free(agents);
}

static bool has_same_work(const Nodelink__V1__GetRunReply *reply, const struct nl_run_plan *plan) {
    const Nodelink__V1__TaskSpec *old = reply->run->plan->spec;
    if (plan->spec.job[0] != '\0') {
        return strcmp(old->job, plan->spec.job) == 0;
    }
    return strcmp(old->cmd, plan->spec.cmd) == 0;
}

static bool shares_an_agent(const Nodelink__V1__GetRunReply *reply, const char *const *agents,
                            size_t n_agents) {
    const Nodelink__V1__RunPlan *old = reply->run->plan;
    json_t *names = json_object();
    bool shared = names == NULL;  // without memory, refusing is the safe answer
    for (size_t i = 0; !shared && i < old->n_agents; i++) {
        shared = json_object_set_new(names, old->agents[i], json_true()) != 0;
    }
    for (size_t i = 0; !shared && i < n_agents; i++) {
        shared = json_object_get(names, agents[i]) != NULL;
    }
    json_decref(names);
    return shared;
}

int nl_run_check_key(const struct nl_cli *cli, const struct nl_run_plan *plan,
                     const char *const *agents, size_t n_agents) {
    const char *key = plan->options->idempotency_key;
    if (key == NULL || nl_run_is_rollout(plan) || plan->spec.docker != NULL) {
        return NL_EXIT_OK;
    }
    char id[NL_TASK_ID_SIZE];
    Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
    request.run_id = nl_message_text(nl_run_task_id(plan->options, "", id));
    request.by_key = true;
    // The submission reports a cluster that does not answer.
    ProtobufCMessage *reply = nl_cli_read(cli, "GetRun", &request.base, NULL, NULL);
    bool repeats = reply != NULL && has_same_work((const void *)reply, plan) &&
                   shares_an_agent((const void *)reply, agents, n_agents);
    if (repeats) {
        nl_cli_error(cli, "ALREADY_EXISTS", "repeat the first request, or use another key",
                     "this idempotency key has already started the command as rollout %s; nothing "
                     "was done",
                     ((const Nodelink__V1__GetRunReply *)reply)->run->id);
    }
    nl_rpc_message_free(reply);
    return repeats ? NL_EXIT_CLUSTER : NL_EXIT_OK;
}
