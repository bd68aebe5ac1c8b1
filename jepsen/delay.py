"""Delays by MS milliseconds every packet that the hosts' firewall rules send to a netfilter queue.

    delay.py MS NAMESPACE ...       NAMESPACE: a file like /proc/PID/ns/net

The kernel keeps the packets and sends only their ids here (linux/netfilter/nfnetlink_queue.h).
The program prints `ready` once all queues exist. When its standard input closes, it releases the
remaining packets, prints the longest extra delay in ms that a busy machine caused, and exits.
"""

import collections
import contextlib
import os
import select
import socket
import struct
import sys
import time

from spaces import enter

QUEUE = 7
NETLINK_NETFILTER = 12
SUBSYSTEM = 3 << 8  # NFNL_SUBSYS_QUEUE
PACKET, CONFIG, VERDICT_BATCH = SUBSYSTEM | 0, SUBSYSTEM | 2, SUBSYSTEM | 3
CFG_CMD, CFG_PARAMS, CFG_MAXLEN = 1, 2, 3
PACKET_HDR, VERDICT_HDR = 1, 2
BIND, COPY_META, ACCEPT = 1, 1, 1
REQUEST, ACK = 1, 4
PACKETS_MAX = 100_000
HEADS = 20  # bytes in the netlink and netfilter headers


def attribute(kind: int, data: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) % 4)


def message(kind: int, attributes: bytes, flags: int = REQUEST) -> bytes:
    body = struct.pack(">BBH", 0, 0, QUEUE) + attributes
    return struct.pack("=IHHII", 16 + len(body), kind, flags, 0, 0) + body


def ask(s: socket.socket, attributes: bytes) -> None:
    s.send(message(CONFIG, attributes, REQUEST | ACK))
    code = struct.unpack_from("=i", s.recv(4096), 16)[0]
    if code != 0:
        raise OSError(-code, "the kernel gives no packet queue")


def numbers(data: bytes) -> list[int]:
    """Returns the ids of the packets that these netlink messages announce."""
    found, at = [], 0
    while at < len(data):
        length, kind = struct.unpack_from("=IH", data, at)
        part = at + HEADS
        while kind == PACKET and part < at + length:
            size, what = struct.unpack_from("=HH", data, part)
            if what == PACKET_HDR:
                found.append(struct.unpack_from(">I", data, part + 4)[0])
                break
            part += (size + 3) & ~3
        at += (length + 3) & ~3
    return found


class Queue:
    """One host's netfilter queue. Packets are released in arrival order after the delay."""

    def __init__(self, space: str, seconds: float) -> None:
        enter(space)
        self.seconds = seconds
        self.held: collections.deque[tuple[float, int]] = collections.deque()
        self.latest = 0.0  # the longest that a packet was held beyond the requested delay
        self.socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 << 20)
        self.socket.bind((0, 0))
        ask(self.socket, attribute(CFG_CMD, struct.pack(">BBH", BIND, 0, socket.AF_INET)))
        limits = attribute(CFG_PARAMS, struct.pack(">IB", 0, COPY_META))
        ask(self.socket, limits + attribute(CFG_MAXLEN, struct.pack(">I", PACKETS_MAX)))

    def take(self) -> None:
        due = time.monotonic() + self.seconds
        with contextlib.suppress(BlockingIOError):
            while True:
                data = self.socket.recv(1 << 16, socket.MSG_DONTWAIT)
                self.held.extend((due, n) for n in numbers(data))

    def release(self) -> None:
        """Releases the packets that are due. One verdict covers all packets up to the last id."""
        last = None
        while self.held and self.held[0][0] <= (now := time.monotonic()):
            due, last = self.held.popleft()
            self.latest = max(self.latest, now - due)
        if last is not None:
            verdict = attribute(VERDICT_HDR, struct.pack(">II", ACCEPT, last))
            self.socket.send(message(VERDICT_BATCH, verdict))


def go_first() -> None:
    """Raises this process's priority, so that a busy machine does not add to the packet delay."""
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except OSError:  # some control groups forbid real-time scheduling
        os.setpriority(os.PRIO_PROCESS, 0, -20)


def main() -> None:
    go_first()
    queues = {q.socket: q for q in [Queue(s, float(sys.argv[1]) / 1000) for s in sys.argv[2:]]}
    print("ready", flush=True)
    ending = False
    while not ending or any(q.held for q in queues.values()):
        due = [q.held[0][0] for q in queues.values() if q.held]
        wait = max(0.0, min(due) - time.monotonic()) if due else None
        for s in select.select([*queues, *([] if ending else [sys.stdin])], [], [], wait)[0]:
            if s is sys.stdin:
                ending = True
            else:
                queues[s].take()
        for queue in queues.values():
            queue.release()
    print(round(max(q.latest for q in queues.values()) * 1000))


if __name__ == "__main__":
    main()
