"""Members are added, removed and replaced while the other faults go on.

Each change is one that an operator makes: it ends when the node has a vote, or is gone.
"""

import json
import threading

import harness
from nemesis import Done, Fault, KillNode

LEAST, MOST = 3, 5  # nodes
CHANGE_S = 90


class Cluster(harness.Cluster):
    """The command line asks the nodes that there are now."""

    def nl(self, *args, env=None, **kw):
        file = self.dir / "cluster.json"
        if file.exists():
            now = ",".join(n["grpc"] for n in self.config()["nodes"])
            env = {"NODELINK_ADDR": now, **(env or {})}
        return super().nl(*args, env=env, **kw)


class Change(Fault):
    """One of these at a time. What a change leaves to be done by itself is not waited for."""

    gone: set[str] = set()  # removed: they end by themselves
    lock = threading.Lock()

    def __init__(self, cluster, seed, _):
        super().__init__(cluster, seed, 0)

    @property
    def down(self) -> set[str]:
        return set(self.gone)

    def _local(self, *args) -> Done:
        r = self.cluster.local(*args, "-o", "json", timeout=CHANGE_S)
        if r.returncode != 0:  # for instance too few answer: the next one tries again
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
    """It may be removed before it is killed, or could be started again."""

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
