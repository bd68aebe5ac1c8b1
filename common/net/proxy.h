// The HTTP proxy through which this process reaches the nodes (CONNECT, RFC 9110, section 9.3.6).
// It is set for the whole process, so that no kind of connection can miss it. Only the agent's link
// process names one for each connection instead. Nodes never use one. Any thread, after
// nl_proxy_use has returned.
#ifndef NODELINK_COMMON_NET_PROXY_H
#define NODELINK_COMMON_NET_PROXY_H

#include <limits.h>
#include <stddef.h>
#include <stdint.h>

#define NL_PROXY_HELP "HTTP proxy for connections to the nodes, as http://[USER@]HOST:PORT."
#define NL_PROXY_PASSWORD_HELP "File (mode 0600) with the password of the proxy user."

enum {
    NL_PROXY_HEADER_SIZE = 1800,
    NL_PROXY_NAME_SIZE = 256,
    NL_PROXY_ADDRESS_SIZE = 272,
    NL_PROXY_PASSWORD_MAX = 1024,
};

// A zeroed struct means no proxy.
struct nl_proxy {
    char address[NL_PROXY_ADDRESS_SIZE];
    char host[NL_PROXY_NAME_SIZE];
    uint16_t port;
    char user[NL_PROXY_NAME_SIZE];  // "": no authentication
    char password_file[PATH_MAX];   // read for each connection; "": `password` is used
    char password[NL_PROXY_PASSWORD_MAX + 1];
};

// Validates the proxy settings. A NULL `url` means no proxy. On failure, returns NL_EINVAL with a
// message. The message never repeats the URL, because a mistyped one may contain a password.
int nl_proxy_check(const char *url, const char *password_file, char *error, size_t error_size);
// Validates like nl_proxy_check, and then sets the proxy for the whole process. Call this before
// opening any connection.
int nl_proxy_use(const char *url, const char *password_file, char *error, size_t error_size);
// Makes a proxy with a fixed password, or no proxy if `url` is "". Fails only for an invalid URL.
bool nl_proxy_make(const char *url, const char *password, struct nl_proxy *ret);
void nl_proxy_set(const struct nl_proxy *proxy);  // for the whole process, like nl_proxy_use
// Returns `proxy`, or the proxy of the process if it is NULL.
const struct nl_proxy *nl_proxy_or_default(const struct nl_proxy *proxy);

// HOST:PORT of the process's proxy, or NULL if there is none.
const char *nl_proxy_address(void);
// The Proxy-Authorization header without a line ending, or "" if there is no user or the password
// cannot be read. Here and below, a NULL `proxy` means the proxy of the process.
void nl_proxy_header(const struct nl_proxy *proxy, char ret[NL_PROXY_HEADER_SIZE]);

// Sends the CONNECT request on a new connection to the proxy.
bool nl_proxy_request(const struct nl_proxy *proxy, int fd, const char *host, uint16_t port);
// As nl_tcp_connect, but through the proxy if there is one. On failure, returns one of the codes
// below. `why` then gives the cause, or is "" if nothing more is known.
enum {
    NL_PROXY_FAILED = -1,
    NL_PROXY_NO_TARGET = -2,  // the proxy works, but reports that it cannot reach the target
};
int nl_proxy_connect(const struct nl_proxy *proxy, const char *host, uint16_t port,
                     uint32_t timeout_ms, char *why, size_t why_size);

// Describes a status other than 2xx in the reply to CONNECT. `proxy` follows the words "the proxy"
// in the message, and must not contain credentials.
void nl_proxy_describe_status(const char *proxy, long status, char *why, size_t why_size);

#endif
