// The supervisor's command line: it reads no file and no environment, so that one that is
// started again tomorrow is the same as today's.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/link.h"
#include "common/base/text.h"

enum { ARGS_MAX = 40, TEXT_LEN = 64 };

struct builder {
    char **args;
    size_t count;
    bool failed;
};

static void add(struct builder *b, const char *text) {
    char *copy = strdup(text);
    if (copy == NULL || b->count + 1 == ARGS_MAX) {
        free(copy);
        b->failed = true;
        return;
    }
    b->args[b->count++] = copy;
}

static void add_number(struct builder *b, const char *flag, uint64_t value, const char *unit) {
    char text[TEXT_LEN];
    snprintf(text, sizeof text, "%" PRIu64 "%s", value, unit);
    add(b, flag);
    add(b, text);
}

// To the supervisor 0 means its own default.
static void add_time(struct builder *b, const char *flag, uint64_t ms) {
    add_number(b, flag, ms > 0 ? ms : 1, "ms");
}

char **nl_link_supervisor_args(const struct nl_link_settings *settings, const char *self_exe,
                               const char *state_dir) {
    struct builder b = {.args = calloc(ARGS_MAX, sizeof(char *))};
    if (b.args == NULL) {
        return NULL;
    }
    add(&b, self_exe);
    add(&b, "supervisor");
    add(&b, "--state-dir");
    add(&b, state_dir);
    add(&b, "--agent-id");
    add(&b, settings->agent_id);
    add_time(&b, "--kill-grace", settings->kill_grace_ms);
    add_number(&b, "--spool-task-max", settings->spool_task_bytes_max, "");
    add_number(&b, "--spool-total-max", settings->spool_total_bytes_max, "");
    add_time(&b, "--spool-keep", settings->spool_keep_ms);
    add_time(&b, "--recording-keep", settings->recording_keep_ms);
    add_number(&b, "--tasks-max", settings->tasks_max, "");
    add_number(&b, "--supervisor-idle-exit", settings->supervisor_idle_exit_ms, "ms");
    add(&b, "--docker-socket");
    add(&b, settings->docker_socket);
    add_time(&b, "--docker-wait", settings->docker_wait_ms);
    if (settings->task_group != NULL) {
        add(&b, "--task-group");
        add(&b, settings->task_group);
    }
    add(&b, "--lost-tasks");
    add(&b, settings->lost_tasks);
    add(&b, "--spool-full");
    add(&b, settings->spool_full);
    add(&b, "--log-level");
    add(&b, settings->log_level);
    add(&b, "--log-format");
    add(&b, settings->log_format);
    if (b.failed) {
        nl_text_list_free(b.args);
        return NULL;
    }
    return b.args;
}
