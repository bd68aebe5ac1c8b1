#include "tools/core/env_file.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/textfile.h"
#include "tools/core/warnings.h"

enum { FILE_BYTES_MAX = 256 << 10 };

int nl_env_file_read(const struct nl_cli *cli, const char *path, struct nl_envfile *env) {
    struct nl_envfile_error error;
    char *text = NULL;
    int rv = nl_textfile_read_verbatim(path, FILE_BYTES_MAX, &text);
    if (rv == NL_ETOOBIG) {
        return nl_cli_usage(cli, "--env-file %s is larger than 256 KiB", path);
    }
    if (rv != NL_OK) {
        return nl_cli_usage(cli, "--env-file %s: %s", path, nl_textfile_problem(rv));
    }
    if (text[0] == '\0') {  // the program that writes it may have failed
        char empty[NL_MISTAKE_TEXT_SIZE];
        nl_text_format(empty, sizeof empty, "--env-file %s is empty", path);
        free(text);
        return nl_warnings_report_one(cli, NL_RULE_EMPTY_VALUE, NL_MISTAKE_MINOR, empty,
                                      "check the program that writes it, or leave the flag out");
    }
    rv = nl_envfile_parse(text, env, &error);
    free(text);
    if (rv != NL_OK) {
        return nl_cli_usage(cli, "--env-file %s: line %u: %s", path, error.line, error.text);
    }
    return NL_EXIT_OK;
}

int nl_env_files_merge(const struct nl_cli *cli, const struct nl_arg_list *files,
                       struct nl_arg_list *env, struct nl_envfile *ret) {
    int rc = NL_EXIT_OK;
    *ret = (struct nl_envfile){0};
    if (files->count == 0) {
        return NL_EXIT_OK;
    }
    for (size_t i = 0; rc == NL_EXIT_OK && i < files->count; i++) {
        rc = nl_env_file_read(cli, files->items[i], ret);
    }
    for (size_t i = 0; rc == NL_EXIT_OK && i < env->count; i++) {
        if (nl_envfile_set(ret, env->items[i]) != NL_OK) {
            rc = nl_cli_usage(cli, "out of memory");
        }
    }
    *env = (struct nl_arg_list){.items = (const char **)ret->items, .count = ret->count};
    return rc;
}
