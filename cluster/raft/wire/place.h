// Helpers for a member's configured address: parsing, name resolution and listening.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_PLACE_H
#define NODELINK_CLUSTER_RAFT_WIRE_PLACE_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "common/net/dns.h"

// Returns the host of HOST:PORT, which the caller frees. NULL: out of memory or invalid address.
char *nl_place_host(const char *address);
// Like nl_dns_poll and nl_dns_confirm, but for an address of the form HOST:PORT.
enum nl_dns_status nl_place_poll(const char *address, struct nl_dns_result *ret);
void nl_place_confirm(const char *address, uint64_t id);
// Binds and listens. Returns NL_EBUSY, NL_EINVAL or NL_EIO with a message.
int nl_place_listen(const char *address, uv_tcp_t *listener, uv_connection_cb cb, char *error_text,
                    size_t error_size);
// Sets the socket options of an established Raft connection.
void nl_place_tune(uv_tcp_t *tcp);

#endif
