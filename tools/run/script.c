#include "tools/run/script.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/shell/line_ends.h"
#include "tools/core/warnings.h"

enum {
    SCRIPT_BYTES_MAX = 64 << 20,
    READ_BYTES = 16 << 10,
    OWN_WORDS_MAX = 13,  // the most words that add_interpreter adds to argv
};

// Reads the whole script from standard input. Returns NULL on success, or an error message, because
// a partly read script must never run.
static const char *read_script_text(struct nl_buf *text) {
    char chunk[READ_BYTES];
    for (;;) {
        ssize_t n = read(STDIN_FILENO, chunk, sizeof chunk);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n < 0) {
            return strerror(errno);
        }
        if (n == 0) {
            return text->len == 0 ? "the script is empty" : NULL;
        }
        if (memchr(chunk, '\0', (size_t)n) != NULL) {
            return "the script contains a NUL byte";
        }
        if (nl_buf_append(text, chunk, (size_t)n) != NL_OK || text->len > SCRIPT_BYTES_MAX) {
            return "the script is larger than 64 MiB; use nodelink cp for larger files";
        }
    }
}

static void append_argv(struct nl_run_script *s, const char *word) {
    s->argv[s->n_argv++] = nl_message_text(word);
}

static void append_shell_command(struct nl_run_script *s, const char *line) {
    append_argv(s, "/bin/sh");
    append_argv(s, "-c");
    append_argv(s, line);
    append_argv(s, "script");
}

// Adds the argv words that store the script in a file and start its interpreter. A #! line has a
// program and one optional argument, as in "#! /usr/bin/env -S python3 -u".
static void add_interpreter(struct nl_run_script *s, bool has_arguments) {
    char *argument = s->interpreter + strcspn(s->interpreter, " \t");
    append_shell_command(s, s->large ? NL_SCRIPT_FROM_VERIFIED_INPUT : NL_SCRIPT_FROM_ARGUMENT);
    if (s->large) {
        append_argv(s, s->size);
        append_argv(s, s->sha256);
    } else {
        append_argv(s, s->text);
    }
    if (has_arguments) {
        append_shell_command(s, NL_SCRIPT_WITH_ARGUMENTS);
    }
    append_argv(s, s->interpreter);
    if (*argument != '\0') {
        *argument++ = '\0';
        append_argv(s, argument + strspn(argument, " \t"));
    }
    if (has_arguments) {
        append_argv(s, NL_SCRIPT_FILE);
    }
}

static int set_argv(struct nl_run_script *s, char *const *arguments, size_t n_arguments) {
    const char *at;
    size_t len = nl_script_interpreter(s->text, &at);
    s->interpreter = len > 0 ? strndup(at, len) : strdup("/bin/sh");
    if (s->interpreter == NULL) {
        return NL_ENOMEM;
    }
    bool needs_file = s->large || strcmp(s->interpreter, "/bin/sh") != 0;
    if (!needs_file && n_arguments == 0) {
        // No argv is needed, because the agent runs the text with its default shell.
        return NL_OK;
    }
    s->argv = calloc(OWN_WORDS_MAX + n_arguments + 1, sizeof *s->argv);
    if (s->argv == NULL) {
        return NL_ENOMEM;
    }
    if (needs_file) {
        add_interpreter(s, n_arguments > 0);
    } else {
        append_shell_command(s, s->text);
    }
    for (size_t i = 0; i < n_arguments; i++) {
        append_argv(s, arguments[i]);
    }
    return NL_OK;
}

// Computes a large script's size, digest and description. The description includes the digest, so a
// repeated submission matches only if the script is the same.
static void describe_large_script(struct nl_run_script *s) {
    uint8_t digest[NL_SHA256_LEN];
    nl_sha256_of(s->text, s->len, digest);
    nl_hex_encode(digest, sizeof digest, s->sha256);
    snprintf(s->size, sizeof s->size, "%zu", s->len);
    snprintf(s->what, sizeof s->what, "(script of %zu bytes, SHA-256 %.16s)", s->len, s->sha256);
}

static int convert_line_ends(const struct nl_cli *cli, char *text) {
    enum nl_line_ends ends = nl_script_convert_line_ends(text);
    if (ends == NL_LINE_ENDS_CONVERTED) {
        fputs("nodelink: the script has Windows line endings; they were converted\n", stderr);
    } else if (ends == NL_LINE_ENDS_ONLY_CR) {
        fputs("nodelink: the script's lines end with carriage returns; they were converted\n",
              stderr);
    } else if (ends == NL_LINE_ENDS_DOUBTFUL) {
        return nl_warnings_report_one(
            cli, NL_RULE_LINE_ENDINGS, NL_MISTAKE_HARMFUL,
            "some lines of the script have Windows line endings, which add a carriage return to "
            "the last argument",
            "remove them with sed 's/\\r$//', or quote an intended one");
    }
    return NL_EXIT_OK;
}

static int init_script(const struct nl_cli *cli, char *take_text, struct nl_run_script *ret) {
    static const char mark[] = "\xef\xbb\xbf";
    *ret = (struct nl_run_script){.text = take_text};
    if (strncmp(take_text, mark, sizeof mark - 1) == 0) {
        memmove(take_text, take_text + sizeof mark - 1, strlen(take_text + sizeof mark - 1) + 1);
    }
    int rc = convert_line_ends(cli, take_text);
    ret->len = strlen(take_text);
    ret->large = ret->len > NL_SCRIPT_ARGUMENT_MAX;
    if (ret->large) {
        describe_large_script(ret);
    }
    return rc;
}

int nl_run_give_script(struct nl_cli *cli, struct nl_run_script *script, uint64_t patience_ms) {
    return nl_upload_bytes(cli, "upload the script", script->text, script->len, patience_ms,
                           &script->given);
}

int nl_run_read_script(const struct nl_cli *cli, char *const *arguments, size_t n_arguments,
                       struct nl_run_script *ret) {
    struct nl_buf text;
    nl_buf_init(&text, SCRIPT_BYTES_MAX + 1);
    const char *problem = read_script_text(&text);
    if (problem == NULL && nl_buf_append(&text, "", 1) != NL_OK) {
        problem = "out of memory";
    }
    if (problem != NULL) {
        nl_buf_close(&text);
        return nl_cli_usage(cli, "standard input: %s", problem);
    }
    if (init_script(cli, (char *)text.data, ret) != NL_EXIT_OK) {
        nl_run_script_close(ret);
        return NL_EXIT_USAGE;
    }
    return set_argv(ret, arguments, n_arguments) == NL_OK ? NL_EXIT_OK
                                                          : nl_cli_usage(cli, "out of memory");
}

void nl_run_script_close(struct nl_run_script *script) {
    nl_uploaded_free(script->given);
    free(script->text);
    free(script->argv);
    free(script->interpreter);
    *script = (struct nl_run_script){0};
}

bool nl_script_is_for_sh(const struct nl_run_script *script) {
    return strcmp(script->interpreter, "/bin/sh") == 0;
}
