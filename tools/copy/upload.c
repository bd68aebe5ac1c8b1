#include "tools/copy/upload.h"

#include <signal.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/tree/source.h"
#include "tools/copy/key.h"
#include "tools/copy/probe.h"
#include "tools/copy/task.h"
#include "tools/core/interrupt.h"

enum {
    COUNT_MS = 300,  // time limit for calculating the total size
    // Below this size, uploading the files is faster than comparing them with the agents' files.
    COMPARED_MIN = 1 << 20,
    RESUMED_MIN = 8 << 20,  // below this size, uploading again is faster than resuming
    ANSWER_MS = 30 * 1000,  // time limit for the first answer, excluding hashing
    HASHED_PER_MS = 10000,  // bytes that a slow host hashes per millisecond
};

struct files {
    const struct nl_copy *copy;
    bool from_stdin, counted;
    uint64_t size;
    enum nl_tree_pass pass;
    struct nl_tree_comparison comparison;
    bool any_match;  // some file is identical on all agents that have answered
    uint64_t read;   // file bytes read in the last pass
    struct nl_tree_source *source;
};

static bool is_interrupted(void *user) {
    (void)user;
    return nl_interrupt_count() > 0;
}

static int restart_source(void *user) {
    struct files *f = user;
    nl_tree_source_free(f->source);
    f->source = NULL;
    if (f->pass == NL_TREE_PASS_SIZES) {
        nl_tree_comparison_close(&f->comparison);
    }
    int rv = nl_tree_source_new((const char *const *)f->copy->paths, f->copy->n_paths,
                                f->copy->excludes, &f->source);
    if (rv == NL_OK) {
        bool compares = f->pass == NL_TREE_PASS_SIZES || f->any_match;
        nl_tree_source_set_scope(f->source,
                                 f->copy->may_nest ? NL_TREE_MAY_NEST : NL_TREE_NEVER_NESTS);
        nl_tree_source_tell_size(f->source, f->size);
        nl_tree_source_limit_wait(f->source, is_interrupted, NULL);
        nl_tree_source_set_pass(f->source, f->pass, compares ? &f->comparison : NULL);
    }
    return rv;
}

static size_t read_source(void *user, uint8_t *data, size_t size) {
    return nl_tree_source_read(((struct files *)user)->source, data, size);
}

static struct files measure_sources(const struct nl_copy *copy) {
    struct files f = {.copy = copy, .from_stdin = nl_copy_any_source(copy, nl_copy_is_stdio)};
    f.counted = !f.from_stdin && nl_tree_count((const char *const *)copy->paths, copy->n_paths,
                                               copy->excludes, COUNT_MS, &f.size);
    f.size = f.counted ? f.size : 0;
    return f;
}

static int upload_pass(struct nl_cli *cli, struct files *f, enum nl_tree_pass pass,
                       struct nl_uploaded **ret) {
    bool has_content = pass == NL_TREE_PASS_CONTENT;
    struct nl_upload_input input = {
        .what = has_content ? "upload the files to the cluster"
                            : "upload the list of files to the cluster",
        .supply = {.begin = restart_source, .read = read_source, .user = f, .once = f->from_stdin},
        .size = has_content && !f->any_match ? f->size : 0,
    };
    struct nl_tree_progress progress = {0};
    if (f->from_stdin) {
        nl_random_id(input.key);
    } else if (has_content && (!f->counted || f->size >= RESUMED_MIN)) {
        nl_copy_key(f->copy, "", input.key);
    }
    f->pass = pass;
    int rc = nl_upload_send(cli, &input, f->copy->options->patience_ms, ret);
    if (f->source != NULL) {
        nl_tree_source_progress(f->source, &progress);
    }
    f->read = progress.bytes;
    nl_tree_source_free(f->source);
    f->source = NULL;
    return rc;
}

// Handles one agent's comparison. If an agent cannot answer, all files are uploaded. That agent may
// be outdated, or may receive the upload later through `nodelink run --retry-failed`.
static bool on_answer(void *user, const struct nl_copy_probe_result *result) {
    struct files *f = user;
    const char *answer = json_string_value(json_object_get(result->output, "same"));
    f->any_match =
        result->succeeded && answer != NULL && nl_tree_comparison_apply(&f->comparison, answer);
    return f->any_match && f->pass == NL_TREE_PASS_DIGESTS;
}

// Asks the agents which files they already have, by size or by digest. Sets f->any_match and
// returns an exit code.
static int compare_with_agents(struct nl_cli *cli, struct files *f,
                               const struct nl_selected *agents, enum nl_tree_pass pass) {
    struct nl_uploaded *queries = NULL;
    int rc = upload_pass(cli, f, pass, &queries);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    // One agent's answer about the file sizes is enough to decide whether hashing is worthwhile.
    const struct nl_copy_probe probe = {.copy = f->copy,
                                        .agents = agents,
                                        .upload = nl_uploaded_id(queries),
                                        .one_by_one = pass == NL_TREE_PASS_SIZES,
                                        .first_result_ms = ANSWER_MS + f->read / HASHED_PER_MS,
                                        .on_result = on_answer,
                                        .user = f};
    int rv = nl_copy_probe(cli, &probe);
    f->any_match = f->any_match && rv == NL_OK;
    nl_uploaded_free(queries);
    return rv == NL_ECANCELED ? 128 + SIGINT : NL_EXIT_OK;
}

int nl_copy_upload(struct nl_cli *cli, const struct nl_copy *copy, const struct nl_selected *agents,
                   struct nl_uploaded **ret) {
    struct files f = measure_sources(copy);
    int rc = NL_EXIT_OK;
    if (!f.from_stdin && (!f.counted || f.size >= COMPARED_MIN)) {
        rc = compare_with_agents(cli, &f, agents, NL_TREE_PASS_SIZES);
    }
    if (rc == NL_EXIT_OK && f.any_match) {
        rc = compare_with_agents(cli, &f, agents, NL_TREE_PASS_DIGESTS);
    }
    if (rc == NL_EXIT_OK) {
        rc = upload_pass(cli, &f, NL_TREE_PASS_CONTENT, ret);
    }
    nl_tree_comparison_close(&f.comparison);
    return rc;
}

int nl_copy_upload_digests(struct nl_cli *cli, const struct nl_copy *copy,
                           struct nl_uploaded **ret) {
    struct files f = measure_sources(copy);
    return upload_pass(cli, &f, NL_TREE_PASS_DRY_RUN, ret);
}
