// `nodelink backup`: saves the cluster's state to a file, from any node, while the cluster runs.
#include <fcntl.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/outfile.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"

enum {
    BACKOFF_MS = 300,
    // If no data has arrived after this delay, the client asks whether the node has a quorum. Data
    // normally arrives sooner, unless the state is large.
    LOOK_MS = 500,
    ASK_MS = 2000,
};

struct options {
    uint64_t patience_ms;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"patience", 0, NL_ARG_DURATION, ARG(patience_ms), "DURATION", "1m",
     "Give up if no node responds for this long"},
    {0},
};

struct backup {
    struct nl_cli *cli;
    struct nl_client *client;
    const char *path;  // NULL: standard output
    struct nl_outfile out;
    struct nl_rpc_call *call;
    uint32_t token_version;
    char address[NL_CLIENT_ADDRESS_SIZE];
    uv_timer_t retry, look;
    Nodelink__V1__GetStatusRequest ask;
    char why[200];      // the likely reason why no data arrives
    uint64_t until_ms;  // deadline for retries
    uint64_t end_ms;    // deadline from --timeout; 0: none
    uint64_t bytes;
    struct nl_sha256 *sha256;    // hash of all received bytes except those in `end`
    uint8_t end[NL_SHA256_LEN];  // the last bytes received; a complete backup ends with its digest
    size_t end_len;
    bool over, remarked;
    bool write_failed;
    struct nl_client_error error;
};

// ---- incoming data ---------------------------------------------------------

static void hash_received_data(struct backup *b, const uint8_t *data, size_t len) {
    size_t keep = len < NL_SHA256_LEN ? len : NL_SHA256_LEN;  // bytes of `data` that go into b->end
    size_t old = b->end_len + keep > NL_SHA256_LEN ? b->end_len + keep - NL_SHA256_LEN : 0;
    nl_sha256_update(b->sha256, b->end, old);
    memmove(b->end, b->end + old, b->end_len - old);
    b->end_len -= old;
    nl_sha256_update(b->sha256, data, len - keep);
    memcpy(b->end + b->end_len, data + len - keep, keep);
    b->end_len += keep;
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct backup *b = user;
    const ProtobufCBinaryData data = ((const Nodelink__V1__BackupPiece *)(void *)message)->data;
    if (!b->write_failed && nl_outfile_write(&b->out, data.data, data.len) != NL_OK) {
        b->write_failed = true;
        nl_rpc_call_cancel(call);
    }
    if (b->out.direct && b->bytes == 0) {
        nl_client_pin_stream(b->client, call);  // this output cannot be rewound
    }
    hash_received_data(b, data.data, data.len);
    b->bytes += data.len;
    b->why[0] = '\0';
    nl_rpc_message_free(message);
}

static bool is_backup_intact(const struct backup *b) {
    uint8_t digest[NL_SHA256_LEN];
    if (b->sha256 == NULL) {
        return false;
    }
    nl_sha256_peek(b->sha256, digest);
    return b->end_len == sizeof digest && memcmp(digest, b->end, sizeof digest) == 0;
}

static void print_retry_notice(struct backup *b, const struct nl_client_error *error) {
    uint64_t now = nl_clock_mono_ms();
    if (!b->remarked && !b->over && nl_output_is_text(b->cli) && now < b->until_ms) {
        nl_client_remark(error, b->until_ms - now);
        b->remarked = true;
    }
}

static void on_status(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    struct backup *b = user;
    const Nodelink__V1__GetStatusReply *reply = (const void *)message;
    if (error == NULL && !reply->quorum) {
        struct nl_client_error none = {.code = NL_RPC_UNAVAILABLE};
        snprintf(b->why, sizeof b->why, "node %s has no quorum", reply->name);
        snprintf(none.text, sizeof none.text, "%s", b->why);
        print_retry_notice(b, &none);
    }
    nl_rpc_message_free(message);
}

// Asks whether the node has a quorum, to explain the delay. A node without a quorum waits for one
// before it refuses the backup.
static void on_quorum_check_timer(uv_timer_t *timer) {
    struct backup *b = timer->data;
    struct nl_client_call call = {
        .method = "GetStatus", .request = &b->ask.base, .timeout_ms = ASK_MS, .only = b->address};
    if (b->bytes == 0 && b->why[0] == '\0') {
        nl_client_start(b->client, &call, on_status, b);
    }
}

static void start_backup_call(uv_timer_t *timer);

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct backup *b = user;
    b->call = NULL;
    if (status->code == NL_RPC_OK || b->write_failed) {
        b->over = true;
        return;
    }
    enum nl_retry retry =
        nl_client_stream_failed(b->client, call, status, b->address, b->token_version, &b->error);
    if (status->code == NL_RPC_DEADLINE_EXCEEDED && b->why[0] != '\0') {
        snprintf(b->error.text, sizeof b->error.text, "%s", b->why);
    }
    uint64_t pause_ms = BACKOFF_MS + b->error.retry_ms;
    bool can_restart = !b->out.direct || b->bytes == 0;
    if (can_restart && retry == NL_RETRY_NEW_TOKEN) {
        uv_timer_start(&b->retry, start_backup_call, 0, 0);
        return;
    }
    b->over =
        !can_restart || retry == NL_RETRY_STOP || nl_clock_mono_ms() + pause_ms >= b->until_ms;
    if (b->over) {
        return;
    }
    if (!b->error.unreachable) {
        print_retry_notice(b, &b->error);
    }
    if (retry == NL_RETRY_NEXT_NODE) {
        nl_client_next(b->client, b->address);
    }
    uv_timer_start(&b->retry, start_backup_call, pause_ms, 0);
}

// ---- the call --------------------------------------------------------------

static void start_backup_call(uv_timer_t *timer) {
    static const struct nl_rpc_handler handler = {.on_message = on_message, .on_closed = on_closed};
    struct backup *b = timer->data;
    struct nl_client_stream stream = {
        .method = "Backup", .handler = &handler, .user = b, .bulky = true};
    uint64_t now = nl_clock_mono_ms();
    if (b->end_ms != 0) {
        stream.timeout_ms = b->end_ms > now ? b->end_ms - now : 1;
    }
    Nodelink__V1__BackupRequest request = NODELINK__V1__BACKUP_REQUEST__INIT;
    b->token_version = nl_client_token_version(b->client);
    snprintf(b->address, sizeof b->address, "%s", nl_client_address(b->client));
    nl_sha256_free(b->sha256);
    b->sha256 = nl_sha256_new();
    b->end_len = 0;
    b->bytes = 0;
    bool rewound = b->out.direct || nl_outfile_rewind(&b->out) == NL_OK;
    if (!rewound || b->sha256 == NULL ||
        nl_client_start_stream(b->client, &stream, &b->call) != NL_OK) {
        b->call = NULL;
        b->over = true;
        snprintf(b->error.text, sizeof b->error.text, "out of memory");
        return;
    }
    nl_rpc_call_send(b->call, &request.base);
    nl_rpc_call_half_close(b->call);
    uv_timer_start(&b->look, on_quorum_check_timer, LOOK_MS, 0);
}

static void receive_backup(struct backup *b) {
    uv_loop_t *loop = nl_client_loop(b->client);
    uv_timer_init(loop, &b->retry);
    uv_timer_init(loop, &b->look);
    b->retry.data = b->look.data = b;
    b->ask = (Nodelink__V1__GetStatusRequest)NL_BRIEF_STATUS_REQUEST;
    uv_timer_start(&b->retry, start_backup_call, 0, 0);
    while (!b->over) {
        uv_run(loop, UV_RUN_ONCE);
    }
    uv_close((uv_handle_t *)&b->retry, NULL);
    uv_close((uv_handle_t *)&b->look, NULL);
    uv_run(loop, UV_RUN_NOWAIT);
}

// ---- the file --------------------------------------------------------------

// Opens the output. A backup is sensitive: it contains token hashes and the commands and
// environments of tasks.
static int open_file(struct backup *b) {
    static const struct nl_outfile_options options = {.kind = NL_OUTFILE_NAMED};
    return b->path != NULL ? nl_outfile_open(&b->out, AT_FDCWD, b->path, &options)
                           : nl_outfile_open_stdout(&b->out);
}

static int report_file_error(const struct backup *b) {
    return nl_cli_error(b->cli, "IO", NULL, "%s: %s", b->path != NULL ? b->path : "standard output",
                        nl_outfile_problem(&b->out));
}

static int verify_and_commit_backup(struct backup *b) {
    if (b->write_failed) {
        return report_file_error(b);
    }
    if (b->error.text[0] != '\0' && !is_backup_intact(b)) {
        return nl_cli_fail_call(b->cli, &b->error, "create a backup");
    }
    if (!is_backup_intact(b)) {
        return nl_cli_error(
            b->cli, "DATA_LOSS", NULL,
            "the received backup is damaged (its SHA-256 does not match); try again");
    }
    if (nl_outfile_commit(&b->out) != NL_OK) {
        return report_file_error(b);
    }
    if (b->path == NULL || nl_outfile_is_stdout(b->path)) {
        return NL_EXIT_OK;
    }
    if (!nl_output_value(b->cli, json_pack("{s:s, s:I, s:s}", "file", b->path, "bytes",
                                           (json_int_t)b->bytes, "node", b->address))) {
        char size[32];
        nl_format_size(size, b->bytes);
        printf("%s: %s, from %s\n", b->path, size, b->address);
    }
    return NL_EXIT_OK;
}

static int run_backup(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    const char *path = operands->items[0];
    bool sooner = cli->timeout_ms != 0 && cli->timeout_ms < o->patience_ms;
    uint64_t now = nl_clock_mono_ms();
    struct backup b = {.cli = cli,
                       .path = strcmp(path, "-") == 0 ? NULL : path,
                       .until_ms = now + (sooner ? cli->timeout_ms : o->patience_ms),
                       .end_ms = cli->timeout_ms != 0 ? now + cli->timeout_ms : 0};
    b.client = nl_cli_client(cli);
    if (b.client == NULL) {
        return NL_EXIT_FAILED;
    }
    int rv = open_file(&b);
    if (rv == NL_OK) {
        receive_backup(&b);
    }
    int rc = rv == NL_OK ? verify_and_commit_backup(&b) : report_file_error(&b);
    nl_outfile_close(&b.out);
    nl_client_free(b.client);
    nl_sha256_free(b.sha256);
    return rc;
}

const struct nl_command NL_CMD_BACKUP = {
    .name = "backup",
    .operands = "FILE",
    .summary = "Save the cluster's state to a file",
    .details =
        "The cluster keeps running. The backup contains every change that the cluster had "
        "confirmed when the backup started. This includes tasks, agents, token hashes and the end "
        "of each task's output (64 KiB by default). The backup also records the settings of the "
        "node that made it. It does not contain keys, uploaded files, the cluster secret or the "
        "audit log. An existing FILE is replaced only by a complete backup. "
        "If FILE is -, the backup is written to standard output. If FILE is a named "
        "pipe (FIFO) or a character device, the command writes to it and does not replace it.\n"
        "\n"
        "To restore the backup, see 'nodelinkd restore --help'. Also keep the directory that "
        "'nodelinkd init' created, because a restore needs the keys in it.\n",
    .examples =
        "nodelink backup nodelink.backup\n"
        "nodelink backup nodelink.backup && rsync nodelink.backup store:\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_backup,
};
