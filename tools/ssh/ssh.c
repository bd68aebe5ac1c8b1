// `nodelink ssh`: a replacement for ssh in rsync, git, scp, sftp and Ansible.
#include <fcntl.h>
#include <fnmatch.h>
#include <nodelink/version.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/streams.h"
#include "tools/core/commands.h"
#include "tools/core/target.h"
#include "tools/ssh/ssh_args.h"
#include "tools/ssh/stream.h"

enum { PROGRAM_MAX = 128 };

// Appends the text as one line, escaped so that `printf %b` restores it.
static int append_escaped(struct nl_buf *out, const char *text) {
    int rv = NL_OK;
    for (; *text != '\0' && rv == NL_OK; text++) {
        rv = *text == '\\' || *text == '\n' ? nl_buf_append(out, *text == '\n' ? "\\n" : "\\\\", 2)
                                            : nl_buf_append(out, text, 1);
    }
    return rv;
}

static bool matches_send_env(const struct nl_ssh_args *a, const char *name) {
    for (size_t i = 0; i < a->n_send_env; i++) {
        for (const char *at = a->send_env[i]; *at != '\0'; at += strspn(at, " \t")) {
            char pattern[NL_SSH_NAME_SIZE];
            int len = (int)strcspn(at, " \t");
            snprintf(pattern, sizeof pattern, "%.*s", len, at);
            if (fnmatch(pattern, name, 0) == 0) {
                return true;
            }
            at += len;
        }
    }
    return false;
}

static int append_exports(struct nl_buf *out, const struct nl_ssh_args *a) {
    int rv = NL_OK;
    for (char **entry = environ; *entry != NULL && rv == NL_OK; entry++) {
        char name[NL_SSH_NAME_SIZE];
        size_t len =
            strspn(*entry, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_0123456789");
        snprintf(name, sizeof name, "%.*s", (int)len, *entry);
        if ((*entry)[len] != '=' || name[0] < 'A' || !matches_send_env(a, name) ||
            strcmp(name, "NODELINK_TOKEN") == 0) {
            continue;
        }
        char *word = nl_text_shell_quote(*entry);
        rv = word != NULL ? nl_buf_printf(out, "export ") : NL_ENOMEM;
        rv = rv == NL_OK ? append_escaped(out, word) : rv;
        rv = rv == NL_OK ? nl_buf_printf(out, ";") : rv;
        free(word);
    }
    return rv == NL_OK ? nl_buf_printf(out, "\n") : rv;
}

// Returns the length of the first word if it is a plain program name. Returns 0 for anything else,
// such as a variable assignment.
static size_t program_len(const char *line) {
    size_t len =
        strspn(line, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_./+-");
    return len <= PROGRAM_MAX && (line[len] == ' ' || line[len] == '\0') ? len : 0;
}

static int run_stream(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_ssh_args *a,
                      const char *line) {
    char program[PROGRAM_MAX + 1];
    size_t len = a->subsystem ? 0 : program_len(line);
    char *argv[] = {nl_message_text("/bin/sh"), nl_message_text("-c"),
                    nl_message_text(a->subsystem ? NL_SSH_SFTP : NL_SSH_LAUNCHER),
                    nl_message_text("ssh"), program};
    struct nl_buf prefix;
    nl_buf_init(&prefix, (size_t)2 * NL_SSH_LINE_MAX);
    snprintf(program, sizeof program, "%.*s", (int)len, line);
    int rv = a->subsystem ? NL_OK : append_exports(&prefix, a);
    rv = rv == NL_OK && !a->subsystem ? append_escaped(&prefix, line + len) : rv;
    rv = rv == NL_OK && !a->subsystem ? nl_buf_printf(&prefix, "\n") : rv;
    plan->spec.argv = argv;
    plan->spec.n_argv = sizeof argv / sizeof *argv;
    plan->input_prefix = (ProtobufCBinaryData){prefix.len, prefix.data};
    plan->ssh_line = (ProtobufCBinaryData){strlen(line), (uint8_t *)nl_message_text(line)};
    int rc = NL_EXIT_SSH;
    if (rv == NL_OK) {
        rc = nl_stream_run(cli, plan, a->host, "ssh");
    } else {
        nl_cli_usage(
            cli, "the command and the variables of SendEnv are too long (at most %d KiB together)",
            2 * NL_SSH_LINE_MAX / 1024);
    }
    plan->spec.argv = NULL;
    nl_buf_close(&prefix);
    return rc;
}

// Runs the command in an ordinary terminal session, which can be shared and recorded.
static int run_session(struct nl_cli *cli, struct nl_run_plan *plan, const char *agent,
                       const char *line) {
    if (!nl_stream_prepare(cli, plan, "ssh")) {
        return NL_EXIT_SSH;
    }
    plan->terminal.login = line[0] == '\0';
    plan->spec.cmd = nl_message_text(plan->terminal.login ? "(login shell)" : line);
    plan->own_failure_exit = NL_EXIT_SSH;
    return nl_run_one(cli, plan, agent);
}

static bool read_login(const struct nl_cli *cli, const struct nl_ssh_args *a, bool *ret) {
    const char *value = a->login != NULL ? a->login : getenv("NODELINK_SSH_LOGIN");
    value = value != NULL && (value[0] != '\0' || a->login != NULL) ? value : "no";
    *ret = strcasecmp(value, "yes") == 0 || strcmp(value, "1") == 0;
    if (!*ret && strcasecmp(value, "no") != 0 && strcmp(value, "0") != 0) {
        nl_cli_usage(cli, "%s must be yes or no",
                     a->login != NULL ? "-o Login" : "NODELINK_SSH_LOGIN");
        return false;
    }
    return true;
}

static int run_command_line(struct nl_cli *cli, struct nl_ssh_args *a, const char *line) {
    struct nl_run_options o = nl_stream_options();
    struct nl_run_plan plan = {
        .options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT, .hangs_up = true};
    o.spec.as_user = a->user[0] != '\0' ? a->user : NULL;
    o.allow_paused = a->allow_paused;
    bool login;
    if (!read_login(cli, a, &login)) {
        return NL_EXIT_SSH;
    }
    o.spec.login = login;
    if (a->subsystem && strcmp(line, "sftp") != 0) {
        nl_cli_usage(cli, "-s: the only subsystem is sftp");
        return NL_EXIT_SSH;
    }
    int null = a->no_input ? open("/dev/null", O_RDONLY | O_CLOEXEC) : -1;
    if (null >= 0) {
        dup2(null, STDIN_FILENO);
        close(null);
    }
    // Allocate a terminal only for an interactive user. Ansible requests one with -tt, but its
    // output must stay private, and a terminal session can be shared and recorded.
    bool wanted = a->terminal || (line[0] == '\0' && !a->no_terminal);
    if (!wanted || a->subsystem || isatty(STDIN_FILENO) != 1 || isatty(STDOUT_FILENO) != 1) {
        if (a->terminal && !a->quiet) {
            fputs(
                "nodelink: note: no terminal is allocated, because standard input or output is "
                "not a terminal\n",
                stderr);
        }
        return run_stream(cli, &plan, a, line);
    }
    o.tty = true;
    o.private_output = false;
    o.escape = a->escape != NULL ? a->escape : o.escape;
    return run_session(cli, &plan, a->host, line);
}

static int run_ssh(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_ssh_args a;
    char error[NL_SSH_ERROR_SIZE];
    (void)options;
    if (!nl_ssh_parse((int)operands->n_command, operands->command, &a, error)) {
        nl_cli_usage(cli, "%s", error);
        return NL_EXIT_SSH;
    }
    if (a.print_version) {
        fputs("nodelink " NL_VERSION "\n", stderr);
        return NL_EXIT_OK;
    }
    if (a.print_config) {  // git runs `ssh -G` to detect whether it may pass OpenSSH flags
        printf("host %s\nhostname %s\n", a.host, a.host);
        return NL_EXIT_OK;
    }
    if (a.ignored[0] != '\0' && !a.quiet) {
        fprintf(stderr, "nodelink: note: ignoring %s; see nodelink ssh --help\n", a.ignored);
    }
    struct nl_buf line;
    nl_buf_init(&line, NL_SSH_LINE_MAX);
    int rv = NL_OK, rc = NL_EXIT_SSH;
    for (size_t i = 0; i < a.n_command && rv == NL_OK; i++) {
        rv = nl_buf_printf(&line, "%s%s", i > 0 ? " " : "", a.command[i]);
    }
    if (rv != NL_OK) {
        nl_cli_usage(cli, "the command is longer than 120 KiB; pass it on standard input");
    } else if (!nl_text_id_ok(a.host)) {
        nl_cli_usage(cli, "'%s' is not a valid agent name; see nodelink agent list", a.host);
    } else if (nl_target_load(cli) == NL_EXIT_OK) {
        rc = run_command_line(cli, &a, line.len > 0 ? (const char *)line.data : "");
    }
    nl_buf_close(&line);
    return rc;
}

const struct nl_command NL_CMD_SSH = {
    .name = "ssh",
    .operands = "[USER@]AGENT [COMMAND...]",
    .summary = "Replace ssh in rsync, git, scp, sftp and Ansible",
    .details =
        "This command takes the arguments of OpenSSH's ssh, and is also installed as nodelink-ssh. "
        "The host needs no sshd. USER is a Unix user of the host, as with the flag --as of "
        "'nodelink run'.\n"
        "\n"
        "Put ssh's flags before COMMAND, because every word from COMMAND on belongs to the remote "
        "command. Put nodelink's global flags before 'ssh', as in 'nodelink --cluster prod ssh "
        "web-1 uptime', or set the NODELINK_* variables.\n"
        "\n"
        "Other users cannot read the remote command's arguments, input or output, unless the "
        "command has a terminal. The task's record contains only the program name. The audit log "
        "also records the length of the command line. If the node setting audit-ssh-commands is "
        "true, the audit log records the whole command line.\n"
        "\n"
        "This command ignores ssh's flags for keys, ciphers and connection sharing. It refuses the "
        "flags for forwarding, such as -L; use 'nodelink forward' instead. It also refuses a few "
        "others, such as -f, -N and '-o SetEnv'. The remaining unsupported options cause a "
        "note, which -q hides. The remote command can get a terminal only if your local "
        "standard input and output are terminals.\n"
        "\n"
        "With '-o Login=yes' or NODELINK_SSH_LOGIN=yes, the command runs in a PAM session, as with "
        "sshd. The command then gets the variables in /etc/environment, and the Unix user's "
        "resource limits and umask.\n"
        "\n"
        "Administrators can reach a paused agent with --allow-paused or '-o AllowPaused=yes'.\n"
        "\n"
        "The exit code is that of the remote command. It is 255 if nodelink failed or a signal "
        "killed the remote command.\n",
    .examples =
        "nodelink ssh -l deploy web-1 uptime\n"
        "rsync -a -e nodelink-ssh site/ web-1:/var/www/\n"
        "scp -S nodelink-ssh app.conf web-1:/etc/\n",
    .args = NL_NO_ARGS,
    .max = SIZE_MAX,
    .own_parser = true,
    .local = true,
    .run = run_ssh,
};
