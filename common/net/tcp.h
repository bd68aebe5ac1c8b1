// What the kernel is asked to do for connections that carry short messages.
#ifndef NODELINK_COMMON_NET_TCP_H
#define NODELINK_COMMON_NET_TCP_H

#include <stdint.h>

// Lost packets of this connection are sent again soon, and at equal times as far as the kernel can.
void nl_tcp_repeat_soon(int fd);
// A host that vanished is found out: asked after idle_s seconds of silence, given up in as long
// again.
void nl_tcp_keep_alive(int fd, int idle_s);

// What was seen of a connection's path; zeroed at first.
//
// The usual controls of congestion take each loss for a full line and send ever less: with one
// packet in five lost, and 15 tasks a second of 7 KB output each, writes stood still for up to 6 s
// with cubic, 3 s with bbr. But bbr holds a way that has become longer for a full line, up to 10 s:
// with 50 ms more each way reads failed for as long. So each has its time.
enum nl_tcp_way {
    NL_TCP_USUAL,   // the control that the system chose
    NL_TCP_LOSSY,   // bbr
    NL_TCP_LONGER,  // than before: any but bbr
};
struct nl_tcp_path {
    uint32_t sent, repeated;  // packets, up to the last look
    uint64_t looked_ms;       // when that was
    uint64_t lost_ms;         // when one was lost last
    enum nl_tcp_way way;
    uint32_t behind_ms;  // what is written now is acknowledged so much later
    char usual[16];
};

// The decision: `now` has what the kernel counts, times are in microseconds.
struct nl_tcp_count {
    uint32_t sent, repeated, round_trip_us, deviation_us, shortest_us;
    uint32_t waiting;      // bytes that were written and not yet sent
    uint64_t bytes_per_s;  // as they were last delivered
};
void nl_tcp_judge(struct nl_tcp_path *path, const struct nl_tcp_count *now, uint64_t now_ms);
// Looks at a connection, twice a second at most, and takes the control that suits it where the
// system allows that.
void nl_tcp_suit(int fd, struct nl_tcp_path *path, uint64_t now_ms);

// Blocks: looks the name up, then tries each address for up to timeout_ms, which is then the limit
// of each read and write, too. A descriptor, or -1. Any thread.
int nl_tcp_connect(const char *host, uint16_t port, uint32_t timeout_ms);

#endif
