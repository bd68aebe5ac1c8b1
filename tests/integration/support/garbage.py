"""Sends bytes that belong to no protocol to the ports of each node."""

import socket


def check_garbage_on_the_ports(shared):
    for node in shared.config()["nodes"]:
        for address in (node["grpc"], node["raft"]):
            host, port = address.rsplit(":", 1)
            for data in (
                b"GET / HTTP/1.1\r\n\r\n",
                b"\0" * 4096,
                b"\xff" * 70000,
                b"PRI * HTTP/2.0\r\n",
            ):
                with socket.create_connection((host, int(port)), timeout=5) as s:
                    try:
                        s.sendall(data)
                    except OSError:
                        pass
    assert shared.nl("run", "a1", "--", "true").returncode == 0
    shared.wait_healthy()
