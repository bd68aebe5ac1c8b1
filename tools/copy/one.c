// Copies files to one agent (a put) or from one agent (a get), with a task that reads or writes a
// stream of files. The receiver reports the data that it already has, from an interrupted copy or
// in identical files, and the sender skips that data.
#include <inttypes.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/outfile.h"
#include "common/base/text.h"
#include "common/tree/path.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"
#include "tools/copy/copy.h"
#include "tools/copy/key.h"
#include "tools/copy/messages.h"
#include "tools/copy/task.h"
#include "tools/core/format.h"
#include "tools/core/interrupt.h"
#include "tools/core/progress.h"
#include "tools/run/run.h"
#include "tools/terminal/console.h"

enum {
    LOST_MS = 60 * 1000,  // extra time for which a get's task waits for a lost client
    COUNT_MS = 300,       // time limit for calculating the total size
    // Below this size, resending the files is faster than asking the agent which ones it has.
    ASKED_MIN = 256 << 10,
    SAID_MAX = 2 * NL_TREE_ANSWER_MAX,
    CHANGES_BYTES_MAX = 32 * 1024,  // limit on the paths that a dry run lists
    SUMS_MAX = 100,                 // files whose digests are listed
    EXIT_STALE = 3,  // the agent's exit code if the data of an interrupted copy has changed
};

// The state shared between the event loop and the reader thread, which produces the task's standard
// input.
struct reader {
    uv_mutex_t mutex;  // protects `messages` and `over`
    uv_cond_t changed;
    struct nl_buf messages;  // lines queued for the reader thread
    bool over;               // the copy has ended
    struct nl_buf taken;     // only the reader thread uses `taken` and `begun`
    bool begun;
    atomic_uint_fast64_t bytes, sent;
    atomic_bool hashing, comparing, ended;
};

struct transfer {
    struct nl_cli *cli;
    const struct nl_copy *copy;
    const char *agent;
    const char *task_id;            // for a get: the task that a run started, or NULL
    struct nl_tree_source *source;  // for a put: reads the local files
    struct nl_tree_sink *sink;      // for a get: writes the local files
    struct nl_outfile stream;       // for a get into a device or FIFO; otherwise fd is -1
    struct nl_copy_messages messages;
    struct nl_run_transfer run;
    struct reader reader;
    struct nl_copy_progress progress;
    char title[160];
    char key[NL_TREE_KEY_LEN + 1];  // "": an earlier copy cannot be resumed
    int hold;                       // lock on the key, or -1
    json_t *sums;                   // for a get: digests of the first files
    // for a dry run: the first paths that would change; otherwise NULL
    json_t *changes;
    size_t changes_bytes;
    bool has_request;    // for a get: the agent is asked to compare files or send only digests
    struct nl_buf said;  // for a put: the incomplete last line of the task's output
    bool greeted;
    bool complained;  // the agent has written to standard error
    json_t *result;
    uint64_t size;      // for a put: the total size, if known
    uint64_t received;  // for a get: bytes received, including metadata
    bool hashing;       // the sink is hashing existing files
    bool broken;        // the sink has failed, and that was reported
};

// ---- messages for the thread that reads ------------------------------------

// Queues a message for the reader thread. If `text` is NULL or does not fit, the task's input ends,
// so that the copy fails instead of hanging.
static void post_to_reader(struct transfer *t, const char *text, const char *end) {
    struct reader *r = &t->reader;
    uv_mutex_lock(&r->mutex);
    r->over = r->over || text == NULL || nl_buf_printf(&r->messages, "%s%s", text, end) != NL_OK;
    uv_cond_signal(&r->changed);
    uv_mutex_unlock(&r->mutex);
}

// Waits for queued messages and moves them to `taken`. Returns false if the copy has ended.
static bool wait_for_messages(struct reader *r) {
    uv_mutex_lock(&r->mutex);
    while (r->messages.len == 0 && !r->over) {
        uv_cond_wait(&r->changed, &r->mutex);
    }
    nl_buf_close(&r->taken);
    r->taken = r->messages;
    nl_buf_init(&r->messages, SAID_MAX);
    uv_mutex_unlock(&r->mutex);
    return r->taken.len > 0;
}

// ---- a put: the source -----------------------------------------------------

// Waits for the agent's next line, which is valid until the next call. Returns NULL if the copy has
// ended.
static const char *await_line(void *user) {
    struct reader *r = &((struct transfer *)user)->reader;
    if (!wait_for_messages(r)) {
        return NULL;
    }
    r->taken.data[r->taken.len - 1] = '\0';
    return (const char *)r->taken.data;
}

// Reads the agent's first line in a resumable copy. It tells where to resume and whether the agent
// can compare files.
static bool read_agent_greeting(struct transfer *t) {
    struct nl_tree_place place;
    const char *line = await_line(t);
    json_t *greeting = line != NULL ? json_loads(line, 0, NULL) : NULL;
    const char *from = json_string_value(json_object_get(greeting, "from"));
    nl_tree_place_parse(from != NULL ? from : "", &place);
    nl_tree_source_go_on(t->source, &place);
    if (json_is_true(json_object_get(greeting, "compare"))) {
        nl_tree_source_compare(t->source, await_line, t);
    }
    json_decref(greeting);
    return line != NULL;
}

static bool is_transfer_over(void *user) {
    struct reader *r = &((struct transfer *)user)->reader;
    uv_mutex_lock(&r->mutex);
    bool over = r->over;
    uv_mutex_unlock(&r->mutex);
    return over;
}

// Produces the task's standard input from the local files. Runs on the reader thread.
static size_t read_source(void *user, uint8_t *data, size_t size) {
    struct transfer *t = user;
    struct nl_tree_progress at;
    if (!t->reader.begun && t->key[0] != '\0' && !read_agent_greeting(t)) {
        return 0;
    }
    if (!t->reader.begun) {
        nl_tree_source_limit_wait(t->source, is_transfer_over, t);
    }
    t->reader.begun = true;
    size_t len = nl_tree_source_read(t->source, data, size);
    nl_tree_source_progress(t->source, &at);
    atomic_store(&t->reader.bytes, at.bytes);
    atomic_store(&t->reader.sent, at.sent);
    atomic_store(&t->reader.hashing, at.hashing);
    atomic_store(&t->reader.comparing, at.comparing);
    atomic_store(&t->reader.ended, len == 0);
    return len;
}

static void handle_agent_line(struct transfer *t, const char *line) {
    json_t *object = json_loads(line, 0, NULL);
    const char *answer = json_string_value(json_object_get(object, "same"));
    if (t->key[0] != '\0' && !t->greeted) {
        t->greeted = true;
        post_to_reader(t, line, "\n");
    } else if (answer != NULL) {
        post_to_reader(t, answer, "\n");
    } else {
        json_decref(t->result);
        t->result = json_incref(object);
    }
    json_decref(object);
}

// Handles the standard output of the agent's task. It consists of JSON lines, and the last one is
// the result.
static int handle_agent_stdout(void *user, const uint8_t *data, size_t len) {
    struct transfer *t = user;
    int rv = nl_buf_append(&t->said, data, len);
    for (uint8_t *end;
         t->said.len > 0 && (end = memchr(t->said.data, '\n', t->said.len)) != NULL;) {
        *end = '\0';
        handle_agent_line(t, (const char *)t->said.data);
        nl_buf_consume(&t->said, (size_t)(end - t->said.data) + 1);
    }
    return rv;
}

// ---- a get: the sink -------------------------------------------------------

// Produces the task's standard input for a get: the request and the comparison answers. Runs on the
// reader thread.
static size_t read_requests(void *user, uint8_t *data, size_t size) {
    struct transfer *t = user;
    struct nl_buf *taken = &t->reader.taken;
    if (!t->has_request || (taken->len == 0 && !wait_for_messages(&t->reader))) {
        return 0;
    }
    size_t len = taken->len < size ? taken->len : size;
    memcpy(data, taken->data, len);
    nl_buf_consume(taken, len);
    return len;
}

static void on_answer(void *user, const char *answer) {
    post_to_reader(user, answer, "\n");
}

static void on_change(void *user, const char *path) {
    struct transfer *t = user;
    t->changes_bytes += strlen(path) + 1;
    if (t->changes_bytes <= CHANGES_BYTES_MAX) {
        json_array_append_new(t->changes, nl_output_string(path));
    }
}

static void on_sender_warning(void *user, const char *text) {
    const struct transfer *t = user;
    nl_copy_print_message(t->agent, text);
}

static void on_local_warning(void *user, const char *text) {
    (void)user;
    nl_copy_print_message(NULL, text);
}

static int write_sink(void *user, const uint8_t *data, size_t len) {
    struct transfer *t = user;
    int rv = t->broken ? NL_EIO : nl_tree_sink_write(t->sink, data, len);
    t->received += len;
    t->hashing = false;
    if (rv != NL_OK && !t->broken) {
        t->broken = true;
        if (nl_interrupt_count() == 0) {
            on_local_warning(NULL, nl_tree_sink_error(t->sink));
        }
    }
    return rv;
}

static void on_file(void *user, const char *name, const uint8_t sha256[NL_SHA256_LEN]) {
    struct transfer *t = user;
    char hex[2 * NL_SHA256_LEN + 1];
    if (json_array_size(t->sums) < SUMS_MAX) {
        nl_hex_encode(sha256, NL_SHA256_LEN, hex);
        json_array_append_new(
            t->sums, json_pack("{s:s, s:o}", "sha256", hex, "name", nl_output_string(name)));
    }
}

// Redraws the progress line and checks for Ctrl-C while the sink hashes files, because hashing
// blocks the event loop.
static bool on_sink_hashing(void *user) {
    struct transfer *t = user;
    t->hashing = true;
    nl_copy_progress_draw(&t->progress);
    return nl_interrupt_count() == 0;
}

// ---- progress --------------------------------------------------------------

static void get_progress_state(void *user, struct nl_copy_state *ret) {
    static const char WAITING[] = "waiting for node or agent";
    struct transfer *t = user;
    if (t->sink != NULL) {
        struct nl_tree_totals totals;
        nl_tree_sink_totals(t->sink, &totals);
        ret->bytes = totals.bytes;
        ret->moved = t->received;
        ret->size = nl_tree_sink_size(t->sink);
        ret->phase = t->hashing ? "hashing local files" : t->received == 0 ? WAITING : "";
        return;
    }
    // Do not count the bytes, including metadata, that were read but not yet delivered.
    uint64_t under_way = nl_console_under_way(t->run.console);
    uint64_t sent = atomic_load(&t->reader.sent);
    under_way = under_way < sent ? under_way : sent;
    ret->bytes = atomic_load(&t->reader.bytes) - under_way;
    ret->moved = sent - under_way;
    ret->size = t->size;
    ret->phase = atomic_load(&t->reader.comparing)                     ? "comparing"
                 : atomic_load(&t->reader.hashing)                     ? "hashing"
                 : ret->bytes == 0                                     ? WAITING
                 : atomic_load(&t->reader.ended) && ret->moved == sent ? "writing on the host"
                                                                       : "";
}

static void on_transfer_start(void *user, uv_loop_t *loop) {
    struct transfer *t = user;
    // Do not draw the progress line on a terminal that shows the file or that the user types into.
    bool typed =
        t->copy->put && nl_copy_any_source(t->copy, nl_copy_is_stdio) && isatty(STDIN_FILENO) == 1;
    bool shown = t->stream.fd >= 0 && isatty(t->stream.fd) == 1;
    t->progress.tell = !nl_output_is_text(t->cli) && getenv(NL_COPY_TELL) != NULL;
    if (t->progress.tell || (nl_output_is_text(t->cli) && !typed && !shown)) {
        nl_copy_progress_open(&t->progress, loop);
    }
}

static void on_message(void *user) {
    struct transfer *t = user;
    nl_copy_progress_clear(&t->progress);
}

static void write_stderr(void *user, const uint8_t *data, size_t len) {
    struct transfer *t = user;
    t->complained |= len > 0;
    nl_copy_messages_add(&t->messages, data, len);
}

static void on_transfer_end(void *user) {
    struct transfer *t = user;
    nl_copy_progress_close(&t->progress);
    nl_copy_messages_flush(&t->messages);
    post_to_reader(t, NULL, NULL);
}

// ---- the two sides ---------------------------------------------------------

// Sets the key that makes the copy resumable. There is no key for a pipe, which cannot be reread,
// or while an identical copy is running.
static void set_resume_key(struct transfer *t) {
    const struct nl_copy *copy = t->copy;
    if (nl_copy_any_source(copy, nl_copy_is_stdio)) {
        return;
    }
    const char *const *paths = (const char *const *)copy->paths;
    bool counted = nl_tree_count(paths, copy->n_paths, copy->excludes, COUNT_MS, &t->size);
    t->size = counted ? t->size : 0;
    if (counted && t->size < ASKED_MIN) {
        return;
    }
    nl_copy_key(copy, t->agent, t->key);
    t->hold = nl_copy_hold(t->key);
    if (t->hold < 0) {
        t->key[0] = '\0';
    }
}

static int open_source(struct transfer *t) {
    const struct nl_copy *copy = t->copy;
    if (nl_copy_check(t->cli, copy) != NL_EXIT_OK) {
        return NL_EXIT_FAILED;
    }
    t->run.write = handle_agent_stdout;
    set_resume_key(t);
    int rv = nl_tree_source_new((const char *const *)copy->paths, copy->n_paths, copy->excludes,
                                &t->source);
    if (rv != NL_OK) {
        return NL_EXIT_FAILED;
    }
    nl_tree_source_set_scope(t->source, copy->may_nest ? NL_TREE_MAY_NEST : NL_TREE_NEVER_NESTS);
    return NL_EXIT_OK;
}

// Opens the target as a stream if it is "-", /dev/stdout, a device or a FIFO. Such a target
// receives the file's bytes directly.
static int open_stream(struct transfer *t) {
    const char *target = t->copy->target;
    struct stat st;
    bool is_stream =
        nl_copy_is_stdio(target) || (t->copy->options->dry_run && stat(target, &st) == 0 &&
                                     !S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode));
    if (t->copy->options->dry_run && !is_stream) {
        return NL_EXIT_OK;
    }
    // A dry run must not open a device or FIFO. It opens standard output instead, and writes
    // nothing to it.
    int rv =
        is_stream ? nl_outfile_open_stdout(&t->stream) : nl_outfile_open_stream(&t->stream, target);
    if (rv != NL_OK && rv != NL_ENOTFOUND) {
        return nl_cli_error(t->cli, "IO", NULL, "%s: %s", target, nl_outfile_problem(&t->stream));
    }
    return NL_EXIT_OK;
}

static int open_sink(struct transfer *t) {
    char error[600] = "out of memory";
    const struct nl_copy *copy = t->copy;
    struct nl_tree_sink_options options = {
        .target = copy->target,
        .requested = (const char *const *)copy->paths,
        .n_requested = copy->n_paths,
        .excludes = copy->excludes,
        .many = copy->n_paths > 1,
        .preserve = copy->options->preserve,
        .set_mode = copy->set_mode,
        .mode = copy->mode,
        .uid = copy->uid,
        .gid = copy->gid,
        .out_fd = t->stream.fd,
        .dry_run = copy->options->dry_run,
        .key = t->key,
        .copy_id = t->agent,
        // The matches of a pattern belong inside an existing directory.
        .never_nests = !copy->may_nest && !nl_tree_path_is_pattern(copy->paths[0]),
        .never_misses = !copy->allows_no_effect,
        .on_sender_note = on_sender_warning,
        .on_change = copy->options->dry_run ? on_change : NULL,
        .on_answer = on_answer,
        .on_note = on_local_warning,
        .on_file = on_file,
        .on_busy = on_sink_hashing,
        .user = t,
    };
    nl_copy_key(copy, t->agent, t->key);
    t->sums = json_array();
    t->changes = copy->options->dry_run ? json_array() : NULL;
    t->run.write = write_sink;
    t->sink = nl_tree_sink_new(&options, error, sizeof error);
    if (t->sink == NULL) {
        return nl_cli_error(t->cli, "IO", NULL, "%s", error);
    }
    t->has_request = options.dry_run || nl_tree_sink_has_files(t->sink);
    if (t->has_request) {
        post_to_reader(t, options.dry_run ? NL_TREE_REQUEST_DIGESTS : NL_TREE_REQUEST_COMPARE,
                       "\n");
    }
    return NL_EXIT_OK;
}

static int open_source_or_sink(struct transfer *t) {
    snprintf(t->title, sizeof t->title, "%s %s", t->copy->put ? "to" : "from", t->agent);
    t->progress.title = t->title;
    t->progress.look = get_progress_state;
    t->progress.user = t->run.user = t;
    t->run.on_begin = on_transfer_start;
    t->run.on_message = on_message;
    t->run.on_end = on_transfer_end;
    t->run.write_stderr = write_stderr;
    t->messages.agent = t->agent;
    if (t->copy->put) {
        return open_source(t);
    }
    return open_stream(t) == NL_EXIT_OK ? open_sink(t) : NL_EXIT_FAILED;
}

// ---- the task --------------------------------------------------------------

// `place` is a buffer for the value of --from, and must live as long as the task.
static void add_internal_flags(const struct transfer *t, struct nl_copy_task *task,
                               char place[NL_TREE_PLACE_TEXT_MAX]) {
    const struct nl_tree_place *there = t->sink != NULL ? nl_tree_sink_place(t->sink) : NULL;
    const char *argv[NL_COPY_OWN_FLAGS_MAX];
    size_t n = 0;
    if (t->sink != NULL) {
        argv[n++] = "--size";
    } else {
        argv[n++] = "--sums";
        argv[n++] = NL_COPY_SUMS;
    }
    if (t->sink == NULL && t->key[0] != '\0') {
        argv[n++] = "--key";
        argv[n++] = t->key;
    }
    // --from gives the position at which to resume. Even with an empty position, it makes the agent
    // read the client's request to compare files.
    if (there != NULL || t->has_request) {
        nl_tree_place_print(there != NULL ? there : &(struct nl_tree_place){0}, place);
        argv[n++] = "--from";
        argv[n++] = place;
    }
    nl_copy_task_add_flags(task, argv, n);
}

// Submits and follows the copy task. Returns its exit code.
static int run_task(struct transfer *t) {
    char place[NL_TREE_PLACE_TEXT_MAX];
    const struct nl_copy *copy = t->copy;
    struct nl_run_options options = {.patience_ms = copy->options->patience_ms, .attempts = 1};
    struct nl_run_plan plan = {.options = &options,
                               .transfer = &t->run,
                               .read = copy->put ? read_source : read_requests,
                               .read_user = t,
                               .no_wait = copy->options->wait_for_agent_ms == 0};
    const struct nl_follow_options existing = {
        .task_id = t->task_id, .output = true, .attempt = 1, .patience_ms = options.patience_ms};
    struct nl_copy_task task;
    int rc = NL_EXIT_FAILED;
    if (nl_copy_task_init(&task, copy) == NL_OK) {
        add_internal_flags(t, &task, place);
        plan.spec = task.spec;
        // If the client disconnects, the task of a copy to an agent keeps waiting, so that the same
        // command can resume it. A copy from an agent stores its progress locally, so its task can
        // end sooner.
        if (!copy->put) {
            plan.spec.unattended_ms = options.patience_ms + LOST_MS;
        }
        plan.existing = t->task_id != NULL ? &existing : NULL;
        rc = nl_run_one(t->cli, &plan, t->agent);
    }
    nl_copy_task_close(&task);
    return rc;
}

// ---- the result ------------------------------------------------------------

// Returns true if the copy ended because the terminal closed or the nodes were unreachable. The
// user did not cancel, so the partial copy is kept.
static bool was_disconnected(int rc) {
    bool left = nl_interrupt_count() > 0 && !nl_interrupt_was_hangup();
    return rc == NL_EXIT_UNKNOWN && !left;
}

static json_t *finish_and_get_result(struct transfer *t, int *rc) {
    struct nl_tree_totals totals;
    if (t->sink == NULL) {
        return json_incref(t->result);
    }
    if (was_disconnected(*rc)) {
        nl_tree_sink_leave(t->sink);
    }
    if (nl_tree_sink_end(t->sink, &totals) != NL_OK && *rc == NL_EXIT_OK) {
        if (!t->broken) {  // otherwise write_sink has already reported the error
            on_local_warning(NULL, nl_tree_sink_error(t->sink));
        }
        *rc = NL_EXIT_FAILED;
    }
    char hex[2 * NL_SHA256_LEN + 1] = "";
    if (totals.files == 1) {
        nl_hex_encode(totals.sha256, sizeof totals.sha256, hex);
    }
    *rc = *rc == NL_EXIT_OK && totals.notes > 0 ? NL_EXIT_FAILED : *rc;
    // An empty source is no failure. Only the agent can tell, and it reports NL_TREE_ALL_EXCLUDED.
    if (*rc == NL_EXIT_OK && totals.files + totals.links == 0 && t->copy->excludes->n > 0 &&
        (t->complained || totals.folders == 0) && !t->copy->allows_no_effect) {
        on_local_warning(NULL, "no file was copied; " NL_COPY_FIX_EXCLUDES);
        *rc = NL_EXIT_FAILED;
    }
    json_t *sums = totals.files > 1 ? json_incref(t->sums) : NULL;
    uint64_t changed = totals.files + totals.links - totals.unchanged;
    return json_pack("{s:I, s:I, s:I, s:I, s:I, s:s, s:I, s:I, s:I, s:o*, s:O*}", "files",
                     (json_int_t)totals.files, "folders", (json_int_t)totals.folders, "links",
                     (json_int_t)totals.links, "bytes", (json_int_t)totals.bytes, "resumed",
                     (json_int_t)totals.resumed, "sha256", hex, "changed", (json_int_t)changed,
                     "unchanged", (json_int_t)totals.unchanged, "changed_folders",
                     (json_int_t)totals.changed_folders, "sums", sums, "changes", t->changes);
}

static void print_summary_line(const struct transfer *t, json_t *result, uint64_t ms) {
    char size[32], took[32];
    json_int_t files = json_integer_value(json_object_get(result, "files"));
    json_int_t bytes = json_integer_value(json_object_get(result, "bytes"));
    json_int_t resumed = json_integer_value(json_object_get(result, "resumed"));
    nl_format_size(size, (uint64_t)bytes);
    nl_text_duration(took, ms);
    fprintf(stderr, "%s: %" PRId64 " file%s, %s in %s", t->title, (int64_t)files,
            files == 1 ? "" : "s", size, took);
    fprintf(stderr, ", %" PRId64 " changed, %" PRId64 " unchanged",
            (int64_t)json_integer_value(json_object_get(result, "changed")),
            (int64_t)json_integer_value(json_object_get(result, "unchanged")));
    if (resumed > 0) {
        nl_format_size(size, (uint64_t)resumed);
        fprintf(stderr, " (%s resumed)", size);
    }
    nl_copy_print_sums(result);
}

static void print_result(const struct transfer *t, json_t *result, int rc, uint64_t ms) {
    if (!nl_output_is_text(t->cli)) {
        result = json_is_object(result) ? result : json_object();
        json_object_set_new(result, "agent", json_string(t->agent));
        json_object_set_new(result, "exit", json_integer(rc));
        json_object_set_new(result, "outcome", json_string(rc == 0 ? "completed" : "failed"));
        nl_output_print(result);
        return;
    }
    if (json_is_object(result) && isatty(STDERR_FILENO) == 1) {
        print_summary_line(t, result, ms);
    }
    json_decref(result);
}

static void close_transfer(struct transfer *t) {
    nl_tree_source_free(t->source);
    nl_tree_sink_free(t->sink);
    nl_outfile_close(&t->stream);
    json_decref(t->sums);
    json_decref(t->changes);
    json_decref(t->result);
    nl_buf_close(&t->said);
    nl_buf_close(&t->reader.messages);
    nl_buf_close(&t->reader.taken);
    if (t->hold >= 0) {
        close(t->hold);
    }
    uv_cond_destroy(&t->reader.changed);
    uv_mutex_destroy(&t->reader.mutex);
    free(t);
}

// Returns NULL if out of memory.
static struct transfer *new_transfer(struct nl_cli *cli, const struct nl_copy *copy,
                                     const char *agent) {
    struct transfer *t = calloc(1, sizeof *t);
    if (t == NULL) {
        return NULL;
    }
    t->cli = cli;
    t->copy = copy;
    t->agent = agent;
    t->hold = -1;
    t->stream = NL_OUTFILE_CLOSED;
    uv_mutex_init(&t->reader.mutex);
    uv_cond_init(&t->reader.changed);
    nl_buf_init(&t->reader.messages, SAID_MAX);
    nl_buf_init(&t->said, SAID_MAX);
    return t;
}

// Sets *ret_again if the data of an interrupted copy was modified and has been deleted, so that the
// copy must start again. `ret_again` is NULL for the second attempt.
static int copy_once(struct nl_cli *cli, const struct nl_copy *copy, const char *agent,
                     bool *ret_again) {
    struct transfer *t = new_transfer(cli, copy, agent);
    uint64_t begun = nl_clock_mono_ms();
    if (t == NULL) {
        return NL_EXIT_FAILED;
    }
    t->task_id = !copy->put && ret_again != NULL ? getenv(NL_COPY_TASK) : NULL;
    int rc = open_source_or_sink(t);
    if (rc == NL_EXIT_OK) {
        rc = run_task(t);
        bool stale = t->sink != NULL ? nl_tree_sink_is_stale(t->sink)
                                     : t->key[0] != '\0' && rc == EXIT_STALE;
        json_t *result = finish_and_get_result(t, &rc);
        if (stale && ret_again != NULL && nl_interrupt_count() == 0) {
            *ret_again = true;
            json_decref(result);
        } else {
            print_result(t, result, rc, nl_clock_mono_ms() - begun);
        }
    }
    close_transfer(t);
    return rc;
}

int nl_copy_one(struct nl_cli *cli, const struct nl_copy *copy, const char *agent) {
    bool again = false;
    int rc = copy_once(cli, copy, agent, &again);
    return again ? copy_once(cli, copy, agent, NULL) : rc;
}

int nl_copy_check_from_one(struct nl_cli *cli, const struct nl_copy *copy, const char *agent,
                           json_t *list) {
    struct transfer *t = new_transfer(cli, copy, agent);
    int rc = t != NULL ? open_source_or_sink(t) : NL_EXIT_FAILED;
    if (rc == NL_EXIT_OK) {
        rc = run_task(t);
        json_t *result = finish_and_get_result(t, &rc);
        bool asked = t->broken || rc == NL_EXIT_OK || rc == NL_EXIT_FAILED || rc == NL_EXIT_CLUSTER;
        const char *reason = NULL;
        if (!asked) {
            reason = rc == NL_EXIT_AGENT ? "the agent is not available" : "the task did not finish";
        }
        json_array_append_new(list, nl_copy_dry_run_check(agent, result, rc == NL_EXIT_OK, reason));
        json_decref(result);
        rc = nl_interrupt_count() > 0 ? rc : NL_EXIT_OK;
    }
    if (t != NULL) {
        close_transfer(t);
    }
    return rc;
}
