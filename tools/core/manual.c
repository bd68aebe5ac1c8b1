// `nodelink manual`: the help of all commands as a man page or as Markdown.
#include <ctype.h>
#include <nodelink/version.h>
#include <stdio.h>
#include <string.h>

#include "tools/core/commands.h"
#include "tools/core/help.h"
#include "tools/core/lookup.h"

static const char INTRODUCTION[] =
    "Terms:\n"
    "  node  A server of the cluster. The nodes elect one node as their leader.\n"
    "  quorum  A majority of the nodes, which the cluster needs to accept changes\n"
    "  agent  The program that runs your commands on a host. Its link process connects to the "
    "nodes, and its supervisor process runs the commands.\n"
    "  task  One command on one host\n"
    "  run  A group of tasks that run a command on the selected hosts\n"
    "  rollout  A run with rules such as batches, health checks or a lock\n"
    "  selector  An expression that selects agents, such as role=web or db*\n"
    "  client  The program that you type these commands into, named nodelink\n"
    "\n"
    "Put flags after the name of the command, before or after its arguments. Global flags can also "
    "come before the name. Words after '--' are never read as flags. 'nodelink ssh' has its own "
    "rules for flags. You can combine one-letter flags, as in -aq. Results are printed on stdout; "
    "errors and progress are printed on stderr.\n"
    "\n"
    "In the last word of a command name, the verbs in each of these groups are interchangeable: "
    "(add, create, set), (remove, delete, rm), (list, ls), (show, get) and (resume, unpause). You "
    "can write 'host' instead of 'agent' in every command name and flag name, as in 'nodelink host "
    "list'.\n"
    "\n"
    "You can shorten the randomly generated id of a task, session, run or token to a unique prefix "
    "of at least six characters. The id of a task in a run ends with a number. Keep that number "
    "after the prefix, as in k3x7qa-2. An id that you chose with --task-id must be given in full.\n"
    "\n"
    "Placeholders:\n"
    "  AGENTS    An agent id or a selector; see 'nodelink agent list --help'\n"
    "  DURATION  250ms, 10s, 5m, 1h30m or 2d; a number without a unit is seconds\n"
    "  WHEN      A duration, or a time such as 2026-11-24T06:00:00Z\n"
    "  SIZE      A number of bytes, such as 4096, 64K, 512M or 1.5G; 1K is 1024 bytes\n"
    "\n"
    "Exit codes, unless a command documents its own:\n"
    "  0  Success\n"
    "  1  The request was refused or failed\n"
    "  2  Invalid command line\n"
    "  3  No node is reachable\n";

static const char ENVIRONMENT[] =
    "If a flag and an environment variable set the same thing, the flag takes precedence. With "
    "--cluster, the client ignores the variables for addresses, certificates and the proxy. It "
    "then also ignores NODELINK_TOKEN if that cluster has a saved token, unless the variable "
    "contains the JSON Web Token (JWT) of a CI job.\n"
    "  NODELINK_ADDR  Node addresses, separated by commas\n"
    "  NODELINK_CLUSTER  Name of a cluster in ~/.config/nodelink/clusters\n"
    "  NODELINK_TOKEN  API token\n"
    "  NODELINK_GITHUB_AUDIENCE  In a GitHub Actions job, authenticate with a token from GitHub "
    "instead of a saved login. The value is the audience (aud claim) to request.\n"
    "  NODELINK_CACERT  File with the CA certificates that verify the nodes. Setting this variable "
    "enables TLS.\n"
    "  NODELINK_CLIENT_CERT  File with the client certificate for mutual TLS (mTLS)\n"
    "  NODELINK_CLIENT_KEY  File with the private key of the client certificate\n"
    "  NODELINK_PROXY  HTTP proxy, as http://[USER@]HOST:PORT\n"
    "  NODELINK_PROXY_PASSWORD_FILE  File with the password of the proxy user\n"
    "  NODELINK_INSECURE  If true and no CA is set, send the token unencrypted to any address\n"
    "  NODELINK_STRICT  If true, has the same effect as --strict\n"
    "  NODELINK_REQUEST_ID  Request id to record in the logs of nodes and agents\n"
    "  TRACEPARENT  W3C trace context; the tasks that you start become part of this trace\n"
    "  TRACESTATE  Vendor-specific trace data that is sent together with TRACEPARENT\n"
    "  XDG_CONFIG_HOME  Directory to use instead of ~/.config\n"
    "  NO_COLOR  Disables colors\n";

// The markup that an output format prints before and after each part of the manual.
struct markup {
    const char *header;
    const char *section[2], *command[2], *paragraph[2], *usage[2], *code[2], *term[2], *list;
    void (*put)(const char *text, size_t len, bool code);
};

static void print_roff_escaped(const char *text, size_t len, bool code) {
    (void)code;
    for (size_t i = 0; i < len; i++) {
        bool starts_line = i == 0 || text[i - 1] == '\n';
        if (starts_line && text[i] == '.') {
            fputs("\\&", stdout);
        }
        const char *const special = "\\-'`~^";
        const char *const escapes[] = {"\\e", "\\-", "\\(aq", "\\(ga", "\\(ti", "\\(ha"};
        const char *at = strchr(special, text[i]);
        if (at != NULL) {
            fputs(escapes[at - special], stdout);
        } else {
            putchar(text[i]);
        }
    }
}

// Returns the length of the flag or 'quoted text' at text[i], or 0 if there is none.
static size_t literal_len(const char *text, size_t len, size_t i) {
    if (i > 0 && strchr(" (\n", text[i - 1]) == NULL) {
        return 0;
    }
    if (text[i] == '\'') {
        const char *end = memchr(text + i + 1, '\'', len - i - 1);
        return end != NULL ? (size_t)(end - text) - i + 1 : 0;
    }
    size_t flag = text[i] == '-' ? strspn(text + i, "-abcdefghijklmnopqrstuvwxyz") : 0;
    return flag > 1 && i + flag <= len ? flag : 0;
}

static void print_markdown_escaped(const char *text, size_t len, bool code) {
    for (size_t i = 0; i < len; i++) {
        size_t literal = code ? 0 : literal_len(text, len, i);
        size_t quote = text[i] == '\'';
        if (literal > 0) {
            printf("`%.*s`", (int)(literal - 2 * quote), text + i + quote);
            i += literal - 1;
        } else {
            printf("%s%c", !code && strchr("*<[~\\", text[i]) != NULL ? "\\" : "", text[i]);
        }
    }
}

static const struct markup MAN = {
    .header = ".TH NODELINK 1 \"\" \"nodelink " NL_VERSION
              "\"\n.SH NAME\n"
              "nodelink \\- run commands on many hosts through a fault\\-tolerant cluster\n"
              ".SH SYNOPSIS\n.B nodelink\n[flags] COMMAND [ARGS]\n",
    .section = {".SH ", "\n"},
    .command = {".SS ", "\n"},
    .paragraph = {".PP\n", "\n"},
    .usage = {".IP \"\" 2\n.nf\n", "\n.fi\n"},
    .code = {".IP \"\" 2\n.nf\n", "\n.fi\n"},
    .term = {".TP\n\\fB", "\\fR\n"},
    .list = "",
    .put = print_roff_escaped,
};
static const struct markup MARKDOWN = {
    .header =
        "# Command-line reference\n"
        "\n"
        "<!-- Generated by `nodelink manual --format markdown`. Do not edit. -->\n"
        "\n"
        "This page describes every `nodelink` command. A flag that several commands share is "
        "described only under the first of them, and the other commands link to it with \"As in\". "
        "`nodelink COMMAND --help` and the man page describe all flags of a command.\n",
    .section = {"\n## ", "\n"},
    .command = {"\n### ", "\n"},
    .paragraph = {"\n", "\n"},
    .usage = {"\n`", "`\n"},
    .code = {"\n```\n", "\n```\n"},
    .term = {"- `", "`: "},
    .list = "\n",
    .put = print_markdown_escaped,
};

static void print_marked_up(const struct markup *m, const char *const around[2], const char *text,
                            size_t len) {
    fputs(around[0], stdout);
    m->put(text, len, around == m->usage || around == m->code || around == m->term);
    fputs(around[1], stdout);
}

static void print_marked_up_string(const struct markup *m, const char *const around[2],
                                   const char *text) {
    print_marked_up(m, around, text, strlen(text));
}

static void print_section_title(const struct markup *m, const char *title) {
    fputs(m->section[0], stdout);
    for (; *title != '\0'; title++) {
        putchar(m == &MAN ? toupper((unsigned char)*title) : *title);
    }
    fputs(m->section[1], stdout);
}

static void print_details(const struct markup *m, const char *details) {
    struct nl_help_block block;
    bool in_list = false;
    while (nl_help_next_block(&details, &block)) {
        size_t indent = strspn(block.text, " ");
        const char *start = block.text + indent;
        if (block.term_len > 0) {
            fputs(in_list ? "" : m->list, stdout);
            print_marked_up(m, m->term, start, (size_t)(strstr(start, "  ") - start));
            m->put(block.text + block.term_len, block.len - block.term_len, false);
            putchar('\n');
        } else {
            print_marked_up(m, block.indented ? m->code : m->paragraph, start, block.len - indent);
        }
        in_list = block.term_len > 0;
    }
}

static void print_flag(const struct markup *m, const struct nl_command *command,
                       const struct nl_arg *arg) {
    char text[NL_HELP_TEXT_MAX];
    nl_help_flag_name(text, arg);
    print_marked_up_string(m, m->term, text);
    nl_help_flag_text(text, command, arg);
    m->put(text, strlen(text), false);
    putchar('\n');
}

static void print_flags(const struct markup *m, const struct nl_command *command,
                        const struct nl_arg *args) {
    fputs(m->list, stdout);
    for (; args->name != NULL; args++) {
        print_flag(m, command, args);
    }
}

static bool belongs_to_topic(const struct nl_command *command, const struct nl_topic *topic) {
    return strcmp(command->name, topic->name) == 0 || nl_command_in_group(command, topic->name);
}

static void print_command_link(const struct nl_command *command) {
    printf("[`%s`](#nodelink-", command->name);
    for (const char *at = command->name; *at != '\0'; at++) {
        putchar(*at == ' ' ? '-' : *at);
    }
    putchar(')');
}

// Whether --help prints the same name, value and description for both flags.
static bool flags_have_same_help(const struct nl_command *command_a, const struct nl_arg *a,
                                 const struct nl_command *command_b, const struct nl_arg *b) {
    char of_a[NL_HELP_TEXT_MAX];
    char of_b[NL_HELP_TEXT_MAX];
    nl_help_flag_name(of_a, a);
    nl_help_flag_name(of_b, b);
    if (strcmp(of_a, of_b) != 0) {
        return false;
    }
    nl_help_flag_text(of_a, command_a, a);
    nl_help_flag_text(of_b, command_b, b);
    return strcmp(of_a, of_b) == 0;
}

// Returns the first command in the manual that has a flag identical to `arg`.
static const struct nl_command *first_command_with_flag(const struct nl_command *command,
                                                        const struct nl_arg *arg) {
    for (const struct nl_topic *topic = NL_TOPICS; topic->name != NULL; topic++) {
        for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
            const struct nl_arg *other = nl_args_find((*c)->args, arg->name);
            if (belongs_to_topic(*c, topic) && other != NULL &&
                flags_have_same_help(command, arg, *c, other)) {
                return *c;
            }
        }
    }
    return command;
}

// Prints a list item "As in SOURCE: --flag, ..." with the flags of `command` that the manual has
// already described under the command `source`. Prints nothing if there are none.
static void print_shared_flags(const struct nl_command *command, const struct nl_command *source) {
    bool any = false;
    for (const struct nl_arg *arg = command->args; arg->name != NULL; arg++) {
        if (nl_args_find(source->args, arg->name) == NULL ||
            first_command_with_flag(command, arg) != source) {
            continue;
        }
        if (!any) {
            fputs("- As in ", stdout);
            print_command_link(source);
        }
        printf("%s `--%s`", any ? "," : ":", arg->name);
        any = true;
    }
    if (any) {
        putchar('\n');
    }
}

// Describes the flags that appear in the manual for the first time, and links to the descriptions
// of the others.
static void print_flags_deduplicated(const struct nl_command *command) {
    fputs(MARKDOWN.list, stdout);
    for (const struct nl_arg *arg = command->args; arg->name != NULL; arg++) {
        if (first_command_with_flag(command, arg) == command) {
            print_flag(&MARKDOWN, command, arg);
        }
    }
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        if (*c != command) {
            print_shared_flags(command, *c);
        }
    }
}

// Prints the command's aliases. The Markdown page omits synonyms of the verb, because its
// introduction lists them.
static void print_aliases(const struct markup *m, const struct nl_command *command) {
    char text[NL_HELP_TEXT_MAX];
    char line[NL_HELP_TEXT_MAX + sizeof "Aliases: "];
    if (m == &MAN) {
        nl_help_aliases(text, command);
    } else {
        nl_help_own_aliases(text, command);
    }
    if (text[0] != '\0') {
        snprintf(line, sizeof line, "Aliases: %s", text);
        print_marked_up_string(m, m->paragraph, line);
    }
}

// Returns true if the only example adds nothing to the usage line, because it just fills in the
// placeholders.
static bool repeats_usage(const char *examples) {
    size_t plain = strcspn(examples, "=<>|'\n");
    return strcmp(examples + plain, "\n") == 0 && strstr(examples, " -") == NULL;
}

static void print_examples(const struct markup *m, const struct nl_command *command) {
    if (command->examples == NULL || (m == &MARKDOWN && repeats_usage(command->examples))) {
        return;
    }
    size_t len = strlen(command->examples);
    print_marked_up_string(m, m->paragraph, "Examples:");
    print_marked_up(m, m->code, command->examples, len - (command->examples[len - 1] == '\n'));
}

static void print_command(const struct markup *m, const struct nl_command *command) {
    char text[NL_HELP_TEXT_MAX];
    snprintf(text, sizeof text, "nodelink %s", command->name);
    print_marked_up_string(m, m->command, text);
    printf("%s", m == &MAN ? "" : m->paragraph[0]);  // roff starts a paragraph after a heading
    m->put(command->summary, strlen(command->summary), false);
    puts(".");
    nl_help_usage(text, command);
    print_marked_up_string(m, m->usage, text);
    if (command->details != NULL) {
        print_details(m, command->details);
    }
    print_aliases(m, command);
    if (command->args->name != NULL) {
        print_marked_up_string(m, m->paragraph, "Flags:");
        if (m == &MAN) {
            print_flags(m, command, command->args);
        } else {
            print_flags_deduplicated(command);
        }
    }
    print_examples(m, command);
}

// Prints the index: one line for each topic, with links to its commands.
static void print_index(void) {
    print_section_title(&MARKDOWN, "Commands");
    putchar('\n');
    for (const struct nl_topic *topic = NL_TOPICS; topic->name != NULL; topic++) {
        bool any = false;
        for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
            if (belongs_to_topic(*c, topic)) {
                fputs(any ? ", " : "- ", stdout);
                print_command_link(*c);
                any = true;
            }
        }
        if (any) {
            putchar('\n');
        }
    }
}

struct options {
    const char *format;
};

static const struct nl_arg ARGS[] = {
    {"format", 0, NL_ARG_STRING, offsetof(struct options, format), "markdown|man", "markdown",
     "Markup language of the output"},
    {0},
};

static int run_manual(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    const struct markup *m = strcmp(o->format, "man") == 0 ? &MAN : &MARKDOWN;
    (void)cli;
    (void)operands;
    fputs(m->header, stdout);
    print_section_title(m, "Description");
    print_details(m, INTRODUCTION);
    print_section_title(m, "Global flags");
    print_flags(m, NULL, NL_GLOBAL_ARGS);
    print_section_title(m, "Environment");
    print_details(m, ENVIRONMENT);
    if (m == &MARKDOWN) {
        print_index();
    }
    for (const struct nl_topic *topic = NL_TOPICS; topic->name != NULL; topic++) {
        if (topic->heading != NULL) {
            print_section_title(m, topic->heading);
        }
        for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
            if (belongs_to_topic(*c, topic)) {
                print_command(m, *c);
            }
        }
    }
    if (m == &MAN) {
        puts(".SH SEE ALSO\n.BR nodelinkd (8),\n.BR nodelink\\-agent (8)");
    }
    return NL_EXIT_OK;
}

const struct nl_command NL_CMD_MANUAL = {
    .name = "manual",
    .operands = "",
    .summary = "Print the help of all commands as one document",
    .examples = "nodelink manual | less\nnodelink manual --format man | man -l -\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .local = true,
    .run = run_manual,
};
