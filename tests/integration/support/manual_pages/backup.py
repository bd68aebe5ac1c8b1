"""For docs/guides/backup.md."""

import manual_steps as steps
from harness import DISTANT_CRON
from manual import Code
from manual_rules import Rule
from manual_site import NODES, Site


def start_work(site: Site, _: Code) -> None:
    """The backup has a schedule and an unfinished rollout, and lacks db-1."""
    site.wipe(["db-1"])
    site.sh("desk", f"""nodelink agent delete db-1 --force
        nodelink schedule add nightly role=web --cron '{DISTANT_CRON}' -- ./deploy
        id=$(nodelink run role=web --detach --batch 1 --pause 1h -- ./deploy)""")
    site.wait_until("desk", "nodelink task show $id-1 | grep -E '^state +completed'")


def join_db_1(site: Site, _: Code) -> None:
    site.join(["db-1"])


def add_new_addresses(site: Site, _: Code) -> None:
    for number, name in enumerate(NODES, 1):
        site.sh(name, f"ip address add 10.1.0.{number}/8 dev eth0")


def wait_for_agents(site: Site, _: Code) -> None:
    site.wait_healthy()
    site.wait_for_hosts()
    site.wait_until("desk", "nodelink status | grep 'Hosts are refused'")


def held_run(site: Site, _: Code) -> str:
    return site.value("nodelink hold list | grep -oE '\\b[a-z2-7]{26}\\b' | sed -n 1p")


RULES = [
    Rule(r"^nodelink backup nodelink\.backup$", before=start_work),
    Rule(r"&& rsync ", after=join_db_1),
    Rule(r"^nodelinkd restore .*--node", before=add_new_addresses),
    Rule(r"^for host in", on="desk"),
    Rule(r"^nodelink status", before=wait_for_agents),
    Rule(r"^nodelink run cancel RUN", fill={r"\bRUN\b": held_run}),
    Rule(r"--dir staging", alone=True,
         before="XDG_CONFIG_HOME=/tmp/staging nodelinkd init --name staging --node n1=10.2.0.1"),
    # The nodes have moved, so the data of the first backup no longer fits their configuration.
    Rule(r"^mkdir /var/lib/nodelinkd\.old",
         before=steps.at("desk", "nodelink backup nodelink.backup")),
    Rule(r"^nodelinkd restore .*--config", varies=r"(?<=--incarnation )\w+"),
    Rule(r"^nodelinkd recover", varies=[r"(?<=--others )\S+", r"(?<=before-)\S+"]),
]
