"""Sends requests to a full cluster, and records what each costs the nodes."""

import contextlib
import dataclasses
import itertools
import json
import pathlib
import re
import typing
import urllib.parse

import grpc

from benchmark import Cluster, wait_for
from harness import ROOT, Control, stubs
from http_client import Api
from limits_fill import A, R, Message, Sizes
from loop_probe import LoopProbe

TIMEOUT_S = 300
READ_REPEATS = 2  # the lower total counts, because a snapshot may run during the other


class Failed(Exception):
    pass


@dataclasses.dataclass
class Cost:
    """Processor time in ms, of the node that needs the most."""

    longest: float  # loop iteration
    loop: float
    process: float  # of all threads


def defined_methods(api: Api) -> set[str]:
    """Returns every RPC of the .proto files, and every route that the node describes."""
    names = set()
    for path in (ROOT / "proto").rglob("*.proto"):
        for service, body in re.findall(r"^service (\w+) {(.*?)^}", path.read_text(), re.M | re.S):
            names |= {f"{service}/{rpc}" for rpc in re.findall(r"^ *rpc (\w+)", body, re.M)}
    for path, item in api.get("/v1/openapi.json").json()["paths"].items():
        names |= {f"{method.upper()} {path}" for method in item if method != "parameters"}
    return names


def process_ns(pid: int) -> int:
    total = 0
    for path in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat"):
        with contextlib.suppress(OSError):  # the thread has ended
            total += int(path.read_text().split()[0])
    return total


class Meter:
    """Requests go to the leader, which has the most to do. The *team* is a user whose role covers
    half of the hosts, so the node must decide for each record whether the user may see it."""

    def __init__(self, cluster: Cluster, probe: LoopProbe, sizes: Sizes,
                 costs: dict[tuple[str, str], Cost]) -> None:
        self.cluster, self.probe, self.sizes, self.costs = cluster, probe, sizes, costs
        self.node = cluster.leader()
        self.channel = cluster.channel(self.node, [("grpc.max_send_message_length", -1),
                                                   ("grpc.max_receive_message_length", -1)])
        self.admin_token = cluster.env["NODELINK_TOKEN"]
        self.admin = self.service("Control", self.admin_token)
        self.team_token = self.admin.CreateUserToken(A.CreateUserTokenRequest(user="user0")).token
        self.team = self.service("Control", self.team_token)
        self.ids = itertools.count(self.admin.WhoAmI(A.WhoAmIRequest()).header.index * 1000)

    def service(self, name: str, token: str = "") -> Control:
        stub = getattr(stubs()[f"{name.lower()}_grpc"], f"{name}ServiceStub")
        return Control(stub(self.channel), token)

    def new_id(self, prefix: str) -> str:
        return f"{prefix}{next(self.ids)}"

    def other_node(self, name: str) -> str:
        return next(other for other in self.cluster.names() if other != name)

    def wait_for_run(self, run_id: str) -> None:
        request = R.GetRunRequest(run_id=run_id, brief=True)
        wait_for(f"the end of run {run_id}", lambda: self.admin.GetRun(request).run.finished_ms,
                 TIMEOUT_S, 0.2)

    @contextlib.contextmanager
    def measure(self, names: str, case: str = "") -> typing.Iterator[None]:
        """`names` are the methods that the block calls, separated by commas."""
        pids = [node["pid"] for node in self.cluster.config()["nodes"]]
        before = [process_ns(pid) for pid in pids]
        try:
            with self.probe.measure() as work:
                yield
        except grpc.RpcError as error:
            raise Failed(f"{names} ({case}): {error.code().name}: {error.details()}") from None
        process = max(process_ns(pid) - began for pid, began in zip(pids, before))
        cost = Cost(work.longest / 1e6, work.total / 1e6, process / 1e6)
        for name in names.split(","):
            # A cache must not hide the stall of the first call.
            earlier = self.costs.get((name, case), cost)
            self.costs[name, case] = Cost(max(cost.longest, earlier.longest),
                                          min(cost.loop, earlier.loop),
                                          min(cost.process, earlier.process))

    # ---- gRPC

    def call(self, method: str, request: Message, case: str = "", team: bool = False) -> Message:
        with self.measure(f"ControlService/{method}", case + ", team" * team):
            return getattr(self.team if team else self.admin, method)(request, timeout=TIMEOUT_S)

    def read(self, method: str, request: Message, case: str = "", team: bool = True) -> None:
        for as_team in [False] * READ_REPEATS + [True] * (READ_REPEATS if team else 0):
            self.call(method, request, case, as_team)

    def read_pages(self, method: str, request: Message, case: str = "", team: bool = True) -> None:
        for as_team in [False] * READ_REPEATS + [True] * team:
            call = getattr(self.team if as_team else self.admin, method)
            with self.measure(f"ControlService/{method}", f"all pages{case}" + ", team" * as_team):
                request.page_token = ""
                while token := call(request, timeout=TIMEOUT_S).next_page_token:
                    request.page_token = token

    # ---- HTTP

    def api(self, token: str | None = None, node: str = "") -> Api:
        return Api(self.cluster, node or self.node, token)

    def http(self, route: str, *names: str, query: dict[str, object] | None = None,
             body: object = None, case: str = "", token: str | None = None) -> typing.Any:
        """`names` replace the placeholders of the route. Returns the JSON reply, if it is one."""
        method, path = route.split()
        for name in names:
            path = re.sub("{[a-z]+}", name, path, count=1)
        path += "?" + urllib.parse.urlencode(query) if query else ""
        with self.measure(route, case + ", team" * (token == self.team_token)):
            with self.api(token).request(method, path, body, timeout=TIMEOUT_S) as response:
                data = response.read()
            if response.status >= 300:
                raise Failed(f"{route} ({case}): {response.status}: {data[:500]!r}")
        is_json = response.headers.get("Content-Type", "").startswith("application/json")
        return json.loads(data) if is_json and method != "GET" else None

    def get(self, path: str, *names: str, case: str = "", team: bool = True,
            **query: object) -> None:
        for token in [self.admin_token] * READ_REPEATS + [self.team_token] * team:
            self.http(f"GET {path}", *names, query=query, case=case, token=token)
