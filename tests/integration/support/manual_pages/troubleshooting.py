"""For docs/guides/troubleshooting.md."""

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import Site


def fail_a_task(site: Site, code: Code) -> None:
    if "#" in code.text:  # the overview at the top of the page
        return
    steps.program("/root/deploy", "echo 'disk full' >&2; exit 1", "web-2")(site, code)
    site.sh("desk", "nodelink run web-2 -- ./deploy || test $? = 1")


def stop_agent(site: Site, code: Code) -> None:
    if "#" not in code.text:
        # By default, the state changes from disconnected to unreachable after a few seconds.
        steps.configure_nodes(site, code, "unreachable-after = 10m\ndisconnect-grace = 20m\n")
        site.sh("web-1", "systemctl stop nodelink-agent")


RULES = [
    Rule(r"^nodelink failures", before=fail_a_task),
    Rule(r"^nodelink task show ID", fill={r"\bID\b": steps.printed_id()}),
    Rule(r"^nodelink agent list", before=stop_agent),
    Rule(r"^nodelink-agent validate", after=steps.restart_agent),
    Rule(r"^nodelinkd validate", before=f"echo 'backup-evry = 1h' >>{steps.CONF}",
         after=f"sed -i /^backup-evry/d {steps.CONF}", varies=r"(?<=conf:)\d+"),
]

NUMBERS = {
    "A node with less than": "cluster.c:DISK_FREE_MIN",
    "failed or stalled for": "raft/guard.c:APPEND_MS_MAX",
    "the frozen disk after about": ("disk/calls.c:PATIENCE_MS / 1000", None),
    "failed or took more than": "dns.c:FALLBACK_MS",
    "A DNS lookup takes at most": "dns.c:DEADLINE_MS",
    "also includes the last": r'tools/debug/host.c: define LOG_LINES "(\d+)"',
}
