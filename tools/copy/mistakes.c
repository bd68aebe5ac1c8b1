// Checks a copy for likely mistakes before it starts. Only the receiving machine knows what exists
// in the target, so agents are asked, but only if the command leaves room for a mistake.
#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/survey.h"
#include "common/tree/clash.h"
#include "common/tree/path.h"
#include "common/tree/survey.h"
#include "common/tree/target.h"
#include "tools/copy/copy.h"
#include "tools/copy/probe.h"
#include "tools/copy/task.h"
#include "tools/core/empty_input.h"
#include "tools/core/warnings.h"
#include "tools/upload/upload.h"

enum { ANSWER_MS = 30 * 1000 };

struct check {
    const struct nl_copy *copy;
    const struct nl_selected *agents;
    bool many;
    struct nl_copy_intent intent;
    struct nl_mistakes found;
    size_t settled;   // agents on which no copy is missing or unfinished
    size_t finished;  // agents on which an earlier copy to many agents has finished
    // An agent that would create the target, and one that would copy into it, or NULL.
    const char *creator, *reuser;
};

static bool is_directory(const char *path) {
    struct stat st;
    return stat(path, &st) == 0 && S_ISDIR(st.st_mode);
}

static bool ends_with_slash(const char *path) {
    return *path != '\0' && path[strlen(path) - 1] == '/';
}

static bool takes_owners_from_source(const struct nl_copy_options *o) {
    return o->preserve && (o->owner == NULL || o->owner[0] == ':');
}

// An agent that cannot answer is not checked. The copy itself reports the cause, if it matters.
static int ask_agents(struct nl_cli *cli, struct check *c, const char *upload,
                      bool (*on_result)(void *user, const struct nl_copy_probe_result *result)) {
    const struct nl_copy_probe probe = {.copy = c->copy,
                                        .agents = c->agents,
                                        .upload = upload,
                                        .survey = true,
                                        .first_result_ms = ANSWER_MS,
                                        .on_result = on_result,
                                        .user = c};
    int rv = nl_copy_probe(cli, &probe);
    if (rv == NL_ECANCELED) {
        return 128 + SIGINT;
    }
    bool is_check = !c->copy->put || nl_copy_may_be_mistaken(&c->intent, &c->found);
    if (is_check && rv == NL_ETIMEOUT) {
        nl_output_note(cli,
                       "nodelink: note: the copy was not checked for likely mistakes on every "
                       "host, because an agent is too slow\n");
    }
    return NL_EXIT_OK;
}

static void add_override(struct check *c, const char *text) {
    nl_mistakes_add(&c->found, NL_RULE_OVERRIDDEN_FILE, NL_MISTAKE_MINOR, "path", text,
                    "use separate targets to keep both, or add --no-warn overridden-file");
}

static bool repeats_source_name(const struct nl_copy *copy) {
    char name[NL_TREE_COMPONENT_SIZE];
    nl_tree_path_name(copy->paths[0], name, sizeof name);
    return copy->n_paths == 1 && nl_target_repeats_name(copy->target, name);
}

// Returns whether the names of a source may start with the first `len` bytes of `first`.
static bool may_start_with(const struct nl_copy *copy, const char *first, size_t len) {
    char name[NL_TREE_COMPONENT_SIZE];
    for (size_t i = 0; i < copy->n_paths; i++) {
        nl_tree_path_name(copy->paths[i], name, sizeof name);
        if (*copy->paths[i] == '\0' || nl_tree_path_needs_expansion(name) ||
            nl_tree_path_is_pattern(name) ||
            (strlen(name) == len && strncmp(name, first, len) == 0)) {
            return true;
        }
    }
    return false;
}

// Finds a pattern that is anchored at the file system's root, or inside a source such as "site/".
static void check_anchored_patterns(struct check *c) {
    const struct nl_arg_list *patterns = &c->copy->options->excludes;
    char text[NL_MISTAKE_TEXT_SIZE];
    for (size_t i = 0; i < patterns->count; i++) {
        const char *first = patterns->items[i] + 1;
        size_t len = strcspn(first, "/");
        if (patterns->items[i][0] != '/' || strcspn(first, "*?[\\") < len ||
            may_start_with(c->copy, first, len)) {
            continue;
        }
        snprintf(text, sizeof text,
                 "--exclude '/%.200s' excludes nothing, because it does not start with the name "
                 "of a source",
                 first);
        nl_mistakes_add(&c->found, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, "exclude", text,
                        "for the source DIR/site, write '/site/PATH'");
    }
}

// Returns whether the pattern starts with the path of the source, where no name of the copy does.
static bool names_source_by_path(const struct nl_copy *copy, const char *source,
                                 const char *pattern) {
    char typed[PATH_MAX], other[2 * PATH_MAX];
    bool is_contents = nl_tree_path_is_contents(source);
    snprintf(typed, sizeof typed, "%s", source);
    nl_tree_path_trim(typed);
    size_t len = strlen(typed);
    if (len > 2 && strcmp(typed + len - 2, "/.") == 0) {
        typed[len - 2] = '\0';
    }
    if (!copy->put) {
        return is_contents && typed[0] == '/' && nl_text_is_below(pattern, typed);
    }
    if (is_contents && realpath(typed, other) != NULL && nl_text_is_below(pattern, other)) {
        return true;
    }
    // In a tree such as app/app, the pattern can match.
    snprintf(other, sizeof other, "%s/%s", typed, typed);
    return (is_contents || (typed[0] != '/' && strchr(typed, '/') != NULL)) &&
           nl_text_is_below(pattern, typed) && !is_directory(other);
}

static void check_patterns_with_paths(struct check *c) {
    const struct nl_arg_list *patterns = &c->copy->options->excludes;
    char text[NL_MISTAKE_TEXT_SIZE];
    for (size_t i = 0; i < patterns->count; i++) {
        size_t k = 0;
        while (k < c->copy->n_paths &&
               !names_source_by_path(c->copy, c->copy->paths[k], patterns->items[i])) {
            k++;
        }
        if (k == c->copy->n_paths) {
            continue;
        }
        snprintf(text, sizeof text,
                 "--exclude '%.200s' starts with the path of the source, but patterns match only "
                 "the names inside the copy",
                 patterns->items[i]);
        nl_mistakes_add(&c->found, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, "exclude", text,
                        "remove the path of the source from the pattern");
    }
}

// ---- to agents -------------------------------------------------------------

static bool on_report(void *user, const struct nl_copy_probe_result *result) {
    struct check *c = user;
    bool pending =
        result->output == NULL || json_is_true(json_object_get(result->output, "pending"));
    c->settled += !pending;
    bool finished = json_is_true(json_object_get(result->output, "finished"));
    c->finished += finished;
    if (json_is_true(json_object_get(result->output, "marked"))) {
        c->intent.may_nest = c->copy->n_paths == 1;
    }
    if (json_is_true(json_object_get(result->output, "creates_directory"))) {
        c->creator = c->agents->ids[result->index];
    } else if (!pending && !finished) {
        c->reuser = c->agents->ids[result->index];
    }
    nl_json_survey_mistakes(result->output, c->agents->ids[result->index], &c->intent, &c->found);
    return true;
}

static void check_equal_targets(struct check *c) {
    char text[NL_MISTAKE_TEXT_SIZE];
    if (c->creator == NULL || c->reuser == NULL || !nl_copy_may_name_directory(c->copy)) {
        return;
    }
    snprintf(text, sizeof text,
             "the target directory exists on %.64s but not on %.64s, so the files would be one "
             "level deeper on %.64s",
             c->reuser, c->creator, c->reuser);
    nl_mistakes_add(&c->found, NL_RULE_NESTED_COPY, NL_MISTAKE_HARMFUL, "path", text,
                    "end the source with '/.' to copy its contents, or the target with '/' to copy "
                    "into it");
}

static int check_upload(struct nl_cli *cli, struct check *c) {
    const struct nl_copy *copy = c->copy;
    struct nl_tree_clashes clashes;
    nl_tree_find_clashes((const char *const *)copy->paths, copy->n_paths, copy->excludes, true,
                         &clashes);
    if (clashes.overridden.n > 0) {
        add_override(c, clashes.text);
    }
    nl_tree_items_close(&clashes.overridden);
    bool has_directory = nl_copy_any_source(copy, is_directory);
    c->intent.preserves_owners = has_directory && takes_owners_from_source(copy->options);
    if (!has_directory && !ends_with_slash(copy->target)) {
        c->intent.target = "";  // the copy creates no directory
    }
    if (copy->n_paths == 1 && strcmp(copy->paths[0], "-") == 0) {
        bool silenced = (c->found.silenced & NL_RULE_BIT(NL_RULE_EMPTY_INPUT)) != 0;
        c->intent.empty_input = !silenced && nl_input_is_empty(-1);
    }
    c->intent.may_nest = has_directory && repeats_source_name(copy);
    bool may_repeat = c->many && nl_copy_may_name_directory(copy);
    if (!may_repeat && !nl_copy_may_be_mistaken(&c->intent, &c->found)) {
        return NL_EXIT_OK;
    }
    struct nl_buf outline = {0};
    struct nl_uploaded *upload = NULL;
    int rc = nl_copy_check(cli, copy);
    if (rc == NL_EXIT_OK) {
        nl_tree_outline((const char *const *)copy->paths, copy->n_paths, copy->excludes, &outline);
        rc = nl_upload_bytes(cli, "upload the list of directories to check the target",
                             outline.data, outline.len, copy->options->patience_ms, &upload);
    }
    if (rc == NL_EXIT_OK) {
        rc = ask_agents(cli, c, nl_uploaded_id(upload), on_report);
    }
    nl_uploaded_free(upload);
    nl_buf_close(&outline);
    return rc;
}

// ---- from agents -----------------------------------------------------------

static const char *get_local_target(const struct check *c, size_t agent,
                                    char out[NL_TREE_PATH_SIZE]) {
    const char *target = c->copy->target;
    if (!c->many) {
        return target;
    }
    snprintf(out, NL_TREE_PATH_SIZE, "%s%s%s/", target, ends_with_slash(target) ? "" : "/",
             c->agents->ids[agent]);
    return out;
}

// Returns whether a source may have the name of a directory that exists in the target.
static bool may_reuse_directory(const struct nl_copy *copy, const char *target) {
    char name[NL_TREE_COMPONENT_SIZE], path[NL_TREE_PATH_SIZE + NL_TREE_COMPONENT_SIZE];
    if (strcmp(target, "-") == 0 || !is_directory(target)) {
        return false;
    }
    for (size_t i = 0; i < copy->n_paths; i++) {
        nl_tree_path_name(copy->paths[i], name, sizeof name);
        snprintf(path, sizeof path, "%s/%s", target, name);
        if (nl_tree_path_is_pattern(name) || nl_tree_path_needs_expansion(name) ||
            *copy->paths[i] == '\0' || is_directory(path)) {
            return true;
        }
    }
    return false;
}

// Returns whether two sources may be directories that merge, which only the agent can find out.
static bool may_merge(const struct nl_copy *copy) {
    char name[NL_TREE_COMPONENT_SIZE], other[NL_TREE_COMPONENT_SIZE];
    for (size_t i = 0; copy->n_paths > 1 && i < copy->n_paths; i++) {
        if (nl_tree_path_is_pattern(copy->paths[i]) ||
            nl_tree_path_needs_expansion(copy->paths[i])) {
            return true;
        }
        nl_tree_path_name(copy->paths[i], name, sizeof name);
        for (size_t k = 0; k < i; k++) {
            nl_tree_path_name(copy->paths[k], other, sizeof other);
            if (strcmp(name, other) == 0) {
                return true;
            }
        }
    }
    return false;
}

static bool on_outline(void *user, const struct nl_copy_probe_result *result) {
    struct check *c = user;
    char buffer[NL_TREE_PATH_SIZE];
    const struct nl_tree_sink_options options = {
        .target = get_local_target(c, result->index, buffer),
        .requested = (const char *const *)c->copy->paths,
        .n_requested = c->copy->n_paths,
        .many = c->copy->n_paths > 1,
        .preserve = c->copy->options->preserve,
        .uid = c->copy->uid,
        .gid = c->copy->gid};
    if (strncmp(result->errors, NL_TREE_OVERRIDE_PREFIX, strlen(NL_TREE_OVERRIDE_PREFIX)) == 0) {
        add_override(c, result->errors + strlen(NL_TREE_OVERRIDE_PREFIX));
    }
    struct nl_tree_survey *survey = nl_tree_survey_new(&options);
    if (survey == NULL) {
        return false;
    }
    nl_tree_survey_write(survey, result->bytes->data, result->bytes->len);
    char *text = nl_tree_survey_end(survey);
    json_t *report = text != NULL ? json_loads(text, 0, NULL) : NULL;
    nl_json_survey_mistakes(report, "", &c->intent, &c->found);
    json_decref(report);
    free(text);
    return true;
}

static int check_download(struct nl_cli *cli, struct check *c) {
    const struct nl_copy *copy = c->copy;
    char buffer[NL_TREE_PATH_SIZE];
    bool is_new = access(copy->target, F_OK) != 0 && errno == ENOENT;
    if (is_new && (c->many || ends_with_slash(copy->target))) {
        const struct nl_copy_effects effects = {.host = "", .creates_directory = true};
        nl_mistakes_of_copy(&c->intent, &effects, &c->found);
        c->intent.target = "";
    }
    if (!is_new) {
        c->intent.target = "";
    }
    c->intent.may_nest = !c->many && repeats_source_name(copy) &&
                         (ends_with_slash(copy->target) || is_directory(copy->target));
    bool changes_owners = takes_owners_from_source(copy->options) && geteuid() == 0;
    for (size_t i = 0; changes_owners && !c->intent.preserves_owners && i < c->agents->n; i++) {
        c->intent.preserves_owners = may_reuse_directory(copy, get_local_target(c, i, buffer));
    }
    bool silenced = (c->found.silenced & NL_RULE_BIT(NL_RULE_OVERRIDDEN_FILE)) != 0;
    if (!nl_copy_may_be_mistaken(&c->intent, &c->found) && (silenced || !may_merge(copy))) {
        return NL_EXIT_OK;
    }
    return ask_agents(cli, c, "", on_outline);
}

int nl_copy_check_mistakes(struct nl_cli *cli, struct nl_copy *copy,
                           const struct nl_selected *agents, bool many) {
    // A copy from many agents is checked once, before it starts a process for each agent.
    if (!copy->put && getenv(NL_COPY_TELL) != NULL) {
        return NL_EXIT_OK;
    }
    struct check c = {.copy = copy,
                      .agents = agents,
                      .many = many,
                      .intent = {.target = copy->target},
                      .found = nl_warnings_begin(cli)};
    check_anchored_patterns(&c);
    check_patterns_with_paths(&c);
    int rc = copy->put ? check_upload(cli, &c) : check_download(cli, &c);
    copy->repeats = c.finished > 0 && c.settled < agents->n;
    if (copy->repeats) {
        nl_mistakes_remove(&c.found, NL_RULE_NESTED_COPY);
    }
    check_equal_targets(&c);
    return rc == NL_EXIT_OK ? nl_warnings_report(cli, &c.found, NL_WARN_OF_WORK) : rc;
}
