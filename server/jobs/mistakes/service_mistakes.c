#include "server/jobs/mistakes/service_mistakes.h"

#include <string.h>

#include "cluster/state/orphans.h"
#include "cluster/state/runs/guards.h"
#include "common/base/text.h"
#include "common/proto/runs.h"
#include "server/jobs/availability.h"
#include "server/jobs/newer_runs.h"
#include "server/jobs/work_access.h"

typedef Nodelink__V1__RunPlan Plan;

static void check_last_host(const struct nl_state *state, const Plan *plan,
                            struct nl_mistakes *found) {
    const char *host = nl_find_last_host(state, plan);
    char text[NL_MISTAKE_TEXT_SIZE];
    if (host == NULL) {
        return;
    }
    nl_text_format(text, sizeof text,
                   "this run drains %s, the last host in service, because the others are out of "
                   "service",
                   host);
    nl_mistakes_add(found, NL_RULE_LAST_HOST, NL_MISTAKE_HARMFUL, "", text,
                    "repair another host first (see nodelink unfinished list)");
}

// Returns the lost task of a command that runs on only some hosts in place of the others, such as a
// migration. A rollout on many hosts can go on beside a command on a host that it cannot reach.
static const struct nl_task *find_exclusive_orphan(const struct nl_state *state,
                                                   const struct nl_run *run) {
    for (uint32_t i = 0; i < run->begun; i++) {
        const Plan *part = nl_run_part_at(run->plan, i).plan;
        char id[NL_RUN_TASK_ID_SIZE];
        if (run->marks[i] != NL_RUN_LOST || (part->pick == 0 && part->n_agents > 1)) {
            continue;
        }
        nl_run_host_task_id(run->id, i + 1, NODELINK__V1__RUN_DETAIL__RUN_DETAIL_NONE, id);
        const struct nl_task *task = nl_state_task(state, id);
        if (task != NULL && nl_task_is_orphan(state, task) && !task->cancel_requested) {
            return task;
        }
    }
    return NULL;
}

static void warn_of_orphan(const struct nl_state *state, const struct nl_who *who,
                           const struct nl_run *run, const struct nl_task *task,
                           struct nl_mistakes *found) {
    char text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    if (nl_run_allows(state, who, "view", run)) {
        nl_text_format(text, sizeof text,
                       "lock %s is free, but the command of run %s may still be running on %s, "
                       "which is lost",
                       run->plan->lock, run->id, task->spec->agent_id);
        nl_text_format(fix, sizeof fix,
                       "make sure that it has ended, and then use nodelink run cancel %s", run->id);
    } else {
        nl_text_format(text, sizeof text,
                       "lock %s is free, but another user's command may still be running on a lost "
                       "host",
                       run->plan->lock);
        nl_text_format(fix, sizeof fix, "ask an administrator to check it and cancel its run");
    }
    nl_mistakes_add(found, NL_RULE_LOCK_IN_DOUBT, NL_MISTAKE_HARMFUL, "", text, fix);
}

// A retry of that run includes the lost host only with the user's consent.
static void check_lock(const struct nl_state *state, const struct nl_who *who, const Plan *plan,
                       struct nl_mistakes *found) {
    const struct nl_run *run = NULL;
    char root[NL_RUN_ROOT_SIZE];
    while (plan->lock[0] != '\0' && (run = nl_state_run_next_older(state, run)) != NULL) {
        if (run->n[NL_RUN_LOST] == 0 || run->finished_ms == 0 ||
            strcmp(run->plan->lock, plan->lock) != 0 || nl_run_orphan_host(state, run) != NULL) {
            continue;
        }
        const struct nl_task *task = find_exclusive_orphan(state, run);
        nl_run_root(state, run, root);
        if (task != NULL && strcmp(root, plan->retry_root) != 0) {
            warn_of_orphan(state, who, run, task, found);
            return;
        }
    }
}

static void check_versions(const struct nl_state *state, const struct nl_who *who, const Plan *plan,
                           struct nl_mistakes *found) {
    struct nl_newer_runs newer;
    char text[NL_MISTAKE_TEXT_SIZE];
    nl_newer_runs_find(state, who, plan, &newer);
    if (newer.left.count > 0) {
        nl_text_format(text, sizeof text, "this retry leaves %s on the version of %s",
                       newer.left.text, newer.left.source);
    } else if (newer.related[0] != '\0') {
        nl_text_format(text, sizeof text,
                       "%s has worked on hosts of this retry with the same hooks, and the retry "
                       "undoes it if it was a rollback",
                       newer.related);
    } else if (newer.is_incomplete) {
        nl_text_format(text, sizeof text,
                       "this retry may undo later runs of job %s on single hosts, whose records "
                       "have expired",
                       plan->spec->job);
    } else {
        return;
    }
    nl_mistakes_add(found, NL_RULE_MIXED_VERSIONS, NL_MISTAKE_MINOR, "", text,
                    "to give all hosts the same version, start a new run instead");
}

void nl_mistakes_of_service(const struct nl_state *state, const struct nl_who *who,
                            const Plan *plan, struct nl_mistakes *found) {
    check_last_host(state, plan, found);
    check_lock(state, who, plan, found);
    check_versions(state, who, plan, found);
}
