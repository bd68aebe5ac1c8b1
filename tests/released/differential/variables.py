"""The objects that cases name as $VARIABLE. Each function creates one, and returns its value."""

from __future__ import annotations

import json
import pathlib
import re
import shutil
import tarfile
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from harness import DISTANT_CRON, RAFT_FLAGS, SLOW, wait_for

if TYPE_CHECKING:
    from scene import Scene

    Maker = Callable[[Scene], str]

# These exist before the first case that reads the history, and all those cases share them.
HISTORY = ("TASK", "RUN", "UNFINISHED_RUN", "SESSION", "JOB", "GROUP", "ROLE", "MAPPING",
           "USER_TOKEN", "JOIN_TOKEN", "NOTIFIED_TARGET", "USED_SCHEDULE", "WAITING_SESSION")
LOCAL_TIMING = f"{' '.join(RAFT_FLAGS)} --timeout {60 * SLOW}s"
PRINT = "echo out; echo err >&2"


def file(name: str, text: str) -> Maker:
    def make(scene: Scene) -> str:
        path = scene.dir / name
        path.write_text(scene.expand(text))
        path.chmod(0o600)
        return str(path)

    return make


def port(index: int) -> Maker:
    return lambda scene: str(scene.cluster.spare_port + index)


def definition(collection: str, name: str, body: dict[str, Any]) -> Maker:
    def make(scene: Scene) -> str:
        scene.call("PUT", f"/v1/{collection}/{name}", body)
        scene.last_definition = f"/v1/{collection}/{name}"
        return name

    return make


def after(value: str, *lines: str) -> Maker:
    def make(scene: Scene) -> str:
        for line in lines:
            scene.must(line)
        return scene.expand(value)

    return make


def printed(line: str, key: str) -> Maker:
    return lambda scene: json.loads(scene.must(f"{line} -o json"))[key]


def wait_until(scene: Scene, path: str, condition: Callable[[Any], object]) -> None:
    path = scene.expand(path)
    wait_for(f"the expected state of {path}", lambda: condition(scene.cluster.read(path)),
             every=0.005)


def work(collection: str, name: str, body: dict[str, Any], state: str) -> Maker:
    """Submits a task or run, and waits until it is in the state."""
    def make(scene: Scene) -> str:
        created = scene.call("POST", f"/v1/{collection}", {"id": f"$ID-{name}", **body})["id"]
        wait_until(scene, f"{collection}/{created}",
                   lambda reply: reply["state"] == state)
        return created

    return make


def running_run(scene: Scene) -> str:
    run = work("runs", "running", {"selection": "a1", "spec": {"cmd": "exec sleep 3600"}},
               "running")(scene)
    wait_until(scene, f"tasks?run={run}&state=running", lambda reply: reply["tasks"])
    return run


def used_schedule(scene: Scene) -> str:
    scene.call("POST", "/v1/schedules/$SCHEDULE/run-now?id=$ID-scheduled")
    wait_until(scene, "runs/$ID-scheduled", lambda run: run["finished_ms"])
    return scene.value("SCHEDULE")


def node_config(scene: Scene) -> str:
    """The configuration of the cluster's node, with an empty data directory."""
    text = (scene.cluster.dir / "n1/nodelinkd.conf").read_text()
    return file("node.conf", re.sub(r"(?m)^data-dir = .*", "data-dir = $DIR/data", text))(scene)


def authority(scene: Scene) -> str:
    """A copy of the cluster's CA."""
    (scene.dir / "ca").mkdir()
    for name in ("ca.pem", "ca.key", "secret"):
        shutil.copy(scene.cluster.dir / name, scene.dir / "ca")
    return str(scene.dir / "ca")


def package(scene: Scene) -> str:
    path = scene.dir / "agent.tar.gz"
    tarfile.open(path, "w:gz").close()
    return str(path)


def attached_writer(scene: Scene) -> str:
    path = scene.expand("/v1/tasks/$OPEN_SESSION/events?writer=writer")
    events = scene.streams.enter_context(scene.cluster.api.events(path))
    next(event for event, _, _ in events if event == "input")
    return scene.value("OPEN_SESSION")


def saved_login(scene: Scene) -> str:
    """From now on, the case's commands use this login instead of the admin token."""
    scene.must("nodelink login $NODE --invite $INVITATION --as saved")
    scene.env["NODELINK_CLUSTER"] = "saved"
    return "saved"


def emptied_node(scene: Scene) -> str:
    scene.must("nodelink local kill n3 --dir $LOCAL_OF_THREE")
    shutil.rmtree(scene.dir / "local/n3/data")
    return scene.expand("$DIR/local/n3/nodelinkd.conf")


def three_nodes(scene: Scene) -> str:
    """From now on, the case's commands use the credentials of a cluster with three nodes."""
    directory = pathlib.Path(scene.value("LOCAL_OF_THREE"))
    scene.env |= re.findall(r"(?m)^export (NODELINK_\w+)=(.*)", (directory / "env").read_text())
    return scene.env["NODELINK_ADDR"]


def local(nodes: int) -> Maker:
    return after("$DIR/local", f"nodelink local up --dir $DIR/local --nodes {nodes} --agents 1 "
                               f"--tls --base-port $PORT {LOCAL_TIMING}")


VARIABLES: dict[str, Maker] = {
    "ID": lambda scene: scene.id,
    "DIR": lambda scene: str(scene.dir),
    "CLUSTER": lambda scene: str(scene.cluster.dir),
    "NODE": lambda scene: scene.cluster.env["NODELINK_ADDR"],
    "TOKEN": lambda scene: scene.cluster.env["NODELINK_TOKEN"],
    "LOCAL_TIMEOUT": lambda scene: f"{60 * SLOW}s",
    "DISTANT_CRON": lambda scene: DISTANT_CRON,
    "NOT_UTF8": lambda scene: "true #\udcff",
    # The test holds these ports. Only the nodes of $LOCAL listen on them.
    "PORT": port(0), "PORT2": port(1), "PORT3": port(2), "PORT4": port(3), "PORT5": port(4),
    "HTTP_ADDRESS": lambda scene: scene.cluster.node("n1")["http"],

    "FILE": file("file", "some text of more than thirty-two bytes\n"),
    "ENV_FILE": file("variables", "FROM_FILE=1\n"),
    "HOSTS_FILE": file("hosts", "a1\n"),
    "TOKEN_FILE": file("token", "$TOKEN\n"),
    "URL_FILE": file("url", "https://127.0.0.1:$PORT/hook\n"),
    "KEY": lambda scene: "whsec_" + "A" * 32,
    "KEY_FILE": file("key", "$KEY\n"),
    "CRONTAB": file("crontab", "0 2 * * * root true\n"),
    "YAML": file("objects.yaml", "jobs:\n- {name: new, cmd: 'true', selection: a1}\n"
                                 "groups:\n- {name: new, selection: a2}\n"),
    "PACKAGE": package,
    "AGENT_CONFIG": file("agent.conf", "agent-id = new\ntoken-file = $CLUSTER/offline.token\n"
                         "state-dir = $DIR/state\nservers = $NODE\ntls-ca-file = $CA/ca.pem\n"),
    "NODE_CONFIG": node_config,
    "CA": authority,
    "BACKUP": after("$DIR/backup", "nodelink backup $DIR/backup"),

    "JOB": definition("jobs", "hello", {
        "argv": ["echo", "{who}"], "selection": "a1", "timeout_ms": 7_200_000,
        "parameters": [{"name": "who", "default": "world"}]}),
    "OTHER_JOB": definition("jobs", "other", {"cmd": "true", "selection": "a1"}),
    "OFFLINE_JOB": definition("jobs", "offline", {"cmd": "true", "selection": "offline"}),
    "SECRET_JOB": after("secret", "nodelink job set secret --on a1 --secret key=$FILE -- true"),
    "SCHEDULE": definition("schedules", "yearly", {
        "cron": DISTANT_CRON, "selection": "a1", "spec": {"cmd": PRINT, "timeout_ms": 7_200_000}}),
    "USED_SCHEDULE": used_schedule,
    "GROUP": definition("groups", "web", {"selection": "a1"}),
    "TARGET": definition("notify-targets", "ops",
                         {"kind": "job", "job": "$OTHER_JOB", "selection": "a1"}),
    "NOTIFIED_TARGET": after("$TARGET", "nodelink notify test $TARGET --wait 1h"),
    "ROLE": definition("roles", "helper", {"verbs": ["view", "run", "forward"]}),
    "MAPPING": definition("mappings", "staff", {"roles": ["viewer"]}),
    "USER": definition("users", "ann", {"roles": ["operator"]}),
    "LINKED_USER": after("$USER", "nodelink user link $USER --subject s --issuer "
                                  "https://127.0.0.1:$PORT"),
    "REVISION": lambda scene: scene.call("GET", scene.last_definition)["revision"],
    "USER_TOKEN": printed("nodelink token create --user $USER", "token"),
    "INVITATION": printed("nodelink user invite $USER", "code"),
    "JOIN_TOKEN": printed("nodelink agent join-token", "id"),
    "LOGIN_CODE": lambda scene: scene.call("POST", "/v1/login-codes")["code"],
    "LOGIN": saved_login,
    "SPARE_AGENT": after("spare", "nodelink agent token create spare --out $DIR/spare.token"),
    "SPARE_NODE": lambda scene: scene.call("POST", "/v1/nodes", {
        "name": "$ID-spare", "raft_address": "127.0.0.1:$PORT",
        "grpc_address": "127.0.0.1:$PORT2"}) and scene.expand("$ID-spare"),

    "TASK": work("tasks", "task", {"agent": "a1", "cmd": PRINT, "labels": {"role": "web"}},
                 "completed"),
    "OPEN_TASK": work("tasks", "open", {
        "agent": "offline", "cmd": "true", "labels": {"role": "web"},
        "wait_for_agent_ms": 3_600_000}, "pending"),
    "BUSY_AGENT": lambda scene: scene.value("OPEN_TASK") and "offline",
    "SESSION": work("tasks", "session", {"agent": "a1", "cmd": PRINT, "terminal": {}}, "completed"),
    "OPEN_SESSION": work("tasks", "open-session", {
        "agent": "a1", "cmd": "exec sleep 3600", "terminal": {}, "input": True,
        "unattended_ms": 3_600_000}, "running"),
    # A list describes a running session only if its agent answers in time.
    "WAITING_SESSION": work("tasks", "waiting-session", {
        "agent": "offline", "cmd": "true", "terminal": {}, "wait_for_agent_ms": 3_600_000},
        "pending"),
    "ATTACHED_SESSION": attached_writer,
    "RUN": work("runs", "run", {"selection": "a1,a2", "spec": {"cmd": PRINT}}, "completed"),
    "FAILED_RUN": work("runs", "failed", {"selection": "a1", "spec": {"cmd": "exit 3"}}, "failed"),
    "UNFINISHED_RUN": work("runs", "unfinished", {
        "selection": "a1,a2", "batches": [1], "spec": {"cmd": "exit 3"},
        "before": {"cmd": "true", "agent": "a1"}, "after": {"cmd": "true", "agent": "a1"}},
        "stopped"),
    "UNFINISHED_HOST": lambda scene: scene.value("UNFINISHED_RUN") and "a1",
    "PAUSED_RUN": work("runs", "paused", {
        "selection": "a1,a2", "batches": [1], "ask": True, "spec": {"cmd": "true"}}, "paused"),
    "RUNNING_RUN": running_run,

    "LOCAL": local(1),
    "LOCAL_OF_THREE": local(3),
    "THREE_NODES": three_nodes,
    "STOPPED_AGENT": after("a1", "nodelink local kill a1 --dir $LOCAL"),
    "STOPPED_NODE": after("$DIR/local/n1/nodelinkd.conf",
                          "nodelink local down --dir $LOCAL_OF_THREE"),
    "EMPTIED_NODE": emptied_node,
}
