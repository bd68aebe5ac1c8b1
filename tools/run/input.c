#include "tools/run/input.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/proto/messages.h"
#include "common/proto/stored_input.h"
#include "tools/run/batches.h"
#include "tools/run/mistakes.h"
#include "tools/upload/upload.h"

// While a pipe is silent, the event loop runs at this interval to notice signals and failures.
enum { WAIT_MS = 50 };

struct input {
    struct nl_sha256 *hash;  // NULL without an idempotency key
    struct nl_uploaded *upload;
    bool has_data;
    char digest[2 * NL_SHA256_LEN + 1];
    Nodelink__V1__Label label, **labels;  // `labels` is an owned array
};

// ---- flags -------------------------------------------------------------------

// Returns whether reading the file would consume standard input.
static bool is_stdin_pipe(const char *path) {
    struct stat file, in;
    return stat(path, &file) == 0 && fstat(STDIN_FILENO, &in) == 0 && file.st_dev == in.st_dev &&
           file.st_ino == in.st_ino && (S_ISFIFO(in.st_mode) || S_ISSOCK(in.st_mode));
}

static bool reads_stdin(const char *path) {
    return path != NULL && (strcmp(path, "-") == 0 || is_stdin_pipe(path));
}

int nl_run_check_env_files(const struct nl_cli *cli, const struct nl_run_options *o) {
    for (size_t i = 0; o->interactive && i < o->env_files.count; i++) {
        if (is_stdin_pipe(o->env_files.items[i])) {
            return nl_cli_usage(cli, "--env-file %s: standard input is already used by -i",
                                o->env_files.items[i]);
        }
    }
    return NL_EXIT_OK;
}

static int refuse_private(const struct nl_cli *cli) {
    return nl_cli_usage(cli,
                        "a private run cannot have -i, because input for several hosts is stored "
                        "on the nodes; pass confidential data with --secret NAME=-");
}

int nl_run_check_input(const struct nl_cli *cli, const struct nl_run_options *o) {
    if (o->private_output) {
        return refuse_private(cli);
    }
    if (nl_arg_list_any(&o->hosts_from, reads_stdin)) {
        return nl_cli_usage(cli,
                            "standard input can supply either the agents or the input of -i, not "
                            "both; give --hosts-from a file");
    }
    for (size_t i = 0; i < o->secrets.count; i++) {
        const char *equals = strchr(o->secrets.items[i], '=');
        if (equals != NULL && reads_stdin(equals + 1)) {
            return nl_cli_usage(cli, "--secret %s: standard input is already used by -i",
                                o->secrets.items[i]);
        }
    }
    if (!o->dry_run && isatty(STDIN_FILENO) == 1) {
        return nl_cli_usage(cli,
                            "-i on several hosts needs a file or a pipe, but standard input is a "
                            "terminal; add <FILE, or name one agent to type");
    }
    return NL_EXIT_OK;
}

// Finds what would make the run fail, before a pipe is consumed for it.
static int check_plan(const struct nl_cli *cli, const struct nl_run_plan *plan) {
    const Nodelink__V1__TaskSpec *spec = &plan->spec;
    struct nl_run_batches ignored;
    if (spec->private_output) {
        return refuse_private(cli);
    }
    if (plan->script.len > 0) {
        return nl_cli_usage(cli,
                            "standard input can supply either the script or the input of -i, not "
                            "both; leave out -i, or copy the script with nodelink cp");
    }
    if (spec->job[0] != '\0' || spec->docker != NULL ||
        (spec->upload[0] != '\0' && !nl_spec_has_stored_input(spec))) {
        return nl_cli_usage(cli,
                            "-i cannot be used to retry a job, a copy, a Docker operation or an "
                            "uploaded script");
    }
    return nl_run_read_batches(cli, plan, &ignored);
}

// ---- uploading ---------------------------------------------------------------

static size_t read_input(void *user, uint8_t *data, size_t size) {
    struct input *in = user;
    struct pollfd fd = {.fd = STDIN_FILENO, .events = POLLIN};
    ssize_t n = poll(&fd, 1, WAIT_MS);
    if (n == 0) {
        return NL_UPLOAD_READ_LATER;
    }
    n = n > 0 ? read(STDIN_FILENO, data, size) : n;
    if (n < 0) {
        return errno == EINTR || errno == EAGAIN ? NL_UPLOAD_READ_LATER : NL_UPLOAD_READ_FAILED;
    }
    in->has_data = in->has_data || n > 0;
    if (in->hash != NULL) {
        nl_sha256_update(in->hash, data, (size_t)n);
    }
    return (size_t)n;
}

static int upload_input(struct nl_cli *cli, struct input *in, uint64_t patience_ms) {
    struct nl_upload_input source = {
        .what = "upload standard input",
        .supply = {.read = read_input, .user = in, .once = true},
        .fails_when_full = true,
    };
    struct stat st;
    if (fstat(STDIN_FILENO, &st) == 0 && S_ISREG(st.st_mode)) {
        source.size = (uint64_t)st.st_size;
    }
    nl_random_id(source.key);
    nl_output_note(cli,
                   "nodelink: note: the input is stored on the nodes until 10 minutes after the "
                   "run. If a host fails, it is stored as long as the run is kept\n");
    int rc = nl_upload_send(cli, &source, patience_ms, &in->upload);
    return rc == NL_EXIT_FAILED || rc == NL_EXIT_UNREACHABLE ? NL_EXIT_CLUSTER : rc;
}

// Labels the tasks with the input's digest if it was computed, and drops that of a retried run.
static int set_digest_label(const struct nl_cli *cli, struct input *in,
                            Nodelink__V1__TaskSpec *spec) {
    uint8_t digest[NL_SHA256_LEN];
    size_t n = 0;
    in->labels = calloc(spec->n_labels + 1, sizeof(Nodelink__V1__Label *));
    if (in->labels == NULL) {
        return nl_cli_usage(cli, "out of memory");
    }
    for (size_t i = 0; i < spec->n_labels; i++) {
        if (strcmp(spec->labels[i]->key, NL_INPUT_DIGEST_LABEL) != 0) {
            in->labels[n++] = spec->labels[i];
        }
    }
    if (in->hash != NULL) {
        nl_sha256_peek(in->hash, digest);
        nl_hex_encode(digest, sizeof digest, in->digest);
        nodelink__v1__label__init(&in->label);
        in->label.key = nl_message_text(NL_INPUT_DIGEST_LABEL);
        in->label.value = in->digest;
        in->labels[n++] = &in->label;
    }
    spec->labels = in->labels;
    spec->n_labels = n;
    return NL_EXIT_OK;
}

int nl_run_many_with_input(struct nl_cli *cli, const struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    if (!o->interactive) {
        return nl_run_many(cli, plan);
    }
    struct nl_run_plan fed = *plan;
    struct nl_selected chosen = {0};
    struct input in = {0};
    int rc = check_plan(cli, plan);
    if (rc == NL_EXIT_OK && o->idempotency_key != NULL && (in.hash = nl_sha256_new()) == NULL) {
        rc = nl_cli_usage(cli, "out of memory");
    }
    if (rc == NL_EXIT_OK && plan->chosen == NULL) {
        rc = nl_select_single(cli, &plan->who, &chosen);
        fed.chosen = &chosen;
    }
    rc = rc == NL_EXIT_OK ? upload_input(cli, &in, o->patience_ms) : rc;
    rc = rc == NL_EXIT_OK && !in.has_data ? nl_run_report_empty_upload(cli, plan) : rc;
    rc = rc == NL_EXIT_OK ? set_digest_label(cli, &in, &fed.spec) : rc;
    if (rc == NL_EXIT_OK) {
        fed.spec.input = true;
        fed.spec.unattended_ms = 0;
        fed.spec.upload = nl_message_text(nl_uploaded_id(in.upload));
        rc = nl_run_many(cli, &fed);
    }
    nl_uploaded_free(in.upload);
    nl_sha256_free(in.hash);
    nl_selected_close(&chosen);
    free((void *)in.labels);
    return rc;
}
