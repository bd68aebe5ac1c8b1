"""For docs/guides/notifications.md."""

from manual import Code
from manual_rules import Rule
from manual_site import Site

# Nothing listens on this port of the machine that plays the outside services.
WRONG_URL = "echo https://hooks.example.org:8443/slack | nodelink notify edit ops --url-file -"


def break_url_if_it_must_fail(site: Site, code: Code) -> None:
    if "exits with 1" in code.text:
        site.sh("desk", WRONG_URL)


RULES = [Rule(r"^nodelink notify test ops", before=break_url_if_it_must_fail)]
