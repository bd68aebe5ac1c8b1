"""Adds, removes and replaces cluster members while other faults continue.

Each change is made as an operator would make it, and ends when the node is a voter or has been
removed."""

import json
import threading

import harness
from nemesis import Done, Fault, KillNode

LEAST, MOST = 3, 5  # nodes
CHANGE_S = 90


class Cluster(harness.Cluster):
    """A cluster whose CLI calls use the addresses of the current members."""

    def nl(self, *args, env=None, **kw):
        file = self.dir / "cluster.json"
        if file.exists():
            now = ",".join(n["grpc"] for n in self.config()["nodes"])
            env = {"NODELINK_ADDR": now, **(env or {})}
        return super().nl(*args, env=env, **kw)


class Change(Fault):
    """Base class of the membership changes. Only one change runs at a time, and the test does not
    wait for work that continues in the background."""

    gone: set[str] = set()  # removed nodes, which exit by themselves
    lock = threading.Lock()

    def __init__(self, cluster, seed, _):
        super().__init__(cluster, seed, 0)

    @property
    def down(self) -> set[str]:
        return set(self.gone)

    def _local(self, *args) -> Done:
        r = self.cluster.local(*args, "-o", "json", timeout=CHANGE_S)
        if r.returncode != 0:  # for example no quorum; the next change tries again
            return False, {"change": " ".join(args), "error": r.stderr.strip()[-300:]}
        return True, {"change": " ".join(args), "node": json.loads(r.stdout)["name"]}

    def _add(self, *args) -> Done:
        return self._local("add-node", *args)

    def _remove(self) -> Done:
        victim = self.rng.choice(self.cluster.names())
        self.gone.add(victim)
        return self._local("remove-node", victim)


class Grow(Change):
    name = "add-node"

    def hit(self) -> Done:
        return self._add() if len(self.cluster.names()) < MOST else self._remove()


class Shrink(Change):
    name = "remove-node"

    def hit(self) -> Done:
        if len(self.cluster.names()) <= LEAST:
            done = self._add()
            if not done[0]:
                return done
        return self._remove()


class Replace(Change):
    name = "replace-node"

    def hit(self) -> Done:
        victim = self.rng.choice(self.cluster.names())
        self.gone.add(victim)
        return self._add("--replaces", victim)


class KillMember(KillNode):
    """Kills a node, and tolerates that the node is removed before the kill or the restart."""

    def _unless_gone(self, do) -> Done:
        try:
            return do()
        except AssertionError:
            if self.victim in self.cluster.names():
                raise
            return False, {"victim": self.victim, "gone": True}

    def hit(self) -> Done:
        return self._unless_gone(super().hit)

    def heal(self) -> Done | None:
        if self.victim not in self.cluster.names():
            return None
        return self._unless_gone(super().heal)


def lane(cluster, seed) -> list[Fault]:
    return [kind(cluster, seed, 0) for kind in (Grow, Shrink, Replace)]
