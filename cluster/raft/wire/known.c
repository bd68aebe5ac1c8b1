#include "cluster/raft/wire/known.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>

struct nl_known_socket nl_known_socket(int fd) {
    struct stat st;
    return (struct nl_known_socket){fd, fstat(fd, &st) == 0 ? st.st_ino : 0};
}

static bool is_socket_still_open(const struct nl_known_socket *s) {
    return s->inode != 0 && nl_known_socket(s->fd).inode == s->inode;
}

void nl_known_cut(const struct nl_known_socket *old) {
    char sink[16384];
    if (!is_socket_still_open(old)) {
        return;
    }
    for (int i = 0; i < 4096 && recv(old->fd, sink, sizeof sink, MSG_DONTWAIT) > 0; i++) {
    }
    shutdown(old->fd, SHUT_RDWR);
}

void nl_known_connected(struct nl_known *known, int fd, bool to_other) {
    known->sending = nl_known_socket(fd);
    known->path = (struct nl_tcp_path){0};
    known->sends_to_other = to_other;
}

void nl_known_verified(struct nl_known *known) {
    struct sockaddr_storage address;
    socklen_t len = sizeof address;
    known->tls_error[0] = '\0';
    if (is_socket_still_open(&known->sending) &&
        getpeername(known->sending.fd, (struct sockaddr *)&address, &len) == 0) {
        known->reached = address;
        known->reached_other = known->sends_to_other;
    }
}

void nl_known_tls_failed(struct nl_known *known, const char *why, uint64_t now_ms) {
    snprintf(known->tls_error, sizeof known->tls_error, "%s", why);
    known->tls_error_ms = now_ms;
}

const char *nl_known_tls_error(const struct nl_known *known, uint64_t now_ms) {
    enum { RECENT_MS = 15000 };  // libraft retries a failed connection much sooner
    return now_ms - known->tls_error_ms < RECENT_MS ? known->tls_error : "";
}

void nl_known_changed(struct nl_known *known, bool moved) {
    if (moved || known->sends_to_other) {
        nl_known_cut(&known->sending);
    }
    if (moved || known->reached_other) {
        known->reached.ss_family = AF_UNSPEC;
    }
    if (moved) {
        nl_known_cut(&known->accepted);
        known->reader = NULL;
    }
}

bool nl_known_acknowledges(const struct nl_known *known) {
    enum { RECENT_MS = 200 };
    struct tcp_info info;
    socklen_t len = sizeof info;
    if (!is_socket_still_open(&known->sending) ||
        getsockopt(known->sending.fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0) {
        return false;
    }
    return info.tcpi_state == TCP_ESTABLISHED &&
           (info.tcpi_unacked == 0 || info.tcpi_last_ack_recv < RECENT_MS);
}

void nl_known_look(struct nl_known *known, uint64_t now_ms) {
    if (is_socket_still_open(&known->sending)) {
        nl_tcp_suit(known->sending.fd, &known->path, now_ms);
    } else {
        known->path.behind_ms = 0;
    }
}
