// ControlService: saved jobs and groups of agents.
//
// Administrators set both. Every user can see groups. A job is visible to users who may run it or
// may view everything. Other users are told which permission they lack.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "server/auth/auth.h"
#include "server/control/config/edit.h"
#include "server/control/config/prepare.h"
#include "server/control/control.h"
#include "server/control/paging.h"
#include "server/jobs/job_access.h"
#include "server/jobs/schedule_job.h"

enum { TURN_MS = 5 };

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__GroupSet Group;

// ---- set: jobs ---------------------------------------------------------------

static void on_job_written(struct nl_control_op *op, struct nl_outcome outcome,
                           Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetJobRequest *request = (const void *)op->request;
    Nodelink__V1__SetJobReply reply = NODELINK__V1__SET_JOB_REPLY__INIT;
    struct nl_problem problem;
    if (!nl_named_accepted("job", request->job->name, outcome, &problem)) {
        nl_problem_fail(op, &problem);
        return;
    }
    reply.header = header;
    reply.existed = outcome.code == NL_OUTCOME_OK && outcome.value != 0;
    reply.report = nl_edit_report(op);
    nl_rpc_call_reply(op->call, &reply.base);
}

// Refuses a rollout rule that one of the job's schedules may not have. A sequence of changes may
// fix the schedule too, so problems.c checks this after the last change instead.
static bool schedules_allow(const struct nl_state *state, const Job *job,
                            struct nl_problem *problem) {
    char why[NL_SAVED_JOB_WHY];
    const char *name = nl_job_find_unfit_schedule(state, job, NL_JOB_CONFLICTS, why);
    return name == NULL ||
           nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL,
                          "schedule %s runs job %s, and %s. Change or remove that schedule first",
                          name, job->name, why);
}

// Runs after this node has caught up, because the job's selector may refer to groups.
static void prepare_and_set_job(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetJobRequest *request = (const void *)op->request;
    struct nl_prepared prepared = {0};
    struct nl_control_op *write = NULL;
    if (!nl_prepare_job(nl_control_state(op), &op->who, request, &prepared) ||
        !schedules_allow(nl_control_state(op), prepared.command->job_set, &prepared.problem)) {
        nl_problem_fail(op, &prepared.problem);
    } else if (nl_edit_compare(op, prepared.command, NULL)) {
        write = nl_edit_begin(op, header, prepared.command, on_job_written);
    }
    if (write != NULL) {
        nl_control_op_name(write, "job %s", request->job->name);
        nl_edit_write(write, prepared.command);
    }
    nl_prepared_close(&prepared);
}

void nl_control_set_job(struct nl_control_op *op) {
    nl_auth_caller(op->control->server, op->call, &op->who);
    nl_control_read(op, NULL, prepare_and_set_job);
}

// ---- set: groups -------------------------------------------------------------

static void on_group_written(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetGroupRequest *request = (const void *)op->request;
    Nodelink__V1__SetGroupReply reply = NODELINK__V1__SET_GROUP_REPLY__INIT;
    struct nl_problem problem;
    if (!nl_named_accepted("group", request->group->name, outcome, &problem)) {
        nl_problem_fail(op, &problem);
        return;
    }
    reply.header = header;
    reply.existed = outcome.code == NL_OUTCOME_OK && outcome.value != 0;
    reply.report = nl_edit_report(op);
    nl_rpc_call_reply(op->call, &reply.base);
}

static void prepare_and_set_group(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetGroupRequest *request = (const void *)op->request;
    struct nl_prepared prepared = {0};
    struct nl_control_op *write = NULL;
    if (!nl_prepare_group(&op->who, request, &prepared)) {
        nl_problem_fail(op, &prepared.problem);
    } else if (nl_edit_compare(op, prepared.command, NULL)) {
        write = nl_edit_begin(op, header, prepared.command, on_group_written);
    }
    if (write != NULL) {
        nl_control_op_name(write, "group %s", request->group->name);
        nl_edit_write(write, prepared.command);
    }
    nl_prepared_close(&prepared);
}

void nl_control_set_group(struct nl_control_op *op) {
    nl_auth_caller(op->control->server, op->call, &op->who);
    nl_control_read(op, NULL, prepare_and_set_group);
}

// ---- list --------------------------------------------------------------------

// Progress of a job listing for a user who is limited to some hosts. Building such a reply takes
// several event loop iterations.
struct listing {
    struct nl_host_index *index;  // the hosts that the user can access
    bool indexed;
    char last[NL_STATE_ACCESS_NAME_MAX + 1];  // the job that was checked last
    // The listed jobs are copies, because a job may be replaced between two event loop iterations.
    Job *jobs[NL_STATE_NAMED_MAX];
    size_t n, bytes;  // `bytes` does not count the last job
};

static void free_listing(void *kept) {
    struct listing *listing = kept;
    for (size_t i = 0; i < listing->n; i++) {
        nl_rpc_message_free(&listing->jobs[i]->base);
    }
    nl_host_index_free(listing->index);
    free(listing);
}

static bool is_job_visible(const struct nl_control_op *op, const Job *job,
                           const struct nl_host_index *index, char why[NL_ACCESS_WHY]) {
    Nodelink__V1__TaskSpec spec = *job->spec;
    const struct nl_wish sees = {.verb = "view", .agent = "", .about = &spec};
    const struct nl_wish runs = {.verb = "run", .spec = &spec};
    spec.job = job->name;
    spec.submitted_by = (char *)protobuf_c_empty_string;  // no user owns a job
    return nl_access_allows(nl_control_state(op), &op->who, &sees, NULL, NULL) ||
           (nl_access_allows(nl_control_state(op), &op->who, &runs, NULL, why) &&
            !nl_job_is_hidden(nl_control_state(op), &op->who, job, index, why));
}

// Performs one step of the listing. Returns 1 if there is more to do, 0 if the list is complete, or
// NL_ENOMEM.
static int list_next_job(const struct nl_control_op *op, struct listing *listing) {
    const Job *job = nl_state_job_next(nl_control_state(op), listing->last);
    // One job beyond the page shows that there is another page.
    uint32_t page_size = ((const Nodelink__V1__ListJobsRequest *)(void *)op->request)->page_size;
    bool is_full = page_size > 0 && (listing->n > page_size || listing->bytes >= NL_PAGE_BYTES);
    if (job == NULL || is_full || listing->n == NL_STATE_NAMED_MAX) {
        return 0;
    }
    if (!listing->indexed && job->selection[0] != '\0') {
        int rv = nl_host_index_fill(listing->index, nl_control_state(op), &op->who);
        listing->indexed = rv == 0;
        return rv < 0 ? rv : 1;
    }
    snprintf(listing->last, sizeof listing->last, "%s", job->name);
    if (is_job_visible(op, job, listing->index, NULL)) {
        listing->jobs[listing->n] = (void *)nl_message_clone(&job->base);
        if (listing->jobs[listing->n] == NULL) {
            return NL_ENOMEM;
        }
        if (listing->n > 0) {
            listing->bytes += nodelink__v1__job_set__get_packed_size(listing->jobs[listing->n - 1]);
        }
        listing->n++;
    }
    return 1;
}

static void list_visible_jobs(struct nl_control_op *op, Nodelink__V1__ListJobsReply *reply) {
    uint64_t end_ms = nl_clock_mono_ms() + TURN_MS;
    struct listing *listing = op->kept;
    if (listing == NULL && (listing = calloc(1, sizeof *listing)) != NULL) {
        const Nodelink__V1__ListJobsRequest *request = (const void *)op->request;
        snprintf(listing->last, sizeof listing->last, "%s", nl_page_last_name(request->page_token));
        listing->index = nl_host_index_new();
        op->kept = listing;
        op->drop = free_listing;
    }
    int rv = listing != NULL && listing->index != NULL ? 1 : NL_ENOMEM;
    while (rv > 0 && nl_clock_mono_ms() < end_ms) {
        rv = list_next_job(op, listing);
    }
    if (rv < 0) {
        nl_control_no_memory(op->call);
    } else if (rv > 0) {
        op->again = true;
    } else {
        reply->jobs = listing->jobs;
        reply->n_jobs = listing->n;
        nl_page_reply(op, &reply->base);
    }
}

static void reply_job_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    static const Nodelink__V1__TaskSpec NOBODYS = NODELINK__V1__TASK_SPEC__INIT;
    const struct nl_wish sees_all = {.verb = "view", .agent = "", .about = &NOBODYS};
    const Nodelink__V1__ListJobsRequest *request = (const void *)op->request;
    const Job *list[NL_STATE_NAMED_MAX], *job = NULL;
    Nodelink__V1__ListJobsReply reply = NODELINK__V1__LIST_JOBS_REPLY__INIT;
    char why[NL_ACCESS_WHY] = "";
    reply.header = header;
    nl_auth_caller(op->control->server, op->call, &op->who);
    if (request->name[0] == '\0' &&
        !nl_access_allows(nl_control_state(op), &op->who, &sees_all, NULL, NULL)) {
        list_visible_jobs(op, &reply);
        return;
    }
    while ((job = nl_state_job_next(nl_control_state(op), job != NULL ? job->name : NULL)) !=
           NULL) {
        bool wanted = request->name[0] == '\0' || strcmp(request->name, job->name) == 0;
        if (wanted && is_job_visible(op, job, NULL, why)) {
            list[reply.n_jobs++] = job;
        }
    }
    if (request->name[0] != '\0' && reply.n_jobs == 0) {
        bool denied = why[0] != '\0';
        nl_control_fail(op->call, denied ? NL_RPC_PERMISSION_DENIED : NL_RPC_NOT_FOUND, "%s%s",
                        denied ? why : "no job is called ", denied ? "" : request->name);
        return;
    }
    reply.jobs = (Job **)(uintptr_t)list;
    nl_page_reply(op, &reply.base);
}

void nl_control_list_jobs(struct nl_control_op *op) {
    nl_list_read(op, reply_job_list);
}

static void reply_group_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListGroupsRequest *request = (const void *)op->request;
    const Group *list[NL_STATE_NAMED_MAX], *group = NULL;
    Nodelink__V1__ListGroupsReply reply = NODELINK__V1__LIST_GROUPS_REPLY__INIT;
    while ((group = nl_state_group_next(nl_control_state(op),
                                        group != NULL ? group->name : NULL)) != NULL) {
        if (request->name[0] == '\0' || strcmp(request->name, group->name) == 0) {
            list[reply.n_groups++] = group;
        }
    }
    if (request->name[0] != '\0' && reply.n_groups == 0) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no group is called %s", request->name);
        return;
    }
    reply.header = header;
    reply.groups = (Group **)(uintptr_t)list;
    nl_page_reply(op, &reply.base);
}

void nl_control_list_groups(struct nl_control_op *op) {
    nl_list_read(op, reply_group_list);
}
