// Settings from a file, the environment and flags: flags beat the environment beats
// the file beats the default. One table describes a program's settings; parsing, --help,
// validation and error texts come from it.
//
// File: `key = value` lines, `#` comments (at the line's start or after a blank), keys once each
// (lists: values separated by commas), as people save text (textfile.h). Quotes around a value in a
// file or the environment are taken off. A list flag given more than once adds up; an empty
// environment variable counts as not set. The flag --config is accepted and skipped when the table
// does not have it (nl_config_file_arg).
//
// Errors and notes consist of the file, line, key and reason. They never repeat text from a file or
// the environment, because it may be a pasted secret, and they are reported to the cluster.
#ifndef NODELINK_COMMON_CONFIG_CONFIG_H
#define NODELINK_COMMON_CONFIG_CONFIG_H

#include <stddef.h>
#include <stdint.h>

#include "common/config/value.h"

enum nl_config_type {
    NL_CONFIG_STRING,    // char *, owned, NULL when unset
    NL_CONFIG_LIST,      // struct nl_config_list
    NL_CONFIG_BOOL,      // bool; flag alone means true; true/false/yes/no/1/0
    NL_CONFIG_U64,       // uint64_t with min/max
    NL_CONFIG_DURATION,  // uint64_t in ms: "250ms", "10s", "5m", "2h", "1d"; "0"
    NL_CONFIG_SIZE,      // uint64_t in bytes: "64KiB", "1MiB", "2GiB", plain bytes
};

struct nl_config_list {
    char **items;  // owned
    size_t count;
};

// Appends an allocated string, which is freed on failure. NL_ENOMEM, also if the string is NULL.
int nl_config_list_add(struct nl_config_list *list, char *take_item);
void nl_config_list_close(struct nl_config_list *list);

struct nl_config_key {
    const char *key;  // "grpc-address": flag --grpc-address, file grpc-address
    enum nl_config_type type;
    size_t offset;         // of the field in the settings struct
    const char *fallback;  // text form of the default, NULL: unset
    const char *env;       // environment name, NULL: none
    const char *help;      // one line
    uint64_t min, max;     // for numbers; max 0: none
    char short_flag;       // 0: none
    bool file_only;        // not a flag (secrets never in argv: give a file)
    bool words;            // of a list: its elements hold no blanks, so these separate them, too
    // A folder with data. Earlier versions took quotes for a part of its name: where that one is
    // there it is used, and said in nl_config_origins.note.
    bool keeps_data;
    // Text for people: bytes that aren't UTF-8 become '?' instead of an error.
    bool for_people;
};

struct nl_config_error {
    char text[512];  // "FILE:LINE: KEY: what is wrong; what to do"
};

// Where each setting has its value from, for what is checked after loading. Zeroed by the caller.
struct nl_config_origins {
    const struct nl_config_key *keys;
    char *file;       // owned; NULL: none
    unsigned *lines;  // owned; by key, see config.c
    char note[512];   // what somebody should know, or ""
};
void nl_config_origins_close(struct nl_config_origins *origins);
// Returns whether the file, the environment or a flag sets `key`.
bool nl_config_is_given(const struct nl_config_origins *origins, const char *key);
enum { NL_CONFIG_PLACE_SIZE = 320 };
// Writes where `key` was given, and the key: "FILE:LINE: KEY". Returns `out`.
const char *nl_config_place(const struct nl_config_origins *origins, const char *key,
                            char out[NL_CONFIG_PLACE_SIZE]);
// Writes an error that starts with the place where `key` was given, as nl_config_load does. Always
// returns NL_EINVAL. The reason must not contain the value: refer to a list entry by its number,
// and describe a path with nl_safe_path.
int nl_config_refuse(const struct nl_config_origins *origins, struct nl_config_error *error,
                     const char *key, const char *fmt, ...) __attribute__((format(printf, 4, 5)));

// Sets defaults, then the file (NULL: none), then the environment, then argv flags
// (`--key value`, `--key=value`, `-k value`). Stops at the first non-flag or after `--`:
// *ret_argi is its index. `target` is a zeroed struct that `keys` (ended by key NULL)
// describe; after a failure it still has to be closed. `ret_origins`: also then; NULL: not wanted.
// NL_EINVAL with error set.
int nl_config_load(const struct nl_config_key *keys, void *target, const char *file, int argc,
                   char **argv, int *ret_argi, struct nl_config_origins *ret_origins,
                   struct nl_config_error *error);
// Like nl_config_load, but sets only the defaults and the lines of `text`. Messages call the text
// `source`, and may quote it, so it must not come from a file.
int nl_config_load_text(const struct nl_config_key *keys, void *target, const char *text,
                        const char *source, struct nl_config_origins *ret_origins,
                        struct nl_config_error *error);
// The value of --config in argv, or the environment's, or NULL. Borrowed.
const char *nl_config_file_arg(int argc, char **argv, const char *env);
void nl_config_close(const struct nl_config_key *keys, void *target);
// Compares two fields of a settings struct that have this type.
bool nl_config_value_equal(enum nl_config_type type, const void *a, const void *b);
void nl_config_print_help(const struct nl_config_key *keys);
// --help or -h.
bool nl_config_asks_for_help(const char *argument);

#endif
