// Records of the state as messages. Nothing is copied: they are packed before the loop turns.
#include "server/control/records.h"

#include <stdlib.h>
#include <string.h>

#include "cluster/state/failures.h"
#include "cluster/state/machines.h"
#include "cluster/state/orphans.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/outdated.h"
#include "common/proto/task_times.h"
#include "server/auth/auth.h"
#include "server/control/control.h"
#include "server/node/sharing.h"
#include "server/notify/job.h"

void nl_control_fill_task(const struct nl_state *state, const struct nl_task *task,
                          Nodelink__V1__Task *ret) {
    nodelink__v1__task__init(ret);
    ret->id = task->id;
    ret->spec = task->spec;
    ret->state = (Nodelink__V1__TaskState)task->state;
#define COPY(name) ret->name = task->name;
    NL_TASK_NUMBERS(COPY)
#undef COPY
    // Tasks that ended under an earlier release keep the times that it showed.
    if (task->finished_ms > nl_state_plans_since_ms(state)) {
        ret->reported_ms = task->finished_ms;
        nl_timing_ran(task->result, task->dispatched_ms, &ret->started_ms, &ret->finished_ms);
    }
    ret->reason = nl_message_text(nl_task_shown_reason(task));
    ret->has_result = task->result != NULL;
    ret->result = task->result;
    ret->earlier = task->earlier;
    ret->late_result = task->late_result;
    ret->still_running = nl_task_late_mark(state, task) == NL_RUN_BEGUN;
    ret->start_deadline_ms = nl_task_start_deadline_ms(task);
    ret->finish_deadline_ms = nl_task_finish_deadline_ms(task);
    ret->not_before_ms = nl_task_not_before_ms(task);
    ret->spec_trimmed = nl_task_spec_trimmed(task);
    ret->has_tail = task->tail != NULL;
    ret->tail_stdout_offset = task->tail != NULL ? task->tail->stdout_offset : 0;
    ret->tail_stderr_offset = task->tail != NULL ? task->tail->stderr_offset : 0;
}

// The presence of a digest still means that the byte counts are complete.
static void hide_digests(Nodelink__V1__TaskResult *result) {
    static uint8_t zeros[NL_SHA256_LEN];
    const ProtobufCBinaryData hidden = {sizeof zeros, zeros};
    if (result->stdout_sha256.len > 0) {
        result->stdout_sha256 = hidden;
    }
    if (result->stderr_sha256.len > 0) {
        result->stderr_sha256 = hidden;
    }
}

static void hide_in_copy(Nodelink__V1__TaskResult **result, Nodelink__V1__TaskResult *storage) {
    if (*result != NULL) {
        *storage = **result;
        hide_digests(storage);
        *result = storage;
    }
}

static void erase(ProtobufCBinaryData *digest) {
    if (digest->len > 0) {
        memset(digest->data, 0, digest->len);
    }
}

// If memory runs out, the earlier attempts are omitted.
static void hide_in_earlier(struct nl_shown_task *shown) {
    if (shown->record.earlier == NULL) {
        return;
    }
    shown->earlier = (void *)nl_message_clone(&shown->record.earlier->base);
    shown->record.earlier = shown->earlier;
    for (size_t i = 0; shown->earlier != NULL && i < shown->earlier->n_attempts; i++) {
        Nodelink__V1__TaskResult *result = shown->earlier->attempts[i]->result;
        if (result != NULL) {
            erase(&result->stdout_sha256);
            erase(&result->stderr_sha256);
        }
    }
}

void nl_shown_task_open(const struct nl_state *state, const struct nl_who *who,
                        const struct nl_task *task, struct nl_shown_task *ret) {
    ret->earlier = NULL;
    nl_control_fill_task(state, task, &ret->record);
    ret->record.wait = nl_task_wait(state, task, nl_clock_wall_ms(), &ret->wait);
    ret->record.reports_waits = true;
    nl_notify_job_hide_output(&ret->record, &ret->spec);
    const struct nl_wish wish = {.verb = "output", .agent = task->spec->agent_id, .task = task};
    if (!nl_access_allows(state, who, &wish, NULL, NULL)) {
        hide_in_copy(&ret->record.result, &ret->result);
        hide_in_copy(&ret->record.late_result, &ret->late_result);
        hide_in_earlier(ret);
    }
}

void nl_shown_task_close(struct nl_shown_task *shown) {
    if (shown->earlier != NULL) {
        protobuf_c_message_free_unpacked(&shown->earlier->base, NULL);
    }
}

void nl_control_fill_agent(const struct nl_server *server, const struct nl_agent *agent,
                           Nodelink__V1__Agent *ret) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const struct nl_node *node = nl_state_node(state, agent->owner);
    nodelink__v1__agent__init(ret);
    ret->id = agent->id;
    ret->connection = (Nodelink__V1__AgentConnection)agent->connection;
#define COPY(name) ret->name = agent->name;
    NL_AGENT_NUMBERS(COPY)
#undef COPY
    ret->node_id = agent->owner;
    ret->node = nl_message_text(node != NULL ? node->name : NULL);
    ret->disconnect_reason = nl_message_text(agent->disconnect_reason);
    ret->paused = nl_message_text(agent->paused);
    ret->version = nl_message_text(agent->version);
    ret->outdated = nl_version_is_outdated(agent->version);
    ret->labels = nl_agent_labels(agent, &ret->n_labels);
    ret->n_set_labels = agent->n_set_labels;
    ret->set_labels = agent->set_labels;
    ret->tasks_running = nl_state_agent_running(state, agent);
    ret->address = nl_message_text(agent->address);
    ret->hostname = nl_message_text(agent->hostname);
    ret->facts = agent->facts;
    ret->has_token = agent->tokens > 0;
    if (agent->machines != NULL) {
        ret->n_copies = nl_machines_candidates(agent->machines);
        ret->copies = agent->machines->others;
        ret->previous_machine = agent->machines->replaced;
    }
    ret->n_shared_by =
        nl_sharing_hosts(server->sharing, nl_clock_mono_ms(), agent->id, &ret->shared_by);
}

// ---- lists -------------------------------------------------------------------

static void free_listing(void *kept) {
    struct nl_listing *listing = kept;
    nl_viewer_free(listing->viewer);
    nl_buf_close(&listing->found);
    nl_buf_close(&listing->packed);
    free(listing);
}

struct nl_listing *nl_listing_begin(struct nl_control_op *op) {
    const struct nl_state *state = nl_control_state(op);
    struct nl_listing *listing = op->kept;
    if (listing == NULL && (listing = calloc(1, sizeof *listing)) != NULL) {
        listing->viewer = nl_viewer_new(state, &op->control->view_cache);
        op->kept = listing;
        op->drop = free_listing;
    }
    if (listing == NULL || listing->viewer == NULL) {
        nl_control_no_memory(op->call);
        return NULL;
    }
    nl_auth_caller(op->control->server, op->call, &op->who);
    nl_viewer_begin(listing->viewer, state, &op->who);
    return listing;
}

void nl_listing_pause(struct nl_control_op *op) {
    if (nl_listing_end(op)) {
        op->again = !nl_rpc_call_is_closed(op->call);
    }
}

bool nl_listing_end(struct nl_control_op *op) {
    const struct nl_listing *listing = op->kept;
    int rv = nl_viewer_status(listing->viewer);
    op->again = rv == NL_EAGAIN && !nl_rpc_call_is_closed(op->call);
    if (rv == NL_ENOMEM) {
        nl_control_no_memory(op->call);
    }
    return rv == NL_OK;
}
