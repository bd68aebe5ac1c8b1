#include "tools/config/mistakes.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/mistakes/stored.h"
#include "common/shell/program.h"
#include "tools/core/warnings.h"
#include "tools/run/mistakes.h"

// ---- skipped files -------------------------------------------------------------

// Returns the first removal of an object that `files` defines. If `files` is NULL, any removal.
static const struct nl_step *find_removal(const struct nl_plan *plan,
                                          const struct nl_files *files) {
    for (size_t i = 0; i < plan->n; i++) {
        const struct nl_step *step = &plan->steps[i];
        if (step->declared == NULL &&
            (files == NULL || json_object_get(files->names[step->kind], step->name) != NULL)) {
            return step;
        }
    }
    return NULL;
}

static bool is_named_like_definitions(const char *path) {
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash : path;
    return strcasestr(name, ".yaml") != NULL || strcasestr(name, ".yml") != NULL ||
           strcasestr(name, ".json") != NULL;
}

// Whether the file is a copy of one beside it, as jobs.yaml~ and jobs.yaml.orig are of jobs.yaml.
static bool is_backup_copy(const char *path) {
    const char *name = basename(path), *yaml = strstr(name, ".yaml"), *yml = strstr(name, ".yml");
    char original[PATH_MAX];
    if (yaml == nullptr && yml == nullptr) {
        return false;
    }
    const char *end = yaml != nullptr ? yaml + strlen(".yaml") : yml + strlen(".yml");
    snprintf(original, sizeof original, "%.*s", (int)(end - path), path);
    return nl_shell_name_in(end, "~ .bak .orig .old .save") && access(original, F_OK) == 0;
}

// A command that failed to write a file leaves it empty. Other skipped files without objects are
// probably templates, the settings of other programs, or commented out.
static bool is_empty_input(const char *path) {
    const char *dot = strrchr(path, '.');
    struct stat st;
    return basename(path)[0] != '.' && dot != nullptr && nl_shell_name_in(dot, ".yaml .yml") &&
           stat(path, &st) == 0 && st.st_size == 0;
}

static void check_skipped_file(const struct nl_plan *plan, const char *path, const char *why,
                               struct nl_mistakes *found) {
    char text[NL_MISTAKE_TEXT_SIZE];
    struct nl_files content = {0};
    struct stat st;
    bool readable = stat(path, &st) == 0 && (S_ISREG(st.st_mode) || S_ISDIR(st.st_mode));
    int rv = readable ? nl_files_read(&content, path) : NL_EINVAL;
    const struct nl_step *removal = find_removal(plan, &content);
    if (removal != NULL) {
        nl_text_format(text, sizeof text,
                       "--prune removes %s %.64s, but the skipped file %s defines it",
                       NL_KIND_INFO[removal->kind].name, removal->name, path);
        nl_mistakes_add(found, NL_RULE_SKIPPED_FILE,
                        is_backup_copy(path) ? NL_MISTAKE_MINOR : NL_MISTAKE_HARMFUL, "", text,
                        "name the file with -f to keep its objects, or move it away");
    } else if (is_named_like_definitions(path) && (rv != NL_OK || content.n == 0) &&
               strcasestr(path, ".json") == NULL) {
        nl_text_format(text, sizeof text, "--prune removes objects while %.200s is skipped: %s",
                       path, why);
        nl_mistakes_add(found, NL_RULE_SKIPPED_FILE,
                        is_empty_input(path) ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, "", text,
                        "correct the file, or move it away");
    }
    nl_files_close(&content);
}

static int check_skipped_files(struct nl_cli *cli, const struct nl_plan *plan,
                               const struct nl_files *files) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    char line[NL_MISTAKE_LINE_SIZE];
    const char *path;
    json_t *why, *skipped = find_removal(plan, NULL) != NULL ? nl_files_skipped(files) : NULL;
    json_object_foreach(skipped, path, why) {
        check_skipped_file(plan, path, json_string_value(why), &found);
    }
    json_decref(skipped);
    if (found.count == 0) {
        return NL_EXIT_OK;
    }
    int rc = nl_warnings_report(cli, &found, NL_WARN_OF_WORK);
    if (rc == NL_EXIT_OK && !nl_output_is_text(cli)) {
        nl_mistake_format(&found.items[0], line);
        json_array_append_new(plan->warnings, nl_output_string(line));
    }
    return rc;
}

// ---- definitions ---------------------------------------------------------------

static json_t *describe(const struct nl_declared *object, const struct nl_mistake *mistake,
                        const char *line) {
    char text[2 * NL_MISTAKE_LINE_SIZE];
    snprintf(text, sizeof text, "%s:%zu: %s %s: %s", object->file,
             nl_declared_line(object, mistake->field), NL_KIND_INFO[object->kind].name,
             object->name, line);
    return nl_output_string(text);
}

// A mistake that the cluster has already must not prevent other changes.
static void mark_stored(const struct nl_declared *object, const struct nl_current *current,
                        struct nl_mistakes *found) {
    json_t *stored = json_deep_copy(json_object_get(current->objects[object->kind], object->name));
    Nodelink__V1__ConfigChange *old = nullptr;
    char why[NL_MISTAKE_TEXT_SIZE];
    if (stored != nullptr &&
        nl_definition_parse(object->kind, stored, &old, why, sizeof why) == NL_OK) {
        struct nl_mistakes before = {};
        nl_mistakes_of_definition(&old->base, nullptr, &before);
        nl_mistakes_mark_stored(found, &before);
    }
    nl_change_free(old);
    json_decref(stored);
}

// Only the files define an object, so --no-warn cannot give it the exception that it needs to
// start.
static int check_unsaved_exception(const struct nl_cli *cli, const struct nl_declared *object,
                                   const struct nl_current *current) {
    struct nl_mistakes found = {.silenced = NL_STORED_HARMLESS};
    nl_mistakes_of_definition(&object->change->base, nullptr, &found);
    if (found.count > 0) {
        mark_stored(object, current, &found);
    }
    const struct nl_mistake *mistake = nl_mistakes_refused(&found, false);
    if (mistake == nullptr) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(
        cli,
        "%s:%zu: %s %s could not start work, because apply does not save --no-warn; "
        "add %s to its list no_warn",
        object->file, nl_declared_line(object, mistake->field), NL_KIND_INFO[object->kind].name,
        object->name, nl_mistake_rule_name(mistake->rule));
}

static int check_object(const struct nl_cli *cli, const struct nl_plan *plan,
                        const struct nl_declared *object, const struct nl_current *current) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    char line[NL_MISTAKE_LINE_SIZE];
    nl_mistakes_of_definition(&object->change->base, NULL, &found);
    if (found.count > 0 && !cli->strict) {
        mark_stored(object, current, &found);
    }
    if (nl_mistakes_refusal(&found, cli->strict, line)) {
        json_t *text = describe(object, nl_mistakes_refused(&found, cli->strict), line);
        nl_cli_error(cli, "INVALID_ARGUMENT", NULL, "%s",
                     text != NULL ? json_string_value(text) : line);
        json_decref(text);
        return NL_EXIT_USAGE;
    }
    for (size_t i = 0; i < found.count; i++) {
        nl_mistake_format(&found.items[i], line);
        json_array_append_new(plan->warnings, describe(object, &found.items[i], line));
    }
    return cli->no_warn.count > 0 ? check_unsaved_exception(cli, object, current) : NL_EXIT_OK;
}

static bool changes_command(const struct nl_step *step) {
    json_t *before = step->before, *after = step->after;
    if (step->kind == NL_KIND_SCHEDULE) {
        before = json_object_get(before, "spec");
        after = json_object_get(after, "spec");
    }
    for (const char *const *key = (const char *[]){"cmd", "argv", "script", nullptr};
         *key != nullptr; key++) {
        json_t *text = json_object_get(after, *key);
        if (text != nullptr && !json_equal(text, json_object_get(before, *key))) {
            return true;
        }
    }
    return false;
}

static int check_older_shell(const struct nl_cli *cli, const struct nl_step *step) {
    const Nodelink__V1__RunPlan no_rules = NODELINK__V1__RUN_PLAN__INIT;
    if ((step->kind != NL_KIND_JOB && step->kind != NL_KIND_SCHEDULE) || !changes_command(step)) {
        return NL_EXIT_OK;
    }
    if (step->kind == NL_KIND_JOB) {
        return nl_run_check_older_shell(cli, &no_rules, step->change->job->job);
    }
    return nl_run_check_older_shell(cli, step->change->schedule->schedule->plan, nullptr);
}

int nl_plan_check_mistakes(struct nl_cli *cli, const struct nl_plan *plan,
                           const struct nl_files *files, const struct nl_current *current) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < files->n; i++) {
        if (check_object(cli, plan, &files->objects[i], current) != NL_EXIT_OK) {
            rc = NL_EXIT_USAGE;
        }
    }
    for (size_t i = 0; rc == NL_EXIT_OK && i < plan->n; i++) {
        rc = check_older_shell(cli, &plan->steps[i]);
    }
    return rc == NL_EXIT_OK ? check_skipped_files(cli, plan, files) : rc;
}
