// Reads shell text in one pass and reports its simple commands. It runs and expands nothing,
// allocates no memory and accepts any text. Pure; any thread.
#ifndef NODELINK_COMMON_SHELL_SCAN_H
#define NODELINK_COMMON_SHELL_SCAN_H

#include <stddef.h>

enum {
    NL_SHELL_TEXT_MAX = 128 << 10,  // the scan stops here; Linux takes no longer argument
    NL_SHELL_COMMANDS_MAX = 8192,   // it also stops after this many simple commands
    NL_SHELL_DEPTH_MAX = 24,        // of nested groups, and of nested expansions
    NL_SHELL_WORDS_MAX = 64,        // further words of a command are scanned but not reported
};

struct nl_shell_word {
    const char *value;     // without quotes; expansions stay in it as text
    bool quoted;           // it has quotes or backslashes
    bool unknown;          // it has an expansion or is too long, so `value` is not what it becomes
    bool escaped_percent;  // it has a quoted \%, which keeps its backslash
};

// A simple command, without its redirections. Valid only during the visitor's call.
struct nl_shell_command {
    struct nl_shell_word words[NL_SHELL_WORDS_MAX];
    size_t n_words;
    size_t n_assignments;  // leading words of the form NAME=VALUE
    bool cut;              // it has more words
    bool has_input;        // a pipe, a file, a here-document or '&' replaces its standard input
    bool has_output;       // its standard output is a pipe or a file other than /dev/null
    bool after_or;         // it follows "||"
    bool ends_with_gap;    // it has more spaces before the next operator than people type
};

enum nl_shell_group {
    NL_SHELL_BLOCK,         // { ... } or ( ... )
    NL_SHELL_SUBSTITUTION,  // $(...) or `...`
    NL_SHELL_CONDITIONAL,   // if, case, a loop, a function's body, or a block after "||"
};

// Operators and expansions that bash has and POSIX does not.
enum nl_shell_extension {
    NL_SHELL_REDIRECT_BOTH,
    NL_SHELL_APPEND_BOTH,
    NL_SHELL_DUPLICATE_TO_FILE,
    NL_SHELL_PIPE_BOTH,
    NL_SHELL_HERE_STRING,
    NL_SHELL_PROCESS_SUBSTITUTION,
    NL_SHELL_FILE_SUBSTITUTION,
    NL_SHELL_DOUBLE_BRACKET,
    NL_SHELL_ARITHMETIC_COMMAND,
    NL_SHELL_ARITHMETIC_FOR,
    NL_SHELL_ARITHMETIC_OPERATOR,
    NL_SHELL_PRE_INCREMENT,
    NL_SHELL_BRACKET_ARITHMETIC,
    NL_SHELL_BRACES,
    NL_SHELL_CARET_PATTERN,
    NL_SHELL_ARRAY,
    NL_SHELL_APPEND_ASSIGNMENT,
    NL_SHELL_DOLLAR_QUOTE,
    NL_SHELL_REPLACEMENT,
    NL_SHELL_SUBSTRING,
    NL_SHELL_CASE_CHANGE,
    NL_SHELL_INDIRECTION,
    NL_SHELL_TRANSFORMATION,
    NL_SHELL_FUNCTION_KEYWORD,
    NL_SHELL_SELECT,
    NL_SHELL_FALL_THROUGH,
    NL_SHELL_EXTENSION_COUNT,
};

// What a shell does with the value of a variable.
enum nl_shell_quoting {
    NL_SHELL_UNQUOTED = 1,  // splits it into words, or evaluates it as arithmetic
    NL_SHELL_QUOTED,        // it is in double quotes, or only its length or presence is used
    NL_SHELL_NOT_SPLIT,     // it is the word of a `case`, or in a here-document that `cat` prints
    NL_SHELL_MAY_BE_CODE,   // it is in another here-document, or in a subscript
};

// $NAME, ${NAME...}, or a name in an arithmetic expression.
struct nl_shell_variable {
    const char *name;  // points into the text
    size_t len;
    bool has_default;  // the expansion handles an unset variable
    enum nl_shell_quoting quoting;
};

// Each function may be NULL. A substitution is reported before the command that contains it.
struct nl_shell_visitor {
    void (*command)(void *user, const struct nl_shell_command *command);
    // At most NL_SHELL_DEPTH_MAX groups are open. `has_input` is as for a command.
    void (*enter)(void *user);
    void (*leave)(void *user, enum nl_shell_group group, bool has_input);
    void (*variable)(void *user, const struct nl_shell_variable *variable);
    void (*comment)(void *user, const char *text, size_t len);
    void (*extension)(void *user, enum nl_shell_extension extension);
};

// Returns false if the scan reached a limit, or if a quote or a group does not end.
bool nl_shell_scan(const char *text, const struct nl_shell_visitor *visitor, void *user);
// Follows only quotes, expansions and comments, so it also suits text in another language. It reads
// a here-document like any other text, and reports no commands or groups.
void nl_shell_scan_words(const char *text, const struct nl_shell_visitor *visitor, void *user);

// Fills `ret` with words that no shell has read. It points into `argv`.
void nl_shell_command_of_argv(char *const *argv, size_t n_argv, struct nl_shell_command *ret);

// Returns the length of the variable name at the start of `text`, or 0.
size_t nl_shell_name_len(const char *text);
bool nl_shell_is_name_character(char c);

#endif
