// Keeps a short command to one message each way. See "Short commands" in
// docs/internals/streams.md.
#include "agent/link/core/internal.h"

static void wake_by(struct nl_link_core *core, uint64_t at_ms) {
    if (core->starts_due_ms == 0 || at_ms < core->starts_due_ms) {
        core->starts_due_ms = at_ms;
    }
}

// A node that did not send the task may be waiting to learn whether the agent has it.
void nl_link_short_delay_start(struct nl_link_core *core, struct nl_link_task *task) {
    if (core->options.start_delay_ms == 0 || core->main.state != NL_LINK_UP ||
        task->asked_on != core->main.call) {
        return;
    }
    task->start_due_ms = core->now_ms + core->options.start_delay_ms;
    wake_by(core, task->start_due_ms);
}

void nl_link_short_report_starts(struct nl_link_core *core, uint64_t until_ms) {
    if (core->starts_due_ms == 0 || core->starts_due_ms > until_ms) {
        return;
    }
    core->starts_due_ms = 0;
    struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        if (task->start_due_ms > until_ms) {
            wake_by(core, task->start_due_ms);
        } else if (task->start_due_ms != 0) {
            task->start_delayed = task->start_due_ms <= core->now_ms;
            task->start_due_ms = 0;
            nl_link_report_task(core, task, false);
        }
    }
}

uint64_t nl_link_short_finish(struct nl_link_core *core, struct nl_link_conn *conn,
                              struct nl_link_task *task) {
    bool was_short = task->start_due_ms != 0 && task->asked_on == conn->call;
    task->start_due_ms = 0;
    if (!was_short || core->tasks.live_count != 1 || core->stopping || core->shutdown_by_ms != 0) {
        return 0;
    }
    nl_link_silence_resume_slow(core, conn);
    return conn->slow_ms;
}

void nl_link_short_request_ack(struct nl_link_core *core) {
    if (core->main.state == NL_LINK_UP && core->main.results_out > 0 && core->main.slow_ms != 0) {
        nl_link_ping(core, &core->main);
    }
}
