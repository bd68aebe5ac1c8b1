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

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/tree/attributes.h"
#include "common/tree/part.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"

enum {
    PIECE = 256 * 1024 + 64,
    PIPE_BYTES = 1 << 20,  // so that neither side waits for the other with each piece
    COUNT_MS = 300,        // what it may take to say how much will come
    LAST_NS = 200 * 1000 * 1000,
    SUMS_BYTES_MAX = 12 * 1024,  // of 16 KiB that clients of many agents keep of each
    TELLS = 20,                  // words about how far it is
    EXIT_FAILED = 1,
    EXIT_USAGE = 2,
    EXIT_STALE = 3,
};

static uint8_t piece[PIECE];
static volatile sig_atomic_t stopped;
static struct {
    bool tell;           // how far it is
    uint64_t told;       // bytes
    const char *stream;  // a word about it for who reads the result; or NULL
    uint64_t sums;       // digests of so many files
    struct nl_buf list;  // of them
} said;

static int complain(const char *what, const char *why) {
    fprintf(stderr, "%s: %s\n", what, why);
    return EXIT_FAILED;
}

// ---- receive ---------------------------------------------------------------

// The read that waits comes back, and what isn't whole is removed. After SIGUSR1 it stays: the
// process that sends it, until this one has gone, goes on with it.
static void on_stop(int number) {
    stopped = number;
}

static void on_note(void *user, const char *text) {
    (void)user;
    fprintf(stderr, "%s\n", text);
}

static void on_file(void *user, const char *name, const uint8_t sha256[NL_SHA256_LEN]) {
    (void)user;
    char hex[2 * NL_SHA256_LEN + 1];
    size_t before = said.list.len;
    nl_hex_encode(sha256, NL_SHA256_LEN, hex);
    if (said.sums > 0 &&
        (nl_buf_printf(&said.list, "%s{\"sha256\":\"%s\",\"name\":", before > 0 ? "," : "", hex) !=
             NL_OK ||
         nl_json_append_text(&said.list, name) != NL_OK ||
         nl_buf_append(&said.list, "}", 1) != NL_OK)) {
        said.list.len = before;
        said.sums = 1;
    }
    said.sums -= said.sums > 0 ? 1 : 0;
}

static void tell(const struct nl_tree_sink *sink) {
    struct nl_tree_totals totals;
    uint64_t size = nl_tree_sink_size(sink);
    nl_tree_sink_totals(sink, &totals);
    if (said.tell && size > 0 && totals.bytes >= said.told + size / TELLS + 1) {
        said.told = totals.bytes;
        printf("{\"at\":%" PRIu64 ",\"size\":%" PRIu64 "}\n", totals.bytes, size);
        fflush(stdout);
    }
}

// Returns the place of the first operand; 0: wrong; -1: that was said.
static int take_flags(int argc, char **argv, struct nl_tree_sink_options *o) {
    for (int i = 0; i < argc; i++) {
        if (strcmp(argv[i], "--") == 0) {
            return i + 1;
        }
        if (strcmp(argv[i], "--many") == 0) {
            o->many = true;
        } else if (strcmp(argv[i], "--preserve") == 0) {
            o->preserve = true;
        } else if (strcmp(argv[i], "--tell") == 0) {
            said.tell = true;
        } else if (strcmp(argv[i], "--stream") == 0 && i + 1 < argc) {
            said.stream = argv[++i];
            if (!nl_text_id_ok(said.stream)) {
                return 0;
            }
        } else if (strcmp(argv[i], "--sums") == 0 && i + 1 < argc) {
            if (nl_parse_u64(argv[++i], &said.sums) != NL_OK) {
                return 0;
            }
        } else if (strcmp(argv[i], "--mode") == 0 && i + 1 < argc) {
            o->set_mode = true;
            if (!nl_tree_parse_mode(argv[++i], &o->mode)) {
                fprintf(stderr, "mode: '%s' is not octal, as 0644 is\n", argv[i]);
                return -1;
            }
        } else if (strcmp(argv[i], "--key") == 0 && i + 1 < argc) {
            o->key = argv[++i];
            o->take_over = true;  // who has it knows that the one before is dead
            if (strlen(o->key) != NL_TREE_KEY_LEN || !nl_text_id_ok(o->key)) {
                return 0;
            }
        } else if (strcmp(argv[i], "--owner") == 0 && i + 1 < argc) {
            if (!nl_tree_parse_owner(argv[++i], &o->uid, &o->gid)) {
                fprintf(stderr, "there is no user or group %s here\n", argv[i]);
                return -1;
            }
        } else {
            return 0;
        }
    }
    return 0;
}

// Its client is dead, but what was on the way from it need not come twice.
static bool is_over(void) {
    struct pollfd in = {.fd = STDIN_FILENO, .events = POLLIN};
    sigset_t asked;  // it comes again and again
    sigemptyset(&asked);
    sigaddset(&asked, SIGUSR1);
    return stopped == SIGUSR1 && ppoll(&in, 1, &(struct timespec){.tv_nsec = LAST_NS}, &asked) == 0;
}

// While it hashes what was there.
static bool on_busy(void *user) {
    (void)user;
    return stopped == 0;
}

static int leave(struct nl_tree_sink *sink) {
    nl_tree_sink_leave(sink);
    return complain("left",
                    "the same copy was started again and continues from the data already here");
}

static int take_all(struct nl_tree_sink *sink) {
    for (;;) {
        if (is_over()) {
            return leave(sink);
        }
        bool reads = stopped == 0 || stopped == SIGUSR1;
        ssize_t n = reads ? read(STDIN_FILENO, piece, sizeof piece) : 0;
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n <= 0) {
            return n < 0 ? complain("standard input", strerror(errno)) : 0;
        }
        if (nl_tree_sink_write(sink, piece, (size_t)n) != NL_OK) {
            if (stopped == SIGUSR1) {
                return leave(sink);
            }
            complain("failed", nl_tree_sink_error(sink));
            return nl_tree_sink_is_stale(sink) ? EXIT_STALE : EXIT_FAILED;
        }
        tell(sink);
    }
}

// Its client waits for this line: from there on it sends.
static void print_place(const struct nl_tree_sink *sink) {
    char text[NL_TREE_PLACE_TEXT_MAX] = "";
    const struct nl_tree_place *place = nl_tree_sink_place(sink);
    if (place != NULL) {
        nl_tree_place_print(place, text);
    }
    printf("{\"from\":\"%s\"}\n", text);
    fflush(stdout);
}

static void print_totals(const struct nl_tree_totals *t) {
    char hex[2 * NL_SHA256_LEN + 1];
    nl_hex_encode(t->sha256, sizeof t->sha256, hex);
    printf("{\"files\":%" PRIu64 ",\"folders\":%" PRIu64 ",\"links\":%" PRIu64 ",\"bytes\":%" PRIu64
           ",\"resumed\":%" PRIu64 ",\"sha256\":\"%s\"",
           t->files, t->folders, t->links, t->bytes, t->resumed, t->files == 1 ? hex : "");
    if (t->files > 1 && said.list.len > 0) {
        printf(",\"sums\":[%.*s]", (int)said.list.len, (const char *)said.list.data);
    }
    if (said.stream != NULL) {
        printf(",\"stream\":\"%s\"", said.stream);
    }
    printf("}\n");
}

int nl_files_receive(int argc, char **argv) {
    struct nl_tree_sink_options o = {.uid = (uid_t)-1,
                                     .gid = (gid_t)-1,
                                     .out_fd = -1,
                                     .on_note = on_note,
                                     .on_file = on_file,
                                     .on_busy = on_busy};
    struct nl_tree_totals totals;
    char error[600];
    nl_buf_init(&said.list, SUMS_BYTES_MAX);
    int operand = take_flags(argc, argv, &o);
    if (operand < 0) {
        return EXIT_FAILED;
    }
    if (operand == 0 || operand + 1 != argc) {
        complain("receive", "give flags, -- and one target");
        return EXIT_USAGE;
    }
    o.target = argv[operand];
    struct sigaction action = {.sa_handler = on_stop};  // not restarting
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGUSR1, &action, NULL);
    fcntl(STDIN_FILENO, F_SETPIPE_SZ, PIPE_BYTES);  // of other users there may be enough already
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    if (sink == NULL) {
        return complain("failed", error);
    }
    if (o.key != NULL) {
        print_place(sink);
    }
    int rc = take_all(sink);
    if (rc == 0 && nl_tree_sink_end(sink, &totals) != NL_OK) {
        rc = complain("failed", nl_tree_sink_error(sink));
    } else if (rc == 0) {
        print_totals(&totals);
        rc = totals.notes > 0 ? EXIT_FAILED : 0;
    }
    nl_tree_sink_free(sink);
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

int nl_files_send(int argc, char **argv) {
    struct nl_tree_source *source = NULL;
    struct nl_tree_place from = {0};
    uint64_t size = 0;
    bool count = argc >= 1 && strcmp(argv[0], "--size") == 0;
    argc -= count ? 1 : 0;
    argv += count ? 1 : 0;
    if (argc >= 2 && strcmp(argv[0], "--from") == 0 && nl_tree_place_parse(argv[1], &from)) {
        argc -= 2;
        argv += 2;
    }
    if (argc < 2 || strcmp(argv[0], "--") != 0) {
        complain("send", "give -- and what to copy");
        return EXIT_USAGE;
    }
    const char *const *paths = (const char *const *)argv + 1;
    size_t n = (size_t)argc - 1;
    if (nl_tree_source_new(paths, n, &source) != NL_OK) {
        return complain("failed", "out of memory");
    }
    if (count && nl_tree_count(paths, n, COUNT_MS, &size)) {
        nl_tree_source_tell_size(source, size);
    }
    nl_tree_source_go_on(source, &from);
    size_t len;
    bool written = true;
    while (written && (len = nl_tree_source_read(source, piece, sizeof piece)) > 0) {
        written = write_all(piece, len);
    }
    struct nl_tree_progress progress;
    nl_tree_source_progress(source, &progress);
    int rc = written ? 0 : complain("standard output", strerror(errno));
    nl_tree_source_free(source);
    // --size comes from `nodelink cp`, which fails if anything was left out, so its task and run
    // must fail too. The HTTP API passes the notes on and needs a task that succeeds.
    return rc == 0 && count && progress.notes > 0 ? EXIT_FAILED : rc;
}
