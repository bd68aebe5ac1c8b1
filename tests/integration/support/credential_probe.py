"""Presents credentials to nodes. It is a program, so that a test can run it in another network.

Standard input is a JSON object: `cluster` (its name), `ca` (a file), `nodes` (as `node list` prints
them) and `credentials` ({label: [kind, value]}). The output is {label: {node: answer}}, where an
answer is "accepted", "refused" or an unexpected error.
"""

import hashlib
import hmac
import json
import pathlib
import socket
import ssl
import struct
import sys

import grpc

TIMEOUT = 20
RAFT_MAGIC = b"nlraft2\n"  # cluster/raft/wire/handshake.h


class Node:
    def __init__(self, cluster: str, ca: str, node: dict, peer: dict) -> None:
        """The credentials of a node are presented in the name of `peer`."""
        self.cluster, self.ca, self.node, self.peer = cluster, ca, node, peer
        trusted = grpc.ssl_channel_credentials(pathlib.Path(ca).read_bytes())
        self.channel = grpc.secure_channel(node["grpc_address"], trusted)

    def call(self, method: str, metadata: dict[str, str],
             accepted: grpc.StatusCode = grpc.StatusCode.OK) -> str:
        """Sends an empty request."""
        code, details = grpc.StatusCode.OK, ""
        try:
            call = self.channel.unary_unary(f"/nodelink.v1.{method}")
            call(b"", metadata=list(metadata.items()), timeout=TIMEOUT)
        except grpc.RpcError as e:
            code, details = e.code(), e.details()
        answers = {accepted: "accepted", grpc.StatusCode.UNAUTHENTICATED: "refused"}
        return answers.get(code, f"{code}: {details}")

    def token(self, token: str) -> str:
        return self.call("ControlService/WhoAmI", {"authorization": f"Bearer {token}"})

    def agent(self, name_and_token: list[str]) -> str:
        metadata = dict(zip(("agent_id", "agent_token"), name_and_token))
        return self.call("JoinService/CheckAgent", metadata)

    def secret(self, secret: str) -> str:
        """A node notices that the request is empty only after it has accepted the caller."""
        peer = str(self.peer["id"])
        proof = hmac.digest(secret.encode(), f"peer|{self.cluster}|{peer}".encode(), "sha256")
        metadata = {"nodelink-peer": peer, "nodelink-peer-auth": proof.hex()}
        return self.call("PeerService/ChangeMember", metadata, grpc.StatusCode.INVALID_ARGUMENT)

    def certificate(self, stem: str) -> str:
        """The Raft port answers a greeting only if it trusts the caller's certificate."""
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(f"{stem}.pem", f"{stem}.key")
        host, port = self.node["raft_address"].split(":")
        ids = struct.pack("<QQ", self.peer["id"], self.node["id"])
        hello = RAFT_MAGIC + ids + hashlib.sha256(self.cluster.encode()).digest() + bytes(32)
        try:
            with socket.create_connection((host, int(port)), TIMEOUT) as plain:
                with context.wrap_socket(plain, server_hostname=host) as connection:
                    return greet(connection, hello)
        except OSError as e:
            return repr(e)


def greet(connection: ssl.SSLSocket, hello: bytes) -> str:
    """In TLS 1.3, the client learns only after its handshake that its certificate was refused."""
    try:
        connection.sendall(hello)
        return "accepted" if connection.recv(1) else "refused"
    except (ssl.SSLError, ConnectionError):
        return "refused"


def main() -> None:
    request = json.load(sys.stdin)
    nodes = request["nodes"]
    answers: dict[str, dict[str, str]] = {label: {} for label in request["credentials"]}
    for i, member in enumerate(nodes):
        node = Node(request["cluster"], request["ca"], member, nodes[i - 1])
        for label, (kind, value) in request["credentials"].items():
            answers[label][member["name"]] = getattr(node, kind)(value)
    json.dump(answers, sys.stdout)


if __name__ == "__main__":
    main()
