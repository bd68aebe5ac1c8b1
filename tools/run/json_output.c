#include "tools/run/json_output.h"

#include <stdio.h>

#include "common/base/text.h"

enum { TEXT_BYTES_MAX = 1 << 20, RENDER_BYTES_MAX = 32 << 20 };

size_t nl_run_json_output_max(const struct nl_run_plan *plan, enum nl_stream stream) {
    bool whole = stream == NL_STDOUT && (plan->render != NULL || plan->objects != NULL);
    return whole ? RENDER_BYTES_MAX : TEXT_BYTES_MAX;
}

bool nl_run_json_output_fits(const struct nl_run_plan *plan, const uint64_t bytes[NL_N_STREAMS]) {
    return bytes[NL_STDOUT] <= nl_run_json_output_max(plan, NL_STDOUT) &&
           bytes[NL_STDERR] <= nl_run_json_output_max(plan, NL_STDERR);
}

// The result's byte counts are trusted only if the result has a digest of the output. Without a
// digest the counts may be incomplete, for example after a third-party agent switched nodes.
bool nl_run_json_output_all(const Nodelink__V1__Task *task, const uint64_t bytes[NL_N_STREAMS]) {
    const Nodelink__V1__TaskResult *result = task != NULL && task->has_result ? task->result : NULL;
    bool counted =
        result != NULL && (result->kind == NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED ||
                           result->stdout_sha256.len > 0);
    return counted && result->stdout_bytes == bytes[NL_STDOUT] &&
           result->stderr_bytes == bytes[NL_STDERR];
}

// Returns whether the fields contain all received bytes of the stream.
static bool set_stream_fields(json_t *object, const struct nl_run_json_output *said,
                              enum nl_stream stream, const char *name) {
    char key[32];
    const struct nl_buf *b = said->text[stream];
    size_t len = b->len < TEXT_BYTES_MAX ? b->len : TEXT_BYTES_MAX;
    // A character that the size limit or a gap has cut would turn the whole text into Base64.
    const char *text = len > 0 ? (const char *)b->data : "";
    size_t start = 0, end = len;
    if (said->bytes[stream] > len || !said->complete) {
        end = nl_text_whole_len(text, len);
    }
    if (!said->complete && nl_text_piece_len(text, end) < end) {
        start = nl_text_piece_len(text, end);
    }
    if (!nl_text_utf8_ok(text + start, end - start)) {
        start = 0;
        end = len;
    }
    nl_json_set_bytes(object, name, text + start, end - start);
    snprintf(key, sizeof key, "%s_truncated", name);
    json_object_set_new(object, key, json_boolean(said->bytes[stream] > len));
    return said->bytes[stream] <= len;
}

void nl_run_json_output_render(json_t *object, const struct nl_run_plan *plan,
                               const struct nl_run_json_output *said, int exit_code) {
    bool all_stdout = set_stream_fields(object, said, NL_STDOUT, "stdout");
    bool all_stderr = set_stream_fields(object, said, NL_STDERR, "stderr");
    if (plan->objects != NULL) {
        const struct nl_buf *b = said->text[NL_STDOUT];
        bool whole = said->complete && said->bytes[NL_STDOUT] == b->len && exit_code == NL_EXIT_OK;
        json_t *objects = whole ? plan->objects((const char *)b->data, b->len) : NULL;
        json_object_set_new(object, "objects", objects != NULL ? objects : json_null());
        all_stdout = all_stdout || objects != NULL;
    }
    json_object_set_new(object, "output_complete",
                        json_boolean(said->complete && all_stdout && all_stderr));
}
