#include "common/shell/program.h"

#include <string.h>

enum { NAME_MAX_LEN = 40 };

// A program that runs its remaining arguments as a command, with the same standard input.
struct wrapper {
    const char *name;
    const char *with_value;  // short options that take a value
    const char *other_use;   // short options with which it does something else
    size_t n_operands;       // before the command
};

static const struct wrapper WRAPPERS[] = {
    {"busybox", "", "", 0},     {"chronic", "", "", 0},
    {"chroot", "", "", 1},      {"command", "", "vV", 0},
    {"doas", "u", "C", 0},      {"env", "uC", "S", 0},
    {"exec", "a", "", 0},       {"flock", "wE", "", 1},
    {"ionice", "cn", "pPu", 0}, {"nice", "n", "", 0},
    {"nohup", "", "", 0},       {"runuser", "ugG", "clfs", 0},
    {"setsid", "", "", 0},      {"stdbuf", "ioe", "", 0},
    {"taskset", "", "p", 1},    {"sudo", "ugCDhpRrtTU", "elvV", 0},
    {"time", "fo", "", 0},      {"timeout", "ks", "", 1},
};
static const char LONG_WITH_VALUE[] =
    "--user --group --chdir --unset --signal --kill-after --adjustment --class --classdata "
    "--timeout --wait --prompt --userspec --format --output";

bool nl_shell_name_in(const char *name, const char *list) {
    size_t len = strnlen(name, NAME_MAX_LEN + 1);
    if (len == 0 || len > NAME_MAX_LEN || memchr(name, ' ', len) != NULL) {
        return false;
    }
    for (const char *at = list; (at = strstr(at, name)) != NULL; at++) {
        if ((at == list || at[-1] == ' ') && (at[len] == ' ' || at[len] == '\0')) {
            return true;
        }
    }
    return false;
}

bool nl_shell_is_shell(const char *name) {
    return nl_shell_name_in(name, "sh bash dash ash ksh mksh zsh");
}

bool nl_shell_is_assignment(const char *word) {
    size_t len = nl_shell_name_len(word);
    return len > 0 && word[len] == '=';
}

bool nl_shell_is_option(const char *word, const char *letters) {
    return word[0] == '-' && word[1] != '-' && strpbrk(word + 1, letters) != NULL;
}

bool nl_shell_has_option(const struct nl_shell_program *program, const char *letters) {
    for (size_t i = 0; i < program->n_args; i++) {
        if (nl_shell_is_option(program->args[i].value, letters)) {
            return true;
        }
    }
    return false;
}

bool nl_shell_has_argument(const struct nl_shell_program *program, const char *list) {
    for (size_t i = 0; i < program->n_args; i++) {
        char name[NAME_MAX_LEN + 1];
        size_t len = strcspn(program->args[i].value, "=");
        if (len > NAME_MAX_LEN) {
            continue;
        }
        memcpy(name, program->args[i].value, len);
        name[len] = '\0';
        if (nl_shell_name_in(name, list)) {
            return true;
        }
    }
    return false;
}

static const struct wrapper *find_wrapper(const char *path) {
    const char *name = basename(path);
    for (size_t i = 0; i < sizeof WRAPPERS / sizeof *WRAPPERS; i++) {
        if (name[0] == WRAPPERS[i].name[0] && strcmp(name, WRAPPERS[i].name) == 0) {
            return &WRAPPERS[i];
        }
    }
    return NULL;
}

// Returns the index of the command that the word at `index` wraps, or `index` if there is none.
static size_t skip_wrapper(const struct nl_shell_command *command, size_t index) {
    const struct wrapper *wrapper = find_wrapper(command->words[index].value);
    if (wrapper == NULL) {
        return index;
    }
    size_t i = index + 1;
    for (; i < command->n_words && command->words[i].value[0] == '-'; i++) {
        const char *option = command->words[i].value;
        if (option[1] == '-') {
            i += nl_shell_name_in(option, LONG_WITH_VALUE);
            continue;
        }
        size_t flags = strcspn(option, wrapper->with_value);
        if (strcspn(option, wrapper->other_use) < flags) {
            return index;
        }
        i += option[flags] != '\0' && option[flags + 1] == '\0';
    }
    i += wrapper->n_operands;
    while (i < command->n_words && nl_shell_is_assignment(command->words[i].value)) {
        i++;
    }
    return i < command->n_words && command->words[i].value[0] != '-' ? i : index;
}

struct nl_shell_program nl_shell_program_of(const struct nl_shell_command *command) {
    size_t index = command->n_assignments;
    if (index == command->n_words) {
        return (struct nl_shell_program){.name = "", .index = index, .args = command->words};
    }
    for (size_t next; (next = skip_wrapper(command, index)) != index;) {
        index = next;
    }
    return (struct nl_shell_program){
        .name = basename(command->words[index].value),
        .index = index,
        .args = command->words + index + 1,
        .n_args = command->n_words - index - 1,
    };
}

size_t nl_shell_first_operand(const struct nl_shell_program *shell) {
    for (size_t i = 0; i < shell->n_args; i++) {
        const char *word = shell->args[i].value;
        if (word[0] != '-' && word[0] != '+') {
            return i;
        }
        i += (word[1] != '-' && strpbrk(word, "oO") != NULL) ||
             nl_shell_name_in(word, "--rcfile --init-file");
    }
    return shell->n_args;
}

const struct nl_shell_word *nl_shell_inline_text(const struct nl_shell_program *program) {
    if (nl_shell_is_shell(program->name)) {
        struct nl_shell_program options = *program;
        options.n_args = nl_shell_first_operand(program);
        bool has_text = options.n_args < program->n_args && nl_shell_has_option(&options, "c");
        return has_text ? &program->args[options.n_args] : NULL;
    }
    if (!nl_shell_name_in(program->name, "su runuser flock")) {
        return NULL;
    }
    for (size_t i = 0; i + 1 < program->n_args; i++) {
        if (nl_shell_name_in(program->args[i].value, "-c -lc --command")) {
            return &program->args[i + 1];
        }
    }
    return NULL;
}
