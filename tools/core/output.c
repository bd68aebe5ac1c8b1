#include "tools/core/output.h"

#include <inttypes.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"
#include "tools/core/cli.h"

bool nl_output_is_text(const struct nl_cli *cli) {
    return cli->output == NULL || strcmp(cli->output, "json") != 0;
}

bool nl_output_is_ansible(const struct nl_cli *cli) {
    return cli->output != NULL && strcmp(cli->output, "ansible") == 0;
}

// A terminal does not count, because a person reads it.
static bool is_stderr_merged(void) {
    struct stat out, err;
    return fstat(STDOUT_FILENO, &out) == 0 && fstat(STDERR_FILENO, &err) == 0 &&
           out.st_dev == err.st_dev && out.st_ino == err.st_ino && !S_ISCHR(out.st_mode);
}

bool nl_output_shows_notes(const struct nl_cli *cli) {
    return nl_output_is_text(cli) || !is_stderr_merged();
}

static json_t *pending_warnings;

void nl_output_add_warnings(json_t *list) {
    if (pending_warnings == NULL) {
        pending_warnings = json_incref(list);
    } else {
        json_array_extend(pending_warnings, list);
    }
}

void nl_output_attach_warnings(json_t *object) {
    if (pending_warnings != NULL && json_is_object(object)) {
        if (json_object_get(object, "warnings") == NULL) {
            json_object_set(object, "warnings", pending_warnings);
        }
        json_decref(pending_warnings);
        pending_warnings = NULL;
    }
}

void nl_output_flush_warnings(void) {
    if (pending_warnings == NULL) {
        return;
    }
    json_t *object = json_object();
    nl_output_attach_warnings(object);
    if (!is_stderr_merged()) {
        json_dumpf(object, stderr, JSON_PRESERVE_ORDER | JSON_ENSURE_ASCII);
        fputc('\n', stderr);
    }
    json_decref(object);
}

void nl_output_print(json_t *value) {
    nl_output_attach_warnings(value);
    json_dumpf(value, stdout, JSON_INDENT(2) | JSON_PRESERVE_ORDER | JSON_ENSURE_ASCII);
    fputc('\n', stdout);
    json_decref(value);
}

// Prints JSON text with every line indented. This cannot alter a string, because line breaks inside
// JSON strings are escaped.
static int print_indented(const char *text, size_t len, void *user) {
    (void)user;
    while (len > 0) {
        const char *end = memchr(text, '\n', len);
        size_t n = end != NULL ? (size_t)(end - text) + 1 : len;
        fwrite(text, 1, n, stdout);
        if (end != NULL) {
            fputs("  ", stdout);
        }
        text += n;
        len -= n;
    }
    return 0;
}

bool nl_output_print_item(json_t *item, uint64_t *count) {
    if (item == NULL) {
        return false;
    }
    fputs((*count)++ == 0 ? "[\n  " : ",\n  ", stdout);
    int rv = json_dump_callback(item, print_indented, NULL,
                                JSON_INDENT(2) | JSON_PRESERVE_ORDER | JSON_ENSURE_ASCII);
    json_decref(item);
    return rv == 0;
}

void nl_output_end_items(uint64_t count) {
    fputs(count == 0 ? "[]\n" : "\n]\n", stdout);
}

json_t *nl_output_string(const char *text) {
    struct nl_buf quoted;
    nl_buf_init(&quoted, 0);
    json_t *value = nl_json_append_text(&quoted, text) == NL_OK
                        ? json_loadb((const char *)quoted.data, quoted.len, JSON_DECODE_ANY, NULL)
                        : NULL;
    nl_buf_close(&quoted);
    return value;
}

bool nl_output_value(const struct nl_cli *cli, json_t *value) {
    if (nl_output_is_text(cli)) {
        json_decref(value);
        return false;
    }
    nl_output_print(value);
    return true;
}

void nl_output_result(const struct nl_cli *cli, json_t *value, const char *fmt, ...) {
    if (!nl_output_value(cli, value)) {
        va_list args;
        va_start(args, fmt);
        vprintf(fmt, args);
        va_end(args);
    }
}

void nl_output_note(const struct nl_cli *cli, const char *fmt, ...) {
    if (nl_output_is_text(cli)) {
        va_list args;
        va_start(args, fmt);
        vfprintf(stderr, fmt, args);
        va_end(args);
    }
}

void nl_output_notice(const struct nl_cli *cli, const char *fmt, ...) {
    if (!nl_output_shows_notes(cli)) {
        return;
    }
    char text[600];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof text, fmt, args);
    va_end(args);
    fflush(stdout);
    if (nl_output_is_text(cli)) {
        fprintf(stderr, "nodelink: note: %s\n", text);
        return;
    }
    json_t *note = json_pack("{s:o}", "note", nl_output_string(text));
    json_dumpf(note, stderr, JSON_ENSURE_ASCII);
    fputc('\n', stderr);
    json_decref(note);
}

void nl_output_limit_notice(const struct nl_cli *cli, uint64_t shown, const char *entries) {
    nl_output_notice(cli, "more %s match than the %" PRIu64 " shown; use --limit 0 to show all",
                     entries, shown);
}

void nl_output_end_list(const struct nl_cli *cli, uint64_t count, const struct nl_table *table) {
    if (nl_output_is_text(cli)) {
        nl_table_print(table, stdout);
    } else {
        nl_output_end_items(count);
    }
}
