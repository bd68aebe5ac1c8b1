"""RPCs that an independent gRPC client calls directly. The product's own clients reach them only
over HTTP or on clusters that require client certificates."""

import os
import re
import urllib.parse
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from harness import ROOT, SLOW, Cluster, Control, stubs, wait_for
from oidc_provider import CLIENT, Provider


@pytest.fixture(scope="module")
def provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Provider]:
    made = Provider(tmp_path_factory.mktemp("provider"))
    yield made
    made.close()


@pytest.fixture(scope="module")
def cluster(provider: Provider) -> Iterator[Cluster]:
    sets = [*provider.settings(), f"jwt-keys-ca-file={provider.ca}"]
    with Cluster(nodes=1, agents=1, sets=sets) as made:
        yield made


@pytest.fixture
def channel(cluster: Cluster) -> Iterator[grpc.Channel]:
    with cluster.channel("n1") as made:
        yield made


def login_service(channel: grpc.Channel, token: str = "") -> Any:
    return Control(stubs()["login_grpc"].LoginServiceStub(channel), token)


def test_reflection_lists_the_services(cluster: Cluster, channel: grpc.Channel) -> None:
    call = channel.stream_stream("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo")
    list_services = b"\x3a\x00"  # field 7, empty
    metadata = [("authorization", f"Bearer {cluster.env['NODELINK_TOKEN']}")]
    [reply] = call(iter([list_services]), timeout=30 * SLOW, metadata=metadata)
    for service in ("Control", "Join", "Login", "Task"):
        assert f"nodelink.v1.{service}Service".encode() in reply


def test_reflection_describes_every_service(cluster: Cluster, channel: grpc.Channel) -> None:
    call = channel.stream_stream("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo")
    metadata = [("authorization", f"Bearer {cluster.env['NODELINK_TOKEN']}")]
    protos = (ROOT / "proto/nodelink/v1").glob("*.proto")
    services = {name: proto.name for proto in protos
                for name in re.findall(r"^service (\w+)", proto.read_text(), re.MULTILINE)}
    assert "JoinService" in services
    for name, file in services.items():
        symbol = f"nodelink.v1.{name}".encode()
        file_containing_symbol = bytes([0x22, len(symbol)]) + symbol  # field 4
        [reply] = call(iter([file_containing_symbol]), timeout=30 * SLOW, metadata=metadata)
        assert f"nodelink/v1/{file}".encode() in reply, name


def test_check_agent_accepts_only_the_token_of_that_agent(
        cluster: Cluster, channel: grpc.Channel) -> None:
    def check(token: str) -> None:
        stubs()["join_grpc"].JoinServiceStub(channel).CheckAgent(
            stubs()["join"].CheckAgentRequest(), timeout=30 * SLOW,
            metadata=[("agent-id", "a1"), ("agent-token", token)])

    with open(cluster.agent("a1")["token_file"]) as file:
        check(file.read().strip())
    with pytest.raises(grpc.RpcError) as refused:
        check(cluster.env["NODELINK_TOKEN"])
    assert refused.value.code() == grpc.StatusCode.UNAUTHENTICATED


def test_a_browser_code_works_once(cluster: Cluster, channel: grpc.Channel) -> None:
    messages, token = stubs()["login"], cluster.env["NODELINK_TOKEN"]
    code = login_service(channel, token).CreateBrowserCode(messages.CreateBrowserCodeRequest()).code
    request = messages.RedeemBrowserCodeRequest(code=code)
    assert login_service(channel).RedeemBrowserCode(request).token == token
    with pytest.raises(grpc.RpcError) as refused:
        login_service(channel).RedeemBrowserCode(request)
    assert refused.value.code() == grpc.StatusCode.UNAUTHENTICATED


def test_sign_on_starts_at_the_provider(provider: Provider, channel: grpc.Channel) -> None:
    request = stubs()["login"].BeginSignOnRequest(redirect_uri="https://ui.example.org/")
    first, second = (login_service(channel).BeginSignOn(request) for _ in range(2))
    address, _, query = first.url.partition("?")
    fields = dict(urllib.parse.parse_qsl(query))
    assert address.startswith(provider.url) and first.verifier not in first.url
    assert (fields["client_id"], fields["state"]) == (CLIENT, first.state)
    assert fields["redirect_uri"] == request.redirect_uri
    assert first.state != second.state and first.verifier != second.verifier


def test_renew_signs_the_key_for_the_calling_agent(cluster: Cluster, channel: grpc.Channel) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "agent another")])
    csr = x509.CertificateSigningRequestBuilder().subject_name(name).sign(key, hashes.SHA256())
    with open(cluster.agent("a1")["token_file"]) as file:
        metadata = [("agent-id", "a1"), ("agent-token", file.read().strip())]
    reply = stubs()["join_grpc"].JoinServiceStub(channel).Renew(
        stubs()["join"].RenewRequest(csr=csr.public_bytes(Encoding.DER)),
        timeout=30 * SLOW, metadata=metadata)
    certificate = x509.load_pem_x509_certificate(reply.certificate.encode())
    assert certificate.subject.rfc4514_string() == "CN=agent a1"
    assert certificate.public_key().public_numbers() == key.public_key().public_numbers()


def test_certify_reports_the_files_and_refuses_a_broken_one(cluster: Cluster) -> None:
    def certify(**files: str) -> tuple[str, str]:
        reply = cluster.control("n1").Certify(stubs()["control"].CertifyRequest(**files))
        return reply.ca, reply.certificate

    before = certify()
    assert before[0] == cluster.ca.read_text()
    assert before[1] and before[1] in (cluster.dir / "n1/node.pem").read_text()
    with pytest.raises(grpc.RpcError):
        certify(certificate=before[0])
    assert certify() == before


def test_a_repeated_certify_does_not_install_again() -> None:
    with Cluster(nodes=1, agents=0) as c:
        def certify(**files: str) -> str:
            return c.control("n1").Certify(stubs()["control"].CertifyRequest(**files)).certificate

        def installations() -> int:
            return (c.dir / "n1/nodelinkd.log").read_text().count("new certificates installed")

        own, ca = certify(), c.ca.read_text()
        assert certify(certificate=own) == certify(certificate=own) == own
        assert installations() == 1
        certify(certificate=own, ca=ca)
        assert installations() == 2

        # The operator's own file takes precedence only if it is newer and has changed.
        stored, = c.dir.glob("n1/*.tls/*node.pem")
        os.utime(stored, (0, 0))
        certify(certificate=own, ca=ca)
        assert installations() == 2
        with open(stored.name.replace("%", "/"), "a") as configured:
            configured.write("\n")
        certify(certificate=own, ca=ca)
        assert installations() == 3

        for _ in range(2):
            with pytest.raises(grpc.RpcError, match="rejected the new certificates"):
                certify(certificate=ca)
        assert certify() == own


def test_a_health_watch_reports_at_once_and_ends_when_cancelled(
        cluster: Cluster, channel: grpc.Channel) -> None:
    """This case is last. The node caches /metrics, from which calls.py reads this file's RPCs."""
    watch = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=30 * SLOW)
    assert next(watch) == b"\x08\x01"  # status: SERVING
    watch.cancel()
    counter = 'method="grpc.health.v1.Health/Watch",code="CANCELLED"} 1'
    wait_for("the end of the call", lambda: counter in "".join(cluster.metrics_of_running_nodes()))
