// One end of a tunnel: copies between sockets and one stream of frames (README.md). Loop thread.
#ifndef NODELINK_COMMON_FORWARD_MUX_H
#define NODELINK_COMMON_FORWARD_MUX_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

enum {
    NL_MUX_CONNECTIONS_MAX = 2048,
    NL_MUX_UNKNOWN_HOST = 65535,  // reported in place of an errno
    // A tunnel accepts new connections for this long. Later connections use a new tunnel, which is
    // a new task and therefore subject to the agent's current settings.
    NL_MUX_ADMIT_MS = 10 * 60000,
};

enum nl_mux_role {
    NL_MUX_AGENT,
    NL_MUX_CLIENT,
};

struct nl_mux_events {
    // Sends bytes to the other end.
    void (*send)(void *user, const uint8_t *data, size_t len);
    // Called on the agent, which must connect to the target and then call nl_mux_connected.
    void (*on_open)(void *user, uint16_t id);
    // Called on the client if the agent could not connect.
    void (*on_failed)(void *user, int error);
};

struct nl_mux;

// Raises this process's limit on open files. Returns how many connections fit into it.
size_t nl_mux_raise_file_limit(void);
// Closes a socket so that its peer sees a reset.
void nl_mux_reset_socket(int fd);

// Creates one end of a tunnel. Returns NULL if out of memory.
struct nl_mux *nl_mux_new(uv_loop_t *loop, enum nl_mux_role role,
                          const struct nl_mux_events *events, void *user);
// Resets the remaining connections. The loop must run once more. NULL is allowed.
void nl_mux_free(struct nl_mux *mux);

// Processes bytes from the other end. Returns false if they violate the protocol, after which only
// nl_mux_free may be called.
bool nl_mux_receive(struct nl_mux *mux, const uint8_t *data, size_t len);
// Sends the collected frames. Call it before the loop waits.
void nl_mux_flush(struct nl_mux *mux);
// Stops or resumes reading from the sockets.
void nl_mux_pause(struct nl_mux *mux, bool paused);

// Client: adds a connection, if nl_mux_count is below nl_mux_capacity. Takes the descriptor.
void nl_mux_add(struct nl_mux *mux, int fd);
// Agent: answers on_open with a socket, which it takes, or with -1 and an errno.
void nl_mux_connected(struct nl_mux *mux, uint16_t id, int fd, int error);

size_t nl_mux_count(const struct nl_mux *mux);
size_t nl_mux_capacity(const struct nl_mux *mux);  // 0 until the agent is ready

#endif
