// ControlService: saved jobs and groups of agents.
//
// Who administers the cluster sets them. Groups are shown to everybody who uses the cluster; a job
// to who may run it, or may see everything; others hear what their roles lack.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "server/auth/auth.h"
#include "server/control/control.h"
#include "server/control/stamp.h"
#include "server/control/submit.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__GroupSet Group;

static const struct nl_state *state_of(const struct nl_control_op *op) {
    return nl_cluster_state(op->control->server->cluster);
}

static bool name_ok(struct nl_rpc_call *call, const char *name) {
    bool ok = nl_text_id_ok(name) && strlen(name) <= NL_STATE_ACCESS_NAME_MAX;
    if (!ok) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT,
                        "'%.64s': a name must have 1 to 64 characters from A-Z a-z 0-9 . _ : -",
                        name);
    }
    return ok;
}

// False: the call is ended.
static bool was_set(struct nl_control_op *op, struct nl_outcome outcome) {
    if (outcome.code == NL_OUTCOME_LIMIT) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: %s: the limit of %u is reached; remove some", op->what,
                        NL_STATE_NAMED_MAX);
    } else if (outcome.code == NL_OUTCOME_INVALID) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s is not valid, or larger than 64 KiB",
                        op->what);
    }
    return outcome.code == NL_OUTCOME_OK || outcome.code == NL_OUTCOME_NOTHING;
}

// ---- set: jobs ---------------------------------------------------------------

static void job_done(struct nl_control_op *op, struct nl_outcome outcome,
                     Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__SetJobReply reply = NODELINK__V1__SET_JOB_REPLY__INIT;
    if (was_set(op, outcome)) {
        reply.header = header;
        reply.existed = outcome.code == NL_OUTCOME_OK && outcome.value != 0;
        nl_rpc_call_reply(op->call, &reply.base);
    }
}

static void propose_job(struct nl_control_op *op) {
    const Nodelink__V1__SetJobRequest *request = (const void *)op->request;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Job job = *request->job;
    op->write_done = job_done;
    job.set_by = op->who.user;
    command.body_case = NODELINK__V1__COMMAND__BODY_JOB_SET;
    command.job_set = &job;
    nl_control_op_name(op, "job %s", job.name);
    if (nl_control_all_know(op, NL_STATE_RULES_HOSTS, "saved jobs")) {
        nl_control_write_stamped(op, &command);
    }
}

// Its agents may be groups, so this needs to know them.
static void check_agents(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetJobRequest *request = (const void *)op->request;
    struct nl_selector *choose = NULL;
    char error[NL_SAVED_JOB_WHY];
    (void)header;
    int rv =
        request->job->selection[0] != '\0'
            ? nl_selection_read(state_of(op), request->job->selection, &choose, error, sizeof error)
            : NL_OK;
    nl_selector_free(choose);
    if (rv != NL_OK) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s",
                        rv == NL_EINVAL ? error : nl_strerror(rv));
        return;
    }
    struct nl_control_op *write = nl_control_op_again(op);
    if (write != NULL) {
        propose_job(write);
    }
}

// For a person; NULL: nothing. `why` may hold it.
static const char *job_problem(const Job *job, char why[NL_SAVED_JOB_WHY]) {
    const Nodelink__V1__TaskSpec *spec = job->spec;
    const char *problem = nl_submit_spec_problem(spec);
    return problem != NULL ? problem
           : spec->agent_id[0] != '\0' || spec->job[0] != '\0' || spec->n_job_parameters > 0
               ? "a saved job cannot specify an agent or another job"
           : spec->docker != NULL || spec->terminal != NULL || spec->input ||
                   spec->builtin[0] != '\0' || spec->start_by_ms != 0 || spec->finish_by_ms != 0
               ? "a saved job must be a command without input, terminal, container or deadlines"
           : nl_saved_job_ok(job, why) ? NULL
                                       : why;
}

void nl_control_set_job(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Job *job = ((const Nodelink__V1__SetJobRequest *)(const void *)message)->job;
    char why[NL_SAVED_JOB_WHY];
    const char *problem = job == NULL         ? "job is missing"
                          : job->spec != NULL ? job_problem(job, why)
                                              : NULL;
    if (problem != NULL) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT, "%s", problem);
    }
    if (problem != NULL || !name_ok(call, job->name)) {
        nl_rpc_message_free(message);
        return;
    }
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL) {
        nl_auth_caller(user, call, &op->who);
        op->read_done = check_agents;
        nl_control_read(op, NULL);
    }
}

// ---- set: groups -------------------------------------------------------------

static void group_done(struct nl_control_op *op, struct nl_outcome outcome,
                       Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__SetGroupReply reply = NODELINK__V1__SET_GROUP_REPLY__INIT;
    if (was_set(op, outcome)) {
        reply.header = header;
        reply.existed = outcome.code == NL_OUTCOME_OK && outcome.value != 0;
        nl_rpc_call_reply(op->call, &reply.base);
    }
}

static bool group_ok(struct nl_rpc_call *call, const Group *group) {
    struct nl_selector *choose = NULL;
    char error[NL_SAVED_JOB_WHY];
    int rv = group == NULL ? NL_EINVAL
             : group->selection[0] != '\0'
                 ? nl_selection_of_group(group->selection, &choose, error, sizeof error)
                 : NL_OK;
    nl_selector_free(choose);
    if (rv != NL_OK) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT, "%s",
                        group == NULL     ? "group is missing"
                        : rv == NL_EINVAL ? error
                                          : nl_strerror(rv));
    }
    return rv == NL_OK && name_ok(call, group->name);
}

void nl_control_set_group(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__SetGroupRequest *request = (const void *)message;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    if (!group_ok(call, request->group)) {
        nl_rpc_message_free(message);
        return;
    }
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op == NULL) {
        return;
    }
    Group group = *request->group;
    nl_auth_caller(user, call, &op->who);
    op->write_done = group_done;
    group.set_by = op->who.user;
    command.body_case = NODELINK__V1__COMMAND__BODY_GROUP_SET;
    command.group_set = &group;
    nl_control_op_name(op, "group %s", group.name);
    if (nl_control_all_know(op, NL_STATE_RULES_HOSTS, "groups")) {
        nl_control_write(op, &command);
    }
}

// ---- list --------------------------------------------------------------------

static bool shows(const struct nl_control_op *op, const Job *job, char why[NL_ACCESS_WHY]) {
    Nodelink__V1__TaskSpec spec = *job->spec;
    const struct nl_wish sees = {.verb = "view", .agent = "", .about = &spec};
    const struct nl_wish runs = {.verb = "run", .spec = &spec};
    spec.job = job->name;
    spec.submitted_by = (char *)protobuf_c_empty_string;  // no user owns a job
    return nl_access_allows(state_of(op), &op->who, &sees, NULL, NULL) ||
           nl_access_allows(state_of(op), &op->who, &runs, NULL, why);
}

static void jobs_done(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListJobsRequest *request = (const void *)op->request;
    const Job *list[NL_STATE_NAMED_MAX], *job = NULL;
    Nodelink__V1__ListJobsReply reply = NODELINK__V1__LIST_JOBS_REPLY__INIT;
    char why[NL_ACCESS_WHY] = "";
    nl_auth_caller(op->control->server, op->call, &op->who);
    while ((job = nl_state_job_next(state_of(op), job != NULL ? job->name : NULL)) != NULL) {
        bool wanted = request->name[0] == '\0' || strcmp(request->name, job->name) == 0;
        if (wanted && shows(op, job, why)) {
            list[reply.n_jobs++] = job;
        }
    }
    if (request->name[0] != '\0' && reply.n_jobs == 0) {
        bool denied = why[0] != '\0';
        nl_control_fail(op->call, denied ? NL_RPC_PERMISSION_DENIED : NL_RPC_NOT_FOUND, "%s%s",
                        denied ? why : "no job is called ", denied ? "" : request->name);
        return;
    }
    reply.header = header;
    reply.jobs = (Job **)(uintptr_t)list;
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_list_jobs(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__ListJobsRequest *request = (const void *)message;
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL) {
        op->read_done = jobs_done;
        op->is_scan = true;
        nl_control_read(op, request->read);
    }
}

static void groups_done(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListGroupsRequest *request = (const void *)op->request;
    const Group *list[NL_STATE_NAMED_MAX], *group = NULL;
    Nodelink__V1__ListGroupsReply reply = NODELINK__V1__LIST_GROUPS_REPLY__INIT;
    while ((group = nl_state_group_next(state_of(op), group != NULL ? group->name : NULL)) !=
           NULL) {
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
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_list_groups(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__ListGroupsRequest *request = (const void *)message;
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL) {
        op->read_done = groups_done;
        op->is_scan = true;
        nl_control_read(op, request->read);
    }
}
