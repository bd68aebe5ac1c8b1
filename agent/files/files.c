#include "agent/files/files.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "agent/files/expand.h"
#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/tree/attributes.h"
#include "common/tree/clash.h"
#include "common/tree/entry.h"
#include "common/tree/exclude.h"
#include "common/tree/part.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"
#include "common/tree/survey.h"
#include "common/tree/walk.h"

enum {
    PIECE = 256 * 1024 + 64,
    // The pipe is large so that its writer and reader do not wait for each other on every piece.
    PIPE_BYTES = 1 << 20,
    COUNT_MS = 300,  // time limit for calculating the total size
    LAST_NS = 200 * 1000 * 1000,
    SUMS_BYTES_MAX = 12 * 1024,  // clients keep 16 KiB per agent when they address many agents
    CHANGES_BYTES_MAX = 32 * 1024,
    DRY_RUN_ANSWER_MAX = 48 * 1024,  // the cluster keeps the last 64 KiB of a task's output
    TELLS = 20,                      // maximum number of progress reports
    EXIT_FAILED = 1,
    EXIT_USAGE = 2,
    EXIT_STALE = 3,
};

static uint8_t piece[PIECE];
static volatile sig_atomic_t stopped;
static uint64_t told;              // bytes at the last progress report
static struct nl_buf sum_list;     // JSON objects with the digests of files
static struct nl_buf change_list;  // JSON strings with the first paths that a dry run would change
static bool change_list_full;
static enum nl_tree_cause cause = NL_TREE_CAUSE_OTHER;  // of the failure of `receive`
static bool has_printed_totals;

// The command-line flags. Their strings are never freed, because the process handles only one copy.
static struct flags {
    bool many, preserve, size, dry_run, survey;
    bool tell;      // report progress
    char *stream;   // stream id to repeat in the result; or NULL
    uint64_t sums;  // list the digests of this many files
    char *mode, *owner, *key, *from;
    struct nl_files_path_flags paths;
    struct nl_tree_excludes excludes;
} flags;

#define FLAG(name, kind, field) \
    { .key = (name), .type = NL_CONFIG_##kind, .offset = offsetof(struct flags, field) }

static const struct nl_config_key RECEIVE_FLAGS[] = {
    FLAG("dry-run", BOOL, dry_run),
    FLAG("survey", BOOL, survey),
    FLAG("many", BOOL, many),
    FLAG("preserve", BOOL, preserve),
    FLAG("tell", BOOL, tell),
    FLAG("stream", STRING, stream),
    FLAG("sums", U64, sums),
    FLAG("mode", STRING, mode),
    FLAG("owner", STRING, owner),
    FLAG("key", STRING, key),
    FLAG("expand", BOOL, paths.expand),
    {.key = NULL},
};

static const struct nl_config_key SEND_FLAGS[] = {
    FLAG("size", BOOL, size),
    FLAG("from", STRING, from),
    FLAG("expand", BOOL, paths.expand),
    FLAG("glob", BOOL, paths.glob),
    FLAG("single", BOOL, paths.single),
    FLAG("survey", BOOL, survey),
    {.key = NULL},
};

// Returns the index of the first operand, which must follow "--", or 0 if the flags are invalid.
static int parse_flags(const struct nl_config_key *keys, int argc, char **argv) {
    struct nl_config_error error;
    int operand = 0;
    int rv = nl_config_load(keys, &flags, NULL, argc, argv, &operand, NULL, &error);
    return rv == NL_OK && operand < argc && strcmp(argv[operand - 1], "--") == 0 ? operand : 0;
}

static int report_error(const char *what, const char *why) {
    fprintf(stderr, "%s: %s\n", what, why);
    return EXIT_FAILED;
}

// ---- receive ---------------------------------------------------------------

// Records a stop signal, which also interrupts the blocking read. Incomplete files are then
// removed, except after SIGUSR1. That signal comes from another `receive` process that wants to
// resume the same copy, and is repeated until this process exits.
static void on_stop_signal(int number) {
    stopped = number;
}

static void on_note(void *user, const char *text) {
    (void)user;
    fprintf(stderr, "%s\n", text);
}

static void on_sender_note(void *user, const char *text) {
    (void)user;
    fprintf(stderr, "on the sending host: %s\n", text);
}

static void on_file_digest(void *user, const char *name, const uint8_t sha256[NL_SHA256_LEN]) {
    (void)user;
    char hex[2 * NL_SHA256_LEN + 1];
    size_t before = sum_list.len;
    nl_hex_encode(sha256, NL_SHA256_LEN, hex);
    if (flags.sums > 0 &&
        (nl_buf_printf(&sum_list, "%s{\"sha256\":\"%s\",\"name\":", before > 0 ? "," : "", hex) !=
             NL_OK ||
         nl_json_append_text(&sum_list, name) != NL_OK ||
         nl_buf_append(&sum_list, "}", 1) != NL_OK)) {
        sum_list.len = before;
        flags.sums = 1;
    }
    flags.sums -= flags.sums > 0 ? 1 : 0;
}

static void on_dry_run_change(void *user, const char *path) {
    (void)user;
    size_t before = change_list.len;
    if (change_list_full || (before > 0 && nl_buf_append(&change_list, ",", 1) != NL_OK) ||
        nl_json_append_text(&change_list, path) != NL_OK) {
        change_list.len = before;
        change_list_full = true;
    }
}

static void on_compare_answer(void *user, const char *answer) {
    (void)user;
    printf("{\"same\":\"%s\"}\n", answer);
    fflush(stdout);
}

static void report_progress(const struct nl_tree_sink *sink) {
    struct nl_tree_totals totals;
    uint64_t size = nl_tree_sink_size(sink);
    nl_tree_sink_totals(sink, &totals);
    if (flags.tell && size > 0 && totals.bytes >= told + size / TELLS + 1) {
        told = totals.bytes;
        printf("{\"at\":%" PRIu64 ",\"size\":%" PRIu64 "}\n", totals.bytes, size);
        fflush(stdout);
    }
}

// Parses the flags of `receive` into `o`. Returns an exit code.
static int parse_receive_options(int argc, char **argv, struct nl_tree_sink_options *o) {
    if (argc < 2 || parse_flags(RECEIVE_FLAGS, argc, argv) != argc - 1 ||
        (flags.stream != NULL && !nl_text_id_ok(flags.stream)) ||
        (flags.key != NULL &&
         (strlen(flags.key) != NL_TREE_KEY_LEN || !nl_text_id_ok(flags.key)))) {
        report_error("receive", "give flags, -- and one target");
        return EXIT_USAGE;
    }
    if (flags.mode != NULL && !nl_tree_parse_mode(flags.mode, &o->mode)) {
        fprintf(stderr, "mode: '%s' is not octal, as 0644 is\n", flags.mode);
        return EXIT_FAILED;
    }
    if (flags.owner != NULL && !nl_tree_parse_owner(flags.owner, &o->uid, &o->gid)) {
        fprintf(stderr, "there is no user or group %s here\n", flags.owner);
        return EXIT_FAILED;
    }
    static char target[PATH_MAX];
    if (!nl_files_expand_target(argv[argc - 1], &flags.paths, target)) {
        cause = nl_files_expand_failure()->cause;
        return EXIT_FAILED;
    }
    o->target = target;
    o->many = flags.many;
    o->preserve = flags.preserve;
    o->set_mode = flags.mode != NULL;
    o->dry_run = flags.dry_run;
    o->on_change = flags.dry_run ? on_dry_run_change : NULL;
    o->answer_max = flags.dry_run ? DRY_RUN_ANSWER_MAX : 0;
    o->key = flags.key;
    // A client passes --key only if it knows that the earlier client of this copy is dead, so this
    // process may take over the copy.
    o->take_over = flags.key != NULL;
    return 0;
}

// Returns true once another process has asked to take over the copy (SIGUSR1) and no more input
// arrives. Data still in transit is read first, so that it need not be sent again.
static bool is_takeover_ready(void) {
    struct pollfd in = {.fd = STDIN_FILENO, .events = POLLIN};
    sigset_t asked;  // blocked during the wait, because SIGUSR1 is sent repeatedly
    sigemptyset(&asked);
    sigaddset(&asked, SIGUSR1);
    return stopped == SIGUSR1 && ppoll(&in, 1, &(struct timespec){.tv_nsec = LAST_NS}, &asked) == 0;
}

// Called while existing files are hashed. Returns false to stop after a signal.
static bool on_hashing_progress(void *user) {
    (void)user;
    return stopped == 0;
}

static int yield_to_takeover(struct nl_tree_sink *sink) {
    nl_tree_sink_leave(sink);
    return report_error("left",
                        "the same copy was started again and continues from the data already here");
}

static int receive_all_input(struct nl_tree_sink *sink) {
    for (;;) {
        if (is_takeover_ready()) {
            return yield_to_takeover(sink);
        }
        bool reads = stopped == 0 || stopped == SIGUSR1;
        ssize_t n = reads ? read(STDIN_FILENO, piece, sizeof piece) : 0;
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n <= 0) {
            return n < 0 ? report_error("standard input", strerror(errno)) : 0;
        }
        if (nl_tree_sink_write(sink, piece, (size_t)n) != NL_OK) {
            if (stopped == SIGUSR1) {
                return yield_to_takeover(sink);
            }
            report_error("failed", nl_tree_sink_error(sink));
            return nl_tree_sink_is_stale(sink) ? EXIT_STALE : EXIT_FAILED;
        }
        report_progress(sink);
    }
}

// Prints the position at which the copy resumes. The client waits for this line before it sends.
static void print_resume_position(const struct nl_tree_sink *sink) {
    char text[NL_TREE_PLACE_TEXT_MAX] = "";
    const struct nl_tree_place *place = nl_tree_sink_place(sink);
    if (place != NULL) {
        nl_tree_place_print(place, text);
    }
    printf("{\"from\":\"%s\",\"compare\":%s}\n", text,
           nl_tree_sink_has_files(sink) ? "true" : "false");
    fflush(stdout);
}

static void print_totals(const struct nl_tree_totals *t) {
    char hex[2 * NL_SHA256_LEN + 1];
    nl_hex_encode(t->sha256, sizeof t->sha256, hex);
    printf("{\"files\":%" PRIu64 ",\"folders\":%" PRIu64 ",\"links\":%" PRIu64 ",\"bytes\":%" PRIu64
           ",\"resumed\":%" PRIu64 ",\"sha256\":\"%s\"",
           t->files, t->folders, t->links, t->bytes, t->resumed, t->files == 1 ? hex : "");
    printf(",\"changed\":%" PRIu64 ",\"unchanged\":%" PRIu64 ",\"changed_folders\":%" PRIu64,
           t->files + t->links - t->unchanged, t->unchanged, t->changed_folders);
    if (flags.dry_run) {
        printf(",\"changes\":[%.*s]", (int)change_list.len,
               change_list.len > 0 ? (const char *)change_list.data : "");
    }
    if (t->files > 1 && sum_list.len > 0) {
        printf(",\"sums\":[%.*s]", (int)sum_list.len, (const char *)sum_list.data);
    }
    if (flags.stream != NULL) {
        printf(",\"stream\":\"%s\"", flags.stream);
    }
    if (t->notes > 0) {
        printf(",\"cause\":\"%s\"", nl_tree_cause_name(cause));
    }
    printf("}\n");
    has_printed_totals = true;
}

static int survey_target(const struct nl_tree_sink_options *o) {
    struct nl_tree_survey *survey = nl_tree_survey_new(o);
    if (survey == NULL) {
        return report_error("failed", "out of memory");
    }
    ssize_t n;
    do {
        n = read(STDIN_FILENO, piece, sizeof piece);
    } while (n > 0 && nl_tree_survey_write(survey, piece, (size_t)n));
    char *report = nl_tree_survey_end(survey);
    if (report == NULL) {
        return report_error("failed", "out of memory");
    }
    puts(report);
    free(report);
    return 0;
}

static int receive_files(int argc, char **argv) {
    struct nl_tree_sink_options o = {.uid = (uid_t)-1,
                                     .gid = (gid_t)-1,
                                     .out_fd = -1,
                                     .cause = &cause,
                                     .on_note = on_note,
                                     .on_sender_note = on_sender_note,
                                     .on_file = on_file_digest,
                                     .on_answer = on_compare_answer,
                                     .on_busy = on_hashing_progress};
    struct nl_tree_totals totals;
    char error[600];
    nl_buf_init(&sum_list, SUMS_BYTES_MAX);
    nl_buf_init(&change_list, CHANGES_BYTES_MAX);
    int rc = parse_receive_options(argc, argv, &o);
    if (rc != 0) {
        return rc;
    }
    if (flags.survey) {
        return survey_target(&o);
    }
    // Omit SA_RESTART, so that a signal interrupts the blocking read.
    struct sigaction action = {.sa_handler = on_stop_signal};
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGUSR1, &action, NULL);
    fcntl(STDIN_FILENO, F_SETPIPE_SZ, PIPE_BYTES);  // may fail if the user's pipe quota is used up
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    if (sink == NULL) {
        return report_error("failed", error);
    }
    if (o.key != NULL) {
        print_resume_position(sink);
    }
    rc = receive_all_input(sink);
    if (rc == 0 && nl_tree_sink_end(sink, &totals) != NL_OK) {
        rc = report_error("failed", nl_tree_sink_error(sink));
    } else if (rc == 0) {
        print_totals(&totals);
        rc = totals.notes > 0 ? EXIT_FAILED : 0;
    }
    nl_tree_sink_free(sink);
    return rc;
}

int nl_files_receive(int argc, char **argv) {
    int rc = receive_files(argc, argv);
    // Clients take any JSON object for the totals. With --key, they take any first line
    // for the position.
    if (rc == EXIT_FAILED && !has_printed_totals && flags.key == NULL && !flags.survey) {
        printf("\"%s\"\n", nl_tree_cause_name(cause));
    }
    return rc;
}

// ---- send ------------------------------------------------------------------

static bool write_all(const uint8_t *data, size_t len) {
    while (len > 0) {
        ssize_t n = write(STDOUT_FILENO, data, len);
        if (n < 0 && errno != EINTR) {
            return false;
        }
        data += n > 0 ? n : 0;
        len -= n > 0 ? (size_t)n : 0;
    }
    return true;
}

// Returns the client's next line, which is valid until the next call, or NULL if there is none.
static const char *read_line(void *user) {
    static char line[NL_TREE_ANSWER_MAX + 2];
    (void)user;
    char *end = fgets(line, sizeof line, stdin) != NULL ? strchr(line, '\n') : NULL;
    if (end != NULL) {
        *end = '\0';
    }
    return end != NULL ? line : NULL;
}

// Reads what the client requests. A client that passes --from already has some of the files.
static void read_client_request(struct nl_tree_source *source) {
    const char *request = flags.from != NULL ? read_line(NULL) : NULL;
    if (request != NULL && strcmp(request, NL_TREE_REQUEST_COMPARE) == 0) {
        nl_tree_source_compare(source, read_line, NULL);
    } else if (request != NULL && strcmp(request, NL_TREE_REQUEST_DIGESTS) == 0) {
        nl_tree_source_set_pass(source, NL_TREE_PASS_DRY_RUN, NULL);
    }
}

static int send_outline(const char *const *paths, size_t n) {
    struct nl_buf outline;
    nl_tree_outline(paths, n, &flags.excludes, &outline);
    int rc =
        write_all(outline.data, outline.len) ? 0 : report_error("standard output", strerror(errno));
    nl_buf_close(&outline);
    return rc;
}

static int send_files(const char *const *paths, size_t n, const struct nl_tree_place *from) {
    struct nl_tree_source *source = NULL;
    uint64_t size = 0;
    if (nl_tree_source_new(paths, n, &flags.excludes, &source) != NL_OK) {
        return report_error("failed", "out of memory");
    }
    if (flags.size && nl_tree_count(paths, n, &flags.excludes, COUNT_MS, &size)) {
        nl_tree_source_tell_size(source, size);
    }
    // The client decides whether this is a failure, because only the client knows --no-warn.
    if (nl_tree_excludes_everything(paths, n, &flags.excludes)) {
        fputs(NL_TREE_ALL_EXCLUDED "\n", stderr);
    }
    nl_tree_source_go_on(source, from);
    read_client_request(source);
    size_t len;
    bool written = true;
    while (written && (len = nl_tree_source_read(source, piece, sizeof piece)) > 0) {
        written = write_all(piece, len);
    }
    struct nl_tree_progress progress;
    nl_tree_source_progress(source, &progress);
    int rc = written ? 0 : report_error("standard output", strerror(errno));
    nl_tree_source_free(source);
    // Only `nodelink cp` passes --size. That command fails if any file was skipped, so its task and
    // run must fail too. The HTTP API forwards the warnings instead and needs the task to succeed.
    return rc == 0 && flags.size && progress.notes > 0 ? EXIT_FAILED : rc;
}

// Sends a stream that has only a note, so that the HTTP API learns the cause.
static void send_failure(const struct nl_files_failure *failure) {
    size_t len = NL_TREE_MAGIC_LEN;
    memcpy(piece, NL_TREE_MAGIC, len);
    len += nl_tree_put_note(piece + len, failure->text, failure->cause);
    nl_tree_put_head(piece + len, NL_TREE_DONE, 0);
    write_all(piece, len + NL_TREE_HEAD_LEN);
}

// Moves the patterns from the arguments to `flags`, because the parser of the other flags would
// split them at commas. Returns false after reporting an invalid pattern.
static bool take_excludes(int *argc, char **argv) {
    int kept = 0, i = 0;
    for (; i + 1 < *argc && strcmp(argv[i], "--") != 0; i++) {
        if (strcmp(argv[i], NL_TREE_FLAG_EXCLUDE) != 0) {
            argv[kept++] = argv[i];
            continue;
        }
        const char *problem = nl_tree_excludes_add(&flags.excludes, argv[++i]);
        if (problem != NULL) {
            report_error(NL_TREE_FLAG_EXCLUDE, problem);
            return false;
        }
    }
    while (i < *argc) {
        argv[kept++] = argv[i++];
    }
    argv[kept] = NULL;
    *argc = kept;
    return true;
}

int nl_files_send(int argc, char **argv) {
    struct nl_tree_place from = {0};
    if (!take_excludes(&argc, argv)) {
        return EXIT_USAGE;
    }
    int operand = parse_flags(SEND_FLAGS, argc, argv);
    if (operand == 0 || (flags.from != NULL && !nl_tree_place_parse(flags.from, &from))) {
        report_error("send", "give -- and what to copy");
        return EXIT_USAGE;
    }
    struct nl_files_paths expanded;
    if (!nl_files_expand_sources(argv + operand, (size_t)(argc - operand), &flags.paths,
                                 &expanded)) {
        if (!flags.size && !flags.survey) {
            send_failure(nl_files_expand_failure());
        }
        return EXIT_FAILED;
    }
    const char *const *paths = (const char *const *)expanded.items;
    struct nl_tree_clashes clashes;
    // Nobody has chosen the order of the matches of a single pattern.
    nl_tree_find_clashes(paths, expanded.n, &flags.excludes, argc - operand > 1, &clashes);
    nl_tree_items_close(&clashes.overridden);
    struct nl_tree_miss miss;
    if (flags.survey && nl_tree_find_miss(paths, expanded.n, &flags.excludes, &miss)) {
        fprintf(stderr, NL_TREE_MISS_PREFIX "%s\n%s\n", miss.text, miss.fix);
    }
    if (flags.survey && !clashes.refused && clashes.text[0] != '\0') {
        fprintf(stderr, NL_TREE_OVERRIDE_PREFIX "%s", clashes.text);
    }
    int rc;
    if (flags.survey) {
        rc = send_outline(paths, expanded.n);
    } else if (clashes.refused) {
        rc = report_error("failed", clashes.text);
    } else {
        rc = send_files(paths, expanded.n, &from);
    }
    nl_files_paths_close(&expanded);
    return rc;
}
