"""Connections between nodes are reset or rejected while every process keeps running. To the
followers this resembles a crashed leader, so each fault limits the number of elections."""

import threading

from nemesis import Done, Expected, Fault
from network import RAFT, sh

COOLDOWN_S = 60  # the minimum time between early elections, with the default election timeout
REJECT = "-j REJECT --reject-with tcp-reset"
RESET_TRIAL = "ip link set lo up; ss -K dst 127.0.0.1"
REJECT_TRIAL = f"{RESET_TRIAL}; iptables -A INPUT -p tcp {REJECT}"


class Resets(Fault):
    """Base class of the faults that reset connections by running shell commands on the leader's
    host."""

    healed = "connected"

    def on_host(self, host: str, *commands: str) -> int:
        """Returns the number of connections that the commands reset."""
        return sh(*self.cluster.net.inside(host), "sh", "-ec", "\n".join(commands)).count("\n")

    def others(self, node: str) -> list[str]:
        return [n for n in self.cluster.names() if n != node]

    def reset(self, nodes: list[str]) -> str:
        peers = " or ".join(f"dst {self.cluster.addresses[n]}" for n in nodes)
        return f"ss -HKtn state established '( {peers} )'"

    def rule(self, action: str, nodes: list[str]) -> str:
        peers = ",".join(self.cluster.addresses[n] for n in nodes)
        return f"iptables -w {action} INPUT -s {peers} -p tcp {REJECT}"


class FollowerRejected(Resets):
    """The leader's host resets and refuses the connections of one follower."""

    name, trial = "follower-rejected", REJECT_TRIAL

    def hit(self) -> Done:
        self.leader = self.cluster.leader()
        self.victim = victim = self.rng.choice(self.others(self.leader))
        self.expected = Expected(cut_off=frozenset([victim]), health=None, elections=0)
        connections = self.on_host(self.leader, self.rule("-A", [victim]), self.reset([victim]))
        return connections > 0, {"victim": victim, "connections": connections}

    def heal(self) -> Done:
        self.on_host(self.leader, self.rule("-D", [self.victim]))
        return True, {"victim": self.victim}


class Repeated(Resets):
    """Resets connections of the current leader about once a second."""

    # Each reset costs the leader several TLS handshakes with every follower. If other clusters use
    # the CPUs, the handshakes outlast the election timeout and cause a legitimate election. So this
    # fault must run alone.
    exclusive = True

    def strike(self, leader: str) -> int:
        """Returns the number of connections that were reset."""
        raise NotImplementedError

    def elections_allowed(self) -> int:
        raise NotImplementedError

    def hit(self) -> Done:
        self.expected = Expected(health=None, elections=self.elections_allowed())
        leader = self.cluster.leader()
        self.strikes = [self.strike(leader)]
        self.error: Exception | None = None
        self.over = threading.Event()
        self.thread = threading.Thread(target=self._repeat)
        self.thread.start()
        return self.strikes[0] > 0, {"victim": leader}

    def _repeat(self) -> None:
        try:
            while not self.over.wait(self.rng.uniform(0.5, 1.5)):
                self.strikes.append(self.strike(self.cluster.leader()))
        except Exception as error:  # heal() raises the error in the calling thread
            self.error = error

    def heal(self) -> Done:
        self.over.set()
        self.thread.join()
        if self.error:
            raise self.error
        return True, {"strikes": len(self.strikes), "connections": sum(self.strikes)}


class LeaderResets(Repeated):
    """All connections between the leader and the other nodes are reset about once a second."""

    name, trial = "leader-resets", RESET_TRIAL

    def elections_allowed(self) -> int:
        return 0

    def strike(self, leader: str) -> int:
        return self.on_host(leader, self.reset(self.others(leader)))


class LeaderRejects(Repeated):
    """About once a second, the leader's host resets its Raft connections and refuses probes."""

    name, trial = "leader-rejects", REJECT_TRIAL

    def elections_allowed(self) -> int:
        return 1 + int(self.seconds // COOLDOWN_S)

    def strike(self, leader: str) -> int:
        """Resets the leader's Raft connections and refuses only new incoming ones. The leader
        reconnects at its next heartbeat, however long these commands take, so the regular election
        timeout never expires."""
        rule = f"INPUT -p tcp --syn --dport {RAFT} {REJECT}"
        reset = f"ss -HKtn state established dport = :{RAFT}"
        return self.on_host(
            leader, f"iptables -w -A {rule}", reset, "sleep 0.05", f"iptables -w -D {rule}"
        )
