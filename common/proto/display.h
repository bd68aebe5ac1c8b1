// If a task spec has `argv`, the agent runs `argv`, and `cmd` is only displayed. These functions
// keep `cmd` consistent with `argv`. Pure; any thread.
#ifndef NODELINK_COMMON_PROTO_DISPLAY_H
#define NODELINK_COMMON_PROTO_DISPLAY_H

#include <nodelink/v1/command.pb-c.h>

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

// The longest script that is passed as an argument. Linux takes no argument over 128 KiB.
enum { NL_SCRIPT_ARGUMENT_MAX = 120 << 10 };
// Points *ret at the text after "#!" in the script's first line, without surrounding spaces.
// Returns the length of that text, or 0 if the script names no interpreter.
size_t nl_script_interpreter(const char *script, const char **ret);

// Returns the argument that holds the script's text (see NL_SCRIPT_FROM_ARGUMENT), or NULL.
const char *nl_spec_script_argument(const Nodelink__V1__TaskSpec *spec);

// Sets *ret to a description of what the spec runs (the caller frees it), or to NULL if spec->cmd
// is already accurate. Can fail with NL_ENOMEM.
int nl_spec_correct_cmd(const Nodelink__V1__TaskSpec *spec, char **ret);

// Rewrites the `cmd` of a file copy for display, for example "(send) --size -- /x" as "(copy from
// host) /x". Returns `out`, or `cmd` itself for any other command.
enum { NL_READABLE_CMD_SIZE = 4096 };
const char *nl_readable_cmd(const char *cmd, char out[NL_READABLE_CMD_SIZE]);

#endif
