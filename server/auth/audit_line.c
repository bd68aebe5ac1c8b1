#include "server/auth/audit_line.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "common/json/view.h"
#include "common/proto/runs.h"
#include "server/auth/command_text.h"

enum { ARGS_BYTES_MAX = 16384 };

// Keeps the first error, so that a line is written without a check after each field.
struct writer {
    struct nl_buf *out;
    int rv;
};

static void put_raw(struct writer *w, const char *text) {
    w->rv = w->rv == NL_OK ? nl_buf_append(w->out, text, strlen(text)) : w->rv;
}

static void put_number(struct writer *w, const char *before, uint64_t value) {
    char digits[21] = "", *at = digits + sizeof digits - 1;
    do {
        *--at = (char)('0' + value % 10);
        value /= 10;
    } while (value > 0);
    put_raw(w, before);
    put_raw(w, at);
}

static void put_signed(struct writer *w, const char *before, int64_t value) {
    put_raw(w, before);
    put_number(w, value < 0 ? "-" : "", value < 0 ? 0 - (uint64_t)value : (uint64_t)value);
}

static void put_string(struct writer *w, const char *text, size_t len, size_t max) {
    size_t kept = len < max ? len : max;
    while (kept > 0 && kept < len && ((unsigned char)text[kept] & 0xC0) == 0x80) {
        kept--;
    }
    w->rv = w->rv == NL_OK ? nl_json_append_bytes(w->out, text, kept) : w->rv;
    if (kept == len || w->rv != NL_OK) {
        return;
    }
    uint8_t hash[NL_SHA256_LEN];
    char hex[2 * NL_SHA256_LEN + 1];
    nl_sha256_of(text, len, hash);
    nl_hex_encode(hash, sizeof hash, hex);
    w->out->len--;  // drop the closing quote; the notice goes inside it
    w->rv = nl_buf_printf(w->out, " [cut: %zu bytes in total, SHA-256 %s]\"", len, hex);
}

// Writes a string field unless `text` is empty. `name` includes the comma, the quotes and the
// colon.
static void put_text_field(struct writer *w, const char *name, const char *text, size_t max) {
    if (text != NULL && text[0] != '\0') {
        put_raw(w, name);
        put_string(w, text, strlen(text), max);
    }
}

static void put_short_field(struct writer *w, const char *name, const char *text) {
    put_text_field(w, name, text, NL_AUDIT_SHORT_TEXT_MAX);
}

// ---- lines -------------------------------------------------------------------

static void put_agents(struct writer *w, const struct nl_audit_entry *e) {
    size_t bytes = 0, n = 0;
    for (; n < e->n_agents && bytes < NL_AUDIT_TEXT_MAX; n++) {
        put_raw(w, n == 0 ? ",\"agents\":\"" : ",");
        put_raw(w, nl_text_id_ok(e->agents[n]) ? e->agents[n] : "?");
        bytes += strlen(e->agents[n]) + 1;
    }
    if (n < e->n_agents) {
        put_number(w, ",[cut: ", e->n_agents - n);
        put_raw(w, " more]");
    }
    put_raw(w, n > 0 ? "\"" : "");
}

// Writes how a task ended. audit_read.c copies everything from "outcome" on into the line that
// recorded the task's creation.
static void put_outcome(struct writer *w, const struct nl_task *task, uint64_t time_ms) {
    const Nodelink__V1__TaskResult *result = task->result;
    put_short_field(w, ",\"outcome\":", nl_task_state_name(task->state));
    put_number(w, ",\"ended_ms\":", time_ms);
    if (result != NULL && result->signal != 0) {
        put_signed(w, ",\"signal\":", result->signal);
    } else if (result != NULL && nl_result_has_exit_code(result)) {
        put_signed(w, ",\"exit_code\":", result->exit_code);
    }
    if (result != NULL) {
        put_number(w, ",\"stdout_bytes\":", result->stdout_bytes);
        put_number(w, ",\"stderr_bytes\":", result->stderr_bytes);
    }
    if (task->attempt > 1) {
        put_number(w, ",\"attempts\":", task->attempt);
    }
    put_short_field(w, ",\"reason\":", task->reason);
}

static void put_actor(struct writer *w, const struct nl_audit_entry *e) {
    const char *user = e->who != NULL ? e->who->user : e->user != NULL ? e->user : "";
    put_raw(w, ",\"user\":");  // always present: an admin token has no user
    put_string(w, user, strlen(user), NL_AUDIT_SHORT_TEXT_MAX);
    put_short_field(w, ",\"actor\":", e->actor);
    put_short_field(w, ",\"token\":", e->who != NULL ? e->who->token : e->token);
    put_short_field(w, ",\"from\":", e->peer);
}

int nl_audit_format(struct nl_buf *out, const struct nl_audit_stamp *stamp,
                    const struct nl_audit_entry *e) {
    struct writer w = {out, NL_OK};
    size_t before = out->len;
    char time[32];
    nl_text_time(time, stamp->time_ms);
    put_number(&w, "{\"time_ms\":", stamp->time_ms);
    put_short_field(&w, ",\"time\":", time);
    put_short_field(&w, ",\"event\":", e->event != NULL ? e->event : "request");
    put_short_field(&w, ",\"id\":", stamp->id);
    put_actor(&w, e);
    put_short_field(&w, ",\"verb\":", e->verb);
    put_short_field(&w, ",\"agent\":", e->agent);
    put_agents(&w, e);
    put_short_field(&w, ",\"as_user\":", e->as_user);
    put_short_field(&w, ",\"task\":", e->task);
    put_short_field(&w, ",\"run\":", e->run);
    put_short_field(&w, ",\"schedule\":", e->schedule);
    put_short_field(&w, ",\"step\":", e->step);
    put_text_field(&w, ",\"command\":", e->command,
                   e->short_command ? NL_AUDIT_SHORT_TEXT_MAX : NL_AUDIT_TEXT_MAX);
    put_short_field(&w, ",\"job\":", e->job);
    put_short_field(&w, ",\"role\":", e->role);
    put_short_field(&w, ",\"refused\":", e->why);
    put_short_field(&w, ",\"result\":", e->result);
    put_raw(&w, e->failed ? ",\"failed\":true" : "");
    put_short_field(&w, ",\"error\":", e->error);
    put_short_field(&w, ",\"request\":", e->request_id);
    put_short_field(&w, ",\"node\":", stamp->node);
    if (e->count > 0) {
        put_number(&w, ",\"count\":", e->count);
    }
    if (stamp->lost > 0) {
        put_number(&w, ",\"lines_lost_before\":", stamp->lost);
    }
    put_number(&w, ",\"index\":", e->index);
    if (e->ended != NULL) {
        put_outcome(&w, e->ended, stamp->time_ms);
    }
    // "args" must come last, because audit_read.c searches for fields only before it.
    if (e->args != NULL && e->args->len > strlen("{}")) {
        put_raw(&w, ",\"args\":");
        w.rv = w.rv == NL_OK ? nl_buf_append(out, e->args->data, e->args->len) : w.rv;
    }
    put_raw(&w, "}\n");
    out->len = w.rv == NL_OK ? out->len : before;
    return w.rv;
}

// ---- arguments ---------------------------------------------------------------

static const void *member_at_offset(const ProtobufCMessage *message, unsigned offset) {
    return (const char *)message + offset;
}

static bool is_task_spec(const ProtobufCMessage *message) {
    return message->descriptor == &nodelink__v1__task_spec__descriptor;
}

static bool has_listed_name(const ProtobufCFieldDescriptor *field, const char *const *names) {
    while (*names != NULL && strcmp(*names, field->name) != 0) {
        names++;
    }
    return *names != NULL;
}

// Returns the size of one value of this protobuf type, or 0 for types that the audit log omits.
static size_t value_size(ProtobufCType type) {
    switch (type) {
        case PROTOBUF_C_TYPE_STRING:
        case PROTOBUF_C_TYPE_MESSAGE:
            return sizeof(void *);
        case PROTOBUF_C_TYPE_UINT64:
        case PROTOBUF_C_TYPE_INT64:
            return sizeof(uint64_t);
        case PROTOBUF_C_TYPE_UINT32:
        case PROTOBUF_C_TYPE_INT32:
        case PROTOBUF_C_TYPE_ENUM:
        case PROTOBUF_C_TYPE_BOOL:
            return sizeof(uint32_t);
        default:
            return 0;
    }
}

static bool is_field_set(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field) {
    static const uint8_t zero[sizeof(uint64_t)];
    const void *at = member_at_offset(message, field->offset);
    const void *quantifier = member_at_offset(message, field->quantifier_offset);
    size_t size = value_size(field->type);
    if (size == 0) {
        return false;
    }
    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        return *(const size_t *)quantifier > 0;
    }
    if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 &&
        *(const uint32_t *)quantifier != field->id) {
        return false;
    }
    // With constant sizes, the compiler avoids a call.
    bool is_zero = size == sizeof(uint64_t) ? memcmp(at, zero, sizeof(uint64_t)) == 0
                                            : memcmp(at, zero, sizeof(uint32_t)) == 0;
    return !is_zero && (field->type != PROTOBUF_C_TYPE_STRING || **(char *const *)at != '\0');
}

struct args {
    struct writer w;
    const struct nl_audit_args_options *options;
    size_t len_max;  // lists are truncated once the output reaches this length
};

static bool is_field_omitted(const struct args *a, const ProtobufCMessage *message,
                             const ProtobufCFieldDescriptor *field) {
    static const char *const OF_ALL[] = {"agents", "request",     "selector",     "step_plans",
                                         "set_by", "new_user_id", "submitter_id", NULL};
    static const char *const OF_SPECS[] = {
        "cmd", "argv", "submitted_by", "submitted_as", "traceparent", "tracestate", NULL};
    static const char *const OF_MAIN[] = {"agent_id", "as_user", "job", "run", "run_place", NULL};
    static const char *const COMMANDS[] = {"docker", "job_parameters", NULL};
    if (!is_task_spec(message)) {
        return has_listed_name(field, OF_ALL);
    }
    return has_listed_name(field, OF_SPECS) ||
           ((const void *)message == a->options->main && has_listed_name(field, OF_MAIN)) ||
           (!a->options->commands && has_listed_name(field, COMMANDS));
}

// Writes a plan's percentage of hosts as a string, such as "25%".
static void put_count(struct writer *w, const ProtobufCFieldDescriptor *field, uint32_t value) {
    static const char *const OF_HOSTS[] = {"batches", "failures_max", NULL};
    if ((value & NL_RUN_PERCENT) == 0 || !has_listed_name(field, OF_HOSTS)) {
        put_number(w, "", value);
        return;
    }
    put_number(w, "\"", value & ~NL_RUN_PERCENT);
    put_raw(w, "%\"");
}

static void put_message(struct args *a, const ProtobufCMessage *message);

// NOLINTNEXTLINE(misc-no-recursion): the depth is that of the message types
static void put_value(struct args *a, const ProtobufCFieldDescriptor *field, const void *at) {
    if (field->type == PROTOBUF_C_TYPE_MESSAGE) {
        put_message(a, *(const ProtobufCMessage *const *)at);
    } else if (field->type == PROTOBUF_C_TYPE_STRING) {
        const char *text = *(char *const *)at;
        size_t len = strcmp(field->name, "env") == 0 ? strcspn(text, "=") : strlen(text);
        put_string(&a->w, text, len, NL_AUDIT_SHORT_TEXT_MAX);
    } else if (field->type == PROTOBUF_C_TYPE_BOOL) {
        put_raw(&a->w, *(const protobuf_c_boolean *)at ? "true" : "false");
    } else if (field->type == PROTOBUF_C_TYPE_UINT64) {
        // Quote integers beyond 63 bits, because JSON parsers reject them.
        uint64_t value = *(const uint64_t *)at;
        put_number(&a->w, value > INT64_MAX ? "\"" : "", value);
        put_raw(&a->w, value > INT64_MAX ? "\"" : "");
    } else if (field->type == PROTOBUF_C_TYPE_UINT32) {
        put_count(&a->w, field, *(const uint32_t *)at);
    } else if (field->type == PROTOBUF_C_TYPE_INT64) {
        put_signed(&a->w, "", *(const int64_t *)at);
    } else {
        int32_t value = *(const int32_t *)at;
        const ProtobufCEnumValue *named =
            field->type == PROTOBUF_C_TYPE_ENUM
                ? protobuf_c_enum_descriptor_get_value(field->descriptor, value)
                : NULL;
        if (named != NULL) {
            put_short_field(&a->w, "", named->name);
        } else {
            put_signed(&a->w, "", value);
        }
    }
}

// NOLINTNEXTLINE(misc-no-recursion)
static void put_list(struct args *a, const ProtobufCMessage *message,
                     const ProtobufCFieldDescriptor *field) {
    size_t n = *(const size_t *)member_at_offset(message, field->quantifier_offset), i = 0;
    const char *values = *(const char *const *)member_at_offset(message, field->offset);
    put_raw(&a->w, "[");
    for (; i < n && (i == 0 || a->w.out->len < a->len_max); i++) {
        put_raw(&a->w, i > 0 ? "," : "");
        put_value(a, field, values + i * value_size(field->type));
    }
    if (i < n) {
        put_number(&a->w, ",\"[cut: ", n - i);
        put_raw(&a->w, " more]\"");
    }
    put_raw(&a->w, "]");
}

// Writes the command of a spec, unless the line already shows it or audit-commands is off. Returns
// whether it wrote a field.
static bool put_command(struct args *a, const Nodelink__V1__TaskSpec *spec) {
    char *owned = NULL;
    const char *text =
        a->options->commands && spec != a->options->main ? nl_command_text(spec, &owned) : NULL;
    bool any = text != NULL && text[0] != '\0';
    put_text_field(&a->w, "\"command\":", text, NL_AUDIT_TEXT_MAX);
    free(owned);
    return any;
}

// Writes a schedule's owner, because an administrator can save a schedule for another user. Returns
// whether it wrote a field.
static bool put_schedule_owner(struct args *a, const ProtobufCMessage *message) {
    if (message->descriptor != &nodelink__v1__schedule_set__descriptor ||
        a->options->main == NULL) {
        return false;
    }
    const char *owner = a->options->main->submitted_by;
    put_raw(&a->w, "\"owner\":");
    put_string(&a->w, owner, strlen(owner), NL_AUDIT_SHORT_TEXT_MAX);
    return true;
}

// NOLINTNEXTLINE(misc-no-recursion)
static void put_message(struct args *a, const ProtobufCMessage *message) {
    put_raw(&a->w, "{");
    bool any = is_task_spec(message) ? put_command(a, (const void *)message)
                                     : put_schedule_owner(a, message);
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];
        if (!is_field_set(message, field) || is_field_omitted(a, message, field)) {
            continue;
        }
        put_raw(&a->w, any ? ",\"" : "\"");
        put_raw(&a->w, field->name);
        put_raw(&a->w, "\":");
        any = true;
        if (field->label == PROTOBUF_C_LABEL_REPEATED) {
            put_list(a, message, field);
        } else {
            put_value(a, field, member_at_offset(message, field->offset));
        }
    }
    put_raw(&a->w, "}");
}

int nl_audit_args(struct nl_buf *out, const ProtobufCMessage *message,
                  const struct nl_audit_args_options *options) {
    size_t before = out->len;
    struct args a = {{out, NL_OK}, options, before + ARGS_BYTES_MAX};
    put_message(&a, message);
    out->len = a.w.rv == NL_OK ? out->len : before;
    return a.w.rv;
}

// NOLINTNEXTLINE(misc-no-recursion)
const char *nl_audit_find_text(const ProtobufCMessage *message, const char *name) {
    const char *inner = NULL;
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];
        const void *at = member_at_offset(message, field->offset);
        if ((field->type != PROTOBUF_C_TYPE_STRING && field->type != PROTOBUF_C_TYPE_MESSAGE) ||
            field->label == PROTOBUF_C_LABEL_REPEATED || !is_field_set(message, field)) {
            continue;
        }
        if (field->type == PROTOBUF_C_TYPE_STRING && strcmp(field->name, name) == 0) {
            return *(char *const *)at;
        }
        const ProtobufCMessage *part =
            field->type == PROTOBUF_C_TYPE_MESSAGE ? *(const ProtobufCMessage *const *)at : NULL;
        if (inner == NULL && part != NULL && !is_task_spec(part)) {
            inner = nl_audit_find_text(part, name);
        }
    }
    return inner;
}
