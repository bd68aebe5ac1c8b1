"""For docs/guides/upgrades.md."""

from manual import Code
from manual_rules import Rule
from manual_site import Site


def stop_n3_for_the_failure(site: Site, code: Code) -> None:
    if "exits with 1" in code.text:
        site.sh("n3", "systemctl stop nodelinkd")


RULES = [
    Rule(r"^nodelink node upgrade-check", before=stop_n3_for_the_failure),
]
