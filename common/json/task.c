// The fields of a task, for JSON output and `nodelink task show`.
#include <inttypes.h>
#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/fields.h"
#include "common/json/view.h"
#include "common/json/wait.h"
#include "common/proto/display.h"
#include "common/proto/output.h"
#include "common/proto/task_times.h"
#include "common/term/escape.h"

typedef Nodelink__V1__Task Task;
typedef Nodelink__V1__TaskResult Result;
typedef Nodelink__V1__TaskSpec Spec;
#define AT(member) offsetof(Task, member)
#define IN_SPEC(member) offsetof(Spec, member), .part = get_spec
#define IN_RESULT(member) offsetof(Result, member), .part = result_or_default

enum { LABEL_TEXT_MAX = 512 };  // a label key has up to 64 bytes, a value 256

static const Result *get_task_result(const Task *task) {
    return task->has_result ? task->result : NULL;
}

static const void *result_or_default(const void *record) {
    static const Result NONE = NODELINK__V1__TASK_RESULT__INIT;
    const Result *result = get_task_result(record);
    return result != NULL ? result : &NONE;
}

// A task that ended immediately has its start time only in its result.
static uint64_t get_start_time_ms(const Task *task) {
    const Result *result = get_task_result(task);
    return task->started_ms == 0 && result != NULL ? result->started_ms : task->started_ms;
}

uint64_t nl_task_ran_ms(const Task *task) {
    uint64_t start = get_start_time_ms(task);
    return start != 0 && task->finished_ms >= start ? task->finished_ms - start : UINT64_MAX;
}

const char *nl_result_exit_text(char out[32], const Result *result) {
    if (result != NULL && result->signal != 0) {
        snprintf(out, 32, "signal %d", result->signal);
    } else if (result != NULL && nl_result_has_exit_code(result)) {
        snprintf(out, 32, "%d", result->exit_code);
    } else {
        snprintf(out, 32, "-");
    }
    return out;
}

// ---- values ----------------------------------------------------------------

static json_t *agent_id_json(const void *record) {
    const Task *task = record;
    return json_string(task->spec != NULL ? task->spec->agent_id : "");
}

static json_t *state_json(const void *record) {
    const Task *task = record;
    return json_string(nl_format_task_state(task->state));
}

static json_t *result_exit_code_json(const Result *result) {
    bool has = result != NULL && nl_result_has_exit_code(result);
    return has ? json_integer(result->exit_code) : json_null();
}

static json_t *result_signal_json(const Result *result) {
    return result != NULL && result->signal != 0 ? json_integer(result->signal) : json_null();
}

static json_t *exit_code_json(const void *record) {
    return result_exit_code_json(get_task_result(record));
}

static json_t *signal_number_json(const void *record) {
    return result_signal_json(get_task_result(record));
}

static json_t *start_time_json(const void *record) {
    return json_integer((json_int_t)get_start_time_ms(record));
}

static json_t *pid_json(const void *record) {
    const Task *task = record;
    return task->pid != 0 ? json_integer(task->pid) : json_null();
}

// A task that completed, timed out or was cancelled does not take its reason from its result.
static json_t *docker_note_json(const void *record) {
    const Task *task = record;
    const Result *result = get_task_result(task);
    bool has_note =
        result != NULL && result->docker != NULL && strstr(task->reason, result->reason) == NULL;
    return json_string(has_note ? result->reason : "");
}

static json_t *output_lost_json(const void *record) {
    return json_boolean(nl_output_was_lost(get_task_result(record)));
}

static json_t *output_lost_bytes_json(const void *record) {
    return json_integer((json_int_t)nl_output_lost_bytes(get_task_result(record)));
}

// Returns false for a missing digest. The digests of a private task are all zeros.
static bool has_digest(const ProtobufCBinaryData *hash) {
    static const uint8_t zeros[NL_SHA256_LEN];
    return hash->len == NL_SHA256_LEN && memcmp(hash->data, zeros, sizeof zeros) != 0;
}

static json_t *digest_json(const ProtobufCBinaryData *hash) {
    char hex[2 * NL_SHA256_LEN + 1];
    if (!has_digest(hash)) {
        return json_null();
    }
    nl_hex_encode(hash->data, hash->len, hex);
    return json_string(hex);
}

static json_t *stdout_sha256_json(const void *record) {
    const Result *result = get_task_result(record);
    return result != NULL ? digest_json(&result->stdout_sha256) : json_null();
}

static json_t *stderr_sha256_json(const void *record) {
    const Result *result = get_task_result(record);
    return result != NULL ? digest_json(&result->stderr_sha256) : json_null();
}

static json_t *earlier_attempts_json(const void *record) {
    const Task *task = record;
    const Nodelink__V1__AttemptRecords *earlier = task->earlier;
    json_t *list = json_array();
    for (size_t i = 0; earlier != NULL && i < earlier->n_attempts; i++) {
        const Nodelink__V1__AttemptRecord *a = earlier->attempts[i];
        const Result none = NODELINK__V1__TASK_RESULT__INIT;
        const Result *result = a->result != NULL ? a->result : &none;
        uint64_t from_ms = a->started_ms, to_ms = a->finished_ms;
        // Correct the attempt's times to when the command really ran. A task that finished under an
        // earlier release has no reported_ms and keeps its stored times.
        if (task->finished_ms == 0 || task->reported_ms != 0) {
            nl_timing_ran(a->result, a->dispatched_ms, &from_ms, &to_ms);
        }
        json_array_append_new(
            list,
            json_pack("{s:I, s:s, s:o, s:o, s:s, s:I, s:I, s:I, s:I, s:I}", "attempt",
                      (json_int_t)a->attempt, "state",
                      nl_format_task_state((Nodelink__V1__TaskState)a->state), "exit_code",
                      result_exit_code_json(a->result), "signal", result_signal_json(a->result),
                      "reason", a->reason, "stdout_bytes", (json_int_t)result->stdout_bytes,
                      "stderr_bytes", (json_int_t)result->stderr_bytes, "dispatched_ms",
                      (json_int_t)a->dispatched_ms, "started_ms", (json_int_t)from_ms,
                      "finished_ms", (json_int_t)to_ms));
    }
    return list;
}

static json_t *wait_json(const void *record) {
    return nl_json_wait(((const Task *)record)->wait);
}

static json_t *late_result_json(const void *record) {
    const Task *task = record;
    const Result *late = task->late_result;
    if (late == NULL) {
        return json_null();
    }
    return json_pack("{s:I, s:o, s:o, s:s, s:I, s:I, s:I, s:I}", "attempt",
                     (json_int_t)task->late_attempt, "exit_code", result_exit_code_json(late),
                     "signal", result_signal_json(late), "reason", late->reason, "stdout_bytes",
                     (json_int_t)late->stdout_bytes, "stderr_bytes", (json_int_t)late->stderr_bytes,
                     "started_ms", (json_int_t)late->started_ms, "finished_ms",
                     (json_int_t)late->finished_ms);
}

// ---- fields of the spec; omitted if the record has no spec ---------------------

static const void *get_spec(const void *record) {
    return ((const Task *)record)->spec;
}

static json_t *held_json(const void *record) {
    const Task *task = record;
    return task->spec != NULL ? json_boolean(task->held && task->finished_ms == 0) : NULL;
}

static json_t *spec_trimmed_json(const void *record) {
    const Task *task = record;
    return task->spec != NULL ? json_boolean(task->spec_trimmed) : NULL;
}

static json_t *argv_json(const void *record) {
    const Spec *spec = record;
    return nl_json_strings(spec->argv, spec->n_argv);
}

static json_t *secrets_json(const void *record) {
    const Nodelink__V1__Secrets *secrets = ((const Spec *)record)->secrets;
    return secrets != NULL ? nl_json_strings(secrets->names, secrets->n_names) : json_array();
}

static json_t *labels_json(const void *record) {
    const Spec *spec = record;
    return nl_json_labels(spec->labels, spec->n_labels);
}

static json_t *resource_limits_json(const void *record) {
    const Nodelink__V1__Bounds *b = ((const Spec *)record)->bounds;
    if (b == NULL) {
        return json_null();
    }
    return json_pack("{s:I, s:I, s:I}", "memory_bytes", (json_int_t)b->memory_bytes, "cpu_millis",
                     (json_int_t)b->cpu_millis, "processes", (json_int_t)b->processes);
}

static json_t *terminal_json(const void *record) {
    return json_boolean(((const Spec *)record)->terminal != NULL);
}

static uint32_t attempts_max(const Task *task) {
    return task->spec != NULL && task->spec->attempts > 1 ? task->spec->attempts : 1;
}

static json_t *attempts_json(const void *record) {
    const Task *task = record;
    return task->spec != NULL ? json_integer(attempts_max(task)) : NULL;
}

// ---- lines of `task show` --------------------------------------------------

static void print_command(FILE *out, const char *label, const void *record) {
    const Task *task = record;
    const char *text = task->spec == NULL ? NULL : task->spec->cmd;
    char *correct = NULL;
    // Derive the command text again where needed: older nodes stored `cmd` unchecked, and newer
    // ones truncate a long one.
    if (task->spec != NULL && nl_spec_correct_cmd(task->spec, &correct) == NL_OK &&
        correct != NULL) {
        text = correct;
    }
    char readable[NL_READABLE_CMD_SIZE];
    nl_field_print_line(out, label,
                        task->spec_trimmed ? "(no longer kept)" : nl_readable_cmd(text, readable));
    free(correct);
}

static void print_wait(FILE *out, const char *label, const void *record) {
    const Nodelink__V1__Wait *wait = ((const Task *)record)->wait;
    char line[NL_WAIT_LINE_SIZE];
    if (wait != NULL) {
        fprintf(out, "%-10s %s\n", label, nl_wait_line(wait, line));
    }
}

static void print_exit(FILE *out, const char *label, const void *record) {
    char text[32];
    nl_field_print_line(out, label, nl_result_exit_text(text, get_task_result(record)));
}

static void print_attempts(FILE *out, const char *label, const void *record) {
    const Task *task = record;
    char text[32];
    for (size_t i = 0; task->earlier != NULL && i < task->earlier->n_attempts; i++) {
        const Nodelink__V1__AttemptRecord *a = task->earlier->attempts[i];
        fprintf(out, "%-10s %u: %s, exit %s  ", label, a->attempt,
                nl_format_task_state((Nodelink__V1__TaskState)a->state),
                nl_result_exit_text(text, a->result));
        nl_print_escaped(out, a->reason, 11);
        fputc('\n', out);
    }
    fprintf(out, "%-10s %u of %u\n", label, task->attempt, attempts_max(task));
}

// Prints one label per line, because a value may contain a comma.
static void print_labels(FILE *out, const char *label, const void *record) {
    const Spec *spec = record;
    char text[LABEL_TEXT_MAX];
    for (size_t i = 0; i < spec->n_labels; i++) {
        snprintf(text, sizeof text, "%s=%s", spec->labels[i]->key, spec->labels[i]->value);
        nl_field_print_line(out, label, text);
    }
}

static void print_resource_limits(FILE *out, const char *label, const void *record) {
    const Nodelink__V1__Bounds *b = ((const Spec *)record)->bounds;
    if (b == NULL) {
        return;
    }
    fprintf(out, "%-10s", label);
    if (b->memory_bytes > 0) {
        char text[32];
        nl_text_bytes(text, b->memory_bytes);
        fprintf(out, " memory %s", text);
    }
    if (b->cpu_millis > 0) {
        fprintf(out, " cpus %g", (double)b->cpu_millis / 1000);
    }
    if (b->processes > 0) {
        fprintf(out, " processes %" PRIu32, b->processes);
    }
    fputc('\n', out);
}

static void print_secrets(FILE *out, const char *label, const void *record) {
    const Spec *spec = record;
    for (size_t i = 0; spec->secrets != NULL && i < spec->secrets->n_names; i++) {
        nl_field_print_line(out, label, spec->secrets->names[i]);
    }
}

static void print_submitter(FILE *out, const char *label, const void *record) {
    const Spec *spec = record;
    char text[LABEL_TEXT_MAX];
    if (spec->submitted_by[0] != '\0') {
        snprintf(text, sizeof text, "%s, as %s", spec->submitted_by, spec->submitted_as);
        nl_field_print_line(out, label, text);
    }
}

static void print_not_before(FILE *out, const char *label, const void *record) {
    const Task *task = record;
    if (task->not_before_ms != 0 && task->state <= NODELINK__V1__TASK_STATE__TASK_DISPATCHED) {
        nl_field_print_time(out, label, task->not_before_ms);
    }
}

static void print_duration(FILE *out, const char *label, const void *record) {
    char text[32] = "-";
    uint64_t ms = nl_task_ran_ms(record);
    if (ms != UINT64_MAX) {
        nl_text_duration(text, ms);
    }
    nl_field_print_line(out, label, text);
}

static void print_lost_output(FILE *out, const char *label, const void *record) {
    uint64_t bytes = nl_output_lost_bytes(get_task_result(record));
    if (bytes > 0) {
        fprintf(out, "%-10s %" PRIu64 " bytes of output, which the host could not store\n", label,
                bytes);
    } else if (nl_output_was_lost(get_task_result(record))) {
        nl_field_print_line(out, label, "the end of the output, which the host could not store");
    }
    // If the output was truncated, print the reason from the task's result, because a completed
    // task has no reason of its own.
    const Nodelink__V1__Task *task = record;
    if (nl_output_was_cut(get_task_result(record)) && task->reason[0] == '\0') {
        nl_field_print_line(out, "", get_task_result(record)->reason);
    }
}

static void print_processes_left(FILE *out, const char *label, const void *record) {
    const Result *result = record;
    if (result->processes_left > 0) {
        fprintf(out, "%-10s %" PRIu32 " process%s in the background\n", label,
                result->processes_left, result->processes_left == 1 ? "" : "es");
    }
}

static void print_stream(FILE *out, const char *label, uint64_t bytes,
                         const ProtobufCBinaryData *hash) {
    char hex[2 * NL_SHA256_LEN + 1] = "-";
    if (has_digest(hash)) {
        nl_hex_encode(hash->data, hash->len, hex);
    }
    fprintf(out, "%-10s %" PRIu64 " bytes  sha256 %s\n", label, bytes, hex);
}

static void print_stdout(FILE *out, const char *label, const void *record) {
    const Result *result = get_task_result(record);
    if (result != NULL) {
        print_stream(out, label, result->stdout_bytes, &result->stdout_sha256);
    }
}

static void print_stderr(FILE *out, const char *label, const void *record) {
    const Result *result = get_task_result(record);
    if (result != NULL) {
        print_stream(out, label, result->stderr_bytes, &result->stderr_sha256);
    }
}

static void print_late_results(FILE *out, const char *label, const void *record) {
    const Task *task = record;
    char text[32];
    if (task->late_results == 0) {
        return;
    }
    fprintf(out, "%-10s %u, kept as late: they changed nothing\n", label, task->late_results);
    if (task->late_result != NULL) {
        fprintf(out, "%-10s exit %s, %" PRIu64 " + %" PRIu64 " bytes (attempt %u)\n", label,
                nl_result_exit_text(text, task->late_result), task->late_result->stdout_bytes,
                task->late_result->stderr_bytes, task->late_attempt);
    }
    if (task->late_result != NULL &&
        task->late_result->kind == NODELINK__V1__TASK_RESULT__KIND__CANCELLED) {
        fprintf(out, "%-10s cancelled: ", label);
        nl_print_escaped(out, task->late_result->reason, 2);
        fputc('\n', out);
    }
}

// ---- the table ---------------------------------------------------------------

#define STATE "{\"$ref\":\"#/components/schemas/TaskState\"}"
#define SHA256 "{\"type\":[\"string\",\"null\"],\"pattern\":\"^[0-9a-f]{64}$\"}"
#define BOUNDS                                                                          \
    "{\"type\":[\"object\",\"null\"],\"properties\":{\"memory_bytes\":" NL_SCHEMA_COUNT \
    ",\"cpu_millis\":" NL_SCHEMA_COUNT ",\"processes\":" NL_SCHEMA_COUNT "}}"
#define TEXTS "{\"type\":\"array\",\"items\":{\"type\":\"string\"}}"
#define ATTEMPTS "{\"type\":\"array\",\"items\":{\"$ref\":\"#/components/schemas/Attempt\"}}"
#define LATE "{\"anyOf\":[{\"$ref\":\"#/components/schemas/LateResult\"},{\"type\":\"null\"}]}"

// The fields are in the order of the lines of `task show`.
const struct nl_field nl_task_fields[] = {
    {"id", NL_FIELD_TEXT, AT(id), .label = "task"},
    {"agent", .value = agent_id_json, .schema = NL_SCHEMA_TEXT, .label = "agent"},
    {"state", .value = state_json, .schema = STATE, .label = "state"},
    {"reason", NL_FIELD_TEXT, AT(reason), .label = "reason"},
    {"wait", .value = wait_json, .schema = NL_SCHEMA_WAIT, .label = "waiting", .print = print_wait},
    {"still_running", NL_FIELD_BOOL, AT(still_running), .label = "note",
     .if_true = "the command is still running; 'task cancel' stops it"},
    {"docker_note", .value = docker_note_json, .schema = NL_SCHEMA_TEXT, .label = "docker"},
    {"cancel_requested", NL_FIELD_BOOL, AT(cancel_requested), .label = "cancel",
     .if_true = "requested"},
    {"exit_code", .value = exit_code_json, .schema = NL_SCHEMA_INTEGER_OR_NULL, .label = "exit",
     .print = print_exit},
    {"signal", .value = signal_number_json, .schema = NL_SCHEMA_INTEGER_OR_NULL},
    {"attempt", NL_FIELD_U32, AT(attempt), .label = "attempt", .print = print_attempts},
    {"attempts", .value = attempts_json, .schema = NL_SCHEMA_COUNT},
    {"earlier_attempts", .value = earlier_attempts_json, .schema = ATTEMPTS},
    {"created_ms", NL_FIELD_TIME, AT(created_ms), .label = "created"},
    {"dispatched_ms", NL_FIELD_U64, .at = AT(dispatched_ms)},
    {"started_ms", NL_FIELD_TIME, .value = start_time_json, .label = "started"},
    {"finished_ms", NL_FIELD_TIME, AT(finished_ms), .label = "finished"},
    {"not_before_ms", NL_FIELD_U64, AT(not_before_ms), .label = "not before",
     .print = print_not_before},
    {"start_deadline_ms", NL_FIELD_DEADLINE, AT(start_deadline_ms), .label = "start by"},
    {"finish_deadline_ms", NL_FIELD_DEADLINE, AT(finish_deadline_ms), .label = "finish by"},
    {NULL, .label = "took", .print = print_duration},
    {"pid", .value = pid_json, .schema = NL_SCHEMA_INTEGER_OR_NULL, .label = "pid"},
    {"processes_left", NL_FIELD_U32, IN_RESULT(processes_left), .label = "left",
     .print = print_processes_left},
    {"output_lost", .value = output_lost_json, .schema = NL_SCHEMA_BOOL, .label = "lost",
     .print = print_lost_output},
    {"output_lost_bytes", .value = output_lost_bytes_json, .schema = NL_SCHEMA_COUNT},
    {"secret_in_output", NL_FIELD_BOOL, IN_RESULT(secret_in_output), .label = "withheld",
     .if_true = "yes: the output may contain a secret, so only the owner and administrators can "
                "read it"},
    {"stdout_bytes", NL_FIELD_U64, IN_RESULT(stdout_bytes)},
    {"stdout_sha256", .value = stdout_sha256_json, .schema = SHA256, .label = "stdout",
     .print = print_stdout},
    {"stderr_bytes", NL_FIELD_U64, IN_RESULT(stderr_bytes)},
    {"stderr_sha256", .value = stderr_sha256_json, .schema = SHA256, .label = "stderr",
     .print = print_stderr},
    {"late_results", NL_FIELD_U32, AT(late_results), .label = "late", .print = print_late_results},
    {"late_result", .value = late_result_json, .schema = LATE},
    {"cmd", NL_FIELD_TEXT, IN_SPEC(cmd)},
    {NULL, .label = "command", .print = print_command},
    {"held", .value = held_json, .schema = NL_SCHEMA_BOOL},
    {"spec_trimmed", .value = spec_trimmed_json, .schema = NL_SCHEMA_BOOL},
    {"argv", .part = get_spec, .value = argv_json, .schema = TEXTS},
    {"working_dir", NL_FIELD_TEXT, IN_SPEC(working_dir)},
    {"as_user", NL_FIELD_TEXT, IN_SPEC(as_user), .label = "as user"},
    {"shell", NL_FIELD_TEXT, IN_SPEC(shell), .label = "shell"},
    {"login", NL_FIELD_BOOL, IN_SPEC(login), .label = "login", .if_true = "yes"},
    {"bounds", .part = get_spec, .value = resource_limits_json, .schema = BOUNDS, .label = "bounds",
     .print = print_resource_limits},
    {"terminal", .part = get_spec, .value = terminal_json, .schema = NL_SCHEMA_BOOL},
    {"private", NL_FIELD_BOOL, IN_SPEC(private_output), .label = "private",
     .if_true = "yes: only the submitter can read the output"},
    {"allow_paused", NL_FIELD_BOOL, IN_SPEC(allow_paused), .label = "override",
     .if_true = "starts even if the agent is paused"},
    {"timeout_ms", NL_FIELD_U64, IN_SPEC(timeout_ms)},
    {"labels", .part = get_spec, .value = labels_json, .schema = NL_SCHEMA_LABELS, .label = "label",
     .print = print_labels},
    {"secrets", .part = get_spec, .value = secrets_json, .schema = TEXTS, .label = "secret",
     .print = print_secrets},
    {"submitted_by", NL_FIELD_TEXT, IN_SPEC(submitted_by), .label = "by", .print = print_submitter},
    {"submitted_as", NL_FIELD_TEXT, IN_SPEC(submitted_as)},
    {"job", NL_FIELD_TEXT, IN_SPEC(job), .label = "job"},
    {"run", NL_FIELD_TEXT, IN_SPEC(run), .label = "run"},
    {0},
};
