"""A cluster's first year: it starts as the last release and is upgraded to this build. A named
administrator then follows the maintenance guides in a random order, while tasks run.

The test prints its seed. NL_SEED=N repeats the order and all other choices.
"""

import collections
import contextlib
import json
import os
import pathlib
import random
import re
import secrets
import shutil
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest

from debian_packages import SEARCHED, UNITS, fill, install, make_packages, opaque, output
from debian_packages import packages  # noqa: F401
from harness import (BIN, DISTANT_CRON, HERE, RAFT_TIMING, ROOT, SLOW, TERMINAL, Timeout, sha256,
                     wait_for)
from machine import Machine, impossible
from manual import read
from virtual_switch import Switch

pytestmark = pytest.mark.skipif(impossible() != "", reason=impossible())

RELEASE = "80b870f"
SERVERS = {f"server-{i}": f"10.66.0.{i}" for i in range(1, 6)}
HOSTS = {"web-1": "10.66.0.11", "web-2": "10.66.0.12"}
ADDRESSES = {**SERVERS, **HOSTS, "desk": "10.66.0.50"}  # the administrators work at the desk
WORK = "/work-dir"  # the current directory on every machine; it holds this build's packages
CONF, SECRET = "/etc/nodelink/nodelinkd.conf", "/etc/nodelink/cluster.secret"
BACKUPS = read("backup", "^backup-dir = ").split()[-1]
FOUNDER = "founder"  # ran `nodelinkd init`, and therefore uses the admin token
PATIENCE = f"{60 * SLOW}s"
TASKS_PER_SECOND = 3
STEPS = ("rotate_secret", "rotate_admin_token", "rotate_ca", "add_node", "replace_node",
         "remove_node", "remove_administrator", "upgrade_agents", "back_up", "restore")


def sh(machine: Machine, script: str, person: str = "root",
       check: bool = True) -> subprocess.CompletedProcess:
    env = {"HOME": f"{WORK}/home/{person}", "DEBIAN_FRONTEND": "noninteractive"}
    command = ("timeout", str(120 * SLOW), "sh", "-ec", f"cd {WORK}; {script}")
    return machine.run(*command, env=env, check=check)


def settings(machine: Machine) -> dict[str, str]:
    return dict(re.findall(r"(?m)^([\w-]+) = (.*)$", machine.path(CONF).read_text()))


def configure(machine: Machine, changes: dict[str, str]) -> None:
    lines = [f"{key} = {value}\n" for key, value in (settings(machine) | changes).items()]
    machine.path(CONF).write_text("".join(lines))


class Load:
    """load.py, with the token of a user who stays all year."""

    def __init__(self, switch: Switch, work: pathlib.Path, prefix: str) -> None:
        self.prefix = prefix
        nodes = ",".join(f"{address}:7000" for address in SERVERS.values())
        arguments = (nodes, work / "prod/ca.pem", work / "ci.token", ",".join(HOSTS))
        command = switch.command("/usr/bin/python3", HERE / "load.py", *arguments,
                                 TASKS_PER_SECOND, prefix)
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def finish(self) -> list[str]:
        """Checks the result of every task, and returns their ids."""
        ends = json.loads(self.process.communicate(timeout=120 * SLOW)[0])
        codes = {task: int(task.removeprefix(self.prefix)) % 3 for task in ends}
        right = {task: ["failed" if code else "completed", code] for task, code in codes.items()}
        assert not {task: end for task, end in ends.items() if end[:2] != right[task]}
        return list(ends)


class Year:
    """The machines, and what is true of their cluster. Each name in STEPS is a method."""

    def __init__(self, switch: Switch, machines: dict[str, Machine], rng: random.Random) -> None:
        self.switch, self.machines, self.rng = switch, machines, rng
        self.desk = machines["desk"]
        self.work = self.desk.path(WORK)
        self.admin = FOUNDER
        self.nodes = {"n1": "server-1", "n2": "server-2", "n3": "server-3"}
        self.last_node = 3
        self.node_flags = ""
        self.current: dict[str, tuple[str, Any]] = {}  # label: (kind, value)
        self.retired: dict[str, tuple[str, Any]] = {}
        self.load: Load | None = None
        self.tasks: list[str] = []  # each has to start exactly once
        self.backup: dict[str, Any] = {}  # what was true when it was taken

    # ---- commands

    def run(self, script: str, person: str | None = None) -> str:
        return sh(self.desk, script, person or self.admin).stdout

    def json(self, command: str) -> Any:
        return json.loads(self.run(f"nodelink {command} -o json"))

    def server(self, node: str) -> Machine:
        return self.machines[self.nodes[node]]

    def servers(self) -> list[Machine]:
        return [self.server(node) for node in self.rng.sample(list(self.nodes), len(self.nodes))]

    def wait_healthy(self, person: str | None = None) -> None:
        self.run(f"nodelink status --wait healthy --timeout {PATIENCE}", person)

    def notes(self) -> str:
        status = sh(self.desk, "nodelink status -o json", self.admin, check=False)
        return "\n".join(json.loads(status.stdout)["notes"])

    # ---- credentials

    def retire(self, label: str) -> None:
        if label in self.current:
            self.retired[f"{label} (retired {len(self.retired) + 1})"] = self.current.pop(label)

    def issue(self, label: str, kind: str, value: Any) -> None:
        self.retire(label)
        self.current[label] = (kind, value)

    def context(self, person: str) -> pathlib.Path:
        return self.work / f"home/{person}/.config/nodelink/clusters/prod"

    def invite_administrator(self, name: str, by: str) -> None:
        invite = read("access-control", "^nodelink user invite .*--role viewer$",
                      {"ann": name, "viewer": "admin"})
        self.run(self.run(invite, by), name)
        self.issue(name, "token", (self.context(name) / "login.token").read_text().strip())
        self.admin = name

    def issue_join_token(self) -> None:
        token = self.run("nodelink agent join-token --uses 1000 --expires 1d").strip()
        self.issue("join token", "join", token)

    def issue_certificate(self) -> None:
        """A node certificate from the current CA, valid for every server."""
        name = f"probe-{secrets.token_hex(4)}"
        self.run(f"cd prod; nodelink cert issue {name} {' '.join(SERVERS.values())}")
        self.issue("node certificate", "certificate", str(self.work / "prod" / name))

    # ---- tasks

    def start_load(self, prefix: str) -> None:
        self.load = Load(self.switch, self.work, prefix)

    def finish_load(self) -> None:
        assert self.load
        self.tasks += self.load.finish()

    def starts(self) -> collections.Counter:
        files = [self.machines[host].path("/var/tmp/started") for host in HOSTS]
        lines = [line for file in files for line in file.read_text().splitlines()]
        return collections.Counter(line.split()[0] for line in lines)

    @contextlib.contextmanager
    def long_task(self, host: str, task: str, tracked: bool = True) -> Iterator[None]:
        """Runs until the block ends. A restored cluster does not track a task that is newer."""
        script = (f"echo {task} >>/var/tmp/started; echo before; "
                  f"until [ -e /tmp/{task} ]; do sleep 1; done; echo after; rm /tmp/{task}")
        self.run(f"nodelink run {host} --token-file ci.token --wait-for-agent {PATIENCE} "
                 f"--task-id {task} -d -- '{script}'")
        self.tasks.append(task)
        wait_for(f"{task} starts", lambda: task in self.starts(), 60)
        yield
        end = self.machines[host].path(f"/tmp/{task}")
        end.touch()
        wait_for(f"{task} ends", lambda: not end.exists())
        if tracked:
            assert self.run(f"nodelink task logs --follow {task}") == "before\nafter\n"
            assert self.json(f"task show {task}")["state"] == "completed"

    def results(self) -> dict[str, tuple[str, int]]:
        tasks = self.json("task list --limit 0")
        return {t["id"]: (t["state"], t["exit_code"]) for t in tasks if t["state"] in TERMINAL}

    # ---- the old release

    def set_up(self) -> None:
        """The tutorial, with the released packages."""
        install(self.desk, "nodelink", "nodelinkd")
        places = [f"--node {node}={SERVERS[server]}" for node, server in self.nodes.items()]
        self.run(f"nodelinkd init --name prod {' '.join(places)}")
        for node in self.nodes:
            server = self.server(node)
            install(server, "nodelinkd")
            shutil.copy(self.work / f"prod/{node}.node", server.path(WORK))
            sh(server, f"nodelinkd setup {node}.node --no-start && rm {node}.node")
            configure(server, {**RAFT_TIMING, "retention-time": "30d"})
            sh(server, "systemctl enable --now nodelinkd")
        self.wait_healthy()
        self.issue("admin token", "token", (self.work / "prod/admin.token").read_text().strip())
        self.issue("cluster secret", "secret", self.server("n1").path(SECRET).read_text().strip())
        self.invite_administrator("ann", FOUNDER)
        self.issue_certificate()
        self.issue_join_token()
        for name in HOSTS:
            host, token = self.machines[name], self.current["join token"][1]
            install(host, "nodelink-agent")
            sh(host, f"nodelink-agent join {SERVERS['server-1']} --token {token}")
            token = host.path("/etc/nodelink/agent.token").read_text().strip()
            self.issue(name, "agent", [name, token])
        self.run("nodelink user add ci --role operator; umask 077; "
                 "nodelink token create --user ci >ci.token")
        self.issue("ci", "token", (self.work / "ci.token").read_text().strip())
        self.run("nodelink schedule add yearly '*' --token-file ci.token "
                 f"--cron '{DISTANT_CRON}' -- true")

    def upgrade_nodes(self) -> None:
        def next_node() -> str | None:
            ask = read("upgrades", "^nodelink node upgrade-check")
            answer = sh(self.desk, f"{ask} -o json", self.admin, check=False)
            return json.loads(answer.stdout)["next"] if answer.returncode == 0 else None

        self.run(read("upgrades", "^nodelink backup "))
        for _ in self.nodes:
            node = wait_for("a node that can be upgraded", next_node, 60)
            sh(self.server(node), read("upgrades", "^apt-get install .*nodelinkd"))
        self.run("apt-get install ./nodelink_*.deb ./nodelinkd_*.deb")
        self.wait_healthy()
        assert {node["version"] for node in self.json("version")["nodes"]} == {new_version()}

    # ---- rotations

    def rotate_secret(self) -> None:
        self.run("umask 077; " + read("nodes", "^openssl .*cluster.secret"))
        secret = (self.work / "cluster.secret").read_text()
        for server in self.servers():
            server.path(SECRET).write_text(secret)
        for server in self.servers():
            sh(server, "systemctl restart nodelinkd")
        self.node_flags = read("security", "^--secret-file ")
        self.issue("cluster secret", "secret", secret.strip())

    def rotate_admin_token(self) -> None:
        def accept(*tokens: str) -> None:
            hashes = ", ".join(sha256(token.encode()) for token in tokens)
            for server in self.servers():
                configure(server, {"admin-token-sha256": hashes})
                sh(server, read("nodes", "^systemctl reload"))

        old, new = self.current["admin token"][1], secrets.token_hex(32)
        accept(old, new)
        self.check_credentials({"old": ("token", old), "new": ("token", new)}, {})
        (self.context(FOUNDER) / "token").write_text(new)
        accept(new)
        self.issue("admin token", "token", new)

    def rotate_ca(self) -> None:
        """The CA is too young for a rotation without --again, and nobody waits for an hour."""
        self.run(read("certificates", "^nodelink cert rotate-ca .*--again"))
        if self.rng.choice(("planned", "leaked")) == "planned":
            self.wait_for_new_ca()
        self.run(read("certificates", "^nodelink cert rotate-ca .*--overlap"))
        self.wait_for_new_ca()
        self.issue_certificate()
        self.issue_join_token()

    def wait_for_new_ca(self) -> None:
        """Agents look for a new CA every 20 minutes, and at a reload."""
        new = (self.work / "prod/ca.pem").read_text().split("-----")[2]
        for host in HOSTS:
            sh(self.machines[host], "systemctl reload nodelink-agent")
        for host in HOSTS:
            trusted = self.machines[host].path("/etc/nodelink/agent-ca.pem")
            wait_for(f"{host} trusts the new CA", lambda: new in trusted.read_text())
        self.check_clients()
        assert new in (self.context(self.admin) / "ca.pem").read_text()

    # ---- nodes

    def prepare_server(self) -> tuple[str, str]:
        """Returns the name of a new node and its server, which may have had a node before."""
        name = self.rng.choice([s for s in SERVERS if s not in self.nodes.values()])
        server = self.machines[name]
        self.last_node += 1
        if server.path(CONF).exists():
            sh(server, f"mv /var/lib/nodelinkd /var/lib/before-n{self.last_node}")
        sh(server, "apt-get install ./nodelinkd_*.deb")
        if self.backup:
            sh(server, f"install -d -o nodelink {BACKUPS}")
        return f"n{self.last_node}", name

    def start_node(self, node: str, server: str) -> None:
        self.nodes[node] = server
        shutil.copy(self.work / f"prod/{node}.node", self.server(node).path(WORK))
        sh(self.server(node), read("nodes", r"^nodelinkd setup n4\.node$", {"n4": node}))
        self.wait_for_members()

    def wait_for_members(self) -> None:
        def roles() -> dict[str, str]:
            return {node["name"]: node["role"] for node in self.json("node list")}

        voters = dict.fromkeys(self.nodes, "voter")
        wait_for(f"the members are {voters}", lambda: roles() == voters, 60)
        self.wait_healthy()

    def add_node(self) -> None:
        node, server = self.prepare_server()
        ours = {"n4": node, "10.0.0.4": SERVERS[server]}
        add = read("nodes", "^nodelink node add n4", ours)
        self.run(f"{add} {self.node_flags}")
        self.start_node(node, server)

    def replace_node(self) -> None:
        node, server = self.prepare_server()
        old = self.rng.choice(list(self.nodes))
        if self.rng.choice(("dead", "running")) == "dead" and len(self.nodes) > 2:
            sh(self.server(old), "systemctl kill --signal=KILL nodelinkd; systemctl stop nodelinkd")
        ours = {"n3": old, "n5": node, "10.0.0.5": SERVERS[server]}
        replace = read("nodes", "^nodelink node replace n3 n5", ours)
        self.run(f"{replace} {self.node_flags}")
        removed = self.machines[self.nodes.pop(old)]
        self.start_node(node, server)
        wait_for(f"{old} stops", lambda: removed.unit("nodelinkd")["MainPID"] == "0")

    def remove_node(self) -> None:
        node = self.rng.choice(list(self.nodes))
        self.run(read("nodes", "^nodelink node remove n4", {"n4": node}))
        removed = self.machines[self.nodes.pop(node)]
        wait_for(f"{node} stops", lambda: removed.unit("nodelinkd")["MainPID"] == "0")
        self.wait_for_members()

    # ---- people and agents

    def remove_administrator(self, by: str = "ann") -> None:
        self.invite_administrator("bob", by)
        self.run(read("access-control", "^nodelink user remove ann"))
        self.retire("ann")

    def upgrade_agents(self) -> None:
        assert new_version() not in {agent["version"] for agent in self.json("agent list")}
        self.run("cp nodelink-agent_*.deb nodelink-agent.deb")
        self.run(read("upgrades", "^nodelink agent upgrade .*--all$"))
        found = {(a["version"], a["restart_pending"]) for a in self.json("agent list")}
        assert found == {(new_version(), True)}  # both hosts have a long task

    # ---- backups

    def back_up(self) -> None:
        for server in self.servers():
            configure(server, {"backup-dir": BACKUPS})
            sh(server, f"install -d -o nodelink {BACKUPS}; systemctl reload nodelinkd")
        self.backup = {"nodes": dict(self.nodes), "admin": self.admin, "results": self.results(),
                       "join token": self.current["join token"]}
        self.run(read("backup", r"^nodelink backup \S+\.backup$"))

    def restore(self) -> None:
        """The other steps between the backup and this one have changed the cluster."""
        members = ", ".join("{name}/{id}/{raft_address}/{grpc_address}".format(**node)
                            for node in self.json("node list"))
        self.finish_load()  # the restored cluster will not know the newer results
        for server in self.servers():
            shutil.copy(self.work / "nodelink.backup", server.path(WORK))
            sh(server, read("backup", "^systemctl stop"))
            sh(server, read("backup", "^mkdir .* mv "))
        self.start_load("restored-")
        self.restore_nodes(members)
        for server in self.servers():
            sh(server, read("backup", "^systemctl start"))
        self.wait_healthy(FOUNDER)

        if self.admin != self.backup["admin"]:
            self.remove_administrator(by=FOUNDER)
        if self.current["join token"] != self.backup["join token"]:
            self.issue_join_token()
        assert "yearly" in self.run(read("backup", "^nodelink hold list"))
        self.run(read("backup", "^nodelink hold release"))
        assert self.json("hold list")["count"] == 0
        assert self.backup["results"].items() <= self.results().items()

    def restore_nodes(self, members: str) -> None:
        command = read("backup", "^nodelinkd restore .*--config")
        incarnation = choice = ""
        if self.nodes != self.backup["nodes"]:
            choice = read("backup", "^--members-of settings")
            for server in self.servers():
                configure(server, {"members": members})
        for server in self.servers():
            done = sh(server, f"{command} {incarnation} {choice}", check=False)
            if not choice and "--members-of backup" in done.stderr:
                choice = read("backup", "^--members-of backup")
                done = sh(server, f"{command} {incarnation} {choice}", check=False)
            assert done.returncode == 0, done.stderr
            incarnation = incarnation or re.findall(r"--incarnation \w+", done.stdout)[0]

    # ---- after every step

    def check(self) -> None:
        self.wait_for_members()
        self.check_clients()
        self.check_credentials(self.current, self.retired)
        everywhere = f"nodelink run --all --wait-for-agent {PATIENCE} -o json -- hostname"
        ran = json.loads(self.run(everywhere))
        assert {t["agent"]: t["stdout"] for t in ran["tasks"]} == {h: f"{h}\n" for h in HOSTS}
        assert not re.search("differ|failing", self.notes()), self.notes()
        before = self.starts().total()
        wait_for("the load continues", lambda: self.starts().total() > before, 60)

    def check_clients(self) -> None:
        """A day passes, after which a client refreshes the nodes' addresses and the CA."""
        for person, user in ((FOUNDER, ""), (self.admin, self.admin)):
            with contextlib.suppress(FileNotFoundError):
                os.utime(self.context(person) / "members", (0, time.time() - 86400))
            assert (json.loads(self.run("nodelink whoami -o json", person))["user"] or "") == user

    def check_credentials(self, current: dict[str, Any], retired: dict[str, Any]) -> None:
        """A node handles SIGHUP, and a follower applies a change, after the command has ended."""
        expected = {label: dict.fromkeys(self.nodes, "accepted") for label in current}
        expected |= {label: dict.fromkeys(self.nodes, "refused") for label in retired}
        answers: dict[str, Any] = {}

        def as_expected() -> bool:
            answers.update(self.present(current | retired))
            return answers == expected

        with contextlib.suppress(Timeout):
            wait_for("the expected answers", as_expected, 5)
        assert not {label: a for label, a in answers.items() if a != expected[label]}

    def present(self, credentials: dict[str, Any]) -> dict[str, dict[str, str]]:
        """Returns each node's answer to each credential."""
        joins = {label: token for label, (kind, token) in credentials.items() if kind == "join"}
        others = {label: c for label, c in credentials.items() if label not in joins}
        request = {"cluster": "prod", "ca": str(self.work / "prod/ca.pem"),
                   "nodes": self.json("node list"), "credentials": others}
        probe = self.switch.command("/usr/bin/python3", HERE / "credential_probe.py")
        answers = json.loads(output(*probe, input=json.dumps(request)))
        for label, token in joins.items():
            answers[label] = {node: self.try_join(node, token) for node in self.nodes}
        return answers

    def try_join(self, node: str, token: str) -> str:
        address, host = SERVERS[self.nodes[node]], self.machines["web-2"]
        joined = sh(host, f"rm -rf guest; nodelink-agent join {address} --token {token} "
                    "--name guest --dir $PWD/guest/etc --state-dir $PWD/guest/state --no-start",
                    check=False)
        if joined.returncode == 0:
            self.run("nodelink agent delete guest")
            return "accepted"
        refused = re.search("CA|join token", joined.stderr) and joined.returncode == 1
        return "refused" if refused else joined.stderr


def new_version() -> str:
    return output(BIN / "nodelinkd", "--version").split(maxsplit=1)[1].strip()


@pytest.fixture(scope="module")
def old_packages(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    build = pathlib.Path(output(ROOT / "scripts/build-released", RELEASE).strip()).parent
    output("cmake", "--build", build, "--target", "nodelink-docker")  # only packages need it
    return make_packages(build.parents[1], build, tmp_path_factory.mktemp("released"))


def prepare(tree: pathlib.Path, old: dict[str, str], new: dict[str, str]) -> None:
    fill(tree, old)
    for name in ("var/lib/apt/lists", "var/lib/man-db"):  # without them, apt is much faster
        opaque(tree, name)
    files = {"etc/dpkg/dpkg.cfg.d/fast": "force-unsafe-io\n", "var/tmp/started": ""}
    for unit in UNITS:  # there is no journal
        drop_in = f"etc/systemd/system/{unit}.service.d/log.conf"
        files[drop_in] = "[Service]\nStandardOutput=append:/var/log/nodelink.log\n"
    for name, text in files.items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_text(text)
    (tree / "var/tmp").chmod(0o1777)
    (tree / WORK[1:]).mkdir()
    for file in new.values():
        shutil.copy(file, tree / WORK[1:])


@pytest.fixture
def year(old_packages: dict[str, str], packages: dict[str, str],  # noqa: F811
         tmp_path: pathlib.Path) -> Iterator[Year]:
    seed = int(os.environ.get("NL_SEED", random.randrange(10**6)))
    print(f"NL_SEED={seed}", flush=True)
    prepare(tmp_path, old_packages, packages)
    with contextlib.ExitStack() as stack:
        switch, machines = stack.enter_context(Switch()), {}
        for name, address in ADDRESSES.items():
            machines[name] = stack.enter_context(Machine(tmp_path, [f"/{d}" for d in SEARCHED]))
            machines[name].run("hostname", name)
            switch.plug(name, machines[name], address)
        made = Year(switch, machines, random.Random(seed))
        yield made
        if made.load:
            made.load.process.kill()
            made.load.process.wait()


@contextlib.contextmanager
def logs_on_failure(year: Year) -> Iterator[None]:
    try:
        yield
    except BaseException:
        for name, machine in year.machines.items():
            log = sh(machine, "grep -v 'info .*task=' /var/log/nodelink.log | tail -n 60").stdout
            print(f"---- {name}\n{log}")
        raise


def test_first_year(year: Year) -> None:
    """P1, P2, P12: no task is lost, started twice or reported wrongly, and the replicas agree."""
    steps = year.rng.sample(STEPS, len(STEPS))
    first, second = sorted(map(steps.index, ("back_up", "restore")))
    steps[first], steps[second] = "back_up", "restore"
    print("steps:", *steps)
    with logs_on_failure(year):
        year.set_up()
        year.start_load("load-")
        with year.long_task("web-1", "all-year"):
            for step in ("upgrade_nodes", *steps):
                print(time.strftime("%T", time.gmtime()), step, year.nodes, flush=True)
                with year.long_task("web-2", f"during-{step}", tracked=step != "restore"):
                    getattr(year, step)()
                    year.check()

        def supervisors() -> set[tuple[str, bool]]:
            agents = year.json("agent list")
            return {(agent["supervisor_version"], agent["restart_pending"]) for agent in agents}

        wait_for("new supervisors", lambda: supervisors() == {(new_version(), False)}, 60)
        year.check()
        year.finish_load()
        assert year.starts() == collections.Counter(year.tasks)
        year.run("nodelink cluster verify")
        print(f"{len(year.tasks)} tasks ran, and {len(year.retired)} credentials were retired")
