// PUT /v1/agents/{id}/files: writes the body, a single file or a stream of files, to an agent's
// host.
//
// The body is first stored on this node's disk as a stream of files. Only a complete upload becomes
// a task, so an aborted request leaves nothing behind. The node buffers one piece while it writes
// the previous one, and makes the client wait if that buffer is full.
//
// If a task with the id already exists, nothing is written. The node only checks that the body
// matches what that task copied.
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/replay.h"
#include "common/json/survey.h"
#include "common/json/warnings.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/tree/attributes.h"
#include "common/tree/entry.h"
#include "common/tree/names.h"
#include "common/tree/path.h"
#include "common/tree/scan.h"
#include "common/tree/survey.h"
#include "server/auth/auth.h"
#include "server/base/settings.h"
#include "server/control/control.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/copy_task.h"
#include "server/uploads/uploads.h"

enum {
    PIECE_BYTES = 64 * 1024,
    BYTES_HEAD = NL_TREE_HEAD_LEN + 8,
    TAIL = 2 * NL_TREE_HEAD_LEN + 8 + NL_SHA256_LEN,  // the end records of file and stream
    ARGV_MAX = 12,
    SAID_MAX = 16 * 1024,
    NEW_MODE = 0600,  // the same as for a copy from a pipe
};

// The check for likely mistakes, whose task examines the target and writes nothing.
struct check {
    struct nl_copy_intent intent;
    const char *agent;
    void (*on_done)(void *user, const struct nl_rpc_status *status);  // may close the check
    void *user;
    bool strict;
    struct nl_mistakes found;
    Nodelink__V1__TaskSpec *spec;  // owned
    struct nl_copy_task *task;
    char report[SAID_MAX];
    size_t len;
};

struct put {
    struct nl_server *server;
    struct nl_http_request *request;               // a reference; owns the strings below
    const char *agent, *path, *mode, *owner, *id;  // mode, owner and id may be NULL
    bool tree, preserve;                           // the body is a stream of files
    char sha256[2 * NL_SHA256_LEN + 1];            // the body's digest, set once the body has ended
    struct nl_upload *upload;                      // a reference; NULL: the task already existed
    char *old_upload;                              // the existing task's upload id; owned
    uint8_t piece[PIECE_BYTES];
    size_t len, record;         // `record`: start of the content record being filled
    bool writing, ended, last;  // `last`: the piece being written is the final one
    struct nl_sha256 *hash;
    uint64_t size;
    struct nl_copy_task *task;
    char said[SAID_MAX];  // the task's result
    size_t n_said;
    struct nl_tree_scan scan;  // finds the names in a tree
    struct nl_tree_names names;
    size_t n_sources;
    bool is_directory;  // the last source is one
    struct check check;
};

// ---- likely mistakes -------------------------------------------------------

// Reads the parameters `strict` and `no-warn`. Returns false after refusing the request.
static bool parse_check_options(struct check *c, const struct nl_server *server,
                                struct nl_http_request *request) {
    const char *value;
    char problem[NL_MISTAKE_LINE_SIZE];
    for (size_t at = 0; (value = nl_http_query_next(request, "no-warn", &at)) != NULL;) {
        char *rule = nl_message_text(value);
        if (!nl_mistakes_names_ok(&rule, 1, problem)) {
            nl_http_refuse(request, "no-warn: %s", problem);
            return false;
        }
        nl_mistakes_silence(&c->found, &rule, 1);
    }
    c->strict = c->strict || server->settings->strict;
    return true;
}

static void on_check_ready(void *user) {
    struct check *c = user;
    nl_copy_task_submit(c->task, c->spec, false);
}

static int on_check_output(void *user, const uint8_t *data, size_t len, size_t *ret_taken) {
    struct check *c = user;
    size_t room = sizeof c->report - c->len, n = len < room ? len : room;
    memcpy(c->report + c->len, data, n);
    c->len += n;
    *ret_taken = len;
    return NL_OK;
}

static void on_check_end(void *user, const struct nl_rpc_status *status) {
    struct check *c = user;
    json_t *report = json_loadb(c->report, c->len, 0, NULL);
    nl_json_survey_mistakes(report, c->agent, &c->intent, &c->found);
    json_decref(report);
    c->on_done(c->user, status);
}

// Returns NULL if memory runs out.
static Nodelink__V1__TaskSpec *make_survey_spec(const Nodelink__V1__TaskSpec *copy) {
    Nodelink__V1__TaskSpec spec = *copy;
    spec.n_argv += 2;
    spec.argv = calloc(spec.n_argv, sizeof *spec.argv);
    if (spec.argv == NULL) {
        return NULL;
    }
    spec.argv[0] = nl_message_text("--dry-run");
    spec.argv[1] = nl_message_text(NL_TREE_FLAG_SURVEY);
    memcpy(spec.argv + 2, copy->argv, copy->n_argv * sizeof *spec.argv);
    spec.cmd = nl_copy_task_command("receive", spec.argv, spec.n_argv);
    void *clone = spec.cmd != NULL ? nl_message_clone(&spec.base) : NULL;
    free(spec.cmd);
    free(spec.argv);
    return clone;
}

// Examines the target of the task `copy`. Calls on_done once, possibly before it returns.
static void start_check(struct check *c, struct nl_server *server, struct nl_http_request *request,
                        const Nodelink__V1__TaskSpec *copy) {
    static const struct nl_copy_task_events events = {on_check_ready, on_check_output,
                                                      on_check_end};
    c->spec = make_survey_spec(copy);
    if (c->spec == NULL ||
        nl_copy_task_new(server, request, c->agent, NULL, &events, c, &c->task) != NL_OK) {
        on_check_end(c, &(struct nl_rpc_status){NL_RPC_RESOURCE_EXHAUSTED,
                                                "failed: this node is out of memory"});
    }
}

// Returns whether the copy may start. If not, refuses the request.
static bool passes_check(const struct check *c, struct nl_http_request *request) {
    char line[NL_MISTAKE_LINE_SIZE];
    const struct nl_mistake *refused = nl_mistakes_refused(&c->found, c->strict);
    if (refused == NULL) {
        return true;
    }
    nl_mistake_format(refused, line);
    nl_http_refuse(request,
                   "%s. Nothing was done. If this is intended, add the parameter no-warn=%s", line,
                   nl_mistake_rule_name(refused->rule));
    return false;
}

static void close_check(struct check *c) {
    nl_copy_task_leave(c->task, false);
    if (c->spec != NULL) {
        protobuf_c_message_free_unpacked(&c->spec->base, NULL);
    }
}

// ---- the end of the request ------------------------------------------------

static void put_free(struct put *p) {
    nl_copy_task_leave(p->task, false);
    close_check(&p->check);
    nl_upload_unref(p->upload);
    free(p->old_upload);
    nl_sha256_free(p->hash);
    nl_http_request_unref(p->request);
    free(p);
}

// If the copy was submitted, its task continues without the client.
static void on_client_gone(struct nl_http_request *request, void *user) {
    (void)request;
    put_free(user);
}

// ---- the result ------------------------------------------------------------

static int on_output(void *user, const uint8_t *data, size_t len, size_t *ret_taken) {
    struct put *p = user;
    size_t room = sizeof p->said - p->n_said;
    size_t n = len < room ? len : room;
    memcpy(p->said + p->n_said, data, n);
    p->n_said += n;
    *ret_taken = len;
    return NL_OK;
}

// Whether the task copied what the client just sent. An existing id could belong to another file.
static bool is_same_content(const struct put *p, json_t *said) {
    const char *there = json_string_value(json_object_get(said, p->tree ? "stream" : "sha256"));
    return there != NULL && strcmp(there, p->sha256) == 0;
}

static void send_put_response(struct put *p) {
    Nodelink__V1__ReplyHeader header;
    bool existed = nl_copy_task_existed(p->task);
    json_t *said = json_loadb(p->said, p->n_said, 0, NULL);
    if (is_same_content(p, said)) {
        json_t *object =
            json_pack("{s:s, s:b, s:s, s:s, s:O, s:O, s:s, s:O*}", "id", nl_copy_task_id(p->task),
                      "existed", (int)existed, "agent", p->agent, "path", p->path, "files",
                      json_object_get(said, "files"), "bytes", json_object_get(said, "bytes"),
                      "sha256", p->sha256, "sums", json_object_get(said, "sums"));
        const struct nl_task *task = nl_copy_task_record(p->task);
        nl_json_add_replay(object, existed, task != NULL ? task->created_ms : 0);
        struct nl_warnings warnings;
        nl_mistakes_to_warnings(&p->check.found, &warnings);
        nl_json_warnings(object, warnings.list, warnings.count);
        nl_control_header(p->server, &header);
        nl_http_reply_json(p->request, existed ? 200 : 201, &header, object);
    } else {
        nl_http_fail(p->request, 409, "ALREADY_EXISTS", "choose another id",
                     "task %s: this id was used for another file", nl_copy_task_id(p->task));
    }
    json_decref(said);
}

// Returns the cause of a failure, which the task prints by itself or in its totals.
static enum nl_tree_cause reported_cause(const struct put *p) {
    json_t *said = json_loadb(p->said, p->n_said, JSON_DECODE_ANY, NULL);
    const json_t *name = json_is_object(said) ? json_object_get(said, "cause") : said;
    enum nl_tree_cause cause = nl_tree_cause_parse(json_string_value(name));
    json_decref(said);
    return cause;
}

static void on_end(void *user, const struct nl_rpc_status *status) {
    struct put *p = user;
    if (nl_copy_task_record(p->task) != NULL) {
        nl_http_set_header(p->request, "Nodelink-Task", nl_copy_task_id(p->task));
    }
    if (nl_copy_task_succeeded(p->task, p->request, status, reported_cause(p))) {
        send_put_response(p);
    }
    put_free(p);
}

// ---- the task --------------------------------------------------------------

// Returns the parent directory of a path in the form "/a/." for "/a/b". Copying to that destination
// fails unless "/a" exists and "/a/b" is not a directory.
static char *parent_directory(const char *path) {
    char *text = NULL;
    int len = (int)(strrchr(path, '/') - path);
    return asprintf(&text, "%.*s/.", len, path) >= 0 ? text : NULL;
}

static size_t build_task_argv(const struct put *p, char *folder, char **argv) {
    size_t n = 0;
    if (nl_tree_path_home_len(p->path) > 0) {
        argv[n++] = (char *)(uintptr_t)NL_TREE_FLAG_EXPAND;
    }
    if (p->mode != NULL) {
        argv[n++] = (char *)(uintptr_t) "--mode";
        argv[n++] = (char *)(uintptr_t)p->mode;
    }
    if (p->owner != NULL) {
        argv[n++] = (char *)(uintptr_t) "--owner";
        argv[n++] = (char *)(uintptr_t)p->owner;
    }
    if (p->preserve) {
        argv[n++] = (char *)(uintptr_t) "--preserve";
    }
    if (p->tree) {
        argv[n++] = (char *)(uintptr_t) "--sums";
        argv[n++] = (char *)(uintptr_t) "100";
        argv[n++] = (char *)(uintptr_t) "--stream";
        argv[n++] = (char *)(uintptr_t)p->sha256;
    }
    argv[n++] = (char *)(uintptr_t) "--";
    argv[n++] = folder;
    return n;
}

// Returns the command with the copied names, which the caller frees, or NULL if memory runs out.
static char *describe_copy(const struct put *p, const Nodelink__V1__TaskSpec *spec) {
    // A repeated request must match its task, even if an older node recorded no names.
    const struct nl_task *old = p->upload == NULL ? nl_copy_task_record(p->task) : NULL;
    char *command = nl_copy_task_command("receive", spec->argv, spec->n_argv), *text = NULL;
    if (command != NULL && old == NULL) {
        text = nl_tree_names_append(command, &p->names);
    } else if (command != NULL &&
               asprintf(&text, "%s%s", command, nl_spec_copied_names(old->spec)) < 0) {
        text = NULL;
    }
    free(command);
    return text;
}

// Submits the task that checks the target, or the one that copies.
static void submit_task(struct put *p, bool only_check) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    char *argv[ARGV_MAX], *folder = p->tree ? strdup(p->path) : parent_directory(p->path);
    spec.argv = argv;
    spec.n_argv = build_task_argv(p, folder, argv);
    char *cmd = folder != NULL ? describe_copy(p, &spec) : NULL;
    if (cmd == NULL) {
        nl_http_no_memory(p->request);
        put_free(p);
    } else {
        spec.builtin = nl_message_text("receive");
        spec.cmd = cmd;
        spec.upload =
            p->upload != NULL ? (char *)(uintptr_t)nl_upload_id(p->upload) : p->old_upload;
        if (only_check) {
            start_check(&p->check, p->server, p->request, &spec);
        } else {
            nl_copy_task_submit(p->task, &spec, false);
        }
    }
    free(folder);
    free(cmd);
}

static void on_checked(void *user, const struct nl_rpc_status *status) {
    struct put *p = user;
    if (status->code != NL_RPC_OK) {
        nl_http_fail_status(p->request, status);
        put_free(p);
    } else if (passes_check(&p->check, p->request)) {
        submit_task(p, false);
    } else {
        put_free(p);
    }
}

static void submit_copy_task(struct put *p) {
    uint8_t sha256[NL_SHA256_LEN];
    nl_sha256_peek(p->hash, sha256);
    nl_hex_encode(sha256, sizeof sha256, p->sha256);
    bool may_take_name =
        !nl_tree_path_ends_with_slash(p->path) && !nl_tree_path_is_contents(p->path);
    // Content-Length: 0 proves no intent, because `curl --data-binary @-` sends it for a pipe.
    p->check.intent =
        (struct nl_copy_intent){.target = p->tree ? p->path : "",
                                .may_nest = p->n_sources == 1 && p->is_directory && may_take_name,
                                .empty_input = !p->tree && p->size == 0};
    p->check.agent = p->agent;
    p->check.on_done = on_checked;
    p->check.user = p;
    submit_task(p, p->upload != NULL && nl_copy_may_be_mistaken(&p->check.intent, &p->check.found));
}

// ---- the stream ------------------------------------------------------------

static void on_tree_entry(void *user, const struct nl_tree_entry *entry) {
    struct put *p = user;
    if (strchr(entry->name, '/') == NULL) {
        p->n_sources++;
        p->is_directory = entry->type == NL_TREE_DIR && strcmp(entry->name, NL_TREE_CONTENTS) != 0;
    }
    nl_tree_names_add(&p->names, entry->name, entry->type == NL_TREE_DIR);
}

static void open_record(struct put *p) {
    p->record = p->len;
    p->len += p->tree ? 0 : BYTES_HEAD;
}

static void close_record(struct put *p) {
    if (p->tree) {
        return;
    }
    size_t len = p->len - p->record - BYTES_HEAD;
    if (len == 0) {
        p->len = p->record;
        return;
    }
    nl_tree_put_head(p->piece + p->record, NL_TREE_BYTES, 8 + len);
    nl_tree_put_u64(p->piece + p->record + NL_TREE_HEAD_LEN, p->size - len);
}

static void append_stream_header(struct put *p) {
    if (p->tree) {
        p->scan.on_entry = on_tree_entry;
        p->scan.user = p;
        return;
    }
    struct nl_tree_entry entry = {.type = NL_TREE_FILE,
                                  .mode = NEW_MODE,
                                  .name = strrchr(p->path, '/') + 1,
                                  .target = "",
                                  .owner = "",
                                  .group = ""};
    // Record the full path if there is room, so that a search for it finds the upload.
    bool fits = strlen(p->path) < NL_TREE_NAMES_BYTES / 2;
    nl_tree_names_add(&p->names, fits ? p->path : entry.name, false);
    uint8_t *record = p->piece + NL_TREE_MAGIC_LEN;
    size_t len = nl_tree_put_entry(record + NL_TREE_HEAD_LEN, &entry);
    memcpy(p->piece, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN);
    nl_tree_put_head(record, NL_TREE_FILE, len);
    p->len = NL_TREE_MAGIC_LEN + NL_TREE_HEAD_LEN + len;
    open_record(p);
}

static void append_stream_trailer(struct put *p) {
    uint8_t *record = p->piece + p->len;
    nl_tree_put_head(record, NL_TREE_END, 8 + NL_SHA256_LEN);
    nl_tree_put_u64(record + NL_TREE_HEAD_LEN, p->size);
    nl_sha256_peek(p->hash, record + NL_TREE_HEAD_LEN + 8);
    nl_tree_put_head(record + NL_TREE_HEAD_LEN + 8 + NL_SHA256_LEN, NL_TREE_DONE, 0);
    p->len += TAIL;
}

// ---- to the disk -----------------------------------------------------------

static size_t piece_space_left(const struct put *p) {
    return sizeof p->piece - TAIL - p->len;
}

static void fail_upload(struct put *p, int rv) {
    if (rv == NL_ENOMEM) {
        nl_http_no_memory(p->request);
    } else {
        nl_http_fail(p->request, rv == NL_EFULL ? 507 : 500,
                     rv == NL_EFULL ? "RESOURCE_EXHAUSTED" : "INTERNAL", "try another node",
                     "failed: %s", nl_upload_error(p->upload));
    }
    put_free(p);
}

static void on_written(void *user, int rv);

// Writes a full piece or the last one, one at a time. Returns false if the upload has ended or `p`
// was freed.
static bool write_piece(struct put *p) {
    if (p->writing || (piece_space_left(p) > 0 && !p->ended)) {
        return true;
    }
    close_record(p);
    if (p->ended && !p->tree) {
        append_stream_trailer(p);
    }
    p->last = p->ended;
    if (p->len == 0) {  // nothing is left: the stream ended exactly on a piece boundary
        nl_upload_finish(p->upload);
        submit_copy_task(p);
        return false;
    }
    int rv = nl_upload_write(p->upload, p->piece, p->len, on_written, p);
    if (rv != NL_OK) {
        fail_upload(p, rv);
        return false;
    }
    p->writing = true;
    p->len = 0;
    open_record(p);
    return true;
}

static void on_written(void *user, int rv) {
    struct put *p = user;
    p->writing = false;
    if (rv != NL_OK) {
        fail_upload(p, rv);
    } else if (p->last) {
        nl_upload_finish(p->upload);
        submit_copy_task(p);
    } else if (write_piece(p)) {
        nl_http_body_resume(p->request);
    }
}

static size_t on_body_data(struct nl_http_request *request, void *user, const void *data,
                           size_t len) {
    struct put *p = user;
    (void)request;
    if (p->upload == NULL) {
        nl_sha256_update(p->hash, data, len);
        return len;
    }
    size_t taken = 0;
    for (bool goes_on = true; goes_on && taken < len && piece_space_left(p) > 0;) {
        size_t n = len - taken < piece_space_left(p) ? len - taken : piece_space_left(p);
        const uint8_t *from = (const uint8_t *)data + taken;
        memcpy(p->piece + p->len, from, n);
        nl_sha256_update(p->hash, from, n);
        if (p->tree) {
            nl_tree_scan_write(&p->scan, from, n);
        }
        p->len += n;
        p->size += n;
        taken += n;
        goes_on = write_piece(p);
    }
    return taken;
}

static void on_body_end(struct nl_http_request *request, void *user) {
    struct put *p = user;
    (void)request;
    p->ended = true;
    if (p->upload != NULL) {
        write_piece(p);
    } else {
        submit_copy_task(p);
    }
}

// ---- the request -----------------------------------------------------------

static bool open_upload(struct put *p) {
    char error[512] = "";
    struct nl_who who;
    nl_auth_who(p->server, nl_http_token(p->request), &who);
    int rv = nl_upload_begin(p->server->uploads, who.user, NULL, &p->upload, error, sizeof error);
    if (rv == NL_OK) {
        append_stream_header(p);
    } else {
        nl_http_fail(p->request, 507, "RESOURCE_EXHAUSTED", "try another node", "failed: %s",
                     error);
    }
    return rv == NL_OK;
}

static void on_ready(void *user) {
    static const struct nl_http_body_events events = {on_body_data, on_body_end};
    struct put *p = user;
    const struct nl_task *old = p->id != NULL ? nl_copy_task_record(p->task) : NULL;
    if (old != NULL && (p->old_upload = strdup(old->spec->upload)) == NULL) {
        nl_http_no_memory(p->request);
        put_free(p);
    } else if (old == NULL && !open_upload(p)) {
        put_free(p);
    } else {
        nl_http_body_begin(p->request, &events, p);
    }
}

static bool ends_with_file_name(const char *path) {
    const char *slash = strrchr(path, '/');
    return slash != NULL && nl_tree_name_ok(slash + 1) && !nl_tree_path_is_contents(path);
}

static bool validate_path(struct nl_http_request *request, const char *path, bool tree) {
    size_t at = 0;
    if (nl_http_query_next(request, "path", &at) == NULL ||
        nl_http_query_next(request, "path", &at) != NULL) {
        nl_http_refuse(request, "path: give exactly one file");
        return false;
    }
    if (!nl_http_check_path(request, path)) {
        return false;
    }
    if (!tree && !ends_with_file_name(path)) {
        nl_http_refuse(request, "path: '%.200s' does not end with the name of a file", path);
        return false;
    }
    return true;
}

static bool validate_mode(struct nl_http_request *request, const char *mode) {
    mode_t ignored;
    if (mode == NULL || nl_tree_parse_mode(mode, &ignored)) {
        return true;
    }
    nl_http_refuse(request, "mode: '%.64s' is not an octal mode such as 0644", mode);
    return false;
}

static bool parse_format(struct put *p) {
    if (!nl_http_take_format(p->request, &p->tree)) {
        return false;
    }
    if (p->preserve && !p->tree) {
        nl_http_refuse(p->request, "preserve requires format=tree");
        return false;
    }
    return true;
}

static bool parse_put_request(struct put *p) {
    const struct nl_query params[] = {NL_QUERY_MANY("path"),
                                      NL_QUERY("mode", &p->mode),
                                      NL_QUERY("owner", &p->owner),
                                      NL_QUERY("id", &p->id),
                                      NL_QUERY_OTHER("format"),
                                      NL_QUERY("preserve", &p->preserve),
                                      NL_QUERY("strict", &p->check.strict),
                                      NL_QUERY_MANY("no-warn"),
                                      {0}};
    struct nl_http_request *request = p->request;
    p->agent = nl_http_request_param(request, 0);
    p->path = nl_http_request_query(request, "path");
    if (!nl_http_query(request, params) || !parse_format(p) ||
        !parse_check_options(&p->check, p->server, request) ||
        !validate_path(request, p->path, p->tree) || !validate_mode(request, p->mode)) {
        return false;
    }
    if (p->id != NULL && !nl_text_id_ok(p->id)) {
        nl_http_refuse(request,
                       "id is not valid: use 1 to 128 characters from A-Z a-z 0-9 . _ : -, not "
                       "starting with - or .");
        return false;
    }
    // Refuse Content-Range, because a partial body would be mistaken for the whole file (RFC 9110,
    // 14.5).
    if (nl_http_request_header(request, "Content-Range") != NULL) {
        nl_http_refuse(request, "Content-Range: partial uploads are not supported");
        return false;
    }
    return true;
}

void nl_http_files_put(struct nl_http_request *request, void *user) {
    static const struct nl_copy_task_events events = {on_ready, on_output, on_end};
    struct put *p = calloc(1, sizeof *p);
    if (p == NULL || (p->hash = nl_sha256_new()) == NULL) {
        nl_http_no_memory(request);
        free(p);
        return;
    }
    p->server = user;
    p->request = request;
    nl_http_request_ref(request);
    if (!parse_put_request(p)) {
        put_free(p);
        return;
    }
    nl_http_on_gone(request, on_client_gone, p);
    if (nl_copy_task_new(user, request, p->agent, p->id, &events, p, &p->task) != NL_OK) {
        nl_http_no_memory(request);
        put_free(p);
    }
}
