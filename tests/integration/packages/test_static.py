"""The archives and RPM packages of the static programs, on hosts that are not Debian."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import ssl
import urllib.request

import pytest
from collector import Collector
from debian_packages import SEARCHED, fill
from floods import connect, greeting, many_headers_after_a_call, send_until_closed
from harness import BIN, DISTANT_MONTH, RAFT_FLAGS, ROOT, SLOW, Cluster, new_id, wait_for
from joined_hosts import cluster  # noqa: F401: a fixture
from libc_overrides import OVERRIDES
from machine import Machine, impossible
from node_setup import HOSTS
from oidc_provider import CLIENT, Provider
from openssl_certs import make_ca, make_cert
from ports import free_port, free_ports
from static_programs import (
    PROGRAMS, STATIC, Root, check_metrics_endpoint, link, name_server, old_glibc, output,
    query_rpm, roots_impossible)
from webhooks import Receiver

NAMES = ("nodelink", "nodelink-agent")
AGENT = ["nodelink-agent", "--config", "/etc/nodelink/agent.conf"]

# An NSS module with one user, who is in 100 groups. It is linked without libc, so any glibc can
# load it.
NSS_MODULE = r"""
#include <grp.h>
#include <nss.h>
#include <pwd.h>
#include <stdlib.h>

static int equal(const char *a, const char *b) {
    while (*a != '\0' && *a == *b) { a++, b++; }
    return *a == *b;
}
enum nss_status _nss_sss_getpwuid_r(uid_t uid, struct passwd *ret) {
    *ret = (struct passwd){"ann", "*", 70001, 70002, "", "/tmp", "/bin/sh"};
    return uid == 70001 ? NSS_STATUS_SUCCESS : NSS_STATUS_NOTFOUND;
}
enum nss_status _nss_sss_getpwnam_r(const char *name, struct passwd *ret) {
    return _nss_sss_getpwuid_r(equal(name, "ann") ? 70001 : 0, ret);
}
enum nss_status _nss_sss_getgrgid_r(gid_t gid, struct group *ret) {
    static char *members[] = {0};
    *ret = (struct group){"domain users", "*", 70002, members};
    return gid == 70002 ? NSS_STATUS_SUCCESS : NSS_STATUS_NOTFOUND;
}
enum nss_status _nss_sss_getgrnam_r(const char *name, struct group *ret) {
    return _nss_sss_getgrgid_r(equal(name, "domain users") ? 70002 : 0, ret);
}
enum nss_status _nss_sss_initgroups_dyn(const char *user, gid_t primary, long *count, long *room,
                                        gid_t **groups) {
    *room += 99;
    *groups = realloc(*groups, *room * sizeof **groups);
    for (gid_t gid = 80000; equal(user, "ann") && gid < 80099; gid++) {
        (*groups)[(*count)++] = gid;
    }
    return NSS_STATUS_SUCCESS;
}
"""


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """Builds the packages, and returns {(name, "tar" or "rpm"): file}."""
    link()
    directory = tmp_path_factory.mktemp("packages")
    printed = output(ROOT / "scripts/package", "--format", "tar,rpm", "--dir", directory,
                     "--build", BIN.parent, env={**os.environ, "COMPRESSION": "gzip"})
    keys = [(name, kind) for name in NAMES for kind in ("tar", "rpm")] + [("nodelinkd", "tar")]
    return dict(zip(keys, printed.splitlines(), strict=True))


@pytest.fixture
def root(packages, tmp_path):
    if roots_impossible():
        pytest.skip(roots_impossible())
    yield Root(tmp_path / "root", [packages[name, "tar"] for name in NAMES])
    shutil.rmtree(tmp_path / "root", ignore_errors=True)  # killed processes may still write


@pytest.fixture
def old_root(root):
    """A root directory with glibc 2.28, whose nsswitch.conf names SSSD, and a fake SSSD module."""
    files = old_glibc()
    shutil.copytree(files / "lib64", root.path / "lib64", symlinks=True)
    shutil.copy(files / "usr/bin/getent", root.path / "usr/bin")
    shutil.copy(files / "etc/nsswitch.conf", root.path / "etc")
    output("cc", "-shared", "-fPIC", "-nostdlib", "-fno-stack-protector", "-x", "c", "-",
           "-o", root.path / "lib64/libnss_sss.so.2", input=NSS_MODULE)
    root.write("/etc/passwd", "root:x:0:0::/tmp:/bin/sh\n")
    root.write("/etc/group", "root:x:0:\n")
    assert "2.28" in root.run("getent", "--version")
    return root


class Host:
    """An agent that runs in a chroot and has joined the cluster."""

    def __init__(self, nodes, root):
        self.nodes, self.root, self.name = nodes, root, new_id("host")
        root.run("nodelink-agent", "join", nodes.address("n1"), "--token", nodes.token(),
                 "--name", self.name)

    def nl(self, *args):
        r = self.nodes.nodelink(*args)
        assert r.returncode == 0, r.stderr
        return r.stdout

    def run(self, command, *flags):
        return self.nl("run", self.name, "--wait-for-agent", "1m", *flags, "--", command)

    @contextlib.contextmanager
    def running(self, *flags, **options):
        with self.root.running(*AGENT, *flags, **options):
            assert self.run("echo ready") == "ready\n"
            yield self


@pytest.fixture
def join(cluster):  # noqa: F811
    return lambda root: Host(cluster, root)


@pytest.fixture
def trace(monkeypatch):
    """The ID of the trace that the test's tasks belong to."""
    trace = os.urandom(16).hex()
    monkeypatch.setenv("TRACEPARENT", f"00-{trace}-{'1' * 16}-01")
    return trace


# ---- the programs --------------------------------------------------------------------


@pytest.mark.parametrize("program", [*PROGRAMS, "nodelinkd"])
def test_static_and_position_independent(packages, program):
    headers = output("readelf", "--wide", "--program-headers", "--dynamic", STATIC / program)
    assert "INTERP" not in headers and "NEEDED" not in headers
    assert "file type is DYN" in headers


def overrides(program):
    """The libc functions that the program takes from common/rpc/interpose."""
    symbols = (line.split() for line in output("nm", "--defined-only", program).splitlines())
    found = {name: address for address, _, name in symbols if name in OVERRIDES}
    sources = output("addr2line", "-e", program, input="\n".join(found.values())).splitlines()
    return {name for name, source in zip(found, sources) if "common/rpc/interpose/" in source}


@pytest.mark.parametrize("program", [*NAMES, "nodelinkd"])
def test_libc_overrides_are_linked(packages, program):
    assert overrides(STATIC / program) == overrides(BIN / program) >= {"connect"}


# ---- hosts ---------------------------------------------------------------------------


def test_root_with_only_busybox(join, root, tmp_path):
    assert not list(root.path.rglob("*.so*"))
    with join(root).running() as host:
        assert host.run("ls /").split() == "bin dev etc proc tmp usr var".split()
        (tmp_path / "file").write_text("content")
        host.nl("cp", tmp_path / "file", f"{host.name}:/tmp/")
        assert (root.path / "tmp/file").read_text() == "content"

        # Without getent, users are read from /etc/passwd and /etc/group.
        members = ",".join(f"member{i}" for i in range(2000))
        root.write("/etc/passwd", "+nis::::::\nbob:x:1500:1500::/tmp:/bin/sh\n")
        root.write("/etc/group", f"a:x:7:bob\nb:x:8:bobby\nlarge:x:9:{members},bob\n")
        assert host.run("id -u; id -G", "--as", "bob").split() == ["1500", "1500", "7", "9"]

        client = {"NODELINK_ADDR": host.nodes.address("n1"), "NODELINK_CACERT": "/etc/ca.pem",
                  "NODELINK_TOKEN": (host.nodes.directory / "admin.token").read_text().strip()}
        shutil.copy(host.nodes.directory / "ca.pem", root.path / "etc")
        assert root.run("nodelink-ssh", host.name, "echo", "hello", env=client) == "hello\n"
        assert f'"{host.name}"' in root.run("nodelink-inventory", "--list", env=client)


def test_root_with_old_glibc_and_directory_users(join, old_root, tmp_path):
    with join(old_root).running() as host:
        ids = host.run("id -u; echo $USER; id -G", "--as", "ann").split()
        assert ids == ["70001", "ann", "70002", *map(str, range(80000, 80099))]
        for unknown in ("bob", "70001"):
            r = host.nodes.nodelink("run", host.name, "--as", unknown, "--", "true")
            assert f"user '{unknown}' is not known on this host" in r.stderr

        (tmp_path / "file").write_text("content")
        host.nl("cp", "--owner", "ann:domain users", tmp_path / "file", f"{host.name}:~ann/")
        copied = (old_root.path / "tmp/file").stat()
        assert (copied.st_uid, copied.st_gid) == (70001, 70002)


def test_a_hanging_directory_delays_only_its_own_task(join, root):
    root.write("/etc/passwd", "root:x:0:0::/tmp:/bin/sh\n")
    root.write("/usr/bin/getent", "#!/bin/sh\ntouch /tmp/asked\nexec sleep 600\n", 0o755)
    with join(root).running() as host:
        task = host.run("true", "--as", "ann", "--detach").strip()
        wait_for("getent runs", (root.path / "tmp/asked").exists)
        assert host.run("pidof sleep")
        host.nl("task", "cancel", task)


def test_no_library_of_the_host_is_opened(join, old_root, tmp_path, trace):
    """The static programs load no shared library, even if the host's configuration names NSS
    modules, OpenSSL providers and engines."""
    old_root.write("/etc/nsswitch.conf", "passwd: sss\ngroup: sss\nhosts: sss\nservices: sss\n")
    old_root.write("/etc/hosts", "127.0.0.1 collector.test\n")
    old_root.write("/usr/lib/ssl/openssl.cnf", "\n".join([
        "openssl_conf = init", "[init]", "providers = providers", "engines = engines",
        "[providers]", "fips = fips", "[fips]", "module = /lib64/libnss_sss.so.2", "activate = 1",
        "[engines]", "e = e", "[e]", "dynamic_path = /lib64/libnss_sss.so.2", ""]))
    log = tmp_path / "strace"
    strace = ["strace", "--follow-forks", "--seccomp-bpf", "--decode-pids=comm",
              "--trace=openat,setsockopt", "-o", log]
    with Collector() as collector, join(old_root).running(
        f"--trace-endpoint=http://collector.test:{collector.port}",
        f"--http-listen=127.0.0.1:{free_port()}", under=strace,
    ) as host:
        assert host.run("id -u", "--as", "ann") == "70001\n"
        host.nl("cp", "--owner", "ann", __file__, f"{host.name}:/tmp/")
        wait_for("the agent's span", lambda: collector.of(trace, "process"))
    calls = re.findall(r"(?m)^\d+<([^>]*)> +(.*)", log.read_text())
    # Ignore the programs that set up the chroot, because they load this machine's libraries.
    setup = {"unshare", "sh", "mount", "chroot"}
    assert {name for name, call in calls if re.search(r'\.so[."]', call)} - setup == {"getent"}
    # Only nodelink's connect() override sets this option, so gRPC must have called the override.
    assert any("TCP_THIN_LINEAR_TIMEOUTS" in call for _, call in calls)


def test_http_listen(join, root):
    port = free_port()
    with join(root).running(f"--http-listen=127.0.0.1:{port}"):
        check_metrics_endpoint(port)


@pytest.mark.parametrize("scheme", ["http", "grpc"])
def test_dns_and_the_hosts_ca_bundle(join, root, scheme, trace):
    """libcurl resolves names with glibc, and gRPC with c-ares. The CA bundle is at RHEL's path."""
    certs = root.path / "tmp"
    output(ROOT / "tests/unit/rpc/make-certs", certs)
    root.write("/etc/pki/tls/certs/ca-bundle.crt", (certs / "ca.pem").read_text())
    with name_server("node.example") as server, Collector(scheme, tls=certs) as collector:
        root.write("/etc/resolv.conf", f"nameserver {server}\n")
        settings = {"ENDPOINT": f"https://node.example:{collector.port}",
                    "PROTOCOL": "grpc" if scheme == "grpc" else "http/protobuf",
                    "CLIENT_CERTIFICATE": "/tmp/agent.pem", "CLIENT_KEY": "/tmp/agent.key"}
        env = {f"OTEL_EXPORTER_OTLP_{name}": value for name, value in settings.items()}
        with join(root).running(env=env):
            wait_for("the agent's span", lambda: collector.of(trace, "process"))


def test_single_sign_on(root, tmp_path):
    """The client's built-in libcurl reaches the provider. The CA bundle is at SUSE's path."""
    with contextlib.closing(Provider(tmp_path)) as provider:
        provider.claims = {"user": "ann@example.org", "groups": ["ops"]}
        root.write("/etc/ssl/ca-bundle.pem", pathlib.Path(provider.ca).read_text())
        nodes = Cluster(nodes=1, agents=0, sets=[*provider.settings(), f"jwt-audience={CLIENT}"])
        with nodes:
            assert nodes.nl("role", "map", "ops", "--role", "operator").returncode == 0
            login = nodes.nl("user", "invite", "--sso").stdout
            env = {"HOME": "/tmp", "BROWSER": ""}
            root.run("sh", "-c", login, env=env)
            assert root.run("nodelink", "whoami", env=env) == "ann@example.org (operator)\n"


# ---- nodes ---------------------------------------------------------------------------


def set_up_nodes(root: Root, base_port: int) -> None:
    """Follows the tutorial inside the root, with other ports."""
    root.write("/etc/passwd", "root:x:0:0::/tmp:/bin/sh\n")
    nodes = [word for name, host in HOSTS.items() for word in ("--node", f"{name}={host}")]
    root.run("nodelinkd", "init", "--name", "prod", *nodes, "--dir", "/prod", env={"HOME": "/tmp"})
    for name in HOSTS:
        root.run("nodelinkd", "setup", f"/prod/{name}.node", "--dir", f"/{name}/etc",
                 "--data-dir", f"/{name}/data", "--user", "root")
    for conf in [*root.path.glob("n?/etc/nodelinkd.conf"), *root.path.rglob("cluster.conf")]:
        conf.write_text(
            re.sub(r":700([012])\b", lambda m: f":{base_port + int(m[1])}", conf.read_text()))


def test_three_nodes_in_a_root_with_only_busybox(packages: dict, root: Root, tmp_path: pathlib.Path,
                                                 capfd: pytest.CaptureFixture[str]) -> None:
    def nl(*args: str) -> str:
        return str(root.run("nodelink", *args, env={"HOME": "/tmp"}))

    output("tar", "-C", root.path / "usr/local", "-xzf", packages["nodelinkd", "tar"])
    assert not list(root.path.rglob("*.so*"))
    unit = (root.path / "usr/local/lib/systemd/system/nodelinkd.service").read_text()
    assert "ExecStart=/usr/local/bin/nodelinkd " in unit
    notices = (root.path / "usr/local/share/doc/nodelinkd/copyright").read_text()
    assert all(name in notices for name in ("libraft", "libgnutls28-dev", "libglib2.0-dev"))
    assert "@xterm/xterm" in notices
    port = free_ports(3)
    set_up_nodes(root, port)
    make_ca(tmp_path, "ca")
    make_cert(tmp_path, "hook")
    root.write("/etc/pki/tls/certs/ca-bundle.crt", (tmp_path / "ca.pem").read_text())
    hook_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    hook_tls.load_cert_chain(tmp_path / "hook.pem", tmp_path / "hook.key")
    with contextlib.ExitStack() as stack, Receiver(hook_tls) as receiver:
        for name in HOSTS:
            stack.enter_context(
                root.running("nodelinkd", "--config", f"/{name}/etc/nodelinkd.conf", *RAFT_FLAGS))
        nl("status", "--wait", "healthy", "--timeout", f"{30 * SLOW}s")
        root.run("nodelink-agent", "join", f"{HOSTS['n2']}:{port}", "--name", "a1", "--token",
                 nl("agent", "join-token").strip())
        stack.enter_context(root.running(*AGENT))
        assert nl("run", "a1", "--wait-for-agent", "1m", "--", "echo", "hello") == "hello\n"

        # The linker must redirect gRPC's calls of SSL_read.
        flooded = connect(port, root.path / "prod/ca.pem", HOSTS["n1"])
        assert send_until_closed(flooded, greeting(""), many_headers_after_a_call()) is not None
        wait_for("the log message", lambda: "oversized request headers" in capfd.readouterr().err)

        trust = ssl.create_default_context(cafile=root.path / "prod/ca.pem")
        browser = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))
        token = (root.path / "prod/admin.token").read_text().strip()
        browser.addheaders = [("Authorization", f"Bearer {token}")]
        for host in HOSTS.values():
            url = f"https://{host}:{port + 2}"
            assert b"<title>nodelink" in browser.open(url, timeout=30 * SLOW).read()
            listed = json.load(browser.open(f"{url}/v1/agents", timeout=30 * SLOW))
            assert [agent["id"] for agent in listed["agents"]] == ["a1"]

        root.write("/tmp/url", receiver.url, 0o600)
        root.write("/tmp/key", receiver.key, 0o600)
        nl("notify", "add", "hook", "--kind", "webhook", "--url-file", "/tmp/url", "--key-file",
           "/tmp/key")
        (root.path / "usr/share/zoneinfo/Asia").mkdir(parents=True)
        shutil.copy("/usr/share/zoneinfo/Asia/Tokyo", root.path / "usr/share/zoneinfo/Asia")
        added = nl("schedule", "add", "s", "a1", "--cron", f"0 9 1 {DISTANT_MONTH} *",
                   "--timezone", "Asia/Tokyo", "--notify", "hook", "-o", "json", "--", "false")
        assert json.loads(added)["next_ms"][0] % 86400000 == 0
        nl("schedule", "run-now", "s")
        assert receiver.types(1) == ["schedule.failed"]


# ---- packages ------------------------------------------------------------------------


@pytest.mark.parametrize("name", NAMES)
def test_license_notices(packages, name):
    text = output("tar", "-xzOf", packages[name, "tar"], f"share/doc/{name}/copyright")
    listed = set(re.findall(r"(?m)^======== (\S+)", text))
    assert {"libc6-dev", "libgrpc-dev", "libssl-dev", "libcurl4-openssl-dev", "uthash-dev",
            "/usr/share/common-licenses/LGPL-2.1",
            "/usr/share/common-licenses/Apache-2.0"} <= listed
    assert ("libmicrohttpd-dev" in listed) == (name == "nodelink-agent")
    notices = query_rpm("--dump", "--licensefiles", packages[name, "rpm"]).split()
    assert notices[:2] == [f"/usr/share/licenses/{name}/copyright", str(len(text.encode()))]


def test_rpm_needs_nothing_that_rhel_8_lacks(packages):
    of_rpm_4_14 = {"CompressedFileNames", "FileDigests", "PayloadFilesHavePrefix", "PayloadIsXz"}
    allowed = {"/bin/sh", "/usr/bin/kill", *(f"rpmlib({name})" for name in of_rpm_4_14)}
    for name in NAMES:
        needed = query_rpm("--requires", packages[name, "rpm"]).splitlines()
        assert {line.split()[0] for line in needed} <= allowed


def test_rpm_life(packages, tmp_path):
    """Install, start, upgrade under a running task, remove, and install again."""
    if impossible():
        pytest.skip(impossible())
    fill(tmp_path, {})
    later = output(ROOT / "scripts/package", "--format", "rpm", "--dir", tmp_path / "later",
                   "--build", BIN.parent,
                   env={**os.environ, "COMPRESSION": "gzip", "SOURCE_DATE_EPOCH": "4000000000"})
    later = [f"/later/{pathlib.Path(file).name}" for file in later.splitlines()]
    for name in NAMES:
        shutil.copy(packages[name, "rpm"], tmp_path / f"packages/{name}.rpm")
    shutil.copy(BIN / "nodelinkd", tmp_path / "usr/sbin")

    with Machine(tmp_path, [f"/{name}" for name in SEARCHED]) as m:
        def rpm(*args):
            # --nodeps, because /bin/sh is not in rpm's database.
            m.run("rpm", "--dbpath=/tmp/rpm", "--nodeps", *args)

        def nl(*args):
            return m.run("nodelink", *args, env={"HOME": "/tmp"}).stdout

        def state():
            unit = m.unit("nodelink-agent")
            return unit["ActiveState"], unit.get("UnitFileState")

        rpm("--install", *(f"/packages/{name}.rpm" for name in NAMES))
        assert state() == ("inactive", "enabled")
        m.run("nodelinkd", "init", "--name=c", "--node=n1=127.0.0.1", "--dir=/tmp/c",
              env={"HOME": "/tmp"})
        m.run("nodelinkd", "setup", "/tmp/c/n1.node", "--dir=/tmp/etc", "--data-dir=/tmp/data",
              "--user=root")
        m.run("sh", "-c", "nodelinkd --config /tmp/etc/nodelinkd.conf >/tmp/log 2>&1 &")
        nl("status", "--wait", "healthy")
        token = nl("agent", "join-token").strip()
        m.run("nodelink-agent", "join", "127.0.0.1", "--token", token, "--name", "a1")
        waits = "touch /tmp/started; until [ -e /tmp/end ]; do sleep 0.1; done; echo survived"
        task = nl("run", "a1", "--wait-for-agent", "1m", "--detach", "--", waits).strip()
        wait_for("the task runs", m.path("/tmp/started").exists)

        before = m.unit("nodelink-agent")["MainPID"]
        rpm("--upgrade", *later)
        assert state() == ("active", "enabled")
        assert m.unit("nodelink-agent")["MainPID"] != before
        rpm("--erase", "nodelink-agent")
        assert state()[0] == "inactive" and not m.path("/usr/bin/nodelink-agent").exists()
        rpm("--install", later[1])
        m.path("/tmp/end").touch()
        assert nl("task", "logs", "--follow", task) == "survived\n"
