#include "tools/config/mistakes.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "tools/core/warnings.h"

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
        nl_mistakes_add(found, NL_RULE_SKIPPED_FILE, NL_MISTAKE_HARMFUL, "", text,
                        "name the file with -f to keep its objects, or move it away");
    } else if (is_named_like_definitions(path) && (rv != NL_OK || content.n == 0) &&
               strcasestr(path, ".json") == NULL) {
        nl_text_format(text, sizeof text, "--prune removes objects while %.200s is skipped: %s",
                       path, why);
        nl_mistakes_add(found, NL_RULE_SKIPPED_FILE, NL_MISTAKE_HARMFUL, "", text,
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

static int check_object(const struct nl_cli *cli, const struct nl_plan *plan,
                        const struct nl_declared *object) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    char line[NL_MISTAKE_LINE_SIZE];
    nl_mistakes_of_definition(&object->change->base, NULL, &found);
    if (nl_mistakes_refusal(&found, cli->strict, line)) {
        json_t *text = describe(object, &found.items[0], line);
        nl_cli_error(cli, "INVALID_ARGUMENT", NULL, "%s",
                     text != NULL ? json_string_value(text) : line);
        json_decref(text);
        return NL_EXIT_USAGE;
    }
    for (size_t i = 0; i < found.count; i++) {
        nl_mistake_format(&found.items[i], line);
        json_array_append_new(plan->warnings, describe(object, &found.items[i], line));
    }
    return NL_EXIT_OK;
}

int nl_plan_check_mistakes(struct nl_cli *cli, const struct nl_plan *plan,
                           const struct nl_files *files) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < files->n; i++) {
        if (check_object(cli, plan, &files->objects[i]) != NL_EXIT_OK) {
            rc = NL_EXIT_USAGE;
        }
    }
    return rc == NL_EXIT_OK ? check_skipped_files(cli, plan, files) : rc;
}
