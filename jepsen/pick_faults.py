"""The faults of `jepsen/schedules --pick`. Each affects one node, or one whole host of an agent."""

import json
import os
import signal
import typing

import host_faults
import network_faults
from harness import alive, wait_for
from hosts import Hosts
from nemesis import Done, Fault, KillNode, stopped

SETS = ("disconnect-grace=6s",)  # longer than the other faults, and short enough to lose hosts
SECONDS = 3
WAIT_S = 45


class OfHost(Fault):
    """The victim is one of `agents`."""

    agents: list[str]
    victim: str

    def agent(self) -> str:
        self.victim = self.rng.choice(self.agents)
        return self.victim

    def await_supervisor(self) -> int:
        """An earlier fault may have restarted the host just now."""

        def running() -> int | None:
            pid = self.cluster.supervisor(self.victim)
            return pid if pid and alive(pid) else None

        return wait_for(f"the supervisor of {self.victim}", running, WAIT_S)


class KillHost(OfHost):
    """The link process, the supervisor and all commands of a host are killed."""

    name, healed = "kill-host", "restart-host"

    def hit(self) -> Done:
        self.agent()
        supervisor = self.await_supervisor()
        self.cluster.kill_hosts([self.victim])
        wait_for(f"{self.victim} is dead", lambda: not alive(supervisor), WAIT_S)
        return True, {"victim": self.victim}

    def heal(self) -> Done:
        self.cluster.start(self.victim)
        return True, {"victim": self.victim, "pid": self.await_supervisor()}


class FreezeHost(OfHost):
    """All processes of a host are suspended, as in a paused virtual machine."""

    name, healed = "freeze-host", "thaw-host"

    def hit(self) -> Done:
        self.agent()
        supervisor = self.await_supervisor()
        # The supervisor is first, because it cannot stop while a suspended child has yet to exec.
        os.kill(supervisor, signal.SIGSTOP)
        wait_for(f"{self.victim} is suspended", lambda: stopped(supervisor), WAIT_S)
        self.cluster.signal_hosts([self.victim], signal.SIGSTOP)
        return True, {"victim": self.victim}

    def heal(self) -> Done:
        self.cluster.signal_hosts([self.victim], signal.SIGCONT)
        return True, {"victim": self.victim}


class PauseHost(OfHost):
    """An operator runs `nodelink agent pause`."""

    name, healed = "pause-host", "resume-host"

    def change(self, verb: str) -> Done:
        def done() -> bool:
            return bool(self.cluster.nl("agent", verb, self.victim).returncode == 0)

        wait_for(f"agent {verb} {self.victim}", done, WAIT_S)
        return True, {"victim": self.victim}

    def hit(self) -> Done:
        self.agent()
        return self.change("pause")

    def heal(self) -> Done:
        return self.change("resume")


class CutHost(OfHost, network_faults.AgentCut):
    """A host is partitioned from the nodes."""


class LoseHost(CutHost):
    """A host is partitioned until the cluster has marked it as lost."""

    name = "lose-host"

    def is_lost(self) -> bool:
        shown = self.cluster.nl("agent", "show", self.victim, "-o", "json")
        return shown.returncode == 0 and json.loads(shown.stdout)["state"] == "lost"

    def hit(self) -> Done:
        _, fields = super().hit()
        wait_for(f"{self.victim} is lost", self.is_lost, WAIT_S, every=1)
        return True, fields


class LoseMuteHost(LoseHost, network_faults.AgentMute):
    """A lost host whose outgoing packets alone are dropped, so it may start commands unseen."""

    name = "lose-mute-host"
    plan = network_faults.AgentMute.plan


OF_HOSTS = (KillHost, FreezeHost, PauseHost, CutHost, LoseHost, LoseMuteHost)
OF_NODES = (
    KillNode,
    host_faults.KillLeader,
    host_faults.StopLeader,
    network_faults.LeaderCut,
    network_faults.FollowerCut,
)


def lanes(cluster: Hosts, seed: int) -> list[list[typing.Any]]:
    """Returns one lane for the nodes, and one for each half of the agents, so that a host and its
    spare sometimes fail together."""
    found: list[list[typing.Any]] = [[kind(cluster, seed, SECONDS) for kind in OF_NODES]]
    for half in (0, 1):
        # The order of the kinds seeds the lane's timing, which must differ between the halves.
        kinds = OF_HOSTS[half:] + OF_HOSTS[:half]
        found.append([kind(cluster, seed + half, SECONDS) for kind in kinds])
        for fault in found[-1]:
            fault.agents = cluster.agent_names[half::2]
    return found
