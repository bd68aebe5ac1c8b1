#include "tests/fuzz/stream_checks.h"

#include <inttypes.h>
#include <limits.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "server/node/backup_file.h"

enum { PERIOD = 251, PATTERN_BYTES = PERIOD << 14, BLOCK = 2048 };
enum { STDOUT, STDERR, INPUT };

// ---- the pattern ----

static const uint8_t *pattern(unsigned channel, uint64_t offset, size_t len) {
    static uint8_t bytes[PATTERN_BYTES];
    if (bytes[1] == 0) {
        for (size_t i = 0; i < PERIOD; i++) {
            bytes[i] = (uint8_t)i;
        }
        for (size_t filled = PERIOD; filled < sizeof bytes; filled *= 2) {
            memcpy(bytes + filled, bytes, filled);
        }
    }
    fuzz_require(len <= sizeof bytes - PERIOD, "the size of data is bounded");
    return bytes + (offset % PERIOD + (uint64_t)channel * 83) % PERIOD;
}

// The two bytes '*' and N stand for N blocks, so that a small input can fill a window.
static void fill(ProtobufCBinaryData *data, unsigned channel, uint64_t offset) {
    if (data->len == 2 && data->data[0] == '*' && data->data[1] > 0) {
        data->len = (size_t)data->data[1] * BLOCK;
        free(data->data);
        data->data = fuzz_alloc(data->len);
    }
    if (data->len > 0) {
        memcpy(data->data, pattern(channel, offset, data->len), data->len);
    }
}

static bool matches(ProtobufCBinaryData data, unsigned channel, uint64_t offset) {
    return data.len == 0 || memcmp(data.data, pattern(channel, offset, data.len), data.len) == 0;
}

// ---- requests ----

// Upload ids are random, so "$" stands for the latest one.
static void expand_upload_id(const struct stream *s, char **id) {
    if (strcmp(*id, "$") == 0) {
        free(*id);
        *id = memcpy(fuzz_alloc(NL_UPLOAD_ID_SIZE), s->scenario->upload_id, NL_UPLOAD_ID_SIZE);
    }
}

static void prepare_agent_frame(const struct stream *s, Nodelink__V1__TaskResponse *frame) {
    const struct nl_agent *agent = nl_state_agent(s->scenario->node.server->cluster->state, "a");
    if (frame->epoch == 0 && agent != NULL) {
        frame->epoch = agent->epoch;
    }
    if (frame->response_case == NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE) {
        fill(&frame->shell_execute->stdout, STDOUT, frame->stdout_offset);
        fill(&frame->shell_execute->stderr, STDERR, frame->stderr_offset);
    }
    Nodelink__V1__OutputTail *tail = frame->tail;
    if (tail != NULL && (tail->stdout_size != 0 || tail->stderr_size != 0)) {
        s->scenario->compressed_tail = true;
    } else if (tail != NULL) {
        fill(&tail->stdout, STDOUT, tail->stdout_offset);
        fill(&tail->stderr, STDERR, tail->stderr_offset);
    }
}

static void prepare_upload(struct stream *s, Nodelink__V1__UploadRequest *request) {
    s->resumes = s->uploaded == 0 && s->client->call.messages == 0 && request->key[0] != '\0';
    expand_upload_id(s, &request->id);
    fill(&request->data, INPUT, s->uploaded);
    s->uploaded += request->data.len;
}

static void on_request(void *user, ProtobufCMessage *message) {
    struct stream *s = user;
    const ProtobufCMessageDescriptor *type = message->descriptor;
    if (type == &nodelink__v1__task_response__descriptor) {
        prepare_agent_frame(s, (void *)message);
    } else if (type == &nodelink__v1__upload_request__descriptor) {
        prepare_upload(s, (void *)message);
    } else if (type == &nodelink__v1__input_request__descriptor) {
        Nodelink__V1__InputData *data = ((Nodelink__V1__InputRequest *)message)->data;
        if (data != NULL) {
            fill(&data->data, INPUT, data->offset);
            s->uploaded = data->offset + data->data.len;
        }
        s->confirmed = false;
    } else if (type == &nodelink__v1__submit_task_request__descriptor) {
        Nodelink__V1__TaskSpec *spec = ((Nodelink__V1__SubmitTaskRequest *)message)->spec;
        if (spec != NULL) {
            expand_upload_id(s, &spec->upload);
        }
    } else if (type == &nodelink__v1__watch_task_request__descriptor && s->client->delivered == 1) {
        const Nodelink__V1__WatchTaskRequest *request = (const void *)message;
        snprintf(s->task_id, sizeof s->task_id, "%s", request->output ? "" : request->task_id);
        s->next[STDOUT] = request->stdout_offset;
        s->next[STDERR] = request->stderr_offset;
    }
}

// ---- replies ----

static void check_output(struct stream *s, unsigned channel, uint64_t offset,
                         ProtobufCBinaryData data) {
    if (data.len > 0) {
        fuzz_require(s->task_id[0] == '\0', "output is sent only on request");
        fuzz_require(offset == s->next[channel], "output has no repetition or unreported gap");
        fuzz_require(s->scenario->compressed_tail || matches(data, channel, offset),
                     "the client receives the agent's output unchanged");
        s->next[channel] += data.len;
    }
}

static void skip_gap(uint64_t *next, uint64_t from, uint64_t to) {
    if (from <= *next && *next < to) {
        *next = to;
    }
}

static void check_watch_event(struct stream *s, const Nodelink__V1__WatchTaskEvent *event) {
    fuzz_require(s->client->call.messages > 0 || event->task != NULL, "the task is sent first");
    if (s->attempt != 0 && event->attempt != s->attempt) {
        s->next[STDOUT] = s->next[STDERR] = 0;
    }
    s->attempt = event->attempt;
    check_output(s, STDOUT, event->stdout_offset, event->stdout);
    check_output(s, STDERR, event->stderr_offset, event->stderr);
    if (event->gap != NULL) {
        skip_gap(&s->next[STDOUT], event->gap->stdout_from, event->gap->stdout_to);
        skip_gap(&s->next[STDERR], event->gap->stderr_from, event->gap->stderr_to);
    }
    s->complete = event->end;
}

static uint64_t upload_checksum(uint64_t bytes) {
    return XXH3_64bits(pattern(INPUT, 0, bytes), bytes);
}

static void check_upload_reply(struct stream *s, const Nodelink__V1__UploadReply *reply) {
    snprintf(s->scenario->upload_id, sizeof s->scenario->upload_id, "%s", reply->id);
    if (s->resumes) {
        fuzz_require(reply->sum == upload_checksum(reply->bytes), "a resumed upload is intact");
        s->uploaded = reply->bytes;
        s->resumes = false;
    }
    fuzz_require(reply->bytes <= s->uploaded && reply->kept <= reply->bytes,
                 "only uploaded bytes are confirmed");
    s->complete = reply->whole;
    if (reply->whole) {
        char path[PATH_MAX], *data = NULL;
        size_t len = 0;
        snprintf(path, sizeof path, "%s/uploads/%s@%016" PRIx64,
                 s->scenario->node.server->settings->data_dir, reply->id,
                 upload_checksum(s->uploaded));
        fuzz_require(nl_fs_read(path, PATTERN_BYTES, &data, &len) == NL_OK && len == s->uploaded &&
                         len == reply->bytes &&
                         matches((ProtobufCBinaryData){len, (uint8_t *)data}, INPUT, 0),
                     "a complete upload is stored unchanged");
        free(data);
    }
}

static void check_metrics(const char *line) {
    fuzz_require(*line != '\0', "there are metrics");
    while (*line != '\0') {
        const char *end = strchrnul(line, '\n'), *value = memrchr(line, ' ', (size_t)(end - line));
        char *rest = NULL;
        fuzz_require(*end == '\n', "a line of the metrics is complete");
        fuzz_require(*line == '#' || (value != NULL && strtod(value, &rest) >= 0 && rest == end),
                     "a sample ends with a number that is not negative");
        line = end + 1;
    }
}

static void on_reply(void *user, const ProtobufCMessage *message) {
    struct stream *s = user;
    const ProtobufCMessageDescriptor *type = message->descriptor;
    fuzz_require(!s->complete, "nothing follows the final message");
    if (type == &nodelink__v1__watch_task_event__descriptor) {
        check_watch_event(s, (const void *)message);
    } else if (type == &nodelink__v1__watch_run_event__descriptor) {
        s->complete = ((const Nodelink__V1__WatchRunEvent *)message)->end;
    } else if (type == &nodelink__v1__input_taken__descriptor) {
        s->confirmed = ((const Nodelink__V1__InputTaken *)message)->taken >= s->uploaded &&
                       !s->client->call.paused;
    } else if (type == &nodelink__v1__upload_reply__descriptor) {
        check_upload_reply(s, (const void *)message);
    } else if (type == &nodelink__v1__get_metrics_reply__descriptor) {
        check_metrics(((const Nodelink__V1__GetMetricsReply *)message)->text);
    } else if (type == &nodelink__v1__backup_piece__descriptor) {
        ProtobufCBinaryData data = ((const Nodelink__V1__BackupPiece *)message)->data;
        fuzz_require(nl_buf_append(&s->backup, data.data, data.len) == NL_OK, "memory");
    } else if (type == &nodelink__v1__task_request__descriptor) {
        const Nodelink__V1__TaskRequest *frame = (const void *)message;
        fuzz_require(frame->control_case != NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_DATA ||
                         matches(frame->input_data->data, INPUT, frame->input_data->offset),
                     "the agent receives input and uploads unchanged");
    }
}

// ---- outcomes ----

static void check_backup(const struct nl_buf *file, const struct nl_state *state) {
    size_t magic = strlen(NL_BACKUP_MAGIC), len = file->len - NL_SHA256_LEN;
    uint8_t digest[NL_SHA256_LEN];
    struct nl_state *restored = NULL;
    fuzz_require(
        file->len > magic + NL_SHA256_LEN && memcmp(file->data, NL_BACKUP_MAGIC, magic) == 0,
        "a backup has a header");
    nl_sha256_of(file->data, len, digest);
    fuzz_require(memcmp(file->data + len, digest, sizeof digest) == 0, "a backup has its digest");
    const uint8_t *end = memchr(file->data + magic, '\n', len - magic);
    fuzz_require(end != NULL && nl_state_load(state, end + 1, len - (size_t)(end + 1 - file->data),
                                              &restored) == NL_OK,
                 "a backup can be restored");
    nl_state_free(restored);
}

static bool is_method(const struct stream *s, const char *name) {
    return strcmp(s->client->method->name, name) == 0;
}

static void check_open_call(const struct stream *s, const struct nl_state *state) {
    const struct fake_client *c = s->client;
    const struct nl_task *task = nl_state_task(state, s->task_id);
    fuzz_require(c->sent == 0 || (c->method->kind != NL_RPC_UNARY && !is_method(s, "Backup")),
                 "a request is answered");
    fuzz_require(task == NULL || !nl_task_is_terminal(task->state), "a watch ends with its task");
    if (is_method(s, "Upload")) {
        fuzz_require(!c->half_closed || s->complete, "a half-closed upload completes");
    } else {
        fuzz_require(!s->complete, "a call ends after its final message");
        fuzz_require(!c->half_closed || c->sent > 0, "a stream without a request ends");
        fuzz_require(!c->half_closed || !s->confirmed, "input ends when all of it is confirmed");
    }
}

void stream_check_outcome(const struct stream *s) {
    const struct nl_rpc_call *call = &s->client->call;
    const struct nl_state *state = s->scenario->node.server->cluster->state;
    bool succeeded = !call->cancelled && call->code == NL_RPC_OK;
    if (!call->closed) {
        check_open_call(s, state);
    } else if (succeeded && is_method(s, "Backup")) {
        check_backup(&s->backup, state);
    } else if (succeeded && (is_method(s, "WatchTask") || is_method(s, "WatchRun"))) {
        fuzz_require(s->complete, "a successful watch has a final event");
    }
}

void stream_attach(struct stream *s, struct scenario *scenario, struct fake_client *client) {
    *s = (struct stream){.scenario = scenario, .client = client};
    client->on_deliver = on_request;
    client->call.on_send = on_reply;
    client->call.client = s;
    // The replies of an upload are too few and too small to fill a real send queue.
    client->call.queue_bytes_max = is_method(s, "Upload") ? 1 << 20 : 0;
}

void stream_close(struct stream *s) {
    nl_buf_close(&s->backup);
}
