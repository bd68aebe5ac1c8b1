// Where a member is: the parts of an address as settings have it, and what its host name stands
// for.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_PLACE_H
#define NODELINK_CLUSTER_RAFT_WIRE_PLACE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "common/net/dns.h"

// The host of HOST:PORT. The caller's to free; NULL: no memory, or not an address.
char *nl_place_host(const char *address);
// nl_dns_poll and nl_dns_confirm for HOST:PORT.
enum nl_dns_status nl_place_poll(const char *address, struct nl_dns_result *ret);
void nl_place_confirm(const char *address, uint64_t id);
// Binds and listens. NL_EBUSY, NL_EINVAL, NL_EIO, with a sentence.
int nl_place_listen(const char *address, uv_tcp_t *listener, uv_connection_cb cb, char *error_text,
                    size_t error_size);
// Sets the socket options of an established Raft connection.
void nl_place_tune(uv_tcp_t *tcp);

#endif
