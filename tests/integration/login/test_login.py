"""Invitations, `login`, `logout`, and how the client finds its cluster."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from backups import backup, restore, set_aside
from certified_cluster import cluster_in
from connect_proxy import Proxy as HttpProxy
from harness import SLOW, Cluster, contents_below, free_ports, stubs, wait_for
from newcomer import Newcomer, fails, finish, ok, words
from node_control import config_of
from proxy import Proxy


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=3, agents=1) as made:
        yield made


@pytest.fixture
def ann(tmp_path):
    return Newcomer(tmp_path / "ann")


def invite(cluster, name, *flags, role="operator"):
    return cluster.json("user", "invite", name, *(["--role", role] if role else []), *flags)


def kinds(cluster, user):
    return sorted(t["kind"] for t in cluster.json("token", "list") if t["user"] == user)


def test_from_nothing_to_a_first_command(cluster, ann):
    line = ok(cluster.nl("user", "invite", "ann", "--role", "operator"))
    assert kinds(cluster, "ann") == ["invitation"]
    done = ann.paste(line)
    assert done.returncode == 0 and "as ann (operator)." in done.stderr, done.stderr
    assert ok(ann.nl("run", "a1", "--", "echo", "hello")) == "hello"
    assert kinds(cluster, "ann") == ["login"]
    token = ann.token()
    assert ann.token_file().stat().st_mode & 0o777 == 0o600

    ok(ann.paste(line))  # repeating the command changes nothing
    assert ann.token() == token and not list(ann.config.glob("pending/*"))
    fails(Newcomer(ann.home / "other").paste(line), "already used")

    assert ann.json("logout")["revoked"]
    fails(cluster.nl("whoami", env={"NODELINK_TOKEN": token}), "revoked")
    fails(ann.nl("whoami"), "you are logged out", code=2)
    assert "Already logged out" in ann.nl("logout").stderr
    fails(ann.paste(line), "not known")

    lines = cluster.json("audit", "--user", "ann")
    assert [(x["verb"], x["command"]) for x in lines if x["verb"] == "login" and "result" in x] == [
        ("login", "RedeemInvitation ann"), ("login", "RedeemInvitation ann"),
        ("login", f"Logout {token.split('_')[1]}")]
    stored = b"".join(data for node in cluster.dir.glob("n*/")
                      for data in contents_below(node).values())
    for secret in (token.split("_")[2], line.split("_")[2]):
        assert secret.encode() not in stored


def test_invitations_that_do_not_work(cluster, ann):
    address = cluster.addr("n2")

    def login(code):
        return ann.nl("login", address, "--invite", "-", input=code + "\n")

    made = invite(cluster, "bob")
    prefix, token_id, secret, pin = made["code"].split("_")
    fails(login(made["code"][:-1]), "incomplete or malformed", code=2)
    fails(login(f"{prefix}_{token_id}_{'a' * 26}_{pin}"), "not known")
    fails(login(f"{prefix}_{token_id}_{secret}_{'0' * 64}"), "from another CA")
    fails(ann.paste(made["command"], "--insecure"), "uses TLS", code=2)
    fails(cluster.nl("whoami", env={"NODELINK_TOKEN": f"nlu_{token_id}_{secret}"}), "invitation")
    ok(cluster.nl("token", "revoke", made["code"]))
    fails(login(made["code"]), "not known")

    fails(login(invite(cluster, "bob", "--expires", "1ms", role=None)["code"]), "has expired")

    made = invite(cluster, "bob")
    ok(cluster.nl("user", "remove", "bob"))
    ok(cluster.nl("user", "set", "bob", "--role", "admin"))
    fails(login(made["code"]), "not known")
    assert ann.json("cluster", "list") == [] and not list(ann.config.glob("pending/*"))
    wait_for("the refusal in the audit log", lambda: [
        x for x in cluster.json("audit")
        if x.get("token") == made["id"] and "not known" in x.get("refused", "")])

    fails(cluster.nl("user", "invite", "nobody"), "--role")
    fails(cluster.nl("user", "invite", "nobody", "--role", "nosuch"), "no role nosuch")
    fails(cluster.nl("user", "invite", "--sso"), "jwt-client-id")
    fails(ann.nl("login", address, "--ca-sha256", pin), "not configured for single sign-on")
    fails(ann.nl("login", address), "no CA is known")
    fails(ann.nl("login"), "no cluster is configured", code=2)
    assert "nobody" not in [u["user"] for u in cluster.json("user", "list")]


def test_the_current_roles_and_the_lifetime_apply(cluster, ann):
    made = invite(cluster, "cy", role="admin")
    ok(cluster.nl("user", "set", "cy", "--role", "viewer"))
    assert json.loads(ok(ann.paste(made["command"], "-o", "json")))["roles"] == ["viewer"]
    ok(ann.paste(invite(cluster, "cy", "--token-expires", "1ms", role=None)["command"]))
    fails(ann.nl("whoami"), "has expired")
    ok(ann.nl("logout"))


def test_one_of_several_at_the_same_moment_wins(cluster, tmp_path):
    code = invite(cluster, "dee")["code"]
    people = [Newcomer(tmp_path / str(n)) for n in range(6)]
    started = [person.start("login", cluster.addr(f"n{n % 3 + 1}"), "--invite", code)
               for n, person in enumerate(people)]
    results = [finish(process) for process in started]
    (winner,) = [person for person, done in zip(people, results) if done.returncode == 0]
    assert sum("already used" in done.stderr for done in results) == 5
    for name in cluster.names():
        assert ok(winner.nl("whoami", "--addr", cluster.addr(name))) == "dee (operator)"


def test_a_dead_leader_stops_neither_login_nor_logout(cluster, ann):
    made, leader = invite(cluster, "eve"), cluster.leader()
    cluster.kill(leader)
    try:
        ok(ann.paste(made["command"], "--timeout", f"{30 * SLOW}s"))
        assert ok(ann.nl("whoami")) == "eve (operator)"
        assert ann.json("logout")["revoked"]
    finally:
        cluster.start(leader)
    cluster.wait_healthy()
    cluster.verify()


def test_an_address_that_the_certificate_does_not_name(cluster, ann):
    """Login works through an address such as that of a load balancer or a tunnel."""
    with Proxy(cluster.addr("n1")) as tunnel:
        address = tunnel.address.replace("127.0.0.1", "[::ffff:127.0.0.1]")
        ok(ann.nl("login", address, "--invite", invite(cluster, "fay")["code"]))
        assert ok(ann.nl("whoami", "--addr", address)) == "fay (operator)"
        tunnel.cut()
    # Without the tunnel, the client uses the nodes' own addresses.
    assert ok(ann.nl("whoami")) == "fay (operator)"


def test_a_configured_cluster_is_never_overwritten(cluster, ann):
    folder = ann.config / "clusters" / cluster.status()["cluster"]
    folder.mkdir(parents=True)
    conf = folder / "cluster.conf"
    conf.write_text(f"addresses = 127.0.0.1:{free_ports(1)}\n")
    line = invite(cluster, "gil")["command"]
    fails(ann.paste(line), "already refers to another cluster")

    shutil.copy(cluster.env["NODELINK_CACERT"], folder / "ca.pem")
    (folder / "token").touch(0o600)
    (folder / "token").write_text(cluster.env["NODELINK_TOKEN"])
    settings = f"addresses = {cluster.env['NODELINK_ADDR']}\nca-file = ca.pem\ntoken-file = token\n"
    conf.write_text(settings)
    # With only one cluster configured, the client uses it without a default setting.
    assert "administrator" in ok(ann.nl("whoami"))
    assert [c["usual"] for c in ann.json("cluster", "list")] == [True]
    fails(ann.paste(line), "--as NAME")
    fails(ann.nl("logout"), "no token from 'nodelink login'")

    assert "nodelink cluster use me" in ann.paste(line, "--as", "me").stderr
    assert "administrator" in ok(ann.nl("whoami")) and conf.read_text() == settings
    fails(ann.nl("cluster", "use", "you"), "no cluster is called you", code=2)
    ok(ann.nl("cluster", "use", "me"))
    assert ok(ann.nl("whoami")) == "gil (operator)"


def test_a_node_needs_no_address_or_ca(cluster, tmp_path):
    root = Newcomer(tmp_path / "root", NODELINKD_CONFIG=config_of(cluster, "n2"))
    assert "a1" in ok(root.nl("agent", "list", NODELINK_TOKEN=cluster.env["NODELINK_TOKEN"]))
    fails(root.nl("whoami"), "run nodelink login")
    ok(root.nl("login", "--invite", invite(cluster, "hal")["code"]))
    assert ok(root.nl("whoami")) == "hal (operator)"


def lose_the_answers(cluster):
    """Starts a fake node that forwards each login to a real node, but returns an error instead of
    the reply."""
    channel = cluster.channel("n1")
    real = stubs()["login_grpc"].LoginServiceStub(channel)

    class Service(stubs()["login_grpc"].LoginServiceServicer):
        def GetLoginInfo(self, request, context):
            return real.GetLoginInfo(request)

        def RedeemInvitation(self, request, context):
            real.RedeemInvitation(request)
            context.abort(grpc.StatusCode.INTERNAL, "the connection broke")

    server = grpc.server(ThreadPoolExecutor(1))
    stubs()["login_grpc"].add_LoginServiceServicer_to_server(Service(), server)
    address = cluster.listen(server)
    server.start()
    return server, address


def test_unknown_outcome_restore_and_an_unreachable_cluster(ann, tmp_path):
    with Cluster(nodes=1, agents=0) as cluster:
        made, later = invite(cluster, "ann"), invite(cluster, "bob")
        server, address = lose_the_answers(cluster)
        try:
            fails(ann.nl("login", address, "--invite", made["code"]), "repeat the same command")
        finally:
            server.stop(None)
        assert kinds(cluster, "ann") == ["login"]
        ok(ann.paste(made["command"]))

        # In the backup, Bob's invitation is still unused.
        file = backup(cluster, tmp_path / "backup")
        bob = Newcomer(tmp_path / "bob")
        ok(bob.paste(later["command"]))
        cluster.kill("n1")
        fails(bob.nl("logout"), "--force", code=3)
        assert not bob.json("logout", "--force")["revoked"]
        set_aside(cluster, "n1")
        restore(cluster, "n1", file)
        cluster.start("n1")
        cluster.wait_healthy()
        assert ok(ann.nl("whoami")) == "ann (operator)"
        fails(bob.paste(later["command"]), "not known")


def test_client_certificates_a_proxy_and_a_new_ca(tmp_path):
    with cluster_in(tmp_path) as nodes:

        def line(name):
            return ok(nodes.nodelink("user", "invite", name, "--role", "viewer"))

        ann, bob = Newcomer(tmp_path / "ann"), Newcomer(tmp_path / "bob", **nodes.client_files)
        first, during, after = line("ann"), line("bob"), line("bob")
        fails(ann.paste(first), "requires a client certificate")
        proxy = HttpProxy(tmp_path, nodes.ports[7000])
        try:
            ok(ann.paste(first, **nodes.client_files, NODELINK_PROXY=proxy.url,
                         NODELINK_PROXY_PASSWORD_FILE=str(proxy.password)))
            assert ok(ann.nl("whoami")) == "ann (viewer)"  # works without the proxy variables
        finally:
            proxy.stop()
        fails(ann.nl("whoami"), "proxy", code=3)

        rotate = ["rotate-ca", "--dir", nodes.directory]
        ok(nodes.cert(*rotate, "--again"))
        ok(bob.paste(during))
        nodes.issue_admin("--replace")
        ok(nodes.cert(*rotate, "--overlap", "0s"))
        assert ok(bob.nl("whoami")) == "bob (viewer)"
        fails(bob.paste(after), "CA was rotated")
        ok(bob.nl(*words(line("cy"))))
        assert ok(bob.nl("whoami")) == "cy (viewer)"
