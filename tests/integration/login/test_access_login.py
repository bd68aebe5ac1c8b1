"""Who may call what in LoginService: every method with every kind of token. The other services are
in test_access.py."""

import grpc

from access_matrix import STRANGERS
from harness import Cluster, Control, stubs
from jwt_provider import Provider
from people import USERS, People

OK, OUT = grpc.StatusCode.OK, grpc.StatusCode.UNAUTHENTICATED
INVALID = grpc.StatusCode.INVALID_ARGUMENT
HASH = bytes(32)
# For each method: a request without a valid invitation or ID token, and its status for
# unauthenticated callers and for users. No token, not even an administrator's, can replace the
# credential in the request.
METHODS = {
    "GetLoginInfo": (lambda token: {}, OK, OK),
    "RedeemInvitation": (
        lambda token: dict(zip(("id", "secret"), token.split("_")[1:]), token_sha256=HASH),
        OUT, OUT),
    "ExchangeIdToken": (lambda token: {"id_token": token, "token_sha256": HASH}, OUT, OUT),
    "BeginSignOn": (lambda token: {"redirect_uri": ""}, INVALID, INVALID),
    "CreateBrowserCode": (lambda token: {}, OUT, OK),
    "RedeemBrowserCode": (lambda token: {"code": token}, OUT, OUT),
    "Logout": (lambda token: {}, OUT, OK),
}


def service():
    return stubs()["login"].DESCRIPTOR.services_by_name["LoginService"]


def test_nothing_is_without_a_row():
    assert {m.name for m in service().methods} == set(METHODS)


def code_of(channel, method, token):
    kind = getattr(stubs()["login"], service().methods_by_name[method].input_type.name)
    try:
        stub = Control(stubs()["login_grpc"].LoginServiceStub(channel), token)
        getattr(stub, method)(kind(**METHODS[method][0](token)))
        return OK
    except grpc.RpcError as e:
        return e.code()


def test_every_method(tmp_path):
    keys = Provider(tmp_path).file
    sets = ["jwt-issuer=https://id", "jwt-client-id=cli", f"jwt-keys-file={keys}"]
    with Cluster(nodes=1, agents=2, sets=sets) as cluster:
        people = People(cluster)
        with cluster.channel("n1") as channel:
            for method, (_, for_strangers, for_users) in METHODS.items():
                for who in [*STRANGERS, *USERS]:
                    expected = for_strangers if who in STRANGERS else for_users
                    assert code_of(channel, method, people.tokens[who]) == expected, (method, who)
            administrator = cluster.env["NODELINK_TOKEN"]
            assert code_of(channel, "Logout", administrator) == grpc.StatusCode.FAILED_PRECONDITION
        # Each logout has revoked only the caller's own token.
        assert [t["id"] for t in cluster.json("token", "list")] == [
            people.tokens["expired"].split("_")[1]]
