#include "common/shell/interpreter.h"

#include <stdio.h>
#include <string.h>

static const char BLANKS[] = " \t\r";

bool nl_interpreter_of(const char *text, struct nl_interpreter *ret) {
    *ret = (struct nl_interpreter){.script = text + strspn(text, " \t\r\n")};
    if (strncmp(ret->script, "#!", 2) != 0) {
        return false;
    }
    const char *at = ret->script + 2 + strspn(ret->script + 2, BLANKS);
    size_t len = strcspn(at, " \t\r\n");
    snprintf(ret->program, sizeof ret->program, "%.*s", (int)len, at);
    at += len + strspn(at + len, BLANKS);
    len = strcspn(at, "\n");
    while (len > 0 && strchr(BLANKS, at[len - 1]) != nullptr) {
        len--;
    }
    snprintf(ret->argument, sizeof ret->argument, "%.*s", (int)len, at);
    return ret->program[0] != '\0';
}

static bool uses_env(const struct nl_interpreter *line) {
    return strcmp(basename(line->program), "env") == 0;
}

const char *nl_interpreter_shell(const struct nl_interpreter *line) {
    static const char *const SHELLS[] = {"sh", "bash", "dash", "ash", "ksh", "mksh", "zsh"};
    const char *name = uses_env(line) ? line->argument : basename(line->program);
    if (strncmp(name, "-S ", strlen("-S ")) == 0) {
        name += strlen("-S ");
    }
    size_t len = strcspn(name, BLANKS);
    for (size_t i = 0; i < sizeof SHELLS / sizeof *SHELLS; i++) {
        if (strlen(SHELLS[i]) == len && strncmp(name, SHELLS[i], len) == 0) {
            return SHELLS[i];
        }
    }
    return "";
}

bool nl_interpreter_is_only(const struct nl_interpreter *line, const char *shell) {
    if (uses_env(line)) {
        return strcmp(line->argument, shell) == 0;
    }
    return line->argument[0] == '\0' && strcmp(basename(line->program), shell) == 0;
}
