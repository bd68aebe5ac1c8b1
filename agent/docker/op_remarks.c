// Collects the engine's warnings and errors, and adds them to the result of the operation.
#include <stdio.h>
#include <string.h>

#include "agent/docker/op_internal.h"
#include "common/base/text.h"

static const char PREFIX[] = "WARNING: ";
static const char OMITTED[] = "WARNING: further warnings of the Docker engine were omitted\n";

// ---- warnings --------------------------------------------------------------

void dk_warn(void *user, const char *text) {
    struct dk_op *op = user;
    char line[sizeof PREFIX + DK_WARNING_SIZE];
    if (strncmp(text, PREFIX, strlen(PREFIX)) == 0) {
        text += strlen(PREFIX);
    }
    snprintf(line, sizeof line, "%s%.*s\n", PREFIX, DK_WARNING_SIZE - 1, text);
    if (text[0] == '\0' || strstr(op->warnings, line) != NULL ||
        strstr(op->warnings, OMITTED) != NULL) {
        return;
    }
    size_t len = strlen(op->warnings);
    bool fits = len + strlen(line) + sizeof OMITTED <= sizeof op->warnings;
    snprintf(op->warnings + len, sizeof op->warnings - len, "%s", fits ? line : OMITTED);
}

// The key names the attempt, because an image made with `docker commit` passes its labels on.
static void make_label_key(const struct dk_op *op, char out[DK_NAME_SIZE]) {
    snprintf(out, DK_NAME_SIZE, "nodelink.warnings.%s.%u", op->job->task_id, op->job->attempt);
}

char *dk_store_warnings(struct dk_op *op, char *body) {
    char key[DK_NAME_SIZE];
    memcpy(op->preface, op->warnings, sizeof op->preface);
    if (op->preface[0] == '\0') {
        return body;
    }
    make_label_key(op, key);
    return dk_json_add_label(body, key, op->preface);
}

void dk_load_warnings(struct dk_op *op, const struct dk_event *inspected) {
    char key[DK_NAME_SIZE];
    if (!op->gap) {
        return;  // this process created the container, and has followed it since
    }
    make_label_key(op, key);
    dk_json_label(inspected->data, inspected->len, key, op->preface, sizeof op->preface);
    if (op->warnings[0] == '\0') {
        memcpy(op->warnings, op->preface, sizeof op->warnings);
    }
}

// ---- the result ------------------------------------------------------------

// Appends to the reason. A text that does not fit is cut between characters and ends with "...".
static void append(struct dk_op *op, const char *text, size_t len) {
    static const char CUT[] = "...";
    size_t used = strlen(op->reason);
    if (op->reason_cut) {
        return;
    }
    snprintf(op->reason + used, sizeof op->reason - used, "%.*s", (int)len, text);
    if (used + len < sizeof op->reason) {
        return;
    }
    size_t end = nl_text_whole_len(op->reason, sizeof op->reason - sizeof CUT);
    memcpy(op->reason + end, CUT, sizeof CUT);
    op->reason_cut = true;
}

static void begin_part(struct dk_op *op, const char *text) {
    if (op->reason[0] != '\0') {
        append(op, "; ", 2);
    }
    append(op, text, strlen(text));
}

void dk_add_remarks(struct dk_op *op) {
    Nodelink__V1__DockerReport *report = &op->report;
    bool exited = report->kind == KIND(EXITED), has_error = op->stream_error[0] != '\0';
    bool is_command = op->flow == &DK_FLOW_RUN || op->flow == &DK_FLOW_EXEC;
    // The reason replaces the exit code in messages, so it must contain the code.
    if (exited && is_command && op->reason[0] == '\0' &&
        (has_error || (op->warnings[0] != '\0' && report->exit_code != 0))) {
        snprintf(op->reason, sizeof op->reason, "the command exited with code %d",
                 report->exit_code);
    }
    if (has_error) {
        begin_part(op, "output may be missing, because the Docker engine reported: ");
        append(op, op->stream_error, strlen(op->stream_error));
    }
    if (has_error && exited && report->exit_code == 0) {
        report->exit_code = 1;
    }
    for (const char *line = op->warnings; *line != '\0';) {
        size_t len = strcspn(line, "\n");
        begin_part(op, "");
        append(op, line, len);
        line += len + (line[len] != '\0');
    }
}

const char *dk_engine_message(struct dk_op *op, const struct dk_event *e) {
    char text[DK_TEXT_SIZE] = "";
    if (e->status >= 400) {
        dk_json_error(e->data, e->len, text, sizeof text);
    }
    snprintf(op->message, sizeof op->message, "(%d)%s%s", e->status, text[0] != '\0' ? ": " : "",
             text);
    return op->message;
}
