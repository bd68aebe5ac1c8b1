"""All commands that share a rollout flag accept the same values, and make the same plan of them."""

import pathlib
import re
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from harness import Cluster, stubs
from mock_node import MockNode

COMMANDS = {
    "run": "a* FLAGS -- true",
    "job run": "j a* FLAGS",
    "job set": "new FLAGS -- true",
    "job edit": "j FLAGS",
    "schedule add": "new a* --every 1d FLAGS -- true",
    "schedule edit": "s FLAGS",
    "cp": "FLAGS DIR/package a*:DIR/copy",
    "agent upgrade": "DIR/package a* --dry-run FLAGS",
}
REQUESTS = {"CreateRun": "CreateRunRequest", "CreateExtendedRun": "CreateRunRequest",
            "SetJob": "SetJobRequest", "SetSchedule": "SetScheduleRequest",
            "SetExtendedSchedule": "SetScheduleRequest"}
PERCENT = 1 << 31
HOOKS = "--before a --after b --hooks-on a1"

# The flags, and the fields of the plan that they set. The first flag is the one under test.
VALID: list[tuple[str, dict[str, Any]]] = [
    ("--parallel 1", {"parallel": 1}),
    ("--parallel 4294967295", {"parallel": 4294967295}),
    ("--pick 4294967295", {"pick": 4294967295}),
    ("--batch 2,100%,50000", {"batches": [2, 100 | PERCENT, 50000]}),
    ("--batch " + ",".join("1" * 1000), {"batches": [1] * 1000}),
    ("--batch-by zone", {"batch_by": "zone"}),
    ("--lock deploy", {"lock": "deploy"}),
    ("--pause 5m --batch 1", {"pause_ms": 300000, "ask": False}),
    ("--pause ask --batch 1", {"pause_ms": 0, "ask": True}),
    ("--stop-after 10%", {"failures_max": 10 | PERCENT}),
    ("--stop-after 50000", {"failures_max": 50000}),
    ("--check c --batch 1", {"check.cmd": "c"}),
    ("--check-on a1 --check c --batch 1", {"check.agent_id": "a1"}),
    ("--check-timeout 1m --check c --batch 1", {"check.timeout_ms": 60000}),
    ("--before a --hooks-on a1", {"before.cmd": "a"}),
    ("--after b --hooks-on a1", {"after.cmd": "b"}),
    ("--hooks-on a1 --before a --after b", {"before.agent_id": "a1", "after.agent_id": "a1"}),
    (f"--hook-timeout 1m {HOOKS}", {"before.timeout_ms": 60000, "after.timeout_ms": 60000}),
    ("--verify v", {"verify.cmd": "v"}),
    ("--verify-timeout 1m --verify v", {"verify_ms": 60000}),
    ("--reboot", {"reboot": True}),
    ("--reboot-if r", {"reboot_if.cmd": "r"}),
    ("--reboot-timeout 1m --reboot", {"reboot_ms": 60000}),
    ("--notify t,u --notify v", {"notify.targets": ["t", "u", "v"]}),
    ("--notify-stuck 2h --notify t", {"notify.stuck_ms": 7200000}),
    ("--notify-output --notify t", {"notify.output": True}),
    ("--notify-no-recovery --notify t", {"notify.no_recovery": True}),
    ("--notify-after 3 --notify t", {"notify.after": 3}),
    ("--notify-once --notify t", {"notify.once": True}),
]
INVALID = [
    ("--parallel 4294967296", "--parallel must be at most 4294967295"),
    ("--pick 4294967296", "--pick must be at most 4294967295"),
    ("--pick 10%", "--pick 10%: expected a number"),
    ("--batch " + ",".join("1" * 1001), "--batch takes at most 1000 sizes"),
    ("--batch 1,0", "--batch 1,0: expected batch sizes"),
    ("--batch 1,", "--batch 1,: expected batch sizes"),
    ("--batch 101%", "--batch 101%: expected batch sizes"),
    ("--stop-after 0", "--stop-after 0: expected a number of hosts"),
    ("--stop-after 2147483648", "--stop-after 2147483648: expected a number of hosts"),
    ("--pause soon --batch 1", "--pause soon: expected a duration"),
    ("--check-on a1 --batch 1", "--check is missing; --check-on needs it"),
    ("--hook-timeout 1m", "--hook-timeout needs --before or --after"),
    ("--notify t,", "--notify t,: expected a list"),
    ("--notify " + ",".join("t" * 65), "expected fewer names"),
    ("--notify " + "t" * 4096, "expected fewer or shorter names"),
    ("--notify-output", "--notify is missing; --notify-output needs it"),
]


class Commands(MockNode):
    """Runs commands, and records the plans of their requests instead of passing them on."""

    def __init__(self, cluster: Cluster, directory: pathlib.Path) -> None:
        super().__init__(cluster)
        self.cluster, self.directory = cluster, directory
        self.plans: list[Any] = []
        self.flags_of = {
            name: set(re.findall(r"^ {2,6}(?:-\w, )?(--[a-z-]+)",
                                 cluster.nl(*name.split(), "--help").stdout, re.MULTILINE))
            for name in COMMANDS}

    def service(self, details: Any) -> Any:
        request_type = REQUESTS.get(details.method.rpartition("/")[2])
        if request_type is None:
            return super().service(details)

        def record(data: bytes, context: Any) -> None:
            request = getattr(stubs()["control"], request_type).FromString(data)
            if request_type == "SetJobRequest":
                self.plans.append(request.job.rollout)
            else:
                self.plans.append(getattr(request, "schedule", request).plan)
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "recorded")

        return grpc.unary_unary_rpc_method_handler(record)

    def each(self, flags: str) -> Iterator[tuple[str, Any]]:
        """Runs each command that has the first of the flags, and yields its name and result."""
        names = [name for name in COMMANDS if flags.split()[0] in self.flags_of[name]]
        assert len(names) >= 2, names
        for name in names:
            line = COMMANDS[name].replace("FLAGS", flags).replace("DIR", str(self.directory))
            self.plans.clear()
            yield name, self.cluster.nl(*name.split(), *self.flags, *line.split())


@pytest.fixture(scope="module")
def commands(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Commands]:
    directory = tmp_path_factory.mktemp("flags")
    (directory / "package").write_bytes(b"\x1f\x8b")
    with Cluster(nodes=1, agents=2) as cluster, Commands(cluster, directory) as node:
        for line in "job set j -- true", "schedule add s a* --every 1d -- true":
            assert cluster.nl(*line.split()).returncode == 0
        yield node


def field(plan: Any, path: str) -> Any:
    for key in path.split("."):
        plan = getattr(plan, key)
    return plan if isinstance(plan, (int, str)) else list(plan)


@pytest.mark.parametrize("flags, fields", VALID, ids=[flags[:30] for flags, _ in VALID])
def test_the_same_plan(commands: Commands, flags: str, fields: dict[str, Any]) -> None:
    for name, result in commands.each(flags):
        assert commands.plans, (name, result.stderr)
        assert {path: field(commands.plans[0], path) for path in fields} == fields, name


@pytest.mark.parametrize("flags, message", INVALID, ids=[flags[:30] for flags, _ in INVALID])
def test_the_same_refusal(commands: Commands, flags: str, message: str) -> None:
    for name, result in commands.each(flags):
        assert result.returncode == 2 and message in result.stderr, (name, result.stderr)
        assert not commands.plans, name


def test_every_rollout_flag_has_an_example() -> None:
    table = pathlib.Path(__file__).parents[3] / "tools/run/rollout_flags.h"
    rows = re.findall(r'^    F\(\w+, "([a-z-]+)"', table.read_text(), re.MULTILINE)
    assert {f"--{name}" for name in rows} == {flags.split()[0] for flags, _ in VALID}
