// The arguments with which clients send a script. The supervisor recognizes them too, so this
// header needs no library. Pure; any thread.
#ifndef NODELINK_COMMON_PROTO_SCRIPT_H
#define NODELINK_COMMON_PROTO_SCRIPT_H

#include <stddef.h>
#include <string.h>

// Shell lines with which `nodelink run -` hands a script to its interpreter, as
//   /bin/sh -c NL_SCRIPT_FROM_ARGUMENT script TEXT INTERPRETER [ARGUMENT]
//   /bin/sh -c NL_SCRIPT_FROM_INPUT script INTERPRETER [ARGUMENT]
//   /bin/sh -c NL_SCRIPT_FROM_VERIFIED_INPUT script SIZE SHA256 INTERPRETER [ARGUMENT]
// The interpreter gets the file through /dev/fd, so that none is left when the task is killed.
// Released clients send these exact texts.
#define NL_SCRIPT_FROM_ARGUMENT                                                              \
    "f=$(mktemp) && printf %s \"$1\" >\"$f\" && exec 3<\"$f\" && rm -f \"$f\" || exit 126; " \
    "shift; exec \"$@\" /dev/fd/3"
#define NL_SCRIPT_FROM_INPUT                                                    \
    "f=$(mktemp) && cat >\"$f\" && exec 3<\"$f\" && rm -f \"$f\" || exit 126; " \
    "exec \"$@\" /dev/fd/3 </dev/null"
#define NL_SCRIPT_FROM_VERIFIED_INPUT                                                        \
    "f=$(mktemp) && exec 3<\"$f\" 4<\"$f\" 5<\"$f\" 6>\"$f\" && rm -f \"$f\" && cat >&6 && " \
    "n=$(wc -c <&4) && h=$(sha256sum <&5) || exit 126; "                                     \
    "[ $n = \"$1\" ] && [ \"${h%% *}\" = \"$2\" ] || "                                       \
    "{ echo 'nodelink: the script arrived incomplete or damaged and was not run' >&2; "      \
    "exit 126; }; shift 2; exec \"$@\" /dev/fd/3 </dev/null 4<&- 5<&- 6>&-"
// The shell lines above append the script file as the last argument, but a script's own arguments
// must follow the file. For a script with arguments, this shell line therefore takes the place of
// the interpreter and drops the appended argument:
//   ... /bin/sh -c NL_SCRIPT_WITH_ARGUMENTS script INTERPRETER [ARGUMENT] NL_SCRIPT_FILE ARGS...
#define NL_SCRIPT_WITH_ARGUMENTS                        \
    "nl_n=$#; for nl_a; do shift; nl_n=$((nl_n - 1)); " \
    "[ $nl_n = 0 ] || set -- \"$@\" \"$nl_a\"; done; exec \"$@\""
#define NL_SCRIPT_FILE "/dev/fd/3"

enum { NL_SCRIPT_WRAPPER_WORDS = 4 };  // /bin/sh -c LINE script

enum nl_script_form {
    NL_SCRIPT_NONE,
    NL_SCRIPT_INLINE,       // /bin/sh -c TEXT script ARGUMENT...
    NL_SCRIPT_IN_ARGUMENT,  // NL_SCRIPT_FROM_ARGUMENT
    NL_SCRIPT_IN_INPUT,     // NL_SCRIPT_FROM_INPUT
    NL_SCRIPT_IN_VERIFIED_INPUT,
    NL_SCRIPT_OF_ARGUMENTS,  // NL_SCRIPT_WITH_ARGUMENTS
};

static inline enum nl_script_form nl_script_form(char *const *argv, size_t n) {
    if (n <= NL_SCRIPT_WRAPPER_WORDS || strcmp(argv[0], "/bin/sh") != 0 ||
        strcmp(argv[1], "-c") != 0 || strcmp(argv[3], "script") != 0) {
        return NL_SCRIPT_NONE;
    }
    if (strcmp(argv[2], NL_SCRIPT_FROM_ARGUMENT) == 0) {
        return NL_SCRIPT_IN_ARGUMENT;
    }
    if (strcmp(argv[2], NL_SCRIPT_FROM_INPUT) == 0) {
        return NL_SCRIPT_IN_INPUT;
    }
    if (strcmp(argv[2], NL_SCRIPT_FROM_VERIFIED_INPUT) == 0) {
        return NL_SCRIPT_IN_VERIFIED_INPUT;
    }
    return strcmp(argv[2], NL_SCRIPT_WITH_ARGUMENTS) == 0 ? NL_SCRIPT_OF_ARGUMENTS
                                                          : NL_SCRIPT_INLINE;
}

// Returns the index of the interpreter of an uploaded script if that is /bin/sh, or else 0.
static inline size_t nl_uploaded_script_sh(char *const *argv, size_t n) {
    enum nl_script_form form = nl_script_form(argv, n);
    size_t at = NL_SCRIPT_WRAPPER_WORDS + (form == NL_SCRIPT_IN_VERIFIED_INPUT ? 2 : 0);
    if ((form != NL_SCRIPT_IN_INPUT && form != NL_SCRIPT_IN_VERIFIED_INPUT) || at >= n) {
        return 0;
    }
    if (nl_script_form(argv + at, n - at) == NL_SCRIPT_OF_ARGUMENTS) {
        at += NL_SCRIPT_WRAPPER_WORDS;
    }
    bool no_option = at + 1 == n || strcmp(argv[at + 1], NL_SCRIPT_FILE) == 0;
    return no_option && strcmp(argv[at], "/bin/sh") == 0 ? at : 0;
}

// Whether the first line is "#!/bin/sh". Clients send such a script like one without a #! line.
static inline bool nl_script_names_sh(const char *text) {
    if (strncmp(text, "#!", 2) != 0) {
        return false;
    }
    text += 2 + strspn(text + 2, " \t");
    if (strncmp(text, "/bin/sh", strlen("/bin/sh")) != 0) {
        return false;
    }
    text += strlen("/bin/sh");
    return strspn(text, " \t") == strcspn(text, "\n");
}

// Whether the shell that a task names would interpret its command. That is true of a command line,
// and of a script without a #! line. An uploaded script for /bin/sh counts, because it may have
// none.
static inline bool nl_command_uses_shell(const char *cmd, char *const *argv, size_t n) {
    if (n == 0) {
        return !nl_script_names_sh(cmd);
    }
    if (nl_script_form(argv, n) == NL_SCRIPT_INLINE) {
        return !nl_script_names_sh(argv[2]);
    }
    return nl_uploaded_script_sh(argv, n) > 0;
}

#endif
