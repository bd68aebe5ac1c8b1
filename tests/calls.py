"""Records the subcommands, HTTP requests and RPCs that succeed in a pytest process.

scripts/check-tier compares the record with the programs' tables. Refused calls, help and dry
runs do not count, because some tests try them on every row of those tables.
"""

import contextlib
import http.client
import itertools
import json
import os
import pathlib
import re
import subprocess
from collections.abc import Callable
from typing import Any

import pytest

NO_WORK = {"--help", "-h", "--dry-run"}
WORDS_KEPT = 12
RPC_COUNTER = re.compile(r'^nodelink_rpc_calls_total\{method="([^"]+)",code="(\w+)"\} [1-9]', re.M)


class Recorder:
    def __init__(self, programs: pathlib.Path) -> None:
        self.programs = programs
        self.commands: set[tuple[str, ...]] = set()
        self.requests: set[tuple[str, str]] = set()
        self.rpcs: set[tuple[str, str]] = set()

    def process_ended(self, process: subprocess.Popen) -> None:
        if process.returncode != 0 or not isinstance(process.args, (list, tuple)):
            return
        program, *words = map(os.fsdecode, process.args)
        if program == "nsenter":  # a command in a test machine (integration/support/machine.py)
            command = list(itertools.dropwhile(lambda word: re.match(r"-|\d+$", word), words))
            program, *words = command or [program]
        if "--" in words:
            words = words[:words.index("--")]
        folder, name = os.path.split(program)
        is_ours = name.startswith("nodelink") and folder in ("", str(self.programs))
        if is_ours and not NO_WORK & set(words):
            self.commands.add((name, *(word[:40] for word in words[:WORDS_KEPT])))

    def cluster_closes(self, cluster: Any) -> None:
        """Only the nodes know which RPCs the clients, agents and peers have called."""
        if cluster.bin == self.programs:
            for text in cluster.metrics_of_running_nodes():
                self.rpcs.update(RPC_COUNTER.findall(text))

    def install(self, patch: pytest.MonkeyPatch) -> None:
        def after(owner: type, name: str, observe: Callable[..., None]) -> None:
            original = getattr(owner, name)

            def observed(instance: Any, *args: Any, **options: Any) -> Any:
                result = original(instance, *args, **options)
                observe(instance, args, result)
                return result

            patch.setattr(owner, name, observed)

        def requested(connection: Any, args: tuple, _: None) -> None:
            connection.recorded_request = args[:2]

        def answered(connection: Any, _: tuple, response: http.client.HTTPResponse) -> None:
            with contextlib.suppress(AttributeError):
                method, target = connection.recorded_request
                path, _, query = target.partition("?")
                if response.status < 400 and "dry-run" not in query:
                    self.requests.add((method, path[:200]))

        for name in ("wait", "poll"):
            after(subprocess.Popen, name, lambda process, *_: self.process_ended(process))
        after(http.client.HTTPConnection, "putrequest", requested)
        after(http.client.HTTPConnection, "getresponse", answered)

    def write(self, path: pathlib.Path) -> None:
        record = {"commands": self.commands, "requests": self.requests, "rpcs": self.rpcs}
        path.write_text(json.dumps({kind: sorted(calls) for kind, calls in record.items()}))
