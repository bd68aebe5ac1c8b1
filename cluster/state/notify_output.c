// Adds the end of the tasks' output to a notification (Notify.output).
//
// The text is stored in the notification, so a change to what these functions produce needs a new
// feature version.

#include <stdio.h>

#include "cluster/state/notify_internal.h"
#include "common/base/lz4.h"
#include "common/base/text.h"
#include "common/proto/messages.h"

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__TaskSpec Spec;

enum { STREAM_BYTES_MAX = 1 << 20, ESC = 0x1b, BEL = 0x07, SEQUENCE_MAX = 256 };
static const char CUT[] = "[...]\n";
static const char OMITTED[] = "[output omitted: too many undelivered messages]";
static const char WITHHELD[] = "[output omitted: it may contain a secret]";

// ---- whose output may be sent ------------------------------------------------

static bool same_owner(const Spec *a, const Spec *b) {
    return strcmp(a->submitted_by, b->submitted_by) == 0 && a->submitter_id == b->submitter_id;
}

bool nl_run_notifies_output(const struct nl_state *state, const struct nl_run *run) {
    const Nodelink__V1__Notify *now = nl_run_notify(state, run), *at_start = run->plan->notify;
    const Nodelink__V1__ScheduleRecord *record = nl_run_schedule(state, run);
    const Spec *spec = run->plan->spec;
    const Nodelink__V1__JobSet *job = nl_state_job(state, spec->job);
    if (!nl_state_has(state, NL_FEATURE_NOTIFY_OUTPUT) || now == NULL || !now->output ||
        at_start == NULL || !at_start->output || spec->private_output ||
        nl_owner_was_removed(state, spec) || (job != NULL && job->spec->private_output)) {
        return false;
    }
    // A user who takes over a schedule must not receive the output of the previous owner's run.
    return record == NULL || same_owner(record->schedule->plan->spec, spec);
}

static bool is_withheld(const struct nl_state *state, const struct nl_task *task) {
    return nl_state_has(state, NL_FEATURE_SECRET_OUTPUT) && task->result != NULL &&
           task->result->secret_in_output;
}

// Another user's task can have the id of one of the run's tasks. The output of a builtin is a file
// or a connection, which needs a permission of its own.
static bool may_send(const struct nl_state *state, const struct nl_run *run,
                     const struct nl_task *task) {
    if (task == NULL || (task->tail == NULL && !is_withheld(state, task))) {
        return false;
    }
    const Spec *spec = task->spec;
    return (strcmp(spec->run, run->id) == 0 || run->plan->task_key[0] != '\0') &&
           same_owner(spec, run->plan->spec) && !spec->private_output && spec->builtin[0] == '\0';
}

// ---- from bytes to text ------------------------------------------------------

struct stream {
    char *text;  // owned; or NULL
    size_t len;
    bool cut;  // the text does not start at the beginning of the output
};

static bool is_continuation(char c) {
    return ((uint8_t)c & 0xc0) == 0x80;
}

// Returns the length of the terminal control sequence (CSI or OSC) at `s`, or 0.
static size_t control_sequence_length(const char *s, size_t len) {
    if (len < 3 || s[0] != ESC || (s[1] != '[' && s[1] != ']')) {
        return 0;
    }
    for (size_t i = 2; i < len && i < SEQUENCE_MAX && s[i] != '\n'; i++) {
        uint8_t c = (uint8_t)s[i];
        bool ends = s[1] == '[' ? c >= '@' && c <= '~' : c == BEL || (c == '\\' && s[i - 1] == ESC);
        if (ends) {
            return i + 1;
        }
    }
    return 0;
}

// Returns the length of the UTF-8 character at `s`, or 0 if there is none.
static size_t character_length(const char *s, size_t len) {
    for (size_t n = 1; n <= 4 && n <= len; n++) {
        if (nl_text_utf8_ok(s, n)) {
            return n;
        }
    }
    return 0;
}

// Matches control characters, and those that break a line or change the direction of the text.
static bool is_control(const char *s, size_t n) {
    const uint8_t *c = (const uint8_t *)s;
    if (n == 1) {
        return (c[0] < ' ' && c[0] != '\n' && c[0] != '\t') || c[0] == 0x7f;
    }
    if (n == 2) {
        return c[0] == 0xc2 && c[1] < 0xa0;
    }
    return c[0] == 0xe2 && ((c[1] == 0x80 && c[2] >= 0xa8 && c[2] <= 0xae) ||
                            (c[1] == 0x81 && c[2] >= 0xa6 && c[2] <= 0xa9));
}

// Converts the bytes to plain text in place. The text never grows.
static void make_plain(struct stream *s) {
    size_t from = 0, to = 0;
    while (s->cut && from < 3 && from < s->len && is_continuation(s->text[from])) {
        from++;
    }
    while (from < s->len) {
        const char *at = s->text + from;
        size_t left = s->len - from, skipped = control_sequence_length(at, left);
        size_t n = character_length(at, left);
        if (skipped > 0) {
            n = skipped;
        } else if (at[0] == '\r') {
            n = left > 1 && at[1] == '\n' ? 2 : 1;
            s->text[to++] = '\n';
        } else if (n == 0 || is_control(at, n)) {
            s->text[to++] = '?';
        } else {
            memmove(s->text + to, at, n);
            to += n;
        }
        from += n > 0 ? n : 1;
    }
    while (to > 0 && s->text[to - 1] == '\n') {
        to--;
    }
    s->len = to;
}

// Reads the end of one stream of a tail. A stream that cannot be decompressed counts as empty.
static int read_stream(const ProtobufCBinaryData *data, uint32_t size, uint64_t offset,
                       struct stream *ret) {
    enum { READ_MAX = 4 * NL_NOTIFY_OUTPUT_HOST_MAX };  // leaves room for control sequences
    size_t len = size != 0 ? size : data->len;
    if (data->len == 0 || len > STREAM_BYTES_MAX) {
        return NL_OK;
    }
    ret->text = malloc(len);
    if (ret->text == NULL) {
        return NL_ENOMEM;
    }
    if (size == 0) {
        memcpy(ret->text, data->data, len);
    } else if (nl_lz4_unpack(data->data, data->len, (uint8_t *)ret->text, len) != NL_OK) {
        return NL_OK;
    }
    ret->len = len < READ_MAX ? len : READ_MAX;
    ret->cut = offset > 0 || ret->len < len;
    memmove(ret->text, ret->text + len - ret->len, ret->len);
    make_plain(ret);
    return NL_OK;
}

static size_t full_length(const struct stream *s) {
    return s->len == 0 ? 0 : s->len + (s->cut ? strlen(CUT) : 0);
}

// Writes the end of the stream, in at most `max` bytes. Returns the length.
static size_t write_end(const struct stream *s, size_t max, char *out) {
    if (s->len == 0) {
        return 0;
    }
    size_t mark = s->cut || s->len > max ? strlen(CUT) : 0;
    size_t start = s->len + mark > max ? s->len + mark - max : 0;
    while (start < s->len && is_continuation(s->text[start])) {
        start++;
    }
    if (mark > 0) {
        memcpy(out, CUT, sizeof CUT);
    }
    memcpy(out + mark, s->text + start, s->len - start);
    return mark + s->len - start;
}

// Writes the end of stdout and then of stderr, in at most `max` bytes and a NUL. Each stream gets
// half of the room, and also what the other does not need.
static int write_output(const Nodelink__V1__OutputTail *tail, size_t max, char *text) {
    struct stream out = {0}, err = {0};
    int rv = read_stream(&tail->stdout, tail->stdout_size, tail->stdout_offset, &out);
    rv =
        rv == NL_OK ? read_stream(&tail->stderr, tail->stderr_size, tail->stderr_offset, &err) : rv;
    size_t separator = out.len > 0 && err.len > 0, room = max - separator;
    size_t for_err = full_length(&err) < room / 2 ? full_length(&err) : room / 2;
    size_t len = write_end(&out, room - for_err, text);
    text[len] = '\n';
    len += separator;
    len += write_end(&err, max - len, text + len);
    text[len] = '\0';
    free(out.text);
    free(err.text);
    return rv;
}

// ---- notifications -----------------------------------------------------------

int nl_notify_set_outputs(const struct nl_state *state, const struct nl_run *run,
                          const struct nl_task *const *tasks, Notification *event,
                          struct nl_notify_outputs *storage) {
    size_t n = 0, used = 0;
    for (size_t i = 0; i < event->n_agents; i++) {
        n += may_send(state, run, tasks[i]);
    }
    if (n == 0) {
        return NL_OK;
    }
    size_t max = NL_NOTIFY_OUTPUT_MAX / n;
    max = max < NL_NOTIFY_OUTPUT_HOST_MAX ? max : NL_NOTIFY_OUTPUT_HOST_MAX;
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < event->n_agents; i++) {
        char *text = storage->list[i] = storage->text + used;
        text[0] = '\0';
        bool sends = may_send(state, run, tasks[i]);
        if (sends && is_withheld(state, tasks[i])) {
            snprintf(text, max + 1, "%s", WITHHELD);
        } else if (sends) {
            rv = write_output(tasks[i]->tail, max, text);
        }
        used += strlen(text) + 1;
    }
    event->outputs = storage->list;
    event->n_outputs = used > event->n_agents ? event->n_agents : 0;
    return rv;
}

size_t nl_notification_output_bytes(const Notification *n) {
    size_t bytes = 0;
    for (size_t i = 0; i < n->n_outputs; i++) {
        bytes += strlen(n->outputs[i]);
    }
    return bytes;
}

static size_t output_bytes_on_list(const struct nl_state *state, const char *target,
                                   enum nl_notify_list list) {
    const Notification *n = NULL;
    size_t bytes = 0;
    while ((n = nl_state_notify_next(state, target, list, n)) != NULL) {
        bytes += nl_notification_output_bytes(n);
    }
    return bytes;
}

void nl_notify_limit_outputs(const struct nl_state *state, const char *target, Notification *n,
                             char *storage[NL_NOTIFY_NAMES_MAX]) {
    if (n->n_outputs == 0) {
        return;
    }
    size_t stored = output_bytes_on_list(state, target, NL_NOTIFY_QUEUE) +
                    output_bytes_on_list(state, target, NL_NOTIFY_FAILED);
    if (stored + nl_notification_output_bytes(n) <= NL_NOTIFY_OUTPUT_TARGET_MAX) {
        return;
    }
    bool noted = false;
    for (size_t i = 0; i < n->n_outputs; i++) {
        bool first = !noted && n->outputs[i][0] != '\0';
        storage[i] = nl_message_text(first ? OMITTED : NULL);
        noted = noted || first;
    }
    n->outputs = storage;
}
