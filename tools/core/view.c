#include "tools/core/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/display.h"
#include "common/proto/facts.h"
#include "common/term/columns.h"

// ---- tables ----------------------------------------------------------------

const char *const NL_TASK_TITLES[] = {"TASK",    "AGENT", "STATE", "EXIT",
                                      "CREATED", "TIME",  "CMD",   NULL};

void nl_table_add_brief_cmd(struct nl_table *table, const char *cmd, size_t columns) {
    enum { BRIEF_BYTES = 128, CHARACTER_BYTES = 4 };  // see ListTasksRequest.brief
    char readable[NL_READABLE_CMD_SIZE], marked[2 * BRIEF_BYTES];
    const char *text = nl_readable_cmd(cmd, readable);
    size_t len = strlen(cmd);
    // The node cuts a brief command without a mark, and what it sent may fit in the columns.
    if (len <= BRIEF_BYTES && len + CHARACTER_BYTES > BRIEF_BYTES) {
        nl_text_format(marked, sizeof marked, "%s...", text);
        text = marked;
    }
    nl_table_add_cut(table, text, columns);
}

void nl_task_row(struct nl_table *table, const Nodelink__V1__Task *task) {
    enum { CMD_COLUMNS = 48 };
    char text[32];
    const char *cmd = task->spec_trimmed   ? "(no longer kept)"
                      : task->spec != NULL ? task->spec->cmd
                                           : "";
    nl_table_add(table, "%s", task->id);
    nl_table_add(table, "%s", task->spec != NULL ? task->spec->agent_id : "");
    nl_table_add(table, "%s", nl_format_task_state(task->state));
    nl_table_add(table, "%s", nl_result_exit_text(text, task->has_result ? task->result : NULL));
    nl_table_add(table, "%s", nl_format_time(text, task->created_ms));
    nl_table_add(table, "%s", nl_format_age(text, nl_task_ran_ms(task)));
    nl_table_add_brief_cmd(table, cmd, CMD_COLUMNS);
}

const char *const NL_AGENT_TITLES[] = {"AGENT",   "STATE",      "NODE",   "EPOCH", "SINCE", "TASKS",
                                       "VERSION", "SUPERVISOR", "LABELS", "NOTE",  NULL};

static void add_note(char *text, size_t size, const char *note) {
    nl_text_append(text, size, text[0] != '\0' && note[0] != '\0' ? "; " : "");
    nl_text_append(text, size, note);
}

static void add_agent_note(struct nl_table *table, const Nodelink__V1__Agent *agent) {
    char text[4096];
    snprintf(text, sizeof text, "%s%s", agent->paused[0] != '\0' ? "paused: " : "", agent->paused);
    add_note(text, sizeof text, agent->disconnect_reason);
    add_note(text, sizeof text, agent->outdated ? "outdated" : "");
    if (agent->facts != NULL) {
        add_note(text, sizeof text, agent->facts->disk_error);
    }
    if (agent->facts != NULL && agent->facts->restart_pending) {
        add_note(text, sizeof text, "restart pending");
    }
    const char *config_error = agent->facts != NULL ? agent->facts->config_error : "";
    enum nl_config_problem problem = nl_facts_config_problem(config_error);
    add_note(text, sizeof text,
             problem == NL_CONFIG_REJECTED ? "configuration rejected" : config_error);
    nl_table_add(table, "%s", text);
}

void nl_agent_row(struct nl_table *table, const Nodelink__V1__Agent *agent) {
    char text[512];
    nl_table_add(table, "%s", agent->id);
    nl_table_add(table, "%s", nl_format_connection(agent->connection));
    nl_table_add(table, "%s", agent->node);
    nl_table_add(table, "%" PRIu64, agent->epoch);
    nl_table_add(table, "%s", nl_format_time(text, nl_agent_since_ms(agent)));
    nl_table_add(table, "%u", agent->tasks_running);
    nl_table_add(table, "%s", agent->version);
    nl_table_add(table, "%s", agent->facts != NULL ? agent->facts->supervisor_version : "");
    nl_agent_labels_text(agent, text, sizeof text);
    nl_table_add(table, "%s", text);
    add_agent_note(table, agent);
}

void nl_stale_label(const struct nl_cli *cli, bool stale) {
    if (stale && nl_output_is_text(cli)) {
        fflush(stdout);
        fputs("nodelink: stale: the leader was not asked, so this may be out of date\n", stderr);
    }
}
