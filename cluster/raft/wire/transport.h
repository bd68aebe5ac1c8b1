// Raft connections: TCP, with TLS if there are certificates, and in it a mutual challenge-response
// handshake (handshake.h) that ends before libraft gets the stream, so an unauthenticated or
// foreign peer never reaches libraft.
//
// One connection per direction. Peers' addresses come from the list of members only. The newest
// accepted connection of a node replaces its older one, so that messages of one node never
// interleave. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_TRANSPORT_H
#define NODELINK_CLUSTER_RAFT_WIRE_TRANSPORT_H

#include <raft/uv.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "cluster/raft/wire/member.h"

struct nl_transport;

struct nl_transport_options {
    uv_loop_t *loop;
    const char *cluster_name;  // this, the address and the secret are borrowed until it is freed
    uint64_t id;
    const char *listen_address;
    const struct nl_raft_member *members;  // copied; this node is among them
    size_t n_members;
    bool by_id;          // see nl_transport_set_members
    uint64_t directory;  // see nl_handshake
    const uint8_t *secret;
    size_t secret_len;
    const struct nl_raft_tls *tls;  // NULL: plain; needed during nl_transport_new only
    uint32_t connect_timeout_ms;    // 0: 2000
    uint32_t handshake_timeout_ms;  // 0: 2000
    uint32_t handshakes_max;        // incoming and not yet proven; 0: 64
    // The connection from a member closed, after its last message was delivered, and no newer one
    // replaces it. Called from inside libraft. May be NULL.
    void (*on_disconnected)(void *user, uint64_t id);
    void (*on_refused)(void *user, uint64_t id);  // see nl_transport_probe
    // Decides whether a member that has proved itself may use the connection. May be NULL.
    bool (*accepts)(void *user, uint64_t id, uint64_t directory);
    void *user;
};

// Binds and listens at once, so that a busy address is known before anything on disk changes.
// NL_EBUSY, NL_EINVAL (address), NL_ENOMEM, NL_EIO, with a sentence in error_text. After a failure
// a handle may need one more turn of the loop to close.
int nl_transport_new(const struct nl_transport_options *options, struct nl_transport **ret,
                     char *error_text, size_t error_size);
// For raft_uv_init. Owned by the transport.
struct raft_uv_transport *nl_transport_raft(struct nl_transport *transport);
// After libraft closed it (or never got to close it): NULL is allowed.
void nl_transport_free(struct nl_transport *transport);
// Closes it when libraft never took it over; done, then nl_transport_free.
void nl_transport_abandon(struct nl_transport *transport, void (*done)(void *user), void *user);
// As nl_raft_reload_tls.
int nl_transport_reload_tls(struct nl_transport *transport, char *error_text, size_t error_size);
// Whom it talks to from now on; copied. by_id: this node proves ids to the others, and asks for
// that; otherwise it proves the configured addresses too. NL_ENOMEM.
int nl_transport_set_members(struct nl_transport *transport, const struct nl_raft_member *members,
                             size_t n, bool by_id);
// How long what is sent to that member now takes to get there and be acknowledged, as of the last
// half second. 0: not known.
uint32_t nl_transport_behind_ms(const struct nl_transport *transport, uint64_t id);
// See nl_known_acknowledges.
bool nl_transport_host_acknowledges(const struct nl_transport *transport, uint64_t id);
// See nl_known_tls_error.
const char *nl_transport_tls_error(const struct nl_transport *transport, uint64_t id);
// Checks whether the member's process is gone (probe.h), and calls on_refused later if it is.
void nl_transport_probe(struct nl_transport *transport, uint64_t id);

#endif
