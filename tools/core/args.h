// Command line arguments of one subcommand, from a table that also prints its help.
//
// Flags may stand anywhere before `--`, as `--name value`, `--name=value`, `-n value`; a BOOL
// takes no value, and others may follow its letter (`-aq`). Everything after `--` is the command to
// run and is never looked at.
#ifndef NODELINK_TOOLS_CORE_ARGS_H
#define NODELINK_TOOLS_CORE_ARGS_H

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

enum nl_arg_type {
    NL_ARG_BOOL,      // bool
    NL_ARG_STRING,    // const char *, borrowed from argv; NULL when not given; never empty
    NL_ARG_TEXT,      // as NL_ARG_STRING, and an empty value is an ordinary one
    NL_ARG_LIST,      // struct nl_arg_list; each occurrence adds one
    NL_ARG_U64,       // uint64_t
    NL_ARG_DURATION,  // uint64_t in ms
    NL_ARG_SECONDS,   // uint64_t in ms; a bare number is seconds
    NL_ARG_REFUSED,   // no field: people may expect it, `help` says what to do instead
};

// Of a number whose 0 means something: it was not given.
#define NL_ARG_NONE UINT64_MAX
// For a message's field whose 0 means "not given": the value of such a flag, of which a given 0
// becomes 1, the least.
uint64_t nl_arg_given(uint64_t value);

struct nl_arg_list {
    const char **items;  // the array is owned, the strings are argv's
    size_t count;
};
bool nl_arg_list_any(const struct nl_arg_list *list, bool (*matches)(const char *item));

struct nl_arg {
    const char *name;  // without the dashes; NULL ends a table
    char short_name;   // 0: none
    enum nl_arg_type type;
    size_t offset;         // of the field in the options struct
    const char *value;     // what --help calls the value; "table|json": only these are accepted
    const char *fallback;  // text form of the default; NULL: zero; "": of a number, NL_ARG_NONE
    const char *help;
};

// A flag as it was typed: a value may be the default, too.
struct nl_arg_typed {
    const char *name;   // without the dashes, also where its letter was typed
    const char *value;  // NULL: it takes none
};

// What a command line has, apart from the values that are in the options struct.
struct nl_operands {
    char **items;    // owned array of argv's strings
    size_t count;    // before `--`
    char **command;  // argv's tail after `--`, NULL-terminated; NULL: there was no `--`
    size_t n_command;
    struct nl_arg_typed *flags;  // owned array: those of the first set, in their order
    size_t n_flags;
    bool unknown_flag;  // parsing stopped at a flag that no set has
};

enum { NL_ARGS_MAX = 128 };  // flags of one command

// The typed flags that take one value, of all sets. Initialize with {0}.
struct nl_arg_repeats {
    size_t count;
    struct {
        const struct nl_arg *arg;
        const char *value;  // the first one
        bool differs;       // a later value was different
    } items[NL_ARGS_MAX];
};

// A table and the (zeroed) struct that it fills.
struct nl_arg_set {
    const struct nl_arg *args;
    void *options;
};

// Sets the defaults of a set.
int nl_args_init(const struct nl_arg_set *set);
// Parses argv into the first set that knows the flag. `sets` ends with args NULL.
// NL_EINVAL: error says what is wrong and names the nearest flag. NL_ENOMEM. `ret` is to be
// closed in every case. The flags are added to `repeats`, which may be NULL.
int nl_args_parse(const struct nl_arg_set *sets, int argc, char **argv, struct nl_operands *ret,
                  struct nl_arg_repeats *repeats, char *error, size_t error_size);
// Parses flags up to the first operand, whose index is *ret_index (argc: none). For what stands
// before the subcommand.
int nl_args_parse_leading(const struct nl_arg_set *sets, int argc, char **argv, int *ret_index,
                          struct nl_arg_repeats *repeats, char *error, size_t error_size);
void nl_args_close(const struct nl_arg_set *set);
void nl_operands_close(struct nl_operands *operands);
// The first flag that was typed and is not among `names` (ended by NULL); NULL: none. For commands
// that some flags say nothing to: one that is new is refused until somebody thinks of it.
const char *nl_args_typed_beside(const struct nl_operands *operands, const char *const *names);
bool nl_args_was_typed(const struct nl_operands *operands, const char *name);
// The flag with this name; NULL if there is none, or if `args` is NULL.
const struct nl_arg *nl_args_find(const struct nl_arg *args, const char *name);

// Whether the user's `typed` is the command word or flag name `ours`, which has `len` bytes.
// "host" is accepted wherever `ours` says "agent".
bool nl_args_spells(const char *typed, size_t typed_len, const char *ours, size_t len);
// The candidate that a person who typed `word` most likely meant; NULL if none is near.
// `names` ends with NULL.
const char *nl_args_nearest(const char *word, const char *const *names);

#endif
