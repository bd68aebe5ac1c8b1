"""For docs/guides/outages.md. Stopping the agent, which leaves commands running, is the outage."""

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import Site

MIGRATE = "until [ -e /run/outage-over ]; do sleep 0.1; done"
DISCONNECT_LATER = """(
until nodelink task list --state running | grep migrate; do sleep 0.2; done
ssh root@db-1 systemctl stop nodelink-agent) >/dev/null 2>&1 &"""


def shorten_the_grace(site: Site, code: Code) -> None:
    steps.configure_nodes(site, code, "unreachable-after = 1s\ndisconnect-grace = 4s\n")


def end_the_outage(site: Site, _: Code) -> None:
    site.sh("db-1", "systemctl start nodelink-agent")
    site.wait_for_hosts("db-1")
    site.sh("db-1", "touch /run/outage-over")
    site.wait_until("desk", "nodelink failures | grep 'late result: succeeded'")


RULES = [
    Rule(r"-- \./migrate\.sh$", after=end_the_outage, before=[
        shorten_the_grace, steps.program("/root/migrate.sh", MIGRATE), DISCONNECT_LATER]),
    Rule(r"run show RUN", fill={r"\bRUN\b": steps.printed_id()}),
]
NUMBERS = {
    "when it has been disconnected for": "nodelinkd --disconnect-grace",
}
