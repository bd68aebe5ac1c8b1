"""Ports of loopback for servers of tests: nobody else gets them while the test's process lives."""

import random
import socket

# Above 10080, the highest port that browsers refuse, and below the range that the kernel gives to
# outgoing connections.
FIRST, LAST = 10100, 32000

_held = []


def _hold(port):
    """A bound socket that doesn't listen keeps others off the port, also while its server is down.
    Servers set SO_REUSEADDR and may listen there all the same (ip(7)); without it, as here, a
    socket can't be bound to a port that anybody has."""
    s = socket.socket()
    try:
        s.bind(("127.0.0.1", port))
    except OSError:
        s.close()
        return None
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return s


def free_ports(count):
    """The first of `count` ports in a row."""
    while True:
        first = random.randint(FIRST, LAST - count)
        sockets = [_hold(first + i) for i in range(count)]
        if all(sockets):
            _held.extend(sockets)
            return first
        for s in filter(None, sockets):
            s.close()


def free_port():
    return free_ports(1)
