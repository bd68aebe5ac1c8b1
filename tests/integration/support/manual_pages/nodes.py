"""For docs/guides/nodes.md."""

from collections.abc import Callable

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import Site

# The new nodes run on machines that this page does not use as hosts.
N4, N5 = "db-1", "lb-1"
Step = Callable[[Site, Code], None]
START = "systemctl start nodelinkd"


def wait_for_voters(count: int) -> Step:
    def step(site: Site, _: Code) -> None:
        site.wait_until("desk", "nodelink node list -o json |"
                                f"jq -e 'length == {count} and all(.role == \"voter\")'")
        site.wait_healthy()

    return step


def lose(machine: str, node: str) -> Step:
    def step(site: Site, _: Code) -> None:
        site.sh(machine, steps.LOSE_NODE)
        site.wait_until("desk", f"(nodelink status || true) | grep -E '^{node} .* DOWN '")
        site.wait_until("desk", "nodelink group set any role=web")  # there is a leader

    return step


def make_n1_lead(site: Site, _: Code) -> None:
    site.wait_until("desk", "nodelink node lead n1 || true;"
                            "nodelink node list | grep -E '^n1 .* leader '")


def remove_n5(site: Site, _: Code) -> None:
    site.wipe([N5])


RULES = [
    Rule(r"^nodelink node list", before=make_n1_lead, varies=r"^\d+$"),  # the member IDs
    Rule(r"^nodelinkd setup n4", on=N4, after=wait_for_voters(4),
         before=["ip address add 10.0.0.4/8 dev eth0", steps.send("prod/n4.node", N4)]),
    Rule(r"^nodelink node replace n3", before=[steps.wait_healthy, lose("n3", "n3")]),
    Rule(r"^nodelinkd setup n5", on=N5, after=wait_for_voters(3),
         before=["ip address add 10.0.0.5/8 dev eth0", steps.send("prod/n5.node", N5)]),
    Rule(r"^nodelink node remove n2", before=[lose(N5, "n5"), make_n1_lead],
         after=[steps.at(N5, START), steps.wait_healthy]),
    Rule(r"^nodelinkd rejoin", after=wait_for_voters(3)),
    Rule(r"--token-file admin\.token", before=[remove_n5, steps.create_cluster_manually]),
]
