// Where a member is: the parts of an address as settings have it, and what its host name stands
// for.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_PLACE_H
#define NODELINK_CLUSTER_RAFT_WIRE_PLACE_H

#include <netdb.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

// The host of HOST:PORT. The caller's to free; NULL: no memory, or not an address.
char *nl_place_host(const char *address);
// False: the host is a name.
bool nl_place_numeric(const char *host, uint16_t port, struct sockaddr_storage *ret);
// One of the list, which is not empty: the next one with each turn.
const struct addrinfo *nl_place_choose(const struct addrinfo *list, unsigned turn);
// Binds and listens. NL_EBUSY, NL_EINVAL, NL_EIO, with a sentence.
int nl_place_listen(const char *address, uv_tcp_t *listener, uv_connection_cb cb, char *error_text,
                    size_t error_size);
// Sets the socket options of an established Raft connection.
void nl_place_tune(uv_tcp_t *tcp);

#endif
