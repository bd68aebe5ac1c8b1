// TCP tuning for connections that carry short messages.
#ifndef NODELINK_COMMON_NET_TCP_H
#define NODELINK_COMMON_NET_TCP_H

#include <stdint.h>

// Asks the kernel to retransmit lost packets early and, where supported, without backoff.
void nl_tcp_repeat_soon(int fd);
// Enables keepalive: probes start after `idle_s` seconds of silence and fail after as long again.
void nl_tcp_keep_alive(int fd, int idle_s);

// The observed condition of a connection's network path. Zero it before use.
//
// Common congestion control algorithms treat every loss as congestion. With 20% loss and 15 tasks a
// second of 7 KB output each, writes stalled for up to 6 s with cubic and 3 s with bbr. However,
// bbr treats a rise in latency as congestion for up to 10 s: with 50 ms added each way, reads
// failed for that long. The algorithm is therefore chosen by the path's condition.
enum nl_tcp_way {
    NL_TCP_USUAL,   // the system's default algorithm
    NL_TCP_LOSSY,   // packets are being lost: bbr
    NL_TCP_LONGER,  // latency has risen: cubic or reno
};
struct nl_tcp_path {
    uint32_t sent, repeated;  // packets sent and retransmitted at the last sample
    uint64_t looked_ms;       // time of the last sample
    uint64_t lost_ms;         // time of the last loss
    enum nl_tcp_way way;
    uint32_t behind_ms;  // estimated delay until a new write is acknowledged
    char usual[16];
};

// The kernel's counters, from which nl_tcp_judge updates the path's condition.
struct nl_tcp_count {
    uint32_t sent, repeated, round_trip_us, deviation_us, shortest_us;
    uint32_t waiting;      // bytes written but not yet sent
    uint64_t bytes_per_s;  // the latest delivery rate
};
void nl_tcp_judge(struct nl_tcp_path *path, const struct nl_tcp_count *now, uint64_t now_ms);
// Samples the connection at most twice a second, and switches to the suitable congestion control
// algorithm if the system allows it.
void nl_tcp_suit(int fd, struct nl_tcp_path *path, uint64_t now_ms);

// Resolves the name, then tries each address for up to `timeout_ms`, which also limits each later
// read and write. Returns a descriptor, or -1 with errno (0: unknown name). Blocking, any thread.
// With that limit, reads and writes can fail with EINTR even without a signal handler (signal(7)).
int nl_tcp_connect(const char *host, uint16_t port, uint32_t timeout_ms);

#endif
