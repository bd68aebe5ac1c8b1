#include "common/mistakes/command_rules.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/display.h"
#include "common/shell/interpreter.h"

enum { WRAPPER_WORDS = 4 };  // /bin/sh -c LINE script

static bool starts_with_wrapper(const struct nl_command_form *form, const char *line) {
    return form->n_argv > WRAPPER_WORDS && strcmp(form->argv[2], line) == 0;
}

static void drop_words(struct nl_command_form *form, size_t n) {
    form->argv += n;
    form->n_argv -= n;
}

// Returns the base name of a script's interpreter, also from "#!/usr/bin/env bash".
static const char *find_interpreter(const struct nl_command_form *form) {
    if (form->n_argv == 0) {
        return "";
    }
    const char *name = basename(form->argv[0]);
    return strcmp(name, "env") == 0 && form->n_argv > 1 ? basename(form->argv[1]) : name;
}

struct nl_command_form nl_command_form_of(const Nodelink__V1__TaskSpec *spec) {
    struct nl_command_form form = {
        .kind = NL_COMMAND_ARGV, .interpreter = "", .argv = spec->argv, .n_argv = spec->n_argv};
    if (spec->docker != NULL || spec->builtin[0] != '\0' ||
        starts_with_wrapper(&form, NL_SCRIPT_FROM_INPUT) ||
        starts_with_wrapper(&form, NL_SCRIPT_FROM_VERIFIED_INPUT)) {
        return (struct nl_command_form){.kind = NL_COMMAND_OPAQUE, .interpreter = ""};
    }
    if (spec->n_argv == 0) {
        form.kind = NL_COMMAND_LINE;
        form.text = spec->cmd;
        form.interpreter = spec->shell[0] != '\0' ? basename(spec->shell) : "bash";
        struct nl_interpreter line;
        if (form.text != NULL && nl_interpreter_of(form.text, &line)) {
            form.interpreter = nl_interpreter_shell(&line);
        }
        return form;
    }
    form.text = nl_spec_script_argument(spec);
    if (form.text != NULL) {
        form.kind = NL_COMMAND_SCRIPT;
        drop_words(&form, WRAPPER_WORDS + 1);
        if (starts_with_wrapper(&form, NL_SCRIPT_WITH_ARGUMENTS)) {
            drop_words(&form, WRAPPER_WORDS);
        }
        form.interpreter = find_interpreter(&form);
    }
    return form;
}

void nl_command_report(const struct nl_command_check *check, enum nl_mistake_rule rule,
                       enum nl_mistake_level level, const char *fix, const char *format, ...) {
    char text[NL_MISTAKE_TEXT_SIZE];
    va_list args;
    va_start(args, format);
    nl_text_vformat(text, sizeof text, format, args);
    va_end(args);
    nl_mistakes_add(check->found, rule, level, check->context->field, text, fix);
}

const char *nl_command_excerpt(const char *text, size_t len, char out[NL_COMMAND_EXCERPT_SIZE]) {
    static const char MORE[] = "...";
    size_t n = 0;
    for (; n < len && text[n] != '\0' && n < NL_COMMAND_EXCERPT_SIZE - sizeof MORE; n++) {
        out[n] = text[n];
        if ((unsigned char)text[n] < ' ' || text[n] == '\x7f') {
            out[n] = '?';
        }
    }
    out[n] = '\0';
    if (n < len && text[n] != '\0') {
        memcpy(out + n, MORE, sizeof MORE);
    }
    return out;
}

bool nl_command_takes_paths(const char *name) {
    return nl_shell_name_in(
        name,
        "rm rmdir unlink shred ls cat tac cp mv ln mkdir touch chmod chown chgrp chattr du df stat "
        "file head tail wc truncate readlink realpath md5sum sha1sum sha256sum sha512sum gzip "
        "gunzip zcat bzip2 xz zstd tee cd");
}

bool nl_command_takes_text(const char *name) {
    return strncmp(name, "python", strlen("python")) == 0 ||
           nl_shell_name_in(name,
                            "echo printf grep egrep fgrep zgrep rg sed awk gawk mawk tr cut paste "
                            "join sort column jq yq perl ruby php node expr test [ envsubst logger "
                            "psql mysql mariadb sqlite3 mongo mongosh redis-cli xargs seq rename");
}
