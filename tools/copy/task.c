#include "tools/copy/task.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/tree/clash.h"
#include "common/tree/names.h"
#include "common/tree/path.h"
#include "common/tree/walk.h"

enum { ARGV_MAX = 12 + NL_COPY_OWN_FLAGS_MAX + 2 * NL_TREE_EXCLUDES_MAX };

bool nl_copy_any_source(const struct nl_copy *copy, bool (*test)(const char *path)) {
    for (size_t i = 0; i < copy->n_paths; i++) {
        if (test(copy->paths[i])) {
            return true;
        }
    }
    return false;
}

bool nl_copy_is_stdio(const char *path) {
    return strcmp(path, "-") == 0;
}

// Returns true if the local target is a directory, which can hold several files. A missing target
// that ends with a slash counts, because it will be created.
static bool is_directory(const char *target) {
    struct stat st;
    return nl_tree_path_ends_with_slash(target) ||
           (strcmp(target, "-") != 0 && stat(target, &st) == 0 && S_ISDIR(st.st_mode));
}

bool nl_copy_may_name_directory(const struct nl_copy *copy) {
    struct stat st;
    size_t len = strlen(copy->target);
    if (len == 0 || copy->target[len - 1] == '/' || nl_tree_path_is_contents(copy->target)) {
        return false;
    }
    return copy->n_paths == 1 && !nl_tree_path_is_contents(copy->paths[0]) &&
           stat(copy->paths[0], &st) == 0 && S_ISDIR(st.st_mode);
}

static size_t build_put_argv(const struct nl_copy *copy, char **argv) {
    const struct nl_copy_options *o = copy->options;
    size_t n = 0;
    bool expand = nl_tree_path_home_len(copy->target) > 0 ||
                  nl_copy_any_source(copy, nl_tree_path_is_contents);
    const struct {
        bool wanted;
        const char *flag, *value;
    } flags[] = {{copy->n_paths > 1, "--many", NULL},
                 {expand, NL_TREE_FLAG_EXPAND, NULL},
                 {o->preserve, "--preserve", NULL},
                 {o->mode != NULL, "--mode", o->mode},
                 {o->owner != NULL, "--owner", o->owner}};
    for (size_t i = 0; i < sizeof flags / sizeof flags[0]; i++) {
        if (flags[i].wanted) {
            argv[n++] = (char *)(uintptr_t)flags[i].flag;
        }
        if (flags[i].wanted && flags[i].value != NULL) {
            argv[n++] = (char *)(uintptr_t)flags[i].value;
        }
    }
    argv[n++] = (char *)(uintptr_t) "--";
    argv[n++] = (char *)(uintptr_t)(*copy->target != '\0' ? copy->target : ".");
    return n;
}

static size_t build_get_argv(const struct nl_copy *copy, char **argv) {
    size_t n = 0;
    bool glob = nl_copy_any_source(copy, nl_tree_path_is_pattern);
    if (nl_copy_any_source(copy, nl_tree_path_needs_expansion)) {
        argv[n++] = (char *)(uintptr_t)NL_TREE_FLAG_EXPAND;
    }
    if (glob) {
        argv[n++] = (char *)(uintptr_t)NL_TREE_FLAG_GLOB;
    }
    if (glob && !is_directory(copy->target)) {
        argv[n++] = (char *)(uintptr_t)NL_TREE_FLAG_SINGLE;
    }
    for (size_t i = 0; i < copy->options->excludes.count; i++) {
        argv[n++] = (char *)(uintptr_t)NL_TREE_FLAG_EXCLUDE;
        argv[n++] = (char *)(uintptr_t)copy->options->excludes.items[i];
    }
    argv[n++] = (char *)(uintptr_t) "--";
    memcpy(argv + n, copy->paths, copy->n_paths * sizeof *argv);
    return n + copy->n_paths;
}

int nl_copy_task_init_probe(struct nl_copy_task *task, const struct nl_copy *copy) {
    *task = (struct nl_copy_task){.spec = NODELINK__V1__TASK_SPEC__INIT,
                                  .argv = calloc(copy->n_paths + ARGV_MAX, sizeof(char *))};
    if (task->argv == NULL) {
        return NL_ENOMEM;
    }
    size_t n = copy->put ? build_put_argv(copy, task->argv) : build_get_argv(copy, task->argv);
    char *words = nl_text_shell_join(task->argv, n);
    if (words == NULL ||
        asprintf(&task->cmd, "(%s) %s", copy->put ? "receive" : "send", words) < 0) {
        task->cmd = NULL;
    }
    free(words);
    task->spec.n_argv = n;
    task->spec.argv = task->argv;
    task->spec.builtin = (char *)(uintptr_t)(copy->put ? "receive" : "send");
    task->spec.cmd = task->cmd;  // shown in task lists
    task->spec.as_user = nl_message_text(copy->options->as_user);
    task->spec.wait_for_agent_ms = copy->options->wait_for_agent_ms;
    task->spec.allow_paused = copy->options->allow_paused;
    // Even a `send` task gets standard input, so that it ends when its client disconnects.
    task->spec.input = true;
    task->spec.unattended_ms = NL_COPY_KEEP_MS;
    return task->cmd != NULL ? NL_OK : NL_ENOMEM;
}

int nl_copy_task_init(struct nl_copy_task *task, const struct nl_copy *copy) {
    int rv = nl_copy_task_init_probe(task, copy);
    if (rv != NL_OK || !copy->put) {
        return rv;
    }
    struct nl_tree_names names = {0};
    nl_tree_names_add_sources(&names, (const char *const *)copy->paths, copy->n_paths,
                              copy->excludes);
    char *cmd = nl_tree_names_append(task->cmd, &names);
    free(task->cmd);
    task->spec.cmd = task->cmd = cmd;
    return cmd != NULL ? NL_OK : NL_ENOMEM;
}

void nl_copy_task_add_flags(struct nl_copy_task *task, const char *const *flags, size_t n) {
    memmove(task->argv + n, task->argv, task->spec.n_argv * sizeof *task->argv);
    memcpy(task->argv, flags, n * sizeof *flags);
    task->spec.n_argv += n;
}

void nl_copy_task_close(struct nl_copy_task *task) {
    free(task->argv);
    free(task->cmd);
}

int nl_copy_check(struct nl_cli *cli, const struct nl_copy *copy) {
    struct stat st;
    for (size_t i = 0; i < copy->n_paths; i++) {
        if (strcmp(copy->paths[i], "-") != 0 && stat(copy->paths[i], &st) != 0) {
            return nl_cli_error(cli, "NOT_FOUND", NULL, "%s: %s", copy->paths[i],
                                errno == ENOENT ? "no such file or directory" : strerror(errno));
        }
    }
    if (!copy->allows_no_effect && nl_tree_excludes_everything((const char *const *)copy->paths,
                                                               copy->n_paths, copy->excludes)) {
        return nl_cli_error(cli, "INVALID_ARGUMENT", NULL,
                            NL_TREE_ALL_EXCLUDED "; " NL_COPY_FIX_EXCLUDES);
    }
    struct nl_tree_clashes clashes;
    nl_tree_find_clashes((const char *const *)copy->paths, copy->n_paths, copy->excludes, true,
                         &clashes);
    nl_tree_items_close(&clashes.overridden);
    if (clashes.refused) {
        return nl_cli_error(cli, "INVALID_ARGUMENT", NULL, "%s", clashes.text);
    }
    return NL_EXIT_OK;
}
