"""A name server for the hosts of a run (RFC 1035): NAME.nodes is the address of host NAME.

    names.py ADDRESS NAME=ADDRESS ...       prints `ready`, then answers on port 53 of ADDRESS
"""

import socket
import struct
import sys

PORT, DOMAIN = 53, "nodes"
A, IN = 1, 1
ANSWER, NAME_ERROR = 0x8580, 0x8583  # authoritative reply, recursion available
TTL_S = 5


def question(packet: bytes) -> tuple[str, int, int]:
    """Parses a DNS query. Returns the name, the record type and the question's end offset."""
    at, labels = 12, []
    while packet[at] != 0:
        labels.append(packet[at + 1 : at + 1 + packet[at]].decode())
        at += 1 + packet[at]
    return ".".join(labels).lower(), struct.unpack_from(">H", packet, at + 1)[0], at + 5


def reply(packet: bytes, addresses: dict[str, str]) -> bytes:
    name, kind, end = question(packet)
    host, _, domain = name.partition(".")
    known = domain == DOMAIN and host in addresses
    answers = b""
    if known and kind == A:
        address = socket.inet_aton(addresses[host])
        answers = struct.pack(">HHHIH", 0xC00C, A, IN, TTL_S, len(address)) + address
    flags = ANSWER if known else NAME_ERROR
    head = packet[:2] + struct.pack(">5H", flags, 1, int(bool(answers)), 0, 0)
    return head + packet[12:end] + answers


def ask(server: str, name: str, seconds: float) -> str:
    """Resolves a name to its address. Raises TimeoutError if the server does not answer."""
    labels = b"".join(bytes([len(word)]) + word.encode() for word in name.split("."))
    packet = struct.pack(">6H", 77, 0x0100, 1, 0, 0, 0) + labels + struct.pack(">BHH", 0, A, IN)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        s.settimeout(seconds)
        s.connect((server, PORT))
        s.send(packet)
        return socket.inet_ntoa(s.recv(512)[-4:])


def main() -> None:
    addresses = dict(word.split("=", 1) for word in sys.argv[2:])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        s.bind((sys.argv[1], PORT))
        print("ready", flush=True)
        while True:
            packet, sender = s.recvfrom(4096)
            s.sendto(reply(packet, addresses), sender)


if __name__ == "__main__":
    main()
