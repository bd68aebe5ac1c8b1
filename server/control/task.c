// ControlService: get, list, cancel.
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/config/config.h"
#include "common/proto/display.h"
#include "common/proto/labels.h"
#include "common/proto/messages.h"
#include "common/proto/streams.h"
#include "common/proto/users.h"
#include "common/rpc/reason.h"
#include "server/agents/sessions.h"
#include "server/auth/auth.h"
#include "server/control/control.h"
#include "server/control/paging.h"
#include "server/control/records.h"

enum {
    REASON_BYTES_MAX = 1024,
    LIST_DEFAULT = 100,
    LIST_MAX = 1000,
    SCAN_MAX = 2000,      // of the newest; then what is kept beside the records is searched
    SEARCH_US = 1000,     // of one turn of the loop
    SEARCH_PLACES = 512,  // between two looks at the clock
    LIST_BYTES_MAX = 1024 * 1024,
    BRIEF_CMD_MAX = 128,
    OWNERS_MAX = 64,
};

// ---- get -------------------------------------------------------------------

struct owners {
    Nodelink__V1__AgentOwner records[OWNERS_MAX], *list[OWNERS_MAX];
    size_t n;
};

static void add_owner(struct owners *o, const struct nl_state *state, uint64_t time_ms,
                      uint64_t node_id, const char *reason) {
    const struct nl_node *node = nl_state_node(state, node_id);
    Nodelink__V1__AgentOwner *record = &o->records[o->n];
    nodelink__v1__agent_owner__init(record);
    record->time_ms = time_ms;
    record->node = nl_message_text(node != NULL ? node->name : NULL);
    record->reason = nl_message_text(reason);
    o->list[o->n++] = record;
}

// The change before the task began is the first one.
static void find_owners(const struct nl_state *state, const struct nl_task *task,
                        struct owners *o) {
    const struct nl_agent *agent = nl_state_agent(state, task->spec->agent_id);
    const struct nl_event *event;
    for (uint32_t i = 0; (event = nl_state_event(state, i)) != NULL && o->n < OWNERS_MAX; i++) {
        if (nl_task_is_terminal(task->state) && event->time_ms > task->finished_ms) {
            break;
        }
        if (event->kind == NL_EVENT_AGENT && strcmp(event->id, task->spec->agent_id) == 0) {
            o->n = event->time_ms <= task->created_ms ? 0 : o->n;
            add_owner(o, state, event->time_ms, event->node, event->reason);
        }
    }
    if (o->n == 0 && agent != NULL && agent->owner != 0 &&
        agent->connected_ms <= task->created_ms) {
        add_owner(o, state, agent->connected_ms, agent->owner, NULL);
    }
}

static void get_done(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__GetTaskRequest *request = (const void *)op->request;
    const struct nl_task *task = nl_state_task(nl_control_state(op), request->task_id);
    if (task == NULL) {
        nl_control_fail(
            op->call, NL_RPC_NOT_FOUND,
            "no task %s (never submitted, pruned after its retention time, or lost in a restore)",
            request->task_id);
        return;
    }
    Nodelink__V1__GetTaskReply reply = NODELINK__V1__GET_TASK_REPLY__INIT;
    struct owners owners = {.n = 0};
    if (request->owners) {
        find_owners(nl_control_state(op), task, &owners);
    }
    reply.n_owners = owners.n;
    reply.owners = owners.list;
    struct nl_who who;
    struct nl_shown_task shown;
    nl_auth_caller(op->control->server, op->call, &who);
    nl_shown_task_open(nl_control_state(op), &who, task, &shown);
    reply.header = header;
    reply.task = &shown.record;
    nl_rpc_call_reply(op->call, &reply.base);
    nl_shown_task_close(&shown);
}

void nl_control_get_task(struct nl_control_op *op) {
    const Nodelink__V1__GetTaskRequest *request = (const void *)op->request;
    if (nl_control_id_ok(op, "task_id", request->task_id)) {
        nl_control_read(op, request->read, get_done);
    }
}

// ---- list ------------------------------------------------------------------

// What a record of a brief list points to instead of the state's.
struct brief {
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__TaskResult result;
    char cmd[BRIEF_CMD_MAX + 1];
};

struct list {
    struct brief *brief;  // NULL: whole records
    struct nl_shown_task *shown;
    Nodelink__V1__Task **pointers;
    size_t n, limit, bytes;
};

static bool ended_with(const Nodelink__V1__ListTasksRequest *request, const struct nl_task *task) {
    const Nodelink__V1__TaskResult *result = task->result;
    for (size_t i = 0; result != NULL && i < request->n_exit_codes; i++) {
        if (result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED &&
            result->exit_code == request->exit_codes[i]) {
            return true;
        }
    }
    return request->n_exit_codes == 0;
}

// Who looks back: by time, by whom, and what it was.
static bool is_found(const Nodelink__V1__ListTasksRequest *request, const struct nl_task *task) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    return strncmp(task->id, request->id_prefix, strlen(request->id_prefix)) == 0 &&
           (request->until_ms == 0 || task->created_ms < request->until_ms) &&
           (request->submitted_by[0] == '\0' ||
            nl_user_names_match(request->submitted_by, spec->submitted_by)) &&
           (request->run[0] == '\0' || strcmp(request->run, spec->run) == 0) &&
           (!request->standalone || spec->run[0] == '\0') &&
           (request->job[0] == '\0' || strcmp(request->job, spec->job) == 0 ||
            (strcmp(request->job, "*") == 0 && spec->job[0] != '\0')) &&
           (request->command[0] == '\0' || nl_spec_command_contains(spec, request->command)) &&
           ended_with(request, task);
}

// One playbook makes hundreds of streams. They are listed only when asked for: by label, by id,
// or as unfinished work.
static bool wants_streams(const Nodelink__V1__ListTasksRequest *request) {
    bool wants = request->n_labels > 0 || request->id_prefix[0] != '\0';
    for (size_t i = 0; i < request->n_states; i++) {
        wants = wants || !nl_task_is_terminal((enum nl_task_state)request->states[i]);
    }
    return wants;
}

static bool wanted(const Nodelink__V1__ListTasksRequest *request, const struct nl_task *task) {
    if (!is_found(request, task) || (nl_task_is_stream(task->spec) && !wants_streams(request))) {
        return false;
    }
    if (request->agent_id[0] != '\0' && strcmp(request->agent_id, task->spec->agent_id) != 0) {
        return false;
    }
    if (request->sessions && task->spec->terminal == NULL) {
        return false;
    }
    if (!nl_labels_match(task->spec->labels, task->spec->n_labels, request->labels,
                         request->n_labels)) {
        return false;
    }
    for (size_t i = 0; i < request->n_states; i++) {
        if ((int)request->states[i] == (int)task->state) {
            return true;
        }
    }
    return request->n_states == 0;
}

// "CREATED_MS.ID" of the last task looked at.
static bool parse_page(const char *token, uint64_t *ret_ms, const char **ret_id) {
    char digits[24];
    const char *dot = strchr(token, '.');
    if (dot == NULL || (size_t)(dot - token) >= sizeof digits || dot[1] == '\0') {
        return false;
    }
    memcpy(digits, token, (size_t)(dot - token));
    digits[dot - token] = '\0';
    *ret_id = dot + 1;
    return nl_parse_u64(digits, ret_ms) == NL_OK;
}

// Bytes of the text, at most max.
static size_t whole_characters(const char *text, size_t max) {
    size_t len = strnlen(text, max + 1);
    if (len > max) {
        for (len = max; len > 0 && ((unsigned char)text[len] & 0xC0) == 0x80;) {
            len--;
        }
    }
    return len;
}

static void shorten(Nodelink__V1__Task *record, struct brief *brief) {
    const Nodelink__V1__TaskSpec *spec = record->spec;
    brief->spec = *spec;
    brief->spec.base.n_unknown_fields = 0;
    brief->spec.n_argv = brief->spec.n_env = brief->spec.n_retry_on = 0;
    brief->spec.working_dir = (char *)protobuf_c_empty_string;
    brief->spec.docker = NULL;
    memcpy(brief->cmd, spec->cmd, whole_characters(spec->cmd, BRIEF_CMD_MAX));
    brief->spec.cmd = brief->cmd;
    record->spec = &brief->spec;
    record->reason = (char *)protobuf_c_empty_string;
    if (record->result != NULL) {
        brief->result = *record->result;
        brief->result.reason = (char *)protobuf_c_empty_string;
        brief->result.docker = NULL;
        brief->result.stdout_sha256.len = brief->result.stderr_sha256.len = 0;
        record->result = &brief->result;
    }
}

static void add(const struct nl_state *state, const struct nl_who *who, struct list *list,
                const struct nl_task *task) {
    Nodelink__V1__Task *record = &list->shown[list->n].record;
    nl_shown_task_open(state, who, task, &list->shown[list->n]);
    record->earlier = NULL;
    record->late_result = NULL;
    if (list->brief != NULL) {
        shorten(record, &list->brief[list->n]);
    }
    list->pointers[list->n] = record;
    list->bytes += protobuf_c_message_get_packed_size(&record->base);
    list->n++;
}

static bool is_full(const struct list *list) {
    return list->n == list->limit || list->bytes >= LIST_BYTES_MAX;
}

struct filter {
    const struct nl_state *state;
    const Nodelink__V1__ListTasksRequest *request;
    const struct nl_who *who;
};

static bool fits(void *user, const struct nl_task *task) {
    const struct filter *f = user;
    return wanted(f->request, task) &&
           nl_access_shows(f->state, f->who, task->spec->agent_id, task);
}

// Most lists end within the newest tasks. False: this one does not.
static bool collect(struct filter *filter, const struct nl_task *task, struct list *list,
                    struct nl_state_found *ret_last) {
    const struct nl_task *last = NULL;
    size_t looked = 0;
    // Newest first: older ones than wanted are not looked at.
    for (; task != NULL && task->created_ms >= filter->request->since_ms && !is_full(list);
         task = nl_state_task_next_older(filter->state, task)) {
        if (++looked > SCAN_MAX) {
            return false;
        }
        if (fits(filter, task)) {
            add(filter->state, filter->who, list, task);
        }
        last = task;
    }
    if (task != NULL && last != NULL && is_full(list)) {
        ret_last->created_ms = last->created_ms;
        snprintf(ret_last->id, sizeof ret_last->id, "%s", last->id);
    }
    return true;
}

// ---- list: among all tasks ---------------------------------------------------

static struct nl_state_search *search_for(const struct filter *filter, uint64_t ms, const char *id,
                                          size_t limit) {
    const Nodelink__V1__ListTasksRequest *request = filter->request;
    struct nl_state_wanted w = {.states = UINT32_MAX,
                                .sessions = request->sessions,
                                .since_ms = request->since_ms,
                                .until_ms = ms,
                                .until_id = id};
    w.agent_id = request->agent_id[0] != '\0' ? request->agent_id : NULL;
    w.submitted_by = request->submitted_by[0] != '\0' ? request->submitted_by : NULL;
    w.exited = request->n_exit_codes == 1;
    w.exit_code = w.exited ? request->exit_codes[0] : 0;
    for (size_t i = 0; i < request->n_states; i++) {
        w.states = (i == 0 ? 0 : w.states) | 1u << ((uint32_t)request->states[i] & 31);
    }
    return nl_state_search_new(filter->state, &w, (uint32_t)limit);
}

// For some time of this turn. True: all was looked at.
static bool search_on(struct filter *filter, struct nl_state_search *search) {
    uint64_t begun = nl_clock_mono_us();
    bool more = true;
    while (more && nl_clock_mono_us() - begun < SEARCH_US) {
        more = nl_state_search_step(filter->state, search, SEARCH_PLACES, fits, filter);
    }
    return !more;
}

// What was found may have gone meanwhile; then there is the next page.
static void take_found(const struct filter *filter, struct nl_state_search *search,
                       struct list *list, struct nl_state_found *ret_last) {
    const struct nl_state_found *found;
    uint32_t n = nl_state_search_end(search, &found);
    for (uint32_t i = 0; i < n && !is_full(list); i++) {
        const struct nl_task *task = nl_state_task(filter->state, found[i].id);
        if (task != NULL && fits((void *)(uintptr_t)filter, task)) {
            add(filter->state, filter->who, list, task);
        }
        *ret_last = found[i];
    }
    if (n < list->limit && !is_full(list)) {
        ret_last->id[0] = '\0';
    }
}

// ---- list: the answer --------------------------------------------------------

static void list_reply(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                       struct list *list, const struct nl_state_found *last) {
    char next[NL_STATE_ID_MAX + 32] = "";
    if (last->id[0] != '\0') {
        snprintf(next, sizeof next, "%" PRIu64 ".%s", last->created_ms, last->id);
    }
    Nodelink__V1__ListTasksReply reply = NODELINK__V1__LIST_TASKS_REPLY__INIT;
    reply.header = header;
    reply.n_tasks = list->n;
    reply.tasks = list->pointers;
    reply.next_page_token = next;
    nl_rpc_call_reply(op->call, &reply.base);
}

// Below (ms, id), where the page before ended; id NULL: all of that time are newer.
static void list_from(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                      struct list *list, uint64_t ms, const char *id) {
    const struct nl_server *server = op->control->server;
    struct nl_who who;
    struct filter filter = {nl_cluster_state(server->cluster), (const void *)op->request, &who};
    struct nl_state_found last = {.id = ""};
    nl_auth_caller(server, op->call, &who);
    if (op->kept != NULL) {
        take_found(&filter, op->kept, list, &last);
        list_reply(op, header, list, &last);
    } else if (collect(&filter, nl_state_task_older(filter.state, ms, id), list, &last)) {
        list_reply(op, header, list, &last);
    } else if ((op->kept = search_for(&filter, ms, id, list->limit)) != NULL) {
        op->drop = free;
        op->again = true;
    } else {
        nl_control_no_memory(op->call);
    }
}

static bool goes_on(struct nl_control_op *op) {
    const struct nl_server *server = op->control->server;
    struct nl_who who;
    struct filter filter = {nl_cluster_state(server->cluster), (const void *)op->request, &who};
    nl_auth_caller(server, op->call, &who);
    op->again = op->kept != NULL && !search_on(&filter, op->kept);
    return op->again;
}

static void list_done(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListTasksRequest *request = (const void *)op->request;
    if (goes_on(op)) {
        return;
    }
    struct list list = {.limit = request->limit == 0 ? LIST_DEFAULT : request->limit};
    uint64_t ms = request->until_ms != 0 ? request->until_ms : UINT64_MAX;
    const char *id = NULL;
    if (request->page_token[0] != '\0' && !parse_page(request->page_token, &ms, &id)) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "page_token is not valid; use the one from the previous reply");
        return;
    }
    list.limit = list.limit < LIST_MAX ? list.limit : LIST_MAX;
    list.pointers = calloc(list.limit, sizeof *list.pointers);
    list.brief = request->brief ? calloc(list.limit, sizeof *list.brief) : NULL;
    list.shown = malloc(list.limit * sizeof *list.shown);
    if (list.pointers != NULL && list.shown != NULL && (list.brief != NULL || !request->brief)) {
        list_from(op, header, &list, ms, id);
    } else {
        nl_control_no_memory(op->call);
    }
    for (size_t i = 0; i < list.n; i++) {
        nl_shown_task_close(&list.shown[i]);
    }
    free(list.shown);
    free(list.brief);
    free(list.pointers);
}

void nl_control_list_tasks(struct nl_control_op *op) {
    nl_list_read(op, list_done);
}

// ---- cancel ----------------------------------------------------------------

// Only callers who may cancel every task get here with an unknown id. If the task is untracked and
// its agent is connected to another node, the client repeats the request there.
static bool cancel_untracked(struct nl_control_op *op) {
    const Nodelink__V1__CancelTaskRequest *request = (const void *)op->request;
    struct nl_server *server = op->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    if (nl_sessions_stop_untracked(server->sessions, request->task_id)) {
        return true;
    }
    // With leave-orphans, a command can outlive its pruned record.
    bool may_run = server->settings->leave_orphans || nl_state_was_restored(state) ||
                   nl_state_held(state, NULL, NULL) > 0;
    nl_rpc_call_set_reason(op->call, may_run ? NL_RPC_REASON_MAYBE_UNTRACKED : NL_RPC_REASON_OTHER);
    nl_control_fail(
        op->call, NL_RPC_NOT_FOUND, "%s: no such task (never submitted, or pruned)%s", op->what,
        may_run ? "; if nodelink hold list shows it as untracked, it is still "
                  "running: cancel only that task, from a client that reaches every node"
                : "");
    return false;
}

static void cancel_done(struct nl_control_op *op, struct nl_outcome outcome,
                        Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__CancelTaskReply reply = NODELINK__V1__CANCEL_TASK_REPLY__INIT;
    reply.header = header;
    reply.state = (Nodelink__V1__TaskState)outcome.value;
    switch (outcome.code) {
        case NL_OUTCOME_OK:
            reply.outcome = NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__CANCELLED;
            break;
        case NL_OUTCOME_CANCEL_REQUESTED:
            reply.outcome = NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__REQUESTED;
            break;
        case NL_OUTCOME_TOO_LATE:
            reply.outcome = NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__TOO_LATE;
            break;
        case NL_OUTCOME_NO_TASK:
            if (!cancel_untracked(op)) {
                return;
            }
            reply.outcome = NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__REQUESTED;
            reply.state = NODELINK__V1__TASK_STATE__TASK_STATE_UNSPECIFIED;  // it has no record
            break;
        default:
            nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s: not valid (%s)", op->what,
                            nl_outcome_name(outcome.code));
            return;
    }
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_cancel(struct nl_control_op *op) {
    Nodelink__V1__CancelTaskRequest *request = (void *)op->request;
    if (!nl_control_id_ok(op, "task_id", request->task_id)) {
        return;
    }
    if (strlen(request->reason) > REASON_BYTES_MAX) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "reason is longer than %d bytes",
                           REASON_BYTES_MAX);
        return;
    }
    nl_control_op_name(op, "cancel of task %s", request->task_id);
    op->write_done = cancel_done;
    Nodelink__V1__TaskCancelRequest m = NODELINK__V1__TASK_CANCEL_REQUEST__INIT;
    m.task_id = request->task_id;
    m.reason = request->reason;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}
