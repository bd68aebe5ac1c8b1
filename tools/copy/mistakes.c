// Checks a copy for likely mistakes before it starts. Only the receiving machine knows what exists
// in the target, so agents are asked, but only if the command leaves room for a mistake.
#include <errno.h>
#include <fnmatch.h>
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
#include "common/tree/walk.h"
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
    bool many, has_miss;
    struct nl_copy_intent intent;
    struct nl_mistakes found;
    size_t answers;  // the agents that have sent a report
    // An agent on which the source would become the target, and one on which it would be copied
    // into the target, or NULL.
    const char *creator, *reuser;
};

static bool is_directory(const char *path) {
    struct stat st;
    return stat(path, &st) == 0 && S_ISDIR(st.st_mode);
}

// The copy itself reports why an agent cannot answer, if that matters.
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

static void add_miss(struct check *c, const struct nl_tree_miss *miss) {
    c->has_miss = true;
    nl_mistakes_add(&c->found, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, "exclude", miss->text,
                    miss->fix);
}

static bool repeats_source_name(const struct nl_copy *copy) {
    char name[NL_TREE_COMPONENT_SIZE];
    nl_tree_path_name(copy->paths[0], name, sizeof name);
    return copy->n_paths == 1 && nl_target_repeats_name(copy->target, name);
}

// ---- flags -----------------------------------------------------------------

// Returns whether the patterns see only the names inside this source, as in rsync.
static bool is_matched_inside(const char *source) {
    return *source == '\0' || strcmp(source, "~") == 0 || nl_tree_path_is_contents(source) ||
           nl_tree_path_ends_with_slash(source);
}

// Returns whether the first component of an anchored pattern may match a name of the copy.
static bool may_match_top_level(const struct nl_copy *copy, const char *pattern) {
    char name[NL_TREE_COMPONENT_SIZE], first[NL_TREE_PATTERN_MAX + 1];
    snprintf(first, sizeof first, "%.*s", (int)strcspn(pattern + 1, "/"), pattern + 1);
    for (size_t i = 0; i < copy->n_paths; i++) {
        nl_tree_path_name(copy->paths[i], name, sizeof name);
        bool is_unknown = !copy->put && (name[0] == '~' || nl_tree_path_is_pattern(name));
        if (is_unknown || is_matched_inside(copy->paths[i]) || strcmp(first, name) == 0 ||
            fnmatch(first, name, 0) == 0) {
            return true;
        }
    }
    return strstr(first, "**") != NULL;
}

// Returns whether the pattern starts with a part of the source's path that patterns do not see.
static bool starts_with_source(const struct nl_copy *copy, const char *source,
                               const char *pattern) {
    char typed[PATH_MAX], other[PATH_MAX];
    snprintf(typed, sizeof typed, "%s", source);
    nl_tree_path_trim(typed);
    size_t len = strlen(typed);
    if (len > 2 && strcmp(typed + len - 2, "/.") == 0) {
        typed[len - 2] = '\0';
    }
    nl_tree_path_name(typed, other, sizeof other);
    if (nl_text_is_below(pattern + (*pattern == '/'), other)) {
        // A remote DIR/. may well contain another DIR, so the agent looks for a miss.
        return copy->put ? is_matched_inside(source) : nl_tree_path_ends_with_slash(source);
    }
    if (*typed != '\0' && nl_text_is_below(pattern, typed)) {
        return copy->put || *typed == '/';
    }
    return copy->put && realpath(typed, other) != NULL && nl_text_is_below(pattern, other);
}

static bool is_included(void *excludes, const struct nl_tree_item *item) {
    return !nl_tree_is_excluded(excludes, item->name, item->is_dir, item->inside);
}

// In a tree such as app/app, even a pattern that starts with the source's name can match.
static bool matches_local_file(const struct nl_copy *copy, const char *pattern) {
    struct nl_tree_excludes one = {0};
    bool matches =
        copy->put && nl_tree_excludes_add(&one, pattern) == NULL &&
        !nl_tree_walk((const char *const *)copy->paths, copy->n_paths, NULL, is_included, &one);
    nl_tree_excludes_close(&one);
    return matches;
}

static void check_pattern(struct check *c, const char *pattern) {
    const struct nl_copy *copy = c->copy;
    char text[NL_MISTAKE_TEXT_SIZE];
    const char *cause = NULL, *fix = NULL;
    bool has_path = false;
    for (size_t i = 0; !has_path && i < copy->n_paths; i++) {
        has_path = starts_with_source(copy, copy->paths[i], pattern);
    }
    if (copy->put && copy->n_paths == 1 && nl_copy_is_stdio(copy->paths[0])) {
        cause = "does not apply to standard input";
        fix = "leave out the files in the command that produces the input";
    } else if (has_path && !matches_local_file(copy, pattern)) {
        cause =
            "starts with the path of the source, which is not part of the names that it matches";
        fix = "remove the path of the source from the pattern";
    } else if (*pattern == '/' && !may_match_top_level(copy, pattern)) {
        cause = "excludes nothing, because it does not start with the name of a source";
        fix = "for the source DIR/site, write '/site/PATH', or end the source with '/'";
    } else {
        return;
    }
    snprintf(text, sizeof text, "--exclude '%.200s' %s", pattern, cause);
    nl_mistakes_add(&c->found, NL_RULE_NO_EFFECT, NL_MISTAKE_HARMFUL, "exclude", text, fix);
}

static void check_flags(struct check *c) {
    const struct nl_copy_options *o = c->copy->options;
    for (size_t i = 0; i < o->excludes.count; i++) {
        check_pattern(c, o->excludes.items[i]);
    }
    bool sets_access = o->mode != NULL || o->owner != NULL;
    if (!c->copy->put && nl_copy_is_stdio(c->copy->target) && (sets_access || o->preserve)) {
        nl_mistakes_add(&c->found, NL_RULE_NO_EFFECT,
                        sets_access ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, "flags",
                        "--mode, --owner and -p do not apply to standard output",
                        "remove the flag, or name a file as the target");
    }
}

// ---- to agents -------------------------------------------------------------

static bool on_report(void *user, const struct nl_copy_probe_result *result) {
    struct check *c = user;
    c->answers += result->output != NULL;
    bool pending =
        result->output == NULL || json_is_true(json_object_get(result->output, "pending"));
    if (json_is_true(json_object_get(result->output, "creates_directory")) ||
        json_is_true(json_object_get(result->output, "finished"))) {
        c->creator = c->agents->ids[result->index];
    } else if (!pending) {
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
             "the source would become the target on %.64s, but would be copied into the existing "
             "target on %.64s",
             c->creator, c->reuser);
    nl_mistakes_add(&c->found, NL_RULE_NESTED_COPY, NL_MISTAKE_HARMFUL, "path", text,
                    "end the source with '/.' to copy its contents, or the target with '/' to copy "
                    "into it");
}

// A host checks for a nested copy again when it receives the files, but not for these mistakes.
static void check_silent_agents(struct check *c) {
    const struct nl_copy_effects effects = {
        .host = c->agents->n == 1 ? c->agents->ids[0] : "a host",
        .unknown = c->answers < c->agents->n,
        .creates_directory = c->answers == 0};
    nl_mistakes_of_copy(&c->intent, &effects, &c->found);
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
    if (!has_directory && !nl_tree_path_ends_with_slash(copy->target)) {
        c->intent.target = "";  // the copy creates no directory
    }
    if (copy->n_paths == 1 && strcmp(copy->paths[0], "-") == 0) {
        bool silenced = (c->found.silenced & NL_RULE_BIT(NL_RULE_EMPTY_INPUT)) != 0;
        c->intent.empty_input = !silenced && nl_input_is_empty(-1);
    }
    // One host refuses to nest into another copy by itself, which saves the time for a survey.
    c->intent.may_nest = nl_copy_may_name_directory(copy) && (c->many || repeats_source_name(copy));
    if (!nl_copy_may_be_mistaken(&c->intent, &c->found)) {
        return NL_EXIT_OK;
    }
    struct nl_buf outline = {0};
    struct nl_uploaded *upload = NULL;
    int rc = nl_copy_check(cli, copy);
    if (rc == NL_EXIT_OK) {
        nl_tree_outline((const char *const *)copy->paths, copy->n_paths, copy->excludes, &outline);
        rc = nl_upload_bytes(cli, "upload the name of the source to check the target", outline.data,
                             outline.len, copy->options->patience_ms, &upload);
    }
    if (rc == NL_EXIT_OK) {
        rc = ask_agents(cli, c, nl_uploaded_id(upload), on_report);
        check_silent_agents(c);
        check_equal_targets(c);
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
    snprintf(out, NL_TREE_PATH_SIZE, "%s%s%s/", target,
             nl_tree_path_ends_with_slash(target) ? "" : "/", c->agents->ids[agent]);
    return out;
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

static bool may_have_miss(const struct nl_copy *copy) {
    for (size_t i = 0; !copy->allows_no_effect && i < copy->n_paths; i++) {
        if (nl_tree_may_miss(copy->excludes, copy->paths[i])) {
            return true;
        }
    }
    return false;
}

// Adds the mistakes that the agent has found in its sources.
static void read_findings(struct check *c, const char *errors) {
    struct nl_tree_miss miss;
    int len = 0;
    static_assert(sizeof miss.text == 320 && sizeof miss.fix == 320);
    if (sscanf(errors, NL_TREE_MISS_PREFIX "%319[^\n] %319[^\n] %n", miss.text, miss.fix, &len) ==
        2) {
        add_miss(c, &miss);
    }
    if (strncmp(errors + len, NL_TREE_OVERRIDE_PREFIX, strlen(NL_TREE_OVERRIDE_PREFIX)) == 0) {
        add_override(c, errors + len + strlen(NL_TREE_OVERRIDE_PREFIX));
    }
}

static bool on_outline(void *user, const struct nl_copy_probe_result *result) {
    struct check *c = user;
    char buffer[NL_TREE_PATH_SIZE];
    const struct nl_tree_sink_options options = {
        .target = get_local_target(c, result->index, buffer),
        .requested = (const char *const *)c->copy->paths,
        .n_requested = c->copy->n_paths,
        .many = c->copy->n_paths > 1,
        .copy_id = c->agents->ids[result->index]};
    read_findings(c, result->errors);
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
    bool is_new = access(copy->target, F_OK) != 0 && errno == ENOENT;
    if (is_new && (c->many || nl_tree_path_ends_with_slash(copy->target))) {
        const struct nl_copy_effects effects = {.host = "", .creates_directory = true};
        nl_mistakes_of_copy(&c->intent, &effects, &c->found);
        c->intent.target = "";
    }
    if (!is_new) {
        c->intent.target = "";
    }
    c->intent.may_nest = !c->many && repeats_source_name(copy) &&
                         !nl_tree_path_ends_with_slash(copy->target) && is_directory(copy->target);
    bool silenced = (c->found.silenced & NL_RULE_BIT(NL_RULE_OVERRIDDEN_FILE)) != 0;
    if (!nl_copy_may_be_mistaken(&c->intent, &c->found) && (silenced || !may_merge(copy)) &&
        !may_have_miss(copy)) {
        return NL_EXIT_OK;
    }
    return ask_agents(cli, c, "", on_outline);
}

// The final slash of the target means "into", but this spelling is a habit from rsync.
static void check_rsync_spelling(struct check *c) {
    const struct nl_copy *copy = c->copy;
    if (repeats_source_name(copy) && nl_tree_path_ends_with_slash(copy->paths[0]) &&
        nl_tree_path_ends_with_slash(copy->target) && (copy->put || !c->many)) {
        nl_mistakes_add(&c->found, NL_RULE_NESTED_COPY, NL_MISTAKE_MINOR, "path",
                        "unlike rsync, cp copies the directory itself into a target with its name",
                        "end the source with '/.' to copy its contents");
    }
}

int nl_copy_check_mistakes(struct nl_cli *cli, struct nl_copy *copy,
                           const struct nl_selected *agents, bool many) {
    struct check c = {.copy = copy,
                      .agents = agents,
                      .many = many,
                      .intent = {.target = repeats_source_name(copy) ? "" : copy->target},
                      .found = nl_warnings_begin(cli)};
    copy->allows_no_effect = (c.found.silenced & NL_RULE_BIT(NL_RULE_NO_EFFECT)) != 0;
    // A copy from many agents is checked once, before it starts a process for each agent.
    if (!copy->put && getenv(NL_COPY_TELL) != NULL) {
        return NL_EXIT_OK;
    }
    // The first mistake in the patterns is reported, and a miss has the most precise message.
    int rc = copy->put ? NL_EXIT_OK : check_download(cli, &c);
    struct nl_tree_miss miss;
    if (copy->put && !copy->allows_no_effect &&
        nl_tree_find_miss((const char *const *)copy->paths, copy->n_paths, copy->excludes, &miss)) {
        add_miss(&c, &miss);
    }
    check_flags(&c);
    check_rsync_spelling(&c);
    rc = copy->put ? check_upload(cli, &c) : rc;
    // A copy that starts despite this mistake was confirmed at the terminal.
    copy->may_nest = (c.found.silenced & NL_RULE_BIT(NL_RULE_NESTED_COPY)) != 0 ||
                     nl_mistakes_have(&c.found, NL_RULE_NESTED_COPY);
    copy->allows_no_effect = copy->allows_no_effect || c.has_miss;
    return rc == NL_EXIT_OK ? nl_warnings_report(cli, &c.found, NL_WARN_OF_WORK) : rc;
}
