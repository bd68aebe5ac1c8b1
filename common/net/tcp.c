#include "common/net/tcp.h"
#include "common/net/dns.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

// These socket options exist since Linux 6.15. Older kernels reject them.
#ifndef TCP_RTO_MAX_MS
#define TCP_RTO_MAX_MS 44
#endif
#ifndef TCP_RTO_MIN_US
#define TCP_RTO_MIN_US 45
#endif

enum {
    // The minimum retransmission timeout. The kernel adds it to the round-trip time. The peer
    // delays its acknowledgements for less than this.
    RTO_US = 25000,
    RTO_MS_MAX = 1000,  // the lowest maximum timeout that the kernel accepts

    LOOK_MS = 500,
    SENT_MIN = 10,    // fewer packets are too few to estimate the loss rate
    LOSS_SHARE = 20,  // a path is lossy if one in this many packets is retransmitted
    LOSSLESS_MS = 10000,
    // Latency counts as increased if the round-trip time exceeds both FAR_US and ten times the
    // shortest round-trip time measured.
    FAR_US = 40000,
};

static void set_tcp_option(int fd, int option, int value) {
    setsockopt(fd, IPPROTO_TCP, option, &value, sizeof value);
}

// By default, TCP waits 200 ms before it retransmits a packet and doubles the wait each time. All
// later data waits too, for up to ten seconds at 20% packet loss.
void nl_tcp_repeat_soon(int fd) {
    set_tcp_option(fd, TCP_THIN_LINEAR_TIMEOUTS, 1);
    set_tcp_option(fd, TCP_RTO_MIN_US, RTO_US);
    set_tcp_option(fd, TCP_RTO_MAX_MS, RTO_MS_MAX);
}

void nl_tcp_keep_alive(int fd, int idle_s) {
    const int on = 1;
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    set_tcp_option(fd, TCP_KEEPIDLE, idle_s);
    set_tcp_option(fd, TCP_KEEPINTVL, idle_s / 3);
    set_tcp_option(fd, TCP_KEEPCNT, 3);
}

// ---- congestion control ------------------------------------------------------

static uint32_t estimate_ack_delay_ms(const struct nl_tcp_count *now) {
    uint64_t ms = now->round_trip_us / 1000;
    if (now->waiting > 0) {
        ms += (uint64_t)now->waiting * 1000 / (now->bytes_per_s > 0 ? now->bytes_per_s : 1);
    }
    return ms < UINT32_MAX ? (uint32_t)ms : UINT32_MAX;
}

void nl_tcp_judge(struct nl_tcp_path *path, const struct nl_tcp_count *now, uint64_t now_ms) {
    path->behind_ms = estimate_ack_delay_ms(now);
    uint32_t sent = now->sent - path->sent, repeated = now->repeated - path->repeated;
    bool far = now->round_trip_us > FAR_US && now->round_trip_us / 10 > now->shortest_us;
    bool steady = now->deviation_us < now->round_trip_us / 16;  // queueing would make it vary
    if (sent >= SENT_MIN && repeated >= sent / LOSS_SHARE && repeated > 0) {
        path->way = NL_TCP_LOSSY;
    } else if (far && steady && repeated == 0) {
        path->way = NL_TCP_LONGER;
    } else if (path->way == NL_TCP_LONGER ? !far : now_ms - path->lost_ms >= LOSSLESS_MS) {
        path->way = NL_TCP_USUAL;
    }
    if (repeated > 0) {
        path->lost_ms = now_ms;
    }
    if (sent >= SENT_MIN) {
        path->sent = now->sent;
        path->repeated = now->repeated;
    }
}

static bool set_congestion_control(int fd, const char *name) {
    return setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, name, (socklen_t)strlen(name)) == 0;
}

void nl_tcp_suit(int fd, struct nl_tcp_path *path, uint64_t now_ms) {
    struct tcp_info info = {0};
    socklen_t len = sizeof info, name_len = sizeof path->usual - 1;
    enum nl_tcp_way before = path->way;
    if (now_ms - path->looked_ms < LOOK_MS) {
        return;
    }
    path->looked_ms = now_ms;
    if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0 ||
        (path->usual[0] == '\0' &&
         getsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, path->usual, &name_len) != 0)) {
        return;
    }
    const struct nl_tcp_count now = {.sent = info.tcpi_data_segs_out,
                                     .repeated = info.tcpi_total_retrans,
                                     .round_trip_us = info.tcpi_rtt,
                                     .deviation_us = info.tcpi_rttvar,
                                     .shortest_us = info.tcpi_min_rtt,
                                     .waiting = info.tcpi_notsent_bytes,
                                     .bytes_per_s = info.tcpi_delivery_rate};
    nl_tcp_judge(path, &now, now_ms);
    if (path->way != before) {
        const char *const controls[] = {path->usual, "bbr", "cubic"};
        if (!set_congestion_control(fd, controls[path->way]) && path->way == NL_TCP_LONGER) {
            set_congestion_control(fd, "reno");  // Linux always provides reno
        }
    }
}

// On Linux, a repeated connect() waits for the first attempt.
static bool connect_uninterrupted(int fd, const struct addrinfo *to) {
    if (TEMP_FAILURE_RETRY(connect(fd, to->ai_addr, to->ai_addrlen)) == 0) {
        return true;
    }
    if (errno == EINPROGRESS || errno == EALREADY) {
        errno = ETIMEDOUT;
    }
    return false;
}

int nl_tcp_connect(const char *host, uint16_t port, uint32_t timeout_ms) {
    const struct timeval limit = {.tv_sec = timeout_ms / 1000,
                                  .tv_usec = (suseconds_t)(timeout_ms % 1000) * 1000};
    struct nl_dns_result found;
    int fd = -1;
    if (!nl_dns_resolve(host, port, &found)) {
        errno = 0;
        return -1;
    }
    for (const struct addrinfo *to = found.list; to != NULL && fd < 0; to = to->ai_next) {
        fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
        // On Linux, the send timeout also limits connect() (see socket(7)).
        if (fd >= 0 && (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit) != 0 ||
                        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) != 0 ||
                        !connect_uninterrupted(fd, to))) {
            close(fd);
            fd = -1;
        }
    }
    return fd;
}
