"""A small correct history, and changes to it, for the tests of the checkers."""

import dataclasses

import evidence
from checkers import Run
from evidence import Line
from history import FAIL, INFO, INVOKE, OK, Op
from observe import Hash, Sample, Seen

NODES = ["n1", "n2", "n3"]
MS = 1_000_000


def seen(task, node, **changes):
    want = evidence.expected(task)
    good = Seen(
        node=node,
        task=task,
        state="completed" if want.exit_code == 0 else "failed",
        exit_code=want.exit_code,
        stdout_size=want.stdout_size,
        stdout_sha=want.stdout_sha,
        stderr_sha=want.stderr_sha,
        attempt=1,
        version=5,
        time=10_000 * MS,
    )
    return dataclasses.replace(good, **changes)


def good_run():
    """Tasks t0 to t3 acknowledged, t4 unknown and not there, t5 failed and not there."""
    ops, journal = [], []

    def add(process, type, f, at_ms, **value):
        ops.append(Op(process, type, f, value, at_ms * MS))

    for i in range(4):
        task, at = f"t{i}", 100 * i
        fields = {"task": task, "node": NODES[i % 3]}
        add(i, INVOKE, "submit", at, **fields)
        add(i, OK, "submit", at + 10, **fields, index=10 + i, term=1, existed=False)
        want = evidence.expected(task)
        add(i, INVOKE, "watch", at + 11, task=task)
        got = {"stdout": want.stdout_sha, "stderr": want.stderr_sha, "resumed": i}
        add(i, OK, "watch", at + 50, task=task, **got, gaps=[], skips=[], unexpected=[])
        add(9, INVOKE, "read", at + 60, **fields)
        read = {"found": True, "version": 5, "index": 11 + i, "stale": False, "state": "running"}
        add(9, OK, "read", at + 70, **fields, **read)
        journal.append(Line("start", task, 1, 100 + i, (at + 20) * MS))
        end = ((at + 40) * MS, want.stdout_sha, want.exit_code)
        journal.append(Line("end", task, 1, 100 + i, *end))
    add(20, INVOKE, "submit", 500, task="t4", node="n1")
    add(20, INFO, "submit", 510, task="t4", node="n1", code="UNAVAILABLE", text="unknown: x")
    add(21, INVOKE, "submit", 520, task="t5", node="n1")
    add(21, FAIL, "submit", 530, task="t5", node="n1", code="UNAVAILABLE", text="failed: x")
    return Run(
        ops=ops,
        journal=journal,
        ended=[seen(f"t{i}", n) for i in range(4) for n in NODES],
        final={n: {f"t{i}": seen(f"t{i}", n) for i in range(4)} for n in NODES},
        hashes=[Hash(n, 40, "aa") for n in NODES],
        samples=[Sample("n1", 7, t, t, 9000 + t % 3, 40) for t in range(0, 900, 5)],
        took_effect={"kill": 1},
        loaded=(0, 500 * MS),
    )


def change(ops, type, f, task, **changes):
    """Changes the value of the first such operation."""
    i = next(i for i, op in enumerate(ops) if (op.type, op.f, op.value["task"]) == (type, f, task))
    ops[i] = dataclasses.replace(ops[i], value={**ops[i].value, **changes})


def _ends_everywhere(run, **changes):
    run.ended = [dataclasses.replace(s, **changes) if s.task == "t1" else s for s in run.ended]
    for n in NODES:
        run.final[n]["t1"] = seen("t1", n, **changes)


def command_never_ended(run):
    run.journal = [line for line in run.journal if (line.kind, line.task) != ("end", "t1")]
