#include "tools/task/timing.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/text.h"
#include "common/trace/timing.h"
#include "common/trace/traceparent.h"
#include "tools/core/view.h"

enum { PHASES_MAX = 512, BAR = 40 };

struct view {
    const Nodelink__V1__GetTaskReply *reply;
    uint64_t from_ms, to_ms;
    bool ended;
    char trace_id[2 * NL_TRACE_ID_LEN + 1];  // "": none
    struct nl_phase phases[PHASES_MAX];
    size_t n_phases;
};

static void build_timing_view(const Nodelink__V1__GetTaskReply *reply, struct view *v) {
    const Nodelink__V1__Task *task = reply->task;
    struct nl_trace trace;
    *v = (struct view){
        .reply = reply, .from_ms = task->created_ms, .ended = nl_task_is_terminal(task->state)};
    uint64_t end_ms = task->reported_ms != 0 ? task->reported_ms : task->finished_ms;
    // The time range must not end before the task's latest timestamp, which could happen if this
    // host's clock is behind.
    v->to_ms = v->ended ? end_ms : nl_clock_wall_ms();
    uint64_t latest =
        task->started_ms > task->dispatched_ms ? task->started_ms : task->dispatched_ms;
    latest = latest > v->from_ms ? latest : v->from_ms;
    v->to_ms = v->to_ms > latest ? v->to_ms : latest;
    const struct nl_timing timing = {.created_ms = task->created_ms,
                                     .dispatched_ms = task->dispatched_ms,
                                     .started_ms = task->started_ms,
                                     .finished_ms = end_ms,
                                     .attempt = task->attempt,
                                     .ended = v->ended,
                                     .result = task->has_result ? task->result : NULL,
                                     .earlier = task->earlier,
                                     .now_ms = v->to_ms};
    v->n_phases = nl_timing_phases(&timing, v->phases, PHASES_MAX);
    if (task->spec != NULL && nl_traceparent_parse(task->spec->traceparent, &trace)) {
        nl_hex_encode(trace.trace_id, sizeof trace.trace_id, v->trace_id);
    }
}

// Returns the interval of the task's lifetime during which the agent was connected to its i-th
// node.
static void get_owner_interval(const struct view *v, size_t i, uint64_t *from_ms, uint64_t *to_ms) {
    uint64_t from = v->reply->owners[i]->time_ms;
    *from_ms = from > v->from_ms ? from : v->from_ms;
    *to_ms = i + 1 < v->reply->n_owners ? v->reply->owners[i + 1]->time_ms : v->to_ms;
    *to_ms = *to_ms > *from_ms ? *to_ms : *from_ms;
}

// ---- text ------------------------------------------------------------------

static void add_time_cells(struct nl_table *table, const struct view *v, uint64_t from_ms,
                           uint64_t to_ms, bool open) {
    char text[32], bar[BAR + 1];
    uint64_t all = v->to_ms > v->from_ms ? v->to_ms - v->from_ms : 1;
    size_t begin = (size_t)((from_ms - v->from_ms) * BAR / all);
    size_t end = (size_t)(((to_ms - v->from_ms) * BAR + all - 1) / all);
    begin = begin < BAR ? begin : BAR - 1;
    end = end > begin ? end : begin + 1;
    end = end < BAR ? end : BAR;
    memset(bar, ' ', begin);
    memset(bar + begin, '=', end - begin);
    bar[end] = '\0';
    nl_table_add(table, "+%s", nl_format_age(text, from_ms - v->from_ms));
    nl_table_add(table, "%s%s", nl_format_age(text, to_ms - from_ms), open ? " so far" : "");
    nl_table_add(table, "%s", bar);
}

static void print_text(const struct view *v) {
    static const char *const TITLES[] = {"WHAT", "ATTEMPT", "AFTER", "TOOK", "", NULL};
    const Nodelink__V1__Task *task = v->reply->task;
    struct nl_table table;
    char text[32];
    printf("task %s on %s: %s, submitted %s, %s %s\n", task->id,
           task->spec != NULL ? task->spec->agent_id : "", nl_format_task_state(task->state),
           nl_format_time(text, task->created_ms), v->ended ? "took" : "for",
           nl_format_age((char[32]){0}, v->to_ms - v->from_ms));
    if (v->trace_id[0] != '\0') {
        printf("trace %s\n", v->trace_id);
    }
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < v->n_phases; i++) {
        const struct nl_phase *phase = &v->phases[i];
        nl_table_add(&table, "%s", nl_phase_name(phase->kind));
        nl_table_add(&table, "%u", phase->attempt);
        add_time_cells(&table, v, phase->from_ms, phase->to_ms, phase->open);
    }
    for (size_t i = 0; i < v->reply->n_owners; i++) {
        const char *node = v->reply->owners[i]->node;
        uint64_t from_ms, to_ms;
        get_owner_interval(v, i, &from_ms, &to_ms);
        nl_table_add(&table, node[0] != '\0' ? "agent at %s" : "agent disconnected%s", node);
        nl_table_add(&table, "-");
        add_time_cells(&table, v, from_ms, to_ms, !v->ended && i + 1 == v->reply->n_owners);
    }
    nl_table_print(&table, stdout);
    nl_table_close(&table);
}

// ---- JSON --------------------------------------------------------------------

static void set_time_fields(json_t *object, uint64_t from_ms, uint64_t to_ms, bool open) {
    json_object_set_new(object, "start_ms", json_integer((json_int_t)from_ms));
    json_object_set_new(object, "end_ms", open ? json_null() : json_integer((json_int_t)to_ms));
    json_object_set_new(object, "duration_ms", json_integer((json_int_t)(to_ms - from_ms)));
}

static json_t *timing_to_json(const struct view *v) {
    const Nodelink__V1__Task *task = v->reply->task;
    json_t *phases = json_array(), *owners = json_array();
    for (size_t i = 0; i < v->n_phases; i++) {
        const struct nl_phase *phase = &v->phases[i];
        json_t *object = json_pack("{s:s, s:I}", "phase", nl_phase_name(phase->kind), "attempt",
                                   (json_int_t)phase->attempt);
        set_time_fields(object, phase->from_ms, phase->to_ms, phase->open);
        json_array_append_new(phases, object);
    }
    for (size_t i = 0; i < v->reply->n_owners; i++) {
        const Nodelink__V1__AgentOwner *owner = v->reply->owners[i];
        uint64_t from_ms, to_ms;
        json_t *object =
            json_pack("{s:s?, s:s}", "node", owner->node[0] != '\0' ? owner->node : NULL, "reason",
                      owner->reason);
        get_owner_interval(v, i, &from_ms, &to_ms);
        set_time_fields(object, from_ms, to_ms, !v->ended && i + 1 == v->reply->n_owners);
        json_array_append_new(owners, object);
    }
    json_t *object =
        json_pack("{s:s, s:s, s:s, s:s?, s:o, s:o}", "id", task->id, "agent",
                  task->spec != NULL ? task->spec->agent_id : "", "state",
                  nl_format_task_state(task->state), "trace_id",
                  v->trace_id[0] != '\0' ? v->trace_id : NULL, "phases", phases, "owners", owners);
    set_time_fields(object, v->from_ms, v->to_ms, !v->ended);
    return object;
}

void nl_task_timing_print(const struct nl_cli *cli, const Nodelink__V1__GetTaskReply *reply) {
    struct view v;
    build_timing_view(reply, &v);
    if (!nl_output_value(cli, timing_to_json(&v))) {
        print_text(&v);
    }
}
