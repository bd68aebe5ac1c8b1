"""Faults that slow down the network between hosts or break DNS."""

from delay import QUEUE
from harness import Timeout, wait_for
from host_faults import KillOwner
from nemesis import Done, Expected, Fault
from network import sh
from network_faults import SEEN_S

DELAY_MS = 50
SLOW_BITS = 1_000_000


class Latency(Fault):
    """Every packet between nodes is delayed by 50 ms."""

    name, healed = "latency", "prompt"
    trial = f"iptables -A OUTPUT -j NFQUEUE --queue-num {QUEUE} --queue-bypass"

    def hit(self) -> Done:
        nodes = self.cluster.names()
        self.process = self.cluster.net.delay(nodes, DELAY_MS)
        trip = self.cluster.net.round_trip(nodes[0], nodes[1])
        return trip > 2 * DELAY_MS / 1000, {"round_trip_ms": round(trip * 1000, 1)}

    def heal(self) -> Done:
        nodes = self.cluster.names()
        late = self.cluster.net.undelay(nodes, self.process)
        trip = self.cluster.net.round_trip(nodes[0], nodes[1])
        fields = {"round_trip_ms": round(trip * 1000, 1), "late_ms": late}
        # Packets held much longer than requested would be a different fault, so the round does not
        # count.
        return trip < DELAY_MS / 1000 and late < DELAY_MS, fields


class SlowLine(Fault):
    """The leader's network is limited to 1 Mbit/s."""

    name, healed = "slow-line", "fast-line"
    trial = "tc qdisc add dev lo root tbf rate 1mbit burst 16kb latency 400ms"

    def hit(self) -> Done:
        self.victim, net = self.cluster.leader(), self.cluster.net
        self.expected = Expected(cut_off=frozenset([self.victim]), health=None, stall_s=10)
        net.slow_down(self.victim, SLOW_BITS)
        try:
            wait_for("the cable is full", lambda: net.waited(self.victim) > 0, SEEN_S)
        except Timeout:
            return False, {"victim": self.victim}
        return True, {"victim": self.victim}

    def heal(self) -> Done:
        waited = self.cluster.net.waited(self.victim)
        self.cluster.net.speed_up(self.victim)
        return True, {"victim": self.victim, "waited": waited}


class NoNames(Fault):
    """DNS fails, and one follower's connections are broken."""

    name, healed = "no-names", "names"
    needs = frozenset(["names"])
    trial = "ip link set lo up; ss -K dst 127.0.0.1"

    def hit(self) -> Done:
        leader = self.cluster.leader()
        self.victim = self.rng.choice([n for n in self.cluster.names() if n != leader])
        self.expected = Expected(
            cut_off=frozenset([self.victim]),
            away=frozenset(self.cluster.agent_names),
            health=None,
        )
        silent = all([server.silence() for server in self.cluster.name_servers])
        inside = self.cluster.net.inside(self.victim)
        cut = sh(*inside, "ss", "-HKtn", "state", "established").count("\n")
        return silent and cut > 0, {"victim": self.victim, "connections": cut}

    def heal(self) -> Done:
        answer = all([server.resume() for server in self.cluster.name_servers])
        return answer, {"victim": self.victim}


class FirstNameServer(KillOwner):
    """The first of two name servers is silent while an agent's node is killed and restarted."""

    name = "first-dns-silent"
    needs = frozenset(["names"])

    def hit(self) -> Done:
        silent = self.cluster.name_servers[0].silence()
        killed, fields = super().hit()
        return silent and killed, fields

    def heal(self) -> Done:
        try:
            started, fields = super().heal()
            self.await_quorum()
        finally:
            answers = self.cluster.name_servers[0].resume()
        return started and answers, fields
