"""Starts this build on a data directory that a release wrote, and records what commands return."""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import tarfile
from concurrent.futures import ThreadPoolExecutor, wait

from harness import BIN, RAFT_TIMING, SLOW
from ports import free_ports

HERE = pathlib.Path(__file__).resolve().parent
ADDRESS = re.compile(r"127\.0\.0\.1:(\d+)")
# The release's stored data gets older every day, so retention must be long enough that nothing in
# it expires.
FOREVER = "36500d"
SETTINGS = {"retention-time": FOREVER, "retention-failed-time": FOREVER, **RAFT_TIMING}


def releases():
    return sorted(p.name for p in HERE.iterdir() if (p / "data.tar.xz").exists())


def has_backup(release):
    with tarfile.open(HERE / release / "data.tar.xz") as tar:
        return "nodelink/released.backup" in tar.getnames()


def read(release, name):
    return json.loads((HERE / release / name).read_text())


def call(*args, env=None):
    return subprocess.run(args, capture_output=True, text=True, env=env, timeout=60 * SLOW,
                          check=False)


def extract(release, where):
    """Extracts the release's cluster directory into `where`, and rewrites it to use free ports."""
    with tarfile.open(HERE / release / "data.tar.xz") as tar:
        tar.extractall(where)
    top = where / "nodelink"
    old = sorted(set(ADDRESS.findall((top / "cluster.json").read_text())))
    first = free_ports(len(old))
    ports = {port: str(first + i) for i, port in enumerate(old)}
    for file in top.rglob("*"):
        if file.is_file() and (file.suffix in (".json", ".conf", ".cache") or file.name == "env"):
            text = file.read_text().replace("/srv/nodelink", str(top))
            if file.name == "nodelinkd.conf":
                text += "".join(f"{key} = {value}\n" for key, value in SETTINGS.items())
            file.write_text(ADDRESS.sub(lambda m: f"127.0.0.1:{ports.get(m[1], m[1])}", text))
    return top


def environment(top, bins):
    env = dict(os.environ, PATH=f"{bins}:{os.environ['PATH']}")
    for line in (top / "env").read_text().splitlines():
        if m := re.match(r"(?:export )?(NODELINK_\w+)=(.*)", line):
            env[m[1]] = m[2].strip("'\"")
    return env


def accept_moved_agents(env):
    """From 0.3.0 on, a cluster notices that the extracted agents are on another machine. They would
    wait until they are lost, or forever if the host name differs too."""
    listed = call("nodelink", "agent", "list", "-o", "json", env=env)
    for agent in json.loads(listed.stdout) if listed.returncode == 0 else ():
        if any(copy["state"] == "waiting" for copy in agent.get("copies", ())):
            call("nodelink", "agent", "accept", agent["id"], env=env)


def start(top, bins):
    """Returns the result of `local up`, which waits until the agents are connected."""
    env = environment(top, bins)
    with ThreadPoolExecutor(1) as pool:
        up = pool.submit(call, bins / "nodelink", "local", "up", "--dir", top,
                         "--nodes", "3", "--agents", "2")
        while not wait([up], timeout=1).done:
            accept_moved_agents(env)
    return up.result()


@contextlib.contextmanager
def running(release, where, bins=BIN, prepare=None):
    """Starts the released cluster and yields a shell environment that uses it. prepare(directory)
    is called before the cluster starts."""
    top = extract(release, where)
    if prepare:
        prepare(top)
    try:
        up = start(top, bins)
        assert up.returncode == 0, f"the released cluster does not start: {up.stderr}"
        yield environment(top, bins)
    finally:
        call(bins / "nodelink", "local", "down", "--dir", top)


def shape(value):
    """The fields of a JSON document, without their values."""
    if isinstance(value, dict):
        return {k: shape(v) for k, v in value.items()}
    return [shape(value[0])] if isinstance(value, list) and value else None


def lacks(old, now):
    """Returns the paths of the fields that are in `old` but missing from `now`."""
    if isinstance(old, list):
        return lacks(old[0], now[0]) if isinstance(now, list) and now else []
    if not isinstance(old, dict):
        return []
    if not isinstance(now, dict):
        return list(old)
    gone = [key for key in old if key not in now]
    return gone + [f"{k}.{x}" for k in old if k in now for x in lacks(old[k], now[k])]


def answer(command, env):
    """Runs a shell command and returns its result in the format of behaviour.json."""
    r = call("sh", "-c", command, env=env)
    with contextlib.suppress(ValueError):
        document = json.loads(r.stdout)
        if isinstance(document, (dict, list)):
            return {"exit": r.returncode, "json": shape(document)}
    return {"exit": r.returncode, "stdout": r.stdout}


def fields(proto):
    """{(message, field): (number, type)} of a .proto file."""
    found, path = {}, []
    token = re.compile(
        r"(message|enum|oneof|service)\s+(\w+)\s*\{|(\})|(\{)"
        r"|([\w.]+(?:\s+[\w.]+)?)\s+(\w+)\s*=\s*(\d+)|(\w+)\s*=\s*(\d+)\s*;"
    )
    for m in token.finditer(re.sub(r"//[^\n]*", "", proto)):
        if m[1] or m[4]:
            path.append(m[2] if m[1] not in (None, "oneof") else "")
        elif m[3]:
            path.pop()
        else:
            name, number, kind = (m[6], m[7], m[5].split()[-1]) if m[6] else (m[8], m[9], "value")
            found[".".join(filter(None, path)), name] = (int(number), kind)
    return found
