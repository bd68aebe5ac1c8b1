#include "common/json/view.h"

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "common/json/fields.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"

const char *nl_format_task_state(Nodelink__V1__TaskState state) {
    const char *name = nl_name_of(nl_task_state_names, (int)state);
    return name != NULL ? name : "unspecified";
}

Nodelink__V1__TaskState nl_parse_task_state(const char *name) {
    return (Nodelink__V1__TaskState)nl_number_of(nl_task_state_names, name);
}

const char *nl_format_connection(Nodelink__V1__AgentConnection connection) {
    const char *name = nl_name_of(nl_connection_names, (int)connection);
    return name != NULL ? name : "unspecified";
}

bool nl_result_has_exit_code(const Nodelink__V1__TaskResult *result) {
    if (result == NULL || result->signal != 0) {
        return false;
    }
    return result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED ||
           result->kind == NODELINK__V1__TASK_RESULT__KIND__TIMED_OUT ||
           (result->kind == NODELINK__V1__TASK_RESULT__KIND__CANCELLED &&
            (result->started_ms != 0 || result->exit_code != 0));
}

json_t *nl_json_task(const Nodelink__V1__Task *task, const Nodelink__V1__ReplyHeader *header) {
    json_t *object = nl_fields_json(nl_task_fields, task);
    if (header != NULL) {
        json_object_set_new(object, "index", json_integer((json_int_t)header->index));
        json_object_set_new(object, "node", json_string(header->node));
        json_object_set_new(object, "stale", json_boolean(header->stale));
    }
    return object;
}

json_t *nl_json_agent(const Nodelink__V1__Agent *agent) {
    return nl_fields_json(nl_agent_fields, agent);
}

const char *nl_member_text(const json_t *object, const char *name) {
    return nl_message_text(json_string_value(json_object_get(object, name)));
}

json_t *nl_json_strings(char *const *list, size_t n) {
    json_t *array = json_array();
    for (size_t i = 0; i < n; i++) {
        json_array_append_new(array, json_string(list[i]));
    }
    return array;
}

json_t *nl_json_labels(Nodelink__V1__Label *const *labels, size_t n) {
    json_t *object = json_object();
    for (size_t i = 0; i < n; i++) {
        json_object_set_new(object, labels[i]->key, json_string(labels[i]->value));
    }
    return object;
}

void nl_json_set_bytes(json_t *object, const char *name, const void *data, size_t len) {
    if (nl_text_utf8_ok(data, len)) {
        json_object_set_new(object, name, json_stringn(len > 0 ? data : "", len));
        return;
    }
    char key[64];
    struct nl_buf quoted = {0};
    bool ok = nl_json_append_base64(&quoted, data, len) == NL_OK;
    snprintf(key, sizeof key, "%s_base64", name);
    json_object_set_new(object, key,
                        ok ? json_stringn((char *)quoted.data + 1, quoted.len - 2) : json_null());
    nl_buf_close(&quoted);
}

static json_t *ms_or_null(uint64_t ms) {
    return ms != 0 ? json_integer((json_int_t)ms) : json_null();
}

json_t *nl_json_fleet(const Nodelink__V1__FleetStatus *f) {
    return json_pack(
        "{s:{s:I, s:I, s:I, s:I, s:I, s:I}, s:{s:I, s:I, s:I, s:I, s:I, s:I}, s:{s:o, s:o, s:o}, "
        "s:{s:I, s:I, s:I}}",
        "agents", "total", (json_int_t)f->agents_total, "connected",
        (json_int_t)f->agents_connected, "disconnected", (json_int_t)f->agents_disconnected,
        "unreachable", (json_int_t)f->agents_unreachable, "lost", (json_int_t)f->agents_lost,
        "outdated", (json_int_t)f->agents_outdated, "tasks", "total", (json_int_t)f->tasks_total,
        "pending", (json_int_t)f->tasks_pending, "dispatched", (json_int_t)f->tasks_dispatched,
        "running", (json_int_t)f->tasks_running, "unknown", (json_int_t)f->tasks_unknown,
        "terminal", (json_int_t)f->tasks_terminal, "history", "tasks_ms",
        ms_or_null(f->history_tasks_ms), "output_ms", ms_or_null(f->history_output_ms), "oldest_ms",
        ms_or_null(f->history_oldest_ms), "notifications", "targets_failing",
        (json_int_t)f->notify_targets_failing, "pending", (json_int_t)f->notifications_pending,
        "failed", (json_int_t)f->notifications_failed);
}
