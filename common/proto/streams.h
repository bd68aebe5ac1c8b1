// Conventions of streams: the private tasks behind `nodelink ssh` and `nodelink forward`. Pure.
#ifndef NODELINK_COMMON_PROTO_STREAMS_H
#define NODELINK_COMMON_PROTO_STREAMS_H

#include <nodelink/v1/command.pb-c.h>
#include <stddef.h>

#define NL_STREAM_LABEL "stream"  // its value is "ssh" or "forward"
bool nl_task_is_stream(const Nodelink__V1__TaskSpec *spec);
// Returns whether the task is a stream or terminal session of `nodelink ssh` (see
// ShellOptions.hangs_up).
bool nl_task_hangs_up(const Nodelink__V1__TaskSpec *spec);

// The tasks of `nodelink ssh` run `/bin/sh -c SCRIPT ssh PROGRAM` with one of these scripts.
//
// Command lines can contain secrets, such as Ansible's `environment:`, and a task's spec is stored
// and shown to viewers. The spec therefore names only the program ($1). The script reads the
// variables and the rest of the command line from the first two lines of the task's private input.
// The shell's `read` consumes nothing beyond these lines, and fails if they are incomplete.
extern const char NL_SSH_LAUNCHER[], NL_SSH_SFTP[];
// Returns the display text of a `nodelink ssh` task, which the caller frees. Returns NULL for any
// other task, or if memory runs out.
char *nl_ssh_describe(const Nodelink__V1__TaskSpec *spec);
// Returns the PROGRAM argument (possibly empty) of a task that runs NL_SSH_LAUNCHER, or NULL for
// any other task.
const char *nl_ssh_program(const Nodelink__V1__TaskSpec *spec);
enum { NL_SSH_LINE_MAX = 120 * 1024 };  // bytes of a command line

// The builtin that connects to the target in argv[0] and sends it the standard input unchanged. Its
// output is a series of frames: a big-endian 32-bit length, then that many bytes from the target.
// An empty frame means that the target has finished sending. Closing the output would be ambiguous,
// because it also closes when the process is killed, which must reset the connection.
#define NL_FORWARD_BUILTIN "connect"
enum { NL_FORWARD_HEADER = 4 };
// With this as argv[1], the builtin carries many connections instead (common/forward).
#define NL_FORWARD_MULTIPLEX "multiplex"
enum { NL_FORWARD_EXIT_USAGE = 2 };  // the agent does not know the builtin or its arguments
bool nl_forward_arguments_ok(char *const *argv, size_t n);

// A target is HOST:PORT, [IPV6]:PORT or the absolute path of a Unix socket.
bool nl_forward_target_ok(const char *target);
// A pattern is a target in which HOST may be * or *.DOMAIN and PORT may be *. The pattern
// "loopback" matches all ports of localhost, 127.0.0.1 and [::1], and "*" matches every target.
bool nl_forward_pattern_ok(const char *pattern);
// Returns whether a pattern allows forwarding to `target`. Only the text is compared, and names are
// not resolved. An empty list of patterns means "loopback".
bool nl_forward_allows(char *const *patterns, size_t n, const char *target);

#endif
