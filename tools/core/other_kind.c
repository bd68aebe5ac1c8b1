// Explains an id of the wrong kind, such as a run's id in `task cancel`.
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "tools/core/resolve.h"

enum { ASK_MS = 2000 };

enum kind { TASK, RUN, SCHEDULE, AGENT, N_KINDS };
static const char *const NOUNS[N_KINDS] = {"a task", "a run", "a schedule", "an agent"};

// Each row lists commands that the user may have typed, and the command to suggest instead if the
// ID belongs to a task, run, schedule or agent. The last row covers all other commands.
static const struct {
    const char *commands[4];
    const char *instead[N_KINDS];
} EQUIVALENTS[] = {
    {{"task cancel", "run cancel", "session kill"},
     {"task cancel", "run cancel", "run list --schedule", "task list --agent"}},
    {{"task logs", "run follow"}, {"logs -f", "run follow", "schedule logs", "task list --agent"}},
    {{"task rerun", "run"},
     {"task rerun", "run --retry-failed", "schedule run-now", "task list --agent"}},
    {{"attach"}, {"attach", "run follow", "schedule logs", "session list"}},
    {{"run pause"}, {"task show", "run pause", "schedule pause", "agent pause"}},
    {{"run resume"}, {"task show", "run resume", "schedule resume", "agent resume"}},
    {{NULL}, {"task show", "run show", "schedule show", "agent show"}},
};

static const char *find_equivalent_command(const char *command, enum kind kind) {
    size_t i = 0;
    while (EQUIVALENTS[i].commands[0] != NULL &&
           !nl_text_is_listed(command, EQUIVALENTS[i].commands)) {
        i++;
    }
    return EQUIVALENTS[i].instead[kind];
}

static bool object_exists(const struct nl_cli *cli, enum kind kind, const char *id) {
    Nodelink__V1__GetTaskRequest task = NODELINK__V1__GET_TASK_REQUEST__INIT;
    Nodelink__V1__GetRunRequest run = NODELINK__V1__GET_RUN_REQUEST__INIT;
    Nodelink__V1__ListSchedulesRequest schedule = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    Nodelink__V1__ListAgentsRequest agents = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    // Use ListAgents rather than GetAgent, which would record a denied request in the audit log.
    task.task_id = run.run_id = schedule.name = agents.selection = nl_message_text(id);
    run.brief = true;
    agents.limit = 1;
    const struct nl_client_call calls[N_KINDS] = {
        {.method = "GetTask", .request = &task.base},
        {.method = "GetRun", .request = &run.base},
        {.method = "ListSchedules", .request = &schedule.base},
        {.method = "ListAgents", .request = &agents.base},
    };
    struct nl_client_call call = calls[kind];
    call.timeout_ms = ASK_MS;
    ProtobufCMessage *reply = nl_cli_call(cli, &call, NULL, NULL);
    if (reply == NULL) {
        return false;
    }
    bool found = true;
    if (kind == SCHEDULE) {
        found = ((const Nodelink__V1__ListSchedulesReply *)reply)->n_schedules > 0;
    } else if (kind == AGENT) {
        const Nodelink__V1__ListAgentsReply *list = (const Nodelink__V1__ListAgentsReply *)reply;
        found = list->n_agents > 0 && strcmp(list->agents[0]->id, id) == 0;
    }
    nl_rpc_message_free(reply);
    return found;
}

bool nl_find_other_kind(const struct nl_cli *cli, struct nl_other_kind *ret) {
    static const unsigned ID_KINDS[N_KINDS] = {NL_ID_TASK, NL_ID_RUN};
    bool wants_task = (cli->id_kinds & NL_ID_TASK) != 0,
         wants_run = (cli->id_kinds & NL_ID_RUN) != 0;
    const char *id = cli->id;
    char full_id[NL_ID_SIZE];
    if ((!wants_task && !wants_run) || id[0] == '\0') {
        return false;
    }
    nl_expand_id(cli, (NL_ID_TASK | NL_ID_RUN) & ~cli->id_kinds, &id, full_id);
    enum kind kind = TASK;
    while (kind < N_KINDS &&
           ((cli->id_kinds & ID_KINDS[kind]) != 0 || !object_exists(cli, kind, id))) {
        kind++;
    }
    bool found = kind < N_KINDS;
    if (found) {
        snprintf(ret->text, sizeof ret->text, "%s is %s, not %s%s", id, NOUNS[kind],
                 NOUNS[wants_task ? TASK : RUN], wants_task && wants_run ? " or a run" : "");
        snprintf(ret->next, sizeof ret->next, "nodelink %s %s",
                 find_equivalent_command(cli->command->name, kind), id);
    }
    return found;
}
