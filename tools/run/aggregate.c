#include "tools/run/aggregate.h"

#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <uthash.h>

#include "common/base/err.h"
#include "common/selector/selector.h"
#include "tools/output/diff.h"
#include "tools/output/files.h"
#include "tools/run/many.h"

static const char LINE[] = "---------------\n";
static const char STORE[] = "store in $TMPDIR or /var/tmp the output of";

// Identifies a group of agents with the same result and output. The struct must have no padding,
// because it is compared as bytes.
struct key {
    char outcome[16];
    int32_t exit_code;
    int32_t missing;  // 1: there may have been output, but none of it is left
    uint8_t sha256[NL_N_STREAMS][NL_SHA256_LEN];
};

struct nl_run_group {
    struct key key;
    struct nl_kept kept[NL_N_STREAMS];
    struct nl_run_job *jobs;  // linked by heard.next
    const char *first;        // the group's first agent in sort order
    size_t n;
    UT_hash_handle hh;
};

struct nl_run_aggregate {
    struct nl_run_many *many;
    struct nl_spool *spool;
    struct nl_run_group *groups;  // hash table, indexed by `key`
    int folder;                   // descriptor of the --output-dir directory, or -1
    const char *folder_path;
    bool grouped;
    bool incomplete;  // some output of a group is missing
    bool told;        // a storage error was reported
    bool closed;      // the output was closed, or the disk is full
};

struct nl_run_aggregate *nl_run_aggregate_new(struct nl_run_many *m) {
    const struct nl_run_options *o = m->plan->options;
    struct nl_run_aggregate *look = calloc(1, sizeof *look);
    struct nl_spool *spool = nl_spool_new();
    if (look == NULL || spool == NULL) {
        free(look);
        nl_spool_free(spool);
        nl_cli_usage(m->cli, "out of memory");
        return NULL;
    }
    *look = (struct nl_run_aggregate){
        .many = m, .spool = spool, .folder = -1, .folder_path = o->output_dir};
    look->grouped = !nl_output_is_text(m->cli) || o->gather || o->diff || m->plan->render != NULL;
    if (o->output_dir != NULL && (look->folder = nl_run_files_open(o->output_dir)) < 0) {
        nl_cli_usage(m->cli, "--output-dir %s: %s", o->output_dir, strerror(errno));
        nl_run_aggregate_free(look);
        return NULL;
    }
    return look;
}

static void discard_output(struct nl_run_aggregate *look, struct nl_kept kept[NL_N_STREAMS]) {
    for (int i = 0; i < NL_N_STREAMS; i++) {
        nl_spool_drop(look->spool, &kept[i]);
    }
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
void nl_run_aggregate_free(struct nl_run_aggregate *look) {
    struct nl_run_group *group, *next;
    if (look == NULL) {
        return;
    }
    HASH_ITER (hh, look->groups, group, next) {
        HASH_DEL(look->groups, group);
        discard_output(look, group->kept);
        free(group);
    }
    if (look->folder >= 0) {
        close(look->folder);
    }
    nl_spool_free(look->spool);
    free(look);
}

// ---- while they run --------------------------------------------------------

// Records a storage error, and prints only the first one. The tasks continue, because they may be
// halfway through their work.
static void report_storage_error(struct nl_run_aggregate *look, int rv, const char *what,
                                 const char *which) {
    look->many->unwritten = look->many->unwritten || rv != NL_OK;
    if (rv != NL_OK && !look->told) {
        look->told = true;
        nl_run_many_clear(look->many);
        nl_cli_fail(look->many->cli, &(struct nl_failure){.code = "IO"}, "can't %s %s: %s", what,
                    which, nl_strerror(rv));
    }
}

void nl_run_aggregate_add(struct nl_run_job *job, enum nl_stream stream, const uint8_t *data,
                          size_t len) {
    struct nl_run_aggregate *look = job->many->look;
    int rv = nl_spool_add(look->spool, &job->heard.kept[stream], data, len);
    report_storage_error(look, rv, STORE, job->name);
}

void nl_run_aggregate_again(struct nl_run_job *job) {
    discard_output(job->many->look, job->heard.kept);
}

static struct key make_group_key(const struct nl_run_job *job) {
    struct key key;
    memset(&key, 0, sizeof key);
    snprintf(key.outcome, sizeof key.outcome, "%s", job->verdict.outcome);
    key.exit_code = job->verdict.exit_code;
    for (int i = 0; i < NL_N_STREAMS; i++) {
        memcpy(key.sha256[i], job->heard.kept[i].sha256, NL_SHA256_LEN);
    }
    return key;
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static void join_group(struct nl_run_aggregate *look, struct nl_run_job *job) {
    struct key key = make_group_key(job);
    const struct nl_kept *kept = job->heard.kept;
    key.missing = job->gaps && kept[NL_STDOUT].bytes + kept[NL_STDERR].bytes == 0;
    look->incomplete = look->incomplete || key.missing || job->incomplete;
    struct nl_run_group *group;
    HASH_FIND(hh, look->groups, &key, sizeof key, group);
    if (group == NULL) {
        group = calloc(1, sizeof *group);
        if (group == NULL) {
            report_storage_error(look, NL_ENOMEM, "store the output of", job->name);
            discard_output(look, job->heard.kept);
            return;
        }
        group->key = key;
        memcpy(group->kept, job->heard.kept, sizeof group->kept);
        memset(job->heard.kept, 0, sizeof job->heard.kept);
        HASH_ADD(hh, look->groups, key, sizeof group->key, group);
    }
    discard_output(look, job->heard.kept);
    job->heard.group = group;
    job->heard.next = group->jobs;
    group->jobs = job;
    group->n++;
    if (group->first == NULL || nl_selector_order(job->name, group->first) < 0) {
        group->first = job->name;
    }
}

// Whether the saved files may be the only copy of output that cannot be read now.
static bool must_keep_files(const struct nl_run_job *job, bool has_output) {
    int folder = job->many->look->folder;
    bool may_have_saved = job->many->plan->run != NULL;
    if (!job->gaps || !(job->output_denied || may_have_saved)) {
        return false;
    }
    return nl_run_files_exist(folder, job->name, true) ||
           (!has_output && nl_run_files_exist(folder, job->name, false));
}

static void save_files(struct nl_run_job *job, bool has_output) {
    struct nl_run_aggregate *look = job->many->look;
    job->heard.has_file = true;
    if (must_keep_files(job, has_output)) {
        look->many->unwritten = true;
        nl_run_many_clear(look->many);
        nl_cli_error(look->many->cli, "IO", "use another --output-dir, or delete those files",
                     "cannot read all output of %s, so its earlier files in %s were kept",
                     job->name, look->folder_path);
        return;
    }
    int rv = nl_run_files_write(look->folder, job->name, look->spool, job->heard.kept,
                                job->heard.complete);
    char what[PATH_MAX];
    snprintf(what, sizeof what, "write into %s the output of", look->folder_path);
    report_storage_error(look, rv, what, job->name);
}

void nl_run_aggregate_end(struct nl_run_job *job, const Nodelink__V1__Task *task) {
    struct nl_run_aggregate *look = job->many->look;
    struct nl_kept *kept = job->heard.kept;
    uint64_t bytes[NL_N_STREAMS];
    bool broken = false;
    for (int i = 0; i < NL_N_STREAMS; i++) {
        report_storage_error(look, nl_spool_end(look->spool, &kept[i]), STORE, job->name);
        bytes[i] = kept[i].bytes;
        broken = broken || kept[i].broken;
    }
    job->heard.complete = !job->gaps && !broken && nl_run_json_output_all(task, bytes);
    job->heard.too_long = !nl_output_is_text(job->many->cli) && look->folder < 0 &&
                          !nl_run_json_output_fits(job->many->plan, bytes);
    bool ran = strcmp(job->verdict.outcome, "not_started") != 0;
    if (look->folder >= 0 && job->accepted && (ran || bytes[0] + bytes[1] > 0)) {
        save_files(job, bytes[0] + bytes[1] > 0);
    }
    if (look->grouped && job->accepted && ran) {
        join_group(look, job);
    } else {
        discard_output(look, kept);
    }
}

// ---- after all tasks have ended --------------------------------------------

void nl_run_aggregate_rename_stale(struct nl_run_many *m) {
    for (size_t i = 0; m->look != NULL && m->look->folder >= 0 && i < m->n; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        if (!job->heard.has_file) {
            report_storage_error(m->look,
                                 nl_run_files_write(m->look->folder, job->name, NULL, NULL, false),
                                 "rename the earlier file of", job->name);
        }
    }
}

static int compare_group_sizes(const void *left, const void *right) {
    const struct nl_run_group *a = *(struct nl_run_group *const *)left;
    const struct nl_run_group *b = *(struct nl_run_group *const *)right;
    if (a->n != b->n) {
        return a->n > b->n ? -1 : 1;
    }
    return a->key.exit_code != b->key.exit_code ? (a->key.exit_code > b->key.exit_code ? 1 : -1)
                                                : nl_selector_order(a->first, b->first);
}

// Formats a group's title, such as "web-[1-20] (20): exit code 3". The caller frees it. Returns
// NULL if out of memory.
static char *format_group_title(const struct nl_run_group *group) {
    struct nl_buf text = {0};
    const char **ids = calloc(group->n, sizeof *ids);
    size_t n = 0;
    for (const struct nl_run_job *job = group->jobs; ids != NULL && job != NULL;
         job = job->heard.next) {
        ids[n++] = job->name;
    }
    int rv = ids != NULL ? nl_selector_fold(ids, n, &text) : NL_ENOMEM;
    if (rv == NL_OK && n > 1) {
        rv = nl_buf_printf(&text, " (%zu)", n);
    }
    if (rv == NL_OK && strcmp(group->key.outcome, "failed") == 0) {
        rv = nl_buf_printf(&text, ": exit code %d", (int)group->key.exit_code);
    } else if (rv == NL_OK && strcmp(group->key.outcome, "completed") != 0) {
        rv = nl_buf_printf(
            &text, ": %s",
            strcmp(group->key.outcome, "timed_out") == 0 ? "timed out" : group->key.outcome);
    }
    free(ids);
    return nl_buf_take_text(&text, rv);
}

// Writes directly instead of through nl_cli_write, so that the collected output is printed even
// after a second Ctrl-C.
static int write_output(struct nl_run_aggregate *look, int fd, const void *data, size_t len) {
    const char *at = data;
    while (len > 0 && !look->closed) {
        ssize_t n = write(fd, at, len);
        if (n >= 0) {
            at += n;
            len -= (size_t)n;
        } else if (errno == EAGAIN) {
            poll(&(struct pollfd){.fd = fd, .events = POLLOUT}, 1, -1);
        } else if (errno != EINTR) {
            look->closed = look->many->unwritten = true;
            if (errno != EPIPE) {
                nl_cli_fail(look->many->cli, &(struct nl_failure){.code = "IO"},
                            "can't write the output: %s", strerror(errno));
            }
        }
    }
    return look->closed ? NL_ECLOSED : NL_OK;
}

static void write_strings(struct nl_run_aggregate *look, int fd, const char *const texts[]) {
    for (; *texts != NULL; texts++) {
        write_output(look, fd, *texts, strlen(*texts));
    }
}

struct printer {
    struct nl_run_aggregate *look;
    int fd;
    uint8_t last;
};

static int print_piece(void *user, const uint8_t *data, size_t len) {
    struct printer *p = user;
    p->last = data[len - 1];
    return write_output(p->look, p->fd, data, len);
}

static void print_stream(struct nl_run_aggregate *look, const struct nl_kept *kept, int fd) {
    struct printer p = {.look = look, .fd = fd, .last = '\n'};
    int rv = nl_spool_read(look->spool, kept, print_piece, &p);
    if (rv != NL_OK && rv != NL_ECLOSED) {
        report_storage_error(look, rv, "read the stored output of", "the agents");
    }
    write_output(look, fd, "\n", p.last != '\n');
}

// Whether both descriptors refer to the same terminal, pipe or file.
static bool is_same_file(int a, int b) {
    struct stat x, y;
    return fstat(a, &x) == 0 && fstat(b, &y) == 0 && x.st_dev == y.st_dev && x.st_ino == y.st_ino;
}

// Prints a Docker listing as a table.
static bool render_docker_listing(struct nl_run_aggregate *look, const struct nl_run_group *group) {
    const struct nl_run_plan *plan = look->many->plan;
    struct nl_buf text;
    if (plan->render == NULL || group->key.exit_code != NL_EXIT_OK) {
        return false;
    }
    nl_buf_init(&text, nl_run_json_output_max(plan, NL_STDOUT));
    bool whole = nl_spool_begin(look->spool, &group->kept[NL_STDOUT], &text) == NL_OK &&
                 text.len == group->kept[NL_STDOUT].bytes;
    if (whole) {
        plan->render((const char *)text.data, text.len);
        fflush(stdout);
    }
    nl_buf_close(&text);
    return whole;
}

static void print_group(struct nl_run_aggregate *look, const struct nl_run_group *group) {
    char *name = format_group_title(group);
    const char *shown = name != NULL ? name : group->first;
    const struct nl_kept *out = &group->kept[NL_STDOUT], *err = &group->kept[NL_STDERR];
    const char *empty = group->key.missing ? ": the output is missing\n" : ": no output\n";
    const char *const titles[] = {LINE, shown, out->bytes + err->bytes > 0 ? "\n" : empty, LINE,
                                  NULL};
    write_strings(look, STDOUT_FILENO, titles);
    if (!render_docker_listing(look, group)) {
        print_stream(look, out, STDOUT_FILENO);
    }
    if (err->bytes > 0 && !is_same_file(STDOUT_FILENO, STDERR_FILENO)) {
        write_strings(look, STDERR_FILENO, titles);
    }
    print_stream(look, err, STDERR_FILENO);
    free(name);
}

// Prints a diff from the output of `usual` to that of `group`, which must be a different group.
static void print_difference(struct nl_run_aggregate *look, const struct nl_run_group *usual,
                             const struct nl_run_group *group) {
    char *from = format_group_title(usual), *to = format_group_title(group);
    int rv = from != NULL && to != NULL ? NL_OK : NL_ENOMEM;
    bool same = true;
    for (int i = 0; rv == NL_OK && i < NL_N_STREAMS; i++) {
        if (memcmp(usual->key.sha256[i], group->key.sha256[i], NL_SHA256_LEN) != 0) {
            same = false;
            rv = nl_run_diff(&(struct nl_run_diff){.spool = look->spool,
                                                   .from = &usual->kept[i],
                                                   .to = &group->kept[i],
                                                   .from_name = from,
                                                   .to_name = to,
                                                   .color = look->many->cli->color});
        }
    }
    if (rv == NL_OK && same) {
        // The outputs are equal and only the results differ, so print just the titles.
        write_strings(look, STDOUT_FILENO,
                      (const char *const[]){"--- ", from, "\n+++ ", to, "\n", NULL});
    }
    free(from);
    free(to);
    if (rv == NL_ECLOSED) {
        look->closed = look->many->unwritten = true;
    } else if (rv != NL_OK) {
        fprintf(stderr, "nodelink: can't run diff (%s); showing the full output instead\n",
                nl_strerror(rv));
        print_group(look, group);
    }
}

static bool is_silent(const struct nl_run_group *group) {
    return group->kept[NL_STDOUT].bytes + group->kept[NL_STDERR].bytes == 0 && !group->key.missing;
}

void nl_run_aggregate_print(struct nl_run_many *m) {
    struct nl_run_aggregate *look = m->look;
    const struct nl_run_options *o = m->plan->options;
    size_t n = 0, count = HASH_COUNT(look->groups);
    struct nl_run_group **groups = calloc(count + 1, sizeof(struct nl_run_group *));
    bool diff = o->diff, all = o->gather || m->plan->render != NULL;
    if (groups == NULL || (!diff && !all)) {
        free(groups);
        return;
    }
    for (struct nl_run_group *g = look->groups; g != NULL; g = g->hh.next) {
        groups[n++] = g;
    }
    qsort(groups, n, sizeof *groups, compare_group_sizes);
    const struct nl_run_group *usual = NULL;
    for (size_t i = 0; i < n && !look->closed; i++) {
        if (groups[i]->key.missing) {  // it cannot be compared
            print_group(look, groups[i]);
        } else if (diff && usual != NULL) {
            print_difference(look, usual, groups[i]);
        } else {
            usual = groups[i];
            if (all && !(o->quiet && is_silent(usual))) {
                print_group(look, usual);
            }
        }
    }
    if (diff && look->incomplete) {
        fputs("nodelink: note: some output is missing, and was not compared\n", stderr);
    } else if (diff && n == 1 && groups[0]->n > 1 && !o->quiet) {
        fprintf(stderr, "all %zu agents printed the same output\n", groups[0]->n);
    }
    free(groups);
}

void nl_run_aggregate_json(struct nl_run_aggregate *look, const struct nl_run_job *job,
                           json_t *object) {
    struct nl_buf text[NL_N_STREAMS];
    struct nl_run_json_output said = {.complete = job->heard.complete};
    const struct nl_run_group *group = job->heard.group;
    for (enum nl_stream i = NL_STDOUT; i < NL_N_STREAMS; i++) {
        nl_buf_init(&text[i], nl_run_json_output_max(look->many->plan, i));
        said.text[i] = &text[i];
        if (group != NULL) {
            said.bytes[i] = group->kept[i].bytes;
            int rv = nl_spool_begin(look->spool, &group->kept[i], &text[i]);
            report_storage_error(look, rv, "read the stored output of", job->name);
            said.complete = said.complete && rv == NL_OK;
        }
    }
    nl_run_json_output_render(object, look->many->plan, &said, job->verdict.exit_code);
    for (enum nl_stream i = NL_STDOUT; i < NL_N_STREAMS; i++) {
        nl_buf_close(&text[i]);
    }
}
