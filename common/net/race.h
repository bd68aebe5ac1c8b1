// Finds an address of a host name that accepts TCP connections (RFC 8305). gRPC tries addresses one
// at a time and waits 20 s for each, so a silent first address would hide all the others. Each race
// starts after the address that the previous one used, so that retries also get past a server that
// accepts connections but does not work. No function blocks.
#ifndef NODELINK_COMMON_NET_RACE_H
#define NODELINK_COMMON_NET_RACE_H

#include <stdint.h>

#include "common/net/dns.h"

struct nl_race {
    const char *host;  // borrowed
    struct nl_dns_result found;
    unsigned first;    // index into `found`; after the race, the address to use first
    uint32_t poll_ms;  // delay until the next nl_race_poll call
    unsigned started;
    int fds[NL_DNS_ADDRESSES_MAX];  // sockets in start order; -1 after a failure
    uint64_t started_ms;            // when the latest connection attempt started
};

// Starts a race. Returns NULL if the name currently has no address or if memory runs out.
struct nl_race *nl_race_new(const char *host, uint16_t port);
// Returns true when an address has accepted a connection, or all were refused or stayed silent.
bool nl_race_poll(struct nl_race *race);
// Closes all connections. Accepts NULL.
void nl_race_free(struct nl_race *race);

#endif
