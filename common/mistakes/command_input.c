// Decides whether a command reads the task's standard input. NL_INPUT_REQUIRED leads to a refusal,
// so every doubt gives a weaker answer.
#include <string.h>

#include "common/mistakes/command_rules.h"

typedef struct nl_shell_program Program;

static const char STANDARD_INPUT[] = "- /dev/stdin /dev/fd/0";
static const char NEVER_READ[] =
    ": [ alias apt apt-cache apt-get arch basename blkid break cd chgrp chmod chown chronyc "
    "continue cp curl date df dig dirname dmesg dnf dpkg dpkg-query du echo env exec exit export "
    "false find findmnt free getent git groupadd groups host hostname hostnamectl id install ip "
    "iptables journalctl kill killall last ln local loginctl ls lsb_release lsblk lscpu lsmod lsof "
    "mkdir mktemp modprobe mount mv netstat nft nginx nproc nslookup pgrep pidof ping pkill "
    "poweroff printenv printf ps pwd readlink realpath reboot return rm rmdir rpm rsync seq "
    "service "
    "set shift shutdown sleep ss stat sync sysctl systemctl test timedatectl top touch trap true "
    "truncate type command ulimit umask umount uname unset uptime useradd userdel usermod vmstat w "
    "wait wget which who whoami yum zypper";

static enum nl_input_use use_of_text(const char *text, size_t nesting);

static enum nl_input_use stronger(enum nl_input_use a, enum nl_input_use b) {
    return a > b ? a : b;
}

static enum nl_input_use uncertain(enum nl_input_use use) {
    return use == NL_INPUT_REQUIRED ? NL_INPUT_LIKELY : use;
}

// Counts the arguments that are neither options nor names of the standard input. The value of an
// option counts too, which can only weaken the answer.
static size_t count_operands(const Program *program) {
    size_t n = 0;
    for (size_t i = 0; i < program->n_args; i++) {
        const struct nl_shell_word *word = &program->args[i];
        n += word->unknown ||
             (word->value[0] != '-' && !nl_shell_name_in(word->value, STANDARD_INPUT));
    }
    return n;
}

// Returns whether one of the options is followed by a name of the standard input.
static bool names_input(const Program *program, const char *options) {
    for (size_t i = 1; i < program->n_args; i++) {
        if (nl_shell_name_in(program->args[i - 1].value, options) &&
            nl_shell_name_in(program->args[i].value, STANDARD_INPUT)) {
            return true;
        }
    }
    return false;
}

static bool has_word(const Program *program, const char *list) {
    for (size_t i = 0; i < program->n_args; i++) {
        if (nl_shell_name_in(program->args[i].value, list)) {
            return true;
        }
    }
    return false;
}

static enum nl_input_use unused_unless_named(const Program *program) {
    return has_word(program, STANDARD_INPUT) ? NL_INPUT_LIKELY : NL_INPUT_UNUSED;
}

// ---- programs ----------------------------------------------------------------

// For cat and gzip, which copy their input if they have no file.
static enum nl_input_use use_of_copier(const Program *program, bool has_output) {
    if (count_operands(program) > 0) {
        return unused_unless_named(program);
    }
    bool is_cat = strcmp(program->name, "cat") == 0;
    if (!is_cat && nl_shell_has_option(program, "hVL")) {
        return NL_INPUT_UNUSED;
    }
    return has_output ? NL_INPUT_REQUIRED : NL_INPUT_LIKELY;
}

// For filters such as sort and grep, whose first operand may be a pattern or a script.
static enum nl_input_use use_of_filter(const Program *program, bool has_output) {
    bool is_grep = nl_shell_name_in(program->name, "grep egrep fgrep");
    bool has_script = is_grep || nl_shell_name_in(program->name, "sed awk gawk mawk jq");
    if (is_grep && nl_shell_has_option(program, "rR")) {
        return NL_INPUT_UNUSED;
    }
    size_t operands = count_operands(program);
    for (size_t i = 1; i < program->n_args && operands > 0; i++) {
        const char *value = program->args[i].value;
        operands -= program->args[i - 1].value[0] == '-' && value[0] != '\0' &&
                    value[strspn(value, "0123456789,+")] == '\0';
    }
    if (operands > (has_script ? 1U : 0U)) {
        return unused_unless_named(program);
    }
    // awk and jq can also print without reading.
    bool only_filters = !nl_shell_name_in(program->name, "awk gawk mawk jq logger");
    return has_output && only_filters ? NL_INPUT_REQUIRED : NL_INPUT_LIKELY;
}

static enum nl_input_use use_of_shell(const Program *shell) {
    Program options = *shell;
    options.n_args = nl_shell_first_operand(shell);
    if (nl_shell_has_option(&options, "ci")) {
        return NL_INPUT_LIKELY;
    }
    bool reads_script = options.n_args == shell->n_args || nl_shell_has_option(&options, "s") ||
                        nl_shell_name_in(shell->args[options.n_args].value, STANDARD_INPUT);
    return reads_script ? NL_INPUT_REQUIRED : NL_INPUT_UNKNOWN;
}

static enum nl_input_use use_of_interpreter(const Program *program) {
    size_t i = 0;
    while (i < program->n_args && nl_shell_name_in(program->args[i].value, "-u -w -B")) {
        i++;
    }
    bool reads_script =
        i == program->n_args || nl_shell_name_in(program->args[i].value, STANDARD_INPUT);
    return reads_script ? NL_INPUT_REQUIRED : NL_INPUT_UNKNOWN;
}

static enum nl_input_use use_of_dd(const Program *dd, bool has_output) {
    if ((nl_shell_has_argument(dd, "if") && !has_word(dd, "if=/dev/stdin")) ||
        has_word(dd, "count=0")) {
        return NL_INPUT_UNUSED;
    }
    for (size_t i = 0; i < dd->n_args; i++) {
        if (dd->args[i].unknown && strncmp(dd->args[i].value, "of=", 3) != 0) {
            return NL_INPUT_LIKELY;
        }
    }
    bool writes = has_output || (nl_shell_has_argument(dd, "of") && !has_word(dd, "of=/dev/null"));
    return writes ? NL_INPUT_REQUIRED : NL_INPUT_LIKELY;
}

static enum nl_input_use use_of_tar(const Program *tar) {
    bool extracts = nl_shell_has_argument(tar, "--extract --get --list");
    bool has_file = nl_shell_has_argument(tar, "--file"), has_unknown = false;
    bool file_is_input = names_input(tar, "--file") || has_word(tar, "--file=-");
    for (size_t i = 0; i < tar->n_args; i++) {
        const char *word = tar->args[i].value;
        has_unknown |=
            tar->args[i].unknown && (i == 0 || strcmp(tar->args[i - 1].value, "-C") != 0);
        // The first argument holds options even without a dash.
        if ((i > 0 && word[0] != '-') || strncmp(word, "--", 2) == 0) {
            continue;
        }
        size_t flags = word[0] == '-' ? strcspn(word, "fbgCFHIKLNTVX") : strlen(word);
        extracts |= strcspn(word, "xt") < flags;
        const char *f = strchr(word, 'f');
        if (f != NULL) {
            has_file = true;
            const char *next = i + 1 < tar->n_args ? tar->args[i + 1].value : "";
            bool attached = word[0] == '-' && f[1] != '\0';
            file_is_input |= nl_shell_name_in(attached ? f + 1 : next, STANDARD_INPUT);
        }
    }
    if (extracts && (file_is_input || (!has_file && !has_unknown))) {
        return NL_INPUT_REQUIRED;
    }
    if (names_input(tar, "-T --files-from")) {
        return NL_INPUT_LIKELY;
    }
    return has_file || !has_unknown ? NL_INPUT_UNUSED : NL_INPUT_UNKNOWN;
}

static enum nl_input_use use_of_container_tool(const Program *tool) {
    if (has_word(tool, "exec run attach start")) {
        bool passes = nl_shell_has_option(tool, "i") || has_word(tool, "--interactive --stdin");
        return passes || has_word(tool, "compose attach") ? NL_INPUT_LIKELY : NL_INPUT_UNUSED;
    }
    size_t verb = tool->n_args > 1 && strcmp(tool->args[0].value, "image") == 0;
    if (tool->n_args > 0 && strcmp(tool->args[verb].value, "load") == 0) {
        bool has_file = count_operands(tool) > verb + 1 || nl_shell_has_option(tool, "i") ||
                        nl_shell_has_argument(tool, "--input");
        return has_file ? unused_unless_named(tool) : NL_INPUT_REQUIRED;
    }
    if (names_input(tool, "-f --filename --file import build") ||
        has_word(tool, "-f- --filename=- --password-stdin")) {
        return NL_INPUT_REQUIRED;
    }
    return unused_unless_named(tool);
}

static enum nl_input_use use_of_database_client(const Program *client) {
    if (strcmp(client->name, "psql") != 0) {
        bool has_query =
            nl_shell_has_option(client, "e") || nl_shell_has_argument(client, "--execute");
        return has_query ? NL_INPUT_UNUSED : NL_INPUT_LIKELY;
    }
    if (names_input(client, "-f --file")) {
        return NL_INPUT_REQUIRED;
    }
    for (size_t i = 0; i < client->n_args; i++) {
        if (strcasestr(client->args[i].value, "from stdin") != NULL) {
            return NL_INPUT_LIKELY;
        }
    }
    bool has_query = nl_shell_has_option(client, "cfl") ||
                     nl_shell_has_argument(client, "--command --file --list");
    return has_query ? NL_INPUT_UNUSED : NL_INPUT_LIKELY;
}

// Returns whether the program's only purpose, with these arguments, is to load its input.
static bool loads_input(const Program *program) {
    const char *name = program->name, *first = program->n_args > 0 ? program->args[0].value : "";
    if (nl_shell_name_in(name, "tee sponge")) {
        return count_operands(program) > (has_word(program, "/dev/null") ? 1U : 0U);
    }
    if (strcmp(name, "sort") == 0) {
        return has_word(program, "-o --output") && count_operands(program) == 1;
    }
    if (strcmp(name, "crontab") == 0) {
        size_t users = has_word(program, "-u");
        return count_operands(program) == users && !nl_shell_has_option(program, "lerVh");
    }
    if (nl_shell_name_in(name,
                         "chpasswd iptables-restore ip6tables-restore debconf-set-selections "
                         "patch")) {
        return count_operands(program) == 0 && !nl_shell_has_option(program, "hivV") &&
               !nl_shell_has_argument(program, "--input");
    }
    if (nl_shell_name_in(name, "cp install")) {
        return program->n_args > 1 &&
               strcmp(program->args[program->n_args - 2].value, "/dev/stdin") == 0;
    }
    if (nl_shell_name_in(name, "zfs btrfs")) {
        return nl_shell_name_in(first, "receive recv") && !has_word(program, "-f -A");
    }
    if (strcmp(name, "git") == 0) {
        return strcmp(first, "apply") == 0 && count_operands(program) == 1;
    }
    return nl_shell_name_in(name, "nft apt-key") && names_input(program, "-f add");
}

static enum nl_input_use use_of_program(const Program *program, bool has_output) {
    const char *name = program->name;
    if (name[0] == '\0' || has_word(program, "--help --version")) {
        return NL_INPUT_UNUSED;
    }
    if (loads_input(program)) {
        return NL_INPUT_REQUIRED;
    }
    if (nl_shell_name_in(name, "cat gzip gunzip zcat bzip2 bunzip2 xz unxz zstd pigz base64")) {
        return use_of_copier(program, has_output);
    }
    if (nl_shell_name_in(name,
                         "grep egrep fgrep sed awk gawk mawk jq sort uniq head tail wc cut "
                         "tac nl od md5sum sha1sum sha256sum sha512sum logger")) {
        return use_of_filter(program, has_output);
    }
    if (nl_shell_is_shell(name)) {
        return use_of_shell(program);
    }
    if (strncmp(name, "python3.", strlen("python3.")) == 0 ||
        nl_shell_name_in(name, "python python2 python3 perl ruby node php")) {
        return use_of_interpreter(program);
    }
    if (strcmp(name, "dd") == 0) {
        return use_of_dd(program, has_output);
    }
    if (strcmp(name, "tar") == 0) {
        return use_of_tar(program);
    }
    if (nl_shell_name_in(name, "docker podman nerdctl kubectl oc helm")) {
        return use_of_container_tool(program);
    }
    if (nl_shell_name_in(name, "psql mysql mariadb")) {
        return use_of_database_client(program);
    }
    if (nl_shell_name_in(name, "read xargs tr tee bc mail mailx sendmail at passwd su") ||
        (strcmp(name, "sudo") == 0 && nl_shell_has_option(program, "is")) ||
        (strcmp(name, "curl") == 0 && (has_word(program, "@-") || names_input(program, "-T")))) {
        return NL_INPUT_LIKELY;
    }
    if (nl_shell_name_in(name, NEVER_READ) || strcmp(name, "crontab") == 0) {
        return has_word(program, "/dev/stdin --stdin") ? NL_INPUT_LIKELY : NL_INPUT_UNUSED;
    }
    return NL_INPUT_UNKNOWN;
}

// ---- commands and texts ------------------------------------------------------

static enum nl_input_use use_of_command(const struct nl_shell_command *command, size_t nesting) {
    const Program program = nl_shell_program_of(command);
    const struct nl_shell_word *text = nl_shell_inline_text(&program);
    if (text != NULL) {
        if (nesting == NL_COMMAND_NESTING_MAX) {
            return NL_INPUT_UNKNOWN;
        }
        enum nl_input_use use = use_of_text(text->value, nesting + 1);
        return text->unknown ? stronger(uncertain(use), NL_INPUT_UNKNOWN) : use;
    }
    // A program of the user's own may have a well-known name, such as ./install.
    const char *path = program.index < command->n_words ? command->words[program.index].value : "";
    if (strchr(path, '/') != NULL && strstr(path, "bin/") == NULL) {
        return NL_INPUT_UNKNOWN;
    }
    enum nl_input_use use = use_of_program(&program, command->has_output);
    return command->cut ? uncertain(use) : use;
}

struct reader {
    size_t nesting;
    // The result so far for the text, and for each open group.
    enum nl_input_use uses[NL_SHELL_DEPTH_MAX + 1];
    size_t depth;
    bool replaced;  // by `exec <FILE`
};

static void on_command(void *user, const struct nl_shell_command *command) {
    struct reader *reader = user;
    reader->replaced |= command->has_input && strcmp(command->words[0].value, "exec") == 0;
    if (command->has_input || reader->replaced) {
        return;
    }
    enum nl_input_use use = use_of_command(command, reader->nesting);
    use = command->after_or ? uncertain(use) : use;
    reader->uses[reader->depth] = stronger(reader->uses[reader->depth], use);
}

static void on_enter(void *user) {
    struct reader *reader = user;
    reader->uses[++reader->depth] = NL_INPUT_UNUSED;
}

static void on_leave(void *user, enum nl_shell_group group, bool has_input) {
    struct reader *reader = user;
    enum nl_input_use use = reader->uses[reader->depth--];
    if (!has_input) {
        use = group == NL_SHELL_BLOCK ? use : uncertain(use);
        reader->uses[reader->depth] = stronger(reader->uses[reader->depth], use);
    }
}

static enum nl_input_use use_of_text(const char *text, size_t nesting) {
    static const struct nl_shell_visitor VISITOR = {
        .command = on_command, .enter = on_enter, .leave = on_leave};
    struct reader reader = {.nesting = nesting};
    if (!nl_shell_scan(text, &VISITOR, &reader)) {
        return stronger(uncertain(reader.uses[0]), NL_INPUT_UNKNOWN);
    }
    return reader.uses[0];
}

enum nl_input_use nl_command_input_use(const Nodelink__V1__TaskSpec *spec) {
    const struct nl_command_form form = nl_command_form_of(spec);
    if (form.kind == NL_COMMAND_ARGV) {
        struct nl_shell_command command;
        nl_shell_command_of_argv(form.argv, form.n_argv, &command);
        return use_of_command(&command, 0);
    }
    if (form.text == NULL || form.text[0] == '\0' || !nl_shell_is_shell(form.interpreter)) {
        return NL_INPUT_UNKNOWN;
    }
    return use_of_text(form.text, 0);
}

// ---- output before the input -------------------------------------------------

struct prelude {
    size_t nesting;
    bool reads, prints;  // whichever comes first
};

static void scan_prelude(const char *text, struct prelude *prelude);

static void on_prelude_command(void *user, const struct nl_shell_command *command) {
    static const char SILENT[] =
        ": [ cd chgrp chmod chown cp exec export install ln mkdir mv rm set sleep test touch trap "
        "true umask";
    struct prelude *prelude = user;
    if (prelude->reads || prelude->prints) {
        return;
    }
    const Program program = nl_shell_program_of(command);
    const struct nl_shell_word *text = nl_shell_inline_text(&program);
    if (text != NULL && prelude->nesting < NL_COMMAND_NESTING_MAX) {
        prelude->nesting++;
        scan_prelude(text->value, prelude);
        prelude->nesting--;
    } else if (!command->has_input &&
               use_of_command(command, prelude->nesting) >= NL_INPUT_LIKELY) {
        prelude->reads = true;
    } else {
        prelude->prints = program.name[0] != '\0' && !nl_shell_name_in(program.name, SILENT);
    }
}

static void scan_prelude(const char *text, struct prelude *prelude) {
    static const struct nl_shell_visitor VISITOR = {.command = on_prelude_command};
    nl_shell_scan(text, &VISITOR, prelude);
}

bool nl_command_prints_before_reading(const Nodelink__V1__TaskSpec *spec) {
    const struct nl_command_form form = nl_command_form_of(spec);
    struct prelude prelude = {0};
    if (form.kind == NL_COMMAND_ARGV) {
        struct nl_shell_command command;
        nl_shell_command_of_argv(form.argv, form.n_argv, &command);
        on_prelude_command(&prelude, &command);
    } else if (form.text != NULL) {
        scan_prelude(form.text, &prelude);
    }
    return prelude.prints;
}
