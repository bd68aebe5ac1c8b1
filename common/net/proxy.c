#include "common/net/proxy.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/config/textfile.h"
#include "common/config/value.h"
#include "common/net/dns.h"
#include "common/net/tcp.h"

#define SCHEME "http://"
#define HEADER "Proxy-Authorization: Basic "

enum { REPLY_SIZE = 8192 };

static struct nl_proxy current;

// ---- settings --------------------------------------------------------------

// Parses the proxy URL, and returns an error message or NULL. The last @ ends the user name, which
// is often an email address.
static const char *parse_proxy_url(const char *url, struct nl_proxy *ret) {
    if (strncmp(url, SCHEME, strlen(SCHEME)) != 0) {
        return "the URL must start with " SCHEME;
    }
    const char *user = url + strlen(SCHEME), *at = strrchr(user, '@');
    const char *address = at != NULL ? at + 1 : user;
    size_t user_len = at != NULL ? (size_t)(at - user) : 0, len = strcspn(address, "/");
    if (memchr(user, ':', user_len) != NULL) {
        return "the URL must not contain a password; put it in a password file";
    }
    char *host = NULL;
    snprintf(ret->user, sizeof ret->user, "%.*s", (int)user_len, user);
    snprintf(ret->address, sizeof ret->address, "%.*s", (int)len, address);
    if (user_len >= sizeof ret->user || len >= sizeof ret->address || strlen(address + len) > 1 ||
        strpbrk(url, " \t\r\n#") != NULL ||
        nl_parse_address(ret->address, &host, &ret->port) != NL_OK) {
        return "the URL is not " SCHEME "[USER@]HOST:PORT";
    }
    snprintf(ret->host, sizeof ret->host, "%s", host);
    free(host);
    return NULL;
}

// Builds the Proxy-Authorization header. Returns NULL, or an error message with `ret` set to "".
static const char *make_auth_header(const struct nl_proxy *proxy, char ret[NL_PROXY_HEADER_SIZE]) {
    char pair[NL_PROXY_NAME_SIZE + NL_PROXY_PASSWORD_MAX + 1], *password = NULL;
    static_assert(sizeof HEADER + (sizeof pair + 2) / 3 * 4 <= NL_PROXY_HEADER_SIZE, "it fits");
    ret[0] = '\0';
    if (proxy->user[0] == '\0') {
        return NULL;
    }
    int rv = NL_OK;
    if (proxy->password_file[0] != '\0') {
        rv = nl_textfile_read_token(proxy->password_file, &password);
    } else if ((password = strdup(proxy->password)) == NULL) {
        return nl_strerror(NL_ENOMEM);
    }
    if (rv != NL_OK) {
        return rv == NL_EINVAL ? "holds no secret or more than one line, or is not saved as UTF-8"
                               : nl_fs_secret_problem(proxy->password_file, rv);
    }
    bool fits = strlen(password) <= NL_PROXY_PASSWORD_MAX;
    if (fits) {
        int len = snprintf(pair, sizeof pair, "%s:%s", proxy->user, password);
        memcpy(ret, HEADER, sizeof HEADER);
        nl_base64_encode(pair, (size_t)len, ret + strlen(HEADER));
    }
    explicit_bzero(pair, sizeof pair);
    explicit_bzero(password, strlen(password));
    free(password);
    return fits ? NULL : "the password is longer than 1024 bytes";
}

static int load_proxy_settings(const char *url, const char *password_file, struct nl_proxy *ret,
                               char *error, size_t error_size) {
    char header[NL_PROXY_HEADER_SIZE];
    *ret = (struct nl_proxy){0};
    if (url == NULL) {
        return NL_OK;
    }
    const char *problem = parse_proxy_url(url, ret);
    if (problem == NULL && (ret->user[0] != '\0') != (password_file != NULL)) {
        problem = "give both a user in the URL and a password file, or neither";
    }
    if (problem != NULL) {
        snprintf(error, error_size, "%s", problem);
        return NL_EINVAL;
    }
    snprintf(ret->password_file, sizeof ret->password_file, "%s",
             password_file != NULL ? password_file : "");
    problem = make_auth_header(ret, header);
    explicit_bzero(header, sizeof header);
    if (problem != NULL) {
        nl_text_format(error, error_size, "password file %s: %s",
                       nl_safe_path(ret->password_file).s, problem);
    }
    return problem == NULL ? NL_OK : NL_EINVAL;
}

int nl_proxy_check(const char *url, const char *password_file, char *error, size_t error_size) {
    struct nl_proxy proxy;
    return load_proxy_settings(url, password_file, &proxy, error, error_size);
}

int nl_proxy_use(const char *url, const char *password_file, char *error, size_t error_size) {
    struct nl_proxy proxy;
    int rv = load_proxy_settings(url, password_file, &proxy, error, error_size);
    if (rv == NL_OK && url != NULL) {
        current = proxy;
    }
    return rv;
}

bool nl_proxy_make(const char *url, const char *password, struct nl_proxy *ret) {
    *ret = (struct nl_proxy){0};
    snprintf(ret->password, sizeof ret->password, "%s", password);
    return url[0] == '\0' || parse_proxy_url(url, ret) == NULL;
}

void nl_proxy_set(const struct nl_proxy *proxy) {
    current = *proxy;
}

const struct nl_proxy *nl_proxy_or_default(const struct nl_proxy *proxy) {
    return proxy != NULL ? proxy : &current;
}

const char *nl_proxy_address(void) {
    return current.address[0] != '\0' ? current.address : NULL;
}

void nl_proxy_header(const struct nl_proxy *proxy, char ret[NL_PROXY_HEADER_SIZE]) {
    (void)make_auth_header(nl_proxy_or_default(proxy), ret);
}

// ---- tunnel ----------------------------------------------------------------

bool nl_proxy_request(const struct nl_proxy *proxy, int fd, const char *host, uint16_t port) {
    char target[NL_PROXY_ADDRESS_SIZE], header[NL_PROXY_HEADER_SIZE];
    char request[2 * NL_PROXY_ADDRESS_SIZE + NL_PROXY_HEADER_SIZE + 64];
    bool v6 = strchr(host, ':') != NULL;
    snprintf(target, sizeof target, "%s%s%s:%u", v6 ? "[" : "", host, v6 ? "]" : "", port);
    nl_proxy_header(proxy, header);
    int len = snprintf(request, sizeof request, "CONNECT %s HTTP/1.1\r\nHost: %s\r\n%s%s\r\n",
                       target, target, header, header[0] != '\0' ? "\r\n" : "");
    bool sent = send(fd, request, (size_t)len, MSG_NOSIGNAL) == len;
    explicit_bzero(header, sizeof header);
    explicit_bzero(request, sizeof request);
    return sent;
}

// Returns the HTTP status code, 0 if the proxy sent nothing, or -1 if its reply is not HTTP. Reads
// byte by byte, because whatever follows the reply belongs to the tunnel.
static long read_connect_status(int fd, uint32_t timeout_ms) {
    char reply[REPLY_SIZE] = "";
    size_t len = 0;
    uint64_t deadline_ms = nl_clock_mono_ms() + timeout_ms;
    while (len < 4 || strcmp(reply + len - 4, "\r\n\r\n") != 0) {
        if (len + 1 == sizeof reply || nl_clock_mono_ms() > deadline_ms) {
            return -1;
        }
        ssize_t n = recv(fd, reply + len, 1, 0);
        if (n == 1) {
            len++;
        } else if (n == 0 || errno != EINTR) {
            return len == 0 ? 0 : -1;
        }
    }
    return strncmp(reply, "HTTP/1.", 7) == 0 ? strtol(reply + 8, NULL, 10) : -1;
}

void nl_proxy_describe_status(const char *proxy, long status, char *why, size_t why_size) {
    const char *problem = "does not allow this host or port";
    if (status == 401 || status == 407) {
        problem = "requires a valid user and password";
    } else if (status == 429) {
        problem = "is limiting requests";
    } else if (status >= 500) {
        problem = "could not connect to this host";
    }
    snprintf(why, why_size, "the proxy %s %s (HTTP %ld)", proxy, problem, status);
}

int nl_proxy_connect(const struct nl_proxy *proxy, const char *host, uint16_t port,
                     uint32_t timeout_ms, char *why, size_t why_size) {
    proxy = nl_proxy_or_default(proxy);
    bool is_direct = proxy->address[0] == '\0';
    struct nl_dns_result found;
    why[0] = '\0';
    if (!nl_dns_resolve(is_direct ? host : proxy->host, port, &found)) {
        snprintf(why, why_size, "%s", found.error);
        return -1;
    }
    if (is_direct) {
        return nl_tcp_connect(host, port, timeout_ms);
    }
    int fd = nl_tcp_connect(proxy->host, proxy->port, timeout_ms);
    if (fd < 0) {
        snprintf(why, why_size, "the proxy %s is unreachable", proxy->address);
        return -1;
    }
    long status =
        nl_proxy_request(proxy, fd, host, port) ? read_connect_status(fd, timeout_ms) : -1;
    if (status >= 200 && status < 300) {
        return fd;
    }
    close(fd);
    if (status < 0) {
        snprintf(why, why_size, "the proxy %s did not answer in HTTP", proxy->address);
    } else if (status > 0) {  // without a reply, the proxy may still be waiting for the target
        nl_proxy_describe_status(proxy->address, status, why, why_size);
    }
    return status >= 500 ? NL_PROXY_NO_TARGET : NL_PROXY_FAILED;
}
