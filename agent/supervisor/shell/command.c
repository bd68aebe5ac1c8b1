#include "agent/supervisor/shell/command.h"

#include <dirent.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "agent/supervisor/shell/login.h"
#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/script.h"
#include "common/shell/bash.h"
#include "common/shell/interpreter.h"

#define SH "/bin/sh"
#define LETTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_"
#define DIGITS "0123456789"
#define MEMORY_DIR "/dev/shm"

enum { PART_BYTES = 96 << 10 };  // Linux takes no environment entry over 128 KiB
enum { SCRIPT_SLACK_BYTES = 1 << 20 };

// Stands in for /bin/sh as the interpreter of an uploaded script, whose first line is not known
// before it arrives. $0 is the shell for a script without a #! line.
static const char CHOOSE_INTERPRETER[] =
    "IFS= read -r nl_l <" NL_SCRIPT_FILE "; case $nl_l in '#!'*) exec " SH
    " \"$@\"; esac; exec \"$0\" \"$@\"";

// ---- lists and texts ---------------------------------------------------------

static void take_word(struct sup_words *words, char *word) {
    char **items = word != NULL ? realloc(words->items, (words->count + 2) * sizeof *items) : NULL;
    if (items == NULL) {
        free(word);
        words->failed = true;
        return;
    }
    items[words->count++] = word;
    items[words->count] = NULL;
    words->items = items;
}

void sup_words_add(struct sup_words *words, const char *word) {
    take_word(words, strdup(word));
}

void sup_words_add_all(struct sup_words *words, char *const *from, size_t n) {
    for (size_t i = 0; i < n; i++) {
        sup_words_add(words, from[i]);
    }
}

void sup_words_close(struct sup_words *words) {
    for (size_t i = 0; i < words->count; i++) {
        free(words->items[i]);
    }
    free(words->items);
    *words = (struct sup_words){0};
}

void sup_command_close(struct sup_command *command) {
    sup_words_close(&command->argv);
    sup_words_close(&command->env);
}

static int status_of(const struct sup_command *command) {
    return command->argv.failed || command->env.failed ? NL_ENOMEM : NL_OK;
}

// Shell code under construction.
struct code {
    struct nl_buf buf;
    bool failed;
};

static void put_bytes(struct code *code, const char *text, size_t len) {
    code->failed |= len > 0 && nl_buf_append(&code->buf, text, len) != NL_OK;
}

static void put(struct code *code, const char *text) {
    put_bytes(code, text, strlen(text));
}

// Quotes every word, because shells differ in which characters are special.
static void put_quoted(struct code *code, const char *word) {
    put(code, " '");
    for (const char *quote; (quote = strchr(word, '\'')) != NULL; word = quote + 1) {
        put_bytes(code, word, (size_t)(quote - word));
        put(code, "'\\''");
    }
    put(code, word);
    put(code, "'");
}

// Moves the code into variables, and adds the argument that evaluates them. Frees the code.
static void add_hidden(struct sup_command *command, struct code *code, const char *before,
                       const char *after) {
    struct code line = {0}, unset = {0};
    size_t parts = code->buf.len / PART_BYTES + 1;
    char name[32];
    put(&line, before);
    put(&line, "eval \"");
    put(&unset, "unset");
    for (size_t i = 0; i < parts; i++) {
        snprintf(name, sizeof name, "_nl%zu", i);
        put(&line, "$");
        put(&line, name);
        put(&unset, " ");
        put(&unset, name);
    }
    put(&line, "\"");
    put_bytes(&line, after, strlen(after) + 1);
    put_bytes(&unset, ";", 2);
    put_bytes(code, "", 1);
    command->env.failed |= code->failed || line.failed || unset.failed;
    for (size_t i = 0; i < parts && !command->env.failed; i++) {
        char *entry = NULL;
        int len = asprintf(&entry, "_nl%zu=%s%.*s", i, i == 0 ? (char *)unset.buf.data : "",
                           PART_BYTES, (char *)code->buf.data + i * PART_BYTES);
        take_word(&command->env, len >= 0 ? entry : NULL);
    }
    sup_words_add(&command->argv, command->env.failed ? "" : (char *)line.buf.data);
    nl_buf_close(&line.buf);
    nl_buf_close(&unset.buf);
    nl_buf_close(&code->buf);
}

// ---- shells ------------------------------------------------------------------

// `list` has a space before and after each word.
static bool is_listed(const char *list, const char *word, size_t len) {
    for (const char *at = list + 1; *at != '\0'; at += strcspn(at, " ") + 1) {
        if (strcspn(at, " ") == len && strncmp(at, word, len) == 0) {
            return true;
        }
    }
    return false;
}

static bool has_name(const char *path, const char *names) {
    return is_listed(names, basename(path), strlen(basename(path)));
}

static bool is_posix_shell(const char *shell) {
    return has_name(shell, " sh ash bash rbash dash ksh ksh93 mksh oksh posh yash zsh ");
}

void sup_system_shell(char *out, size_t size) {
    char *path = realpath(SH, NULL);
    snprintf(out, size, "%s", path != NULL ? basename(path) : "");
    free(path);
}

static bool is_one_of_shells(const char *shell, const char *names) {
    char system[64];
    if (strcmp(shell, SH) != 0) {
        return has_name(shell, names);
    }
    sup_system_shell(system, sizeof system);
    return has_name(system, names);
}

// Returns the length of the program's name if the text only starts one program, or else 0.
static size_t single_program_len(const char *text) {
    size_t len = strspn(text, LETTERS DIGITS "./+-");
    bool single = text[0] != '-' && (text[len] == ' ' || text[len] == '\0') &&
                  strpbrk(text, ";&|()<>`\n") == NULL;
    return single && !is_listed(" . builtin command coproc eval source time ", text, len) ? len : 0;
}

// Whether `SHELL -c TEXT` replaces itself with the program. No shell is left to be found then, and
// the task's result is the program's own, also if a signal ends it.
static bool replaces_itself(const char *shell, const char *text) {
    return single_program_len(text) > 0 && is_one_of_shells(shell, " bash busybox ");
}

static const char *find_bash(void) {
    static const char *const PATHS[] = {"/bin/bash", "/usr/bin/bash", "/usr/local/bin/bash",
                                        "/run/current-system/sw/bin/bash"};
    for (size_t i = 0; i < sizeof PATHS / sizeof *PATHS; i++) {
        if (access(PATHS[i], X_OK) == 0) {
            return PATHS[i];
        }
    }
    return NULL;
}

static const char *default_shell(void) {
    const char *bash = find_bash();
    return bash != NULL ? bash : SH;
}

// ---- commands ----------------------------------------------------------------

// A command line, or a script that is sent as one.
struct shell_text {
    const char *shell, *text;  // text NULL: the task is something else
    char *const *args;         // from $0 on
    size_t n_args;
    struct nl_interpreter line;  // `shell` may point into it
};

// Replaces sh with bash if the text has syntax that sh would misread.
static int use_bash_if_needed(struct shell_text *t, char reason[256]) {
    char system[64];
    sup_system_shell(system, sizeof system);
    const char *sh = has_name(t->shell, " sh ") ? system : basename(t->shell);
    const struct nl_bash_syntax *syntax = nl_shell_syntax_missing_in(sh, t->text);
    if (syntax == NULL) {
        return NL_OK;
    }
    t->shell = find_bash();
    if (t->shell == NULL) {
        nl_text_format(reason, 256,
                       "the command uses bash syntax (%.40s), but this host has no bash; install "
                       "bash, rewrite the command for /bin/sh, or use --shell sh",
                       syntax->syntax);
        return NL_EINVAL;
    }
    return NL_OK;
}

// `usual` is the shell for a task that names none.
static int find_shell_text(const struct sup_command_request *request, const char *usual,
                           char reason[256], struct shell_text *ret) {
    *ret = (struct shell_text){.shell = request->shell[0] != '\0' ? request->shell : usual};
    if (request->n_argv == 0) {
        ret->text = request->cmd;
    } else if (nl_script_form(request->argv, request->n_argv) == NL_SCRIPT_INLINE) {
        ret->text = request->argv[2];
        ret->args = request->argv + 3;
        ret->n_args = request->n_argv - 3;
    } else {
        return NL_OK;
    }
    bool has_line = nl_interpreter_of(ret->text, &ret->line);
    if (has_line) {
        ret->shell = ret->line.program;
        ret->text = ret->line.script;
    }
    // The usual shell is sh on a host without bash, and with --login for some accounts. A misread
    // health check would pass a broken host, so a plain "#!/bin/sh" does not bind it.
    bool is_open = !has_line || (request->health_check && nl_script_names_sh(ret->text));
    bool may_misread =
        is_open && request->shell[0] == '\0' && has_name(ret->shell, " sh ash dash ");
    return may_misread ? use_bash_if_needed(ret, reason) : NL_OK;
}

static bool has_memory_dir(struct statfs *ret) {
    return statfs(MEMORY_DIR, ret) == 0 && ret->f_type == TMPFS_MAGIC;
}

static bool fits_in_memory_dir(uint64_t bytes) {
    struct statfs fs;
    return has_memory_dir(&fs) &&
           (fs.f_blocks == 0 || (uint64_t)fs.f_bavail * (uint64_t)fs.f_bsize / 2 > bytes);
}

struct sup_script_prefix sup_script_prefix(const char *journal_id, const char *task_id,
                                           unsigned attempt) {
    enum { TAG_BYTES = 8 };
    struct sup_script_prefix prefix;
    char text[256], tag[2 * TAG_BYTES + 1];
    uint8_t digest[NL_SHA256_LEN];
    nl_text_format(text, sizeof text, "%s %u %s", journal_id, attempt, task_id);
    nl_sha256_of(text, strlen(text), digest);
    nl_hex_encode(digest, TAG_BYTES, tag);
    snprintf(prefix.path, sizeof prefix.path, MEMORY_DIR "/nodelink.%s.", tag);
    return prefix;
}

void sup_script_remove(struct sup_script_prefix prefix) {
    struct statfs fs;
    DIR *dir = has_memory_dir(&fs) ? opendir(MEMORY_DIR) : NULL;
    if (dir == NULL) {
        return;
    }
    const char *name = basename(prefix.path);
    for (const struct dirent *entry; (entry = readdir(dir)) != NULL;) {
        if (strncmp(entry->d_name, name, strlen(name)) == 0) {
            (void)unlinkat(dirfd(dir), entry->d_name, 0);
        }
    }
    closedir(dir);
}

// These replace NL_SCRIPT_FROM_ARGUMENT and NL_SCRIPT_FROM_INPUT. They delete the file before they
// write to it, so a task that is killed cannot leave the script's text behind.
#define OPEN_DELETED_FILE "f=$(mktemp) && exec 3<\"$f\" 6>\"$f\" && rm -f \"$f\" && "
static const char FROM_ARGUMENT[] =
    OPEN_DELETED_FILE "printf %s \"$1\" >&6 || exit 126; shift; exec \"$@\" /dev/fd/3 6>&-";
static const char FROM_INPUT[] =
    OPEN_DELETED_FILE "cat >&6 || exit 126; exec \"$@\" /dev/fd/3 </dev/null 6>&-";

// Adds a line that stores a script. These lines create their file with mktemp, on a disk that may
// be full, read-only or frozen, so the file is moved to memory if there is room for it.
static void put_wrapper_line(struct code *code, const char *prefix, const char *line,
                             uint64_t script_bytes) {
    if (fits_in_memory_dir(script_bytes + SCRIPT_SLACK_BYTES)) {
        put(code, "f=$(mktemp ");
        put(code, prefix);
        put(code, "XXXXXX 2>/dev/null || mktemp)");
        line += strlen("f=$(mktemp)");
    }
    const char *failure = strstr(line, "exit 126");
    put_bytes(code, line, (size_t)(failure - line));
    put(code,
        "{ rm -f \"$f\"; echo \"nodelink: the script was not run, because it can't be stored in a "
        "temporary file; free space in " MEMORY_DIR
        " or ${TMPDIR:-/tmp} on the host\" >&2; "
        "exit 126; }");
    put(code, failure + strlen("exit 126"));
}

// Adds the first three words of an uploaded script's wrapper.
static void add_upload_wrapper(struct sup_command *command, const char *prefix, char *const *argv,
                               bool verified) {
    struct code code = {0};
    uint64_t bytes = verified ? strtoull(argv[NL_SCRIPT_WRAPPER_WORDS], NULL, 10) : 0;
    put_wrapper_line(&code, prefix, verified ? NL_SCRIPT_FROM_VERIFIED_INPUT : FROM_INPUT, bytes);
    put_bytes(&code, "", 1);
    command->argv.failed |= code.failed;
    sup_words_add_all(&command->argv, argv, 2);
    sup_words_add(&command->argv, code.failed ? "" : (char *)code.buf.data);
    nl_buf_close(&code.buf);
}

// Adds the wrapper that gives a script to its interpreter as a file. The interpreter must follow.
static void add_script_wrapper(struct sup_command *command, const char *prefix,
                               const char *script) {
    struct code code = {0};
    put(&code, "set --");
    put_quoted(&code, script);
    put(&code, " \"$@\";");
    put_wrapper_line(&code, prefix, FROM_ARGUMENT, strlen(script));
    sup_words_add(&command->argv, SH);
    sup_words_add(&command->argv, "-c");
    add_hidden(command, &code, "", "");
    sup_words_add(&command->argv, "script");
}

// Other interpreters get a file, because -c does not mean the same to all: `perl -c` runs nothing.
static void add_text_as_file(struct sup_command *command, const char *prefix,
                             const struct shell_text *t) {
    struct sup_words *argv = &command->argv;
    add_script_wrapper(command, prefix, t->text);
    if (t->n_args > 0) {
        sup_words_add(argv, SH);
        sup_words_add(argv, "-c");
        sup_words_add(argv, NL_SCRIPT_WITH_ARGUMENTS);
        sup_words_add(argv, "script");
    }
    sup_words_add(argv, t->shell);
    if (t->line.argument[0] != '\0') {
        sup_words_add(argv, t->line.argument);
    }
    if (t->n_args > 0) {
        sup_words_add(argv, NL_SCRIPT_FILE);
        sup_words_add_all(argv, t->args + 1, t->n_args - 1);
    }
}

static void add_shell_text(struct sup_command *command, const char *prefix,
                           const struct shell_text *t) {
    if (!is_posix_shell(t->shell) || t->line.argument[0] != '\0') {
        add_text_as_file(command, prefix, t);
        return;
    }
    sup_words_add(&command->argv, t->shell);
    sup_words_add(&command->argv, "-c");
    if (replaces_itself(t->shell, t->text)) {
        sup_words_add(&command->argv, t->text);
    } else {
        struct code code = {0};
        put(&code, t->text);
        add_hidden(command, &code, "", "");
    }
    sup_words_add_all(&command->argv, t->args, t->n_args);
}

static void add_argv(struct sup_command *command, const struct sup_command_request *request,
                     const char *shell) {
    char *const *argv = request->argv;
    size_t n = request->n_argv, done = 0;
    enum nl_script_form form = nl_script_form(argv, n);
    if (form == NL_SCRIPT_IN_ARGUMENT) {
        add_script_wrapper(command, request->script.path, argv[NL_SCRIPT_WRAPPER_WORDS]);
        done = NL_SCRIPT_WRAPPER_WORDS + 1;
    } else if (form == NL_SCRIPT_IN_INPUT || form == NL_SCRIPT_IN_VERIFIED_INPUT) {
        add_upload_wrapper(command, request->script.path, argv,
                           form == NL_SCRIPT_IN_VERIFIED_INPUT);
        done = 3;
    }
    size_t sh = strcmp(shell, SH) != 0 ? nl_uploaded_script_sh(argv, n) : 0;
    if (sh > 0) {
        sup_words_add_all(&command->argv, argv + done, sh + 1 - done);
        sup_words_add(&command->argv, "-c");
        sup_words_add(&command->argv, CHOOSE_INTERPRETER);
        sup_words_add(&command->argv, shell);
        done = sh + 1;
    }
    sup_words_add_all(&command->argv, argv + done, n - done);
}

static int add_command(struct sup_command *command, const struct sup_command_request *request,
                       const struct shell_text *t) {
    if (t->text != NULL) {
        add_shell_text(command, request->script.path, t);
    } else {
        add_argv(command, request, t->shell);
    }
    return status_of(command);
}

int sup_command_build(const struct sup_command_request *request, char reason[256],
                      struct sup_command *ret) {
    struct shell_text t;
    *ret = (struct sup_command){0};
    int rv = find_shell_text(request, default_shell(), reason, &t);
    return rv == NL_OK ? add_command(ret, request, &t) : rv;
}

// ---- in a login environment --------------------------------------------------

static int put_exports(struct code *code, char *const *env, char reason[256]) {
    for (; env != NULL && *env != NULL; env++) {
        if (strspn(*env, LETTERS) == 0 || (*env)[strspn(*env, LETTERS DIGITS)] != '=') {
            size_t len = strcspn(*env, "=");
            snprintf(reason, 256,
                     "a login shell cannot set the variable '%.*s'; use a name of letters, digits "
                     "and _, or leave out --login",
                     len < 100 ? (int)len : 100, *env);
            return NL_EINVAL;
        }
        put(code, "export");
        put_quoted(code, *env);
        put(code, ";");
    }
    return NL_OK;
}

// The login shell itself runs the text, so that the functions of the profile are available. The
// text has its own `eval`, which keeps the variables out of its error messages.
static void put_in_login_shell(struct code *code, const char *text) {
    size_t len = single_program_len(text);
    if (len > 0) {  // see replaces_itself
        put(code, "case $(command -v ");
        put_bytes(code, text, len);
        put(code, ") in */*) eval exec");
        put_quoted(code, text);
        put(code, ";esac;");
    }
    put(code, "eval");
    put_quoted(code, text);
}

static int put_exec(struct code *code, const struct sup_command_request *request,
                    const struct shell_text *t, char reason[256]) {
    struct sup_command inner = {0};
    int rv = add_command(&inner, request, t);
    if (rv == NL_OK) {
        rv = put_exports(code, inner.env.items, reason);
    }
    put(code, "exec");
    for (size_t i = 0; i < inner.argv.count; i++) {
        put_quoted(code, inner.argv.items[i]);
    }
    sup_command_close(&inner);
    return rv;
}

// Rewrites the code in ASCII. Without a locale, fish changes other bytes in the variables that it
// passes on.
static void encode_as_ascii(struct code *code) {
    struct code ascii = {.failed = code->failed};
    put(&ascii, "eval \"$(printf %b '");
    for (size_t i = 0; i < code->buf.len; i++) {
        uint8_t byte = code->buf.data[i];
        char text[8] = {(char)byte};
        if (byte >= 0x80 || byte == '\\' || byte == '\'') {
            snprintf(text, sizeof text, "\\0%03o", byte);
        }
        put(&ascii, text);
    }
    put(&ascii, "')\"");
    nl_buf_close(&code->buf);
    *code = ascii;
}

// Starts the shell that evaluates the code. A '-' before its name makes it read its profile. A
// shell with another syntax, such as fish, then passes the code on to /bin/sh.
static void add_first_shell(struct sup_command *command, const char *shell, bool profile,
                            struct code *code) {
    char name[256];
    bool posix = is_posix_shell(shell);
    snprintf(name, sizeof name, "%s%s", profile ? "-" : "", basename(shell));
    sup_words_add(&command->argv, shell);
    sup_words_add(&command->argv, name);
    sup_words_add(&command->argv, "-c");
    if (posix) {
        add_hidden(command, code, profile ? SUP_LOGIN_CONFIRM_START : "", "");
        return;
    }
    encode_as_ascii(code);
    add_hidden(command, code, "exec " SH " -c '", "'");
}

int sup_command_build_login(const struct sup_command_request *request,
                            const struct sup_login_request *login, char reason[256],
                            struct sup_command *ret) {
    // Service accounts have no shell of their own, but --as runs commands for them too.
    bool usable = login->shell[0] != '\0' && !has_name(login->shell, " nologin false true ");
    const char *shell = usable ? login->shell : default_shell();
    bool profile = login->profile && !login->interactive;
    struct shell_text t;
    struct code code = {0};
    *ret = (struct sup_command){0};
    int rv = find_shell_text(request, shell, reason, &t);
    if (login->working_dir[0] != '\0') {
        put(&code, "cd");
        put_quoted(&code, login->working_dir);
        put(&code, "||exit 126;");
    }
    if (rv == NL_OK) {
        rv = put_exports(&code, login->env, reason);
    }
    if (rv != NL_OK) {
        nl_buf_close(&code.buf);
        return rv;
    }
    if (login->interactive) {
        put(&code, "exec");
        put_quoted(&code, shell);
        put(&code, " -l");
    } else if (profile && t.text != NULL && t.n_args == 0 && strcmp(t.shell, shell) == 0 &&
               is_posix_shell(shell) && t.line.argument[0] == '\0') {
        put_in_login_shell(&code, t.text);
    } else {
        rv = put_exec(&code, request, &t, reason);
    }
    add_first_shell(ret, profile ? shell : SH, profile, &code);
    return rv == NL_OK ? status_of(ret) : rv;
}
