"""For docs/guides/configuration-as-code.md."""

from manual import Code
from manual_rules import Rule
from manual_site import Site

RESTORE = "cp backup.yaml config"


def misspell_role_if_it_must_fail(site: Site, code: Code) -> None:
    if "exits with 2" in code.text:
        site.sh("desk", r"sed -i 's/\[backup-runner]/[backup-runer]/' config/backup.yaml")


RULES = [
    Rule(r"name: backup-bot", language="yaml", after=["cp /run/block backup.yaml", RESTORE]),
    Rule(r"apply -f config$", before=misspell_role_if_it_must_fail),
    Rule(r"--prune --dry-run", before=[RESTORE, "nodelink job set cleanup -- /opt/cleanup"]),
]
