// Resolves the host names of nodes and proxies for the whole process, and falls back to remembered
// addresses while DNS does not answer. Each lookup runs on a detached thread, so a silent name
// server delays neither the event loop nor a stop. Any thread may call these functions.
#ifndef NODELINK_COMMON_NET_DNS_H
#define NODELINK_COMMON_NET_DNS_H

#include <netdb.h>
#include <netinet/in.h>
#include <stdint.h>

enum { NL_DNS_ADDRESSES_MAX = 16, NL_DNS_IP_SIZE = 64, NL_DNS_ERROR_SIZE = 400 };

#define NL_DNS_FAILED_TEXT "DNS lookup failed"  // the start of every error text

enum nl_dns_status { NL_DNS_FOUND, NL_DNS_PENDING, NL_DNS_FAILED };

// The result of a lookup. It contains pointers into itself, so it must not be copied.
struct nl_dns_result {
    unsigned count;
    struct addrinfo list[NL_DNS_ADDRESSES_MAX];  // also linked by ai_next
    char ips[NL_DNS_ADDRESSES_MAX][NL_DNS_IP_SIZE];
    struct sockaddr_in6 storage[NL_DNS_ADDRESSES_MAX];
    uint64_t id;                    // equal for equal sets of addresses
    bool provisional;               // the addresses are remembered, and a lookup is still running
    uint32_t poll_ms;               // when to poll again
    char error[NL_DNS_ERROR_SIZE];  // why there is no address, or none yet
};

bool nl_dns_is_ip(const char *host);
// Never blocks. Starts a lookup unless one is running or ended within the last second.
enum nl_dns_status nl_dns_poll(const char *host, uint16_t port, struct nl_dns_result *ret);
// Blocks until the status is no longer pending. Returns true if there is an address.
bool nl_dns_resolve(const char *host, uint16_t port, struct nl_dns_result *ret);
// Like nl_dns_resolve, for an address to listen on. Waits for DNS if none of the remembered
// addresses belongs to this host any more.
bool nl_dns_resolve_local(const char *host, uint16_t port, struct nl_dns_result *ret);
// Declares that other machines connect to this one at HOST:PORT. Many systems map their own name to
// a loopback address in /etc/hosts. For such a name, nl_dns_resolve_local then returns the wildcard
// address. Call it for at most two addresses, before other threads start.
void nl_dns_advertise(const char *address);
// Looks up the host of HOST:PORT in the background, to have its address during a later outage.
// Without `refresh`, a remembered name is not looked up again.
void nl_dns_prefetch(const char *address, bool refresh);
// Records that the expected peer answered at one of the addresses of the result with this id. These
// addresses are remembered until a later DNS answer is confirmed in the same way.
void nl_dns_confirm(const char *host, uint64_t id);
// Records the address of a connection attempt.
void nl_dns_note_turn(const char *host, const char *ip);
// Returns the index of the address that follows the recorded one in the result, or 0.
unsigned nl_dns_next_turn(const char *host, const struct nl_dns_result *result);

// Reads the file dns.cache in `dir`. Errors and invalid lines are ignored. Blocking.
void nl_dns_cache_load(const char *dir);
// From now on, writes dns.cache in `dir` in the background whenever an address changes.
void nl_dns_cache_keep(const char *dir);
// Waits up to a second for a write in progress. Call it before the process exits.
void nl_dns_cache_flush(void);

#endif
