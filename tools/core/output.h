// The output format that -o selects. Commands hand over their result as a JSON value and as text;
// only this module knows which formats exist and how they are written.
//
// Every function takes ownership of the value that it is given.
#ifndef NODELINK_TOOLS_CORE_OUTPUT_H
#define NODELINK_TOOLS_CORE_OUTPUT_H

#include <jansson.h>
#include <stdint.h>

#include "tools/core/format.h"

struct nl_cli;

// Prints the formatted text on stdout or, if -o selects JSON, prints `value` instead.
void nl_output_result(const struct nl_cli *cli, json_t *value, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
// Prints the value and returns true. With text output, returns false instead, and the caller prints
// the text.
bool nl_output_value(const struct nl_cli *cli, json_t *value);
// Prints a note on stderr, but only with text output.
void nl_output_note(const struct nl_cli *cli, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// False if a note would corrupt a JSON result, because stderr and stdout are the same pipe or file.
bool nl_output_shows_notes(const struct nl_cli *cli);
// Prints a note on stderr if notes are shown: "nodelink: note: TEXT", or a line {"note": TEXT}.
void nl_output_notice(const struct nl_cli *cli, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// Prints the notice that --limit has cut a list after `shown` entries, such as "tasks".
void nl_output_limit_notice(const struct nl_cli *cli, uint64_t shown, const char *entries);
// Ends a list whose entries were printed with nl_output_print_item or, with text output, added to
// `table`.
void nl_output_end_list(const struct nl_cli *cli, uint64_t count, const struct nl_table *table);

// Commands that stream, or whose value is expensive to build, check the format before they print.
bool nl_output_is_text(const struct nl_cli *cli);
bool nl_output_is_ansible(const struct nl_cli *cli);  // errors are then printed as text
void nl_output_print(json_t *value);
// Prints one item of an array of any length. *count must start at 0. Returns false if out of
// memory.
bool nl_output_print_item(json_t *item, uint64_t *count);
void nl_output_end_items(uint64_t count);

// With JSON output, warnings become the list `warnings` of the next result or error object,
// unless that has its own. If there is no such object, nl_output_flush_warnings prints them on
// stderr. These functions borrow the values.
void nl_output_add_warnings(json_t *list);
void nl_output_attach_warnings(json_t *object);
void nl_output_flush_warnings(void);

// Makes a JSON string from arbitrary bytes. Bytes that are not valid UTF-8 become U+FFFD.
json_t *nl_output_string(const char *text);

#endif
