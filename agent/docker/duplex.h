// An upgraded ("hijacked") Docker Engine connection that carries a command's input and output.
// libcurl cannot close the input while it keeps reading the output. Single-threaded.
//
// Source: Docker Engine API, ContainerAttach, "Hijacking"; moby,
// api/server/router/container/exec.go and container/stream/attach.go. The response status is 101
// (200 without the Upgrade header). Input sent before the response may be lost. Closing the sending
// side ends the command's input.
#ifndef NODELINK_AGENT_DOCKER_DUPLEX_H
#define NODELINK_AGENT_DOCKER_DUPLEX_H

#include <poll.h>
#include <stddef.h>
#include <stdint.h>

enum { DK_DUPLEX_PIECE = 64 * 1024, DK_DUPLEX_HEAD_MAX = 8 * 1024, DK_DUPLEX_FDS = 2 };

struct dk_duplex {
    int fd;       // connection to the engine, owned; -1: closed
    int in;       // source of the command's input; -1: at end of file
    bool shut;    // the sending side has been shut down
    int status;   // HTTP status; 0: not received yet
    size_t head;  // bytes of the response header received so far
    char head_text[DK_DUPLEX_HEAD_MAX];
    size_t at, len;  // the part of `out` that is not sent yet
    uint8_t out[DK_DUPLEX_PIECE];
};

// Receives the response body: the command's output or an error message.
typedef void (*dk_duplex_take)(void *user, const uint8_t *data, size_t len);

// Returns a socket connected to the engine, or a negative NL_E* code.
int dk_duplex_connect(const char *path);
// Starts the request. Takes ownership of `fd`, borrows `in` and makes both non-blocking. Returns
// false if the request is too long.
bool dk_duplex_begin(struct dk_duplex *x, int fd, int in, const char *path, const char *body);
void dk_duplex_close(struct dk_duplex *x);  // safe to call twice

bool dk_duplex_accepted(const struct dk_duplex *x);
// Fills `out` for poll() and returns the number of entries. Set `room` if the caller can accept
// more output.
size_t dk_duplex_wants(const struct dk_duplex *x, bool room, struct pollfd out[DK_DUPLEX_FDS]);
// Transfers the available data without blocking. Returns false once the connection has ended.
bool dk_duplex_turn(struct dk_duplex *x, bool room, dk_duplex_take take, void *user);

#endif
