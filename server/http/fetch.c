// GET /v1/agents/{id}/files: downloads one file from an agent's host, or a stream of files and
// directories.
//
// A file's length is not known before its end. Up to HELD_MAX bytes are buffered, so a short
// response has the length and digest in its headers. A longer one is chunked, with the digest in a
// trailer. If the file turns out to be incomplete, the connection is aborted.
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/tree/path.h"
#include "common/tree/plain.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/copy_task.h"

enum { HELD_MAX = 64 * 1024, PIECE = 64 * 1024, ARGV_MAX = 67 };

struct fetch {
    struct nl_http_request *request;  // a reference
    struct nl_copy_task *task;        // NULL: ended
    struct nl_plain *plain;           // NULL: the client wants the raw stream
    struct nl_buf held;               // buffered until the headers are sent
    char *argv[ARGV_MAX];             // the task's arguments; the request owns the strings
    size_t n_argv;
    bool begun;  // the response has started, so on_client_gone frees this struct
};

static void release_task(struct fetch *f, bool cancel) {
    nl_copy_task_leave(f->task, cancel);
    f->task = NULL;
}

static void fetch_free(struct fetch *f) {
    release_task(f, true);
    nl_plain_free(f->plain);
    nl_buf_close(&f->held);
    nl_http_request_unref(f->request);
    free(f);
}

static void on_client_gone(struct nl_http_request *request, void *user) {
    (void)request;
    fetch_free(user);
}

// ---- the answer ------------------------------------------------------------

static void on_writable(struct nl_http_request *request, void *user) {
    struct fetch *f = user;
    (void)request;
    if (f->task != NULL) {
        nl_copy_task_writable(f->task);
    }
}

static void start_response(struct fetch *f) {
    static const struct nl_http_stream_events events = {on_writable, on_client_gone};
    f->begun = true;
    nl_http_set_header(f->request, "Nodelink-Task", nl_copy_task_id(f->task));
    if (f->plain != NULL) {
        nl_http_set_header(f->request, "Trailer", "Nodelink-Sha256");
    }
    nl_http_stream_begin(f->request, "application/octet-stream", 0, &events, f);
    nl_http_stream_write(f->request, f->held.data, f->held.len);
    nl_buf_close(&f->held);
}

static bool buffer_or_send(void *user, const void *data, size_t len) {
    struct fetch *f = user;
    if (!f->begun && f->held.len + len <= HELD_MAX && nl_buf_append(&f->held, data, len) == NL_OK) {
        return true;
    }
    if (!f->begun) {
        start_response(f);
    }
    int rv = nl_http_stream_write(f->request, data, len);
    if (rv == NL_ENOMEM) {
        nl_http_stream_abort(f->request);
    }
    return rv == NL_OK;
}

// All data has arrived. If the response has not started, the buffer is the whole body.
static void finish_response(struct fetch *f) {
    char hex[2 * NL_SHA256_LEN + 1] = "";
    if (f->plain != NULL) {
        nl_hex_encode(nl_plain_sha256(f->plain), NL_SHA256_LEN, hex);
    }
    if (f->begun) {
        if (f->plain != NULL) {
            nl_http_stream_trailer(f->request, "Nodelink-Sha256", hex);
        }
        nl_http_stream_end(f->request);
        release_task(f, false);
        return;
    }
    nl_http_set_header(f->request, "Nodelink-Task", nl_copy_task_id(f->task));
    if (f->plain != NULL) {
        nl_http_set_header(f->request, "Nodelink-Sha256", hex);
    }
    nl_http_reply(f->request, 200, "application/octet-stream", f->held.data, f->held.len);
    release_task(f, false);
    fetch_free(f);
}

// ---- errors ----------------------------------------------------------------

// Once the headers are sent, an error can be reported only by aborting the connection.
static bool abort_if_response_started(struct fetch *f) {
    if (f->begun) {
        nl_http_stream_break(f->request);
        release_task(f, true);
    }
    return f->begun;
}

static void fail_download(struct fetch *f, enum nl_plain_found found,
                          const struct nl_plain *plain) {
    const char *text = nl_plain_text(plain);
    if (abort_if_response_started(f)) {
        return;
    }
    if (found == NL_PLAIN_FOLDER) {
        nl_http_fail(f->request, 409, "FAILED_PRECONDITION",
                     "request the files as a stream with format=tree (see common/tree/README.md)",
                     "%s, but this format returns a single file", text);
    } else if (found == NL_PLAIN_DAMAGED) {
        nl_http_fail(f->request, 502, "DATA_LOSS", "try again", "what the agent sent: %s", text);
    } else {
        nl_copy_task_refuse(f->task, f->request, nl_plain_cause(plain), text);
        release_task(f, false);  // the task has no more output, so it needs no cancel
    }
    fetch_free(f);
}

// ---- the task --------------------------------------------------------------

static int forward_raw_stream(struct fetch *f, const uint8_t *data, size_t len, size_t *ret_taken) {
    for (size_t n; *ret_taken < len; *ret_taken += n) {
        n = len - *ret_taken < PIECE ? len - *ret_taken : PIECE;
        if (!buffer_or_send(f, data + *ret_taken, n)) {
            return NL_EFULL;
        }
    }
    return NL_OK;
}

static int on_output(void *user, const uint8_t *data, size_t len, size_t *ret_taken) {
    struct fetch *f = user;
    if (f->plain == NULL) {
        return forward_raw_stream(f, data, len, ret_taken);
    }
    enum nl_plain_found found = nl_plain_take(f->plain, data, len, ret_taken);
    if (found == NL_PLAIN_WHOLE) {
        finish_response(f);
    } else if (found != NL_PLAIN_MORE && found != NL_PLAIN_FULL) {
        fail_download(f, found, f->plain);
    }
    return found == NL_PLAIN_FULL ? NL_EFULL : NL_OK;
}

static bool discard_data(void *user, const void *data, size_t len) {
    (void)user;
    (void)data;
    (void)len;
    return true;
}

// Explains an empty stream that ended before the response started. Returns a parser that holds the
// reason, or NULL if the stream is not empty.
static struct nl_plain *explain_empty_stream(const struct fetch *f) {
    size_t taken = 0;
    struct nl_plain *p = nl_plain_new(discard_data, NULL);
    if (p != NULL && nl_plain_take(p, f->held.data, f->held.len, &taken) != NL_PLAIN_LEFT_OUT) {
        nl_plain_free(p);
        return NULL;
    }
    return p;
}

static void on_end(void *user, const struct nl_rpc_status *status) {
    struct fetch *f = user;
    const struct nl_task *task = nl_copy_task_record(f->task);
    bool ended = status->code == NL_RPC_OK && task != NULL;
    bool complete = ended && task->state == NL_TASK_COMPLETED;
    struct nl_plain *nothing =
        ended && f->plain == NULL && !f->begun ? explain_empty_stream(f) : NULL;
    if (nothing != NULL) {
        fail_download(f, NL_PLAIN_LEFT_OUT, nothing);
        nl_plain_free(nothing);
    } else if (complete && f->plain == NULL) {
        finish_response(f);
    } else if (!abort_if_response_started(f)) {
        if (nl_copy_task_succeeded(f->task, f->request, status, NL_TREE_CAUSE_OTHER)) {
            nl_copy_task_refuse(f->task, f->request, NL_TREE_CAUSE_OTHER,
                                "the file was not received completely");
        }
        fetch_free(f);
    }
}

static void on_ready(void *user) {
    struct fetch *f = user;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    char *cmd = nl_copy_task_command("send", f->argv, f->n_argv);
    spec.argv = f->argv;
    spec.n_argv = f->n_argv;
    spec.builtin = nl_message_text("send");
    spec.cmd = nl_message_text(cmd);
    nl_copy_task_submit(f->task, &spec, true);
    free(cmd);
}

// ---- the request -----------------------------------------------------------

static bool any_path_matches(const struct nl_http_request *request,
                             bool (*test)(const char *path)) {
    const char *value;
    for (size_t at = 0; (value = nl_http_query_next(request, "path", &at)) != NULL;) {
        if (test(value)) {
            return true;
        }
    }
    return false;
}

// Builds the task's argv from the `path` parameters. Returns false after refusing the request.
// format=file names exactly one file, so its path is never a pattern.
static bool parse_paths(struct fetch *f, struct nl_http_request *request) {
    const char *value;
    size_t n = 0, n_paths = 0;
    if (any_path_matches(request, nl_tree_path_needs_expansion)) {
        f->argv[n++] = (char *)(uintptr_t)NL_TREE_FLAG_EXPAND;
    }
    if (f->plain == NULL && any_path_matches(request, nl_tree_path_is_pattern)) {
        f->argv[n++] = (char *)(uintptr_t)NL_TREE_FLAG_GLOB;
    }
    f->argv[n++] = (char *)(uintptr_t) "--";
    for (size_t at = 0; (value = nl_http_query_next(request, "path", &at)) != NULL;) {
        if (!nl_http_check_path(request, value)) {
            return false;
        }
        f->argv[n++] = (char *)(uintptr_t)value;
        n_paths++;
    }
    if (n_paths == 0 || (n_paths > 1 && f->plain != NULL)) {
        nl_http_refuse(
            request, n_paths == 0 ? "path is missing" : "path: several files require format=tree");
        return false;
    }
    f->n_argv = n;
    return true;
}

bool nl_http_check_path(struct nl_http_request *request, const char *path) {
    bool ok = path[0] == '/' || nl_tree_path_home_len(path) > 0;
    if (!ok) {
        nl_http_refuse(request, "path: '%.200s' is not absolute; start it with / or ~", path);
    }
    return ok;
}

bool nl_http_take_format(struct nl_http_request *request, bool *ret_tree) {
    const char *format = nl_http_request_query(request, "format");
    *ret_tree = format != NULL && strcmp(format, "tree") == 0;
    if (format != NULL && !*ret_tree && strcmp(format, "file") != 0) {
        nl_http_refuse(request, "format: '%.64s' is neither file nor tree", format);
        return false;
    }
    return true;
}

static struct fetch *fetch_new(struct nl_http_request *request, bool tree) {
    struct fetch *f = calloc(1, sizeof *f);
    if (f == NULL) {
        return NULL;
    }
    nl_buf_init(&f->held, 0);
    f->plain = tree ? NULL : nl_plain_new(buffer_or_send, f);
    if (!tree && f->plain == NULL) {
        free(f);
        return NULL;
    }
    nl_http_request_ref(request);
    f->request = request;
    return f;
}

void nl_http_files_get(struct nl_http_request *request, void *user) {
    static const struct nl_query params[] = {NL_QUERY_MANY("path"), NL_QUERY_OTHER("format"), {0}};
    static const struct nl_copy_task_events events = {on_ready, on_output, on_end};
    bool tree = false;
    if (!nl_http_query(request, params) || !nl_http_take_format(request, &tree)) {
        return;
    }
    struct fetch *f = fetch_new(request, tree);
    if (f == NULL) {
        nl_http_no_memory(request);
        return;
    }
    if (!parse_paths(f, request)) {
        fetch_free(f);
        return;
    }
    nl_http_on_gone(request, on_client_gone, f);
    if (nl_copy_task_new(user, request, nl_http_request_param(request, 0), NULL, &events, f,
                         &f->task) != NL_OK) {
        nl_http_no_memory(request);
        fetch_free(f);
    }
}
