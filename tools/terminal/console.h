// Forwards the user's keys or a pipe to a task's standard input. If the task has a terminal, puts
// the local one in raw mode, reports its size and handles ssh-style escapes.
//
// Runs on the client's loop, once per process.
#ifndef NODELINK_TOOLS_TERMINAL_CONSOLE_H
#define NODELINK_TOOLS_TERMINAL_CONSOLE_H

#include <stddef.h>
#include <stdint.h>

#include "tools/client/client.h"
#include "tools/terminal/escape.h"

struct nl_console;

struct nl_console_options {
    const char *task_id;   // borrowed
    const char *agent;     // borrowed; for the title of a recording
    bool terminal;         // the task has a terminal
    bool watch;            // only watch the task, and send no input
    bool redraw;           // reattaching: the program must redraw its screen
    uint64_t offset;       // offset of the first output byte that this client shows
    const uint8_t *modes;  // sequences that restore the modes (InputWriters.modes); borrowed
    size_t modes_len;
    uint8_t escape;      // 0: none
    const char *record;  // path of a new recording file, or NULL
    // If set, supplies the input instead of standard input; see stdin.h.
    size_t (*read)(void *user, uint8_t *data, size_t size);
    void *read_user;
    ProtobufCBinaryData prefix;  // sent before the input
};

struct nl_console_events {
    // The user has typed the escape to end or detach, or the user's terminal has closed.
    void (*on_order)(void *user, enum nl_escape_order order);
    // This client cannot attach. The task continues.
    void (*on_refused)(void *user, const char *why);
    // The task takes no more input from this client.
    void (*on_closed)(void *user);
};

// Parses "none" or one character. Returns false for anything else.
bool nl_console_parse_escape(const char *text, uint8_t *ret);
// Gets the local terminal's size. false: standard output is not a terminal.
bool nl_console_size(uint32_t *ret_columns, uint32_t *ret_rows);

// Starts forwarding input to the task. Prints errors on stderr.
int nl_console_open(struct nl_client *client, const struct nl_console_options *options,
                    const struct nl_console_events *events, void *user, struct nl_console **ret);
// Call with the task's output before writing it to the local terminal.
void nl_console_output(struct nl_console *c, const uint8_t *data, size_t len);
// Reports that `len` more bytes of the task's terminal output were shown or skipped, so that the
// agent may send more. Call it at least once for each NL_CONSOLE_PIECE_MAX bytes. c may be NULL.
enum { NL_CONSOLE_PIECE_MAX = 32 * 1024 };
void nl_console_shown(struct nl_console *c, uint64_t len);
// Returns the error with which this client's first attach was rejected, or NL_RPC_OK. c may be
// NULL.
enum nl_rpc_code nl_console_refusal(const struct nl_console *c);
// Prints a line on stderr without disturbing a full-screen program. c may be NULL.
void nl_console_say(const struct nl_console *c, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// Call this when the task is being cancelled. The task then gets no more input. In particular it
// gets no end of file, which it could mistake for the end of complete input. c may be NULL.
void nl_console_hush(struct nl_console *c);
// The state of standard input after a signal. NL_INPUT_COMPLETE means that the end of input was
// forwarded before the signal. NL_INPUT_BROKEN means that the input ended with the signal and may
// be truncated. c may be NULL.
enum nl_console_input { NL_INPUT_OPEN, NL_INPUT_COMPLETE, NL_INPUT_BROKEN };
enum nl_console_input nl_console_input(const struct nl_console *c);
// Bytes of standard input that the task has not taken yet. c may be NULL.
uint64_t nl_console_under_way(const struct nl_console *c);
// These wrap nl_typing_hang_up, nl_typing_can_hang_up and nl_typing_move. c may be NULL.
bool nl_console_hang_up(struct nl_console *c);
bool nl_console_can_hang_up(const struct nl_console *c);
void nl_console_move(struct nl_console *c);
// Restores the terminal. NULL is allowed.
void nl_console_close(struct nl_console *c);

#endif
