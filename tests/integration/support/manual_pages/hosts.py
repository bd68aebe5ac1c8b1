"""For docs/guides/hosts.md."""

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import HOSTS, Site


def give_expired_token(site: Site, _: Code) -> None:
    steps.forget_web_1(site)
    site.write("web-1", "old.token", site.value("nodelink agent join-token --expires 1s; sleep 2"))


def delete_web_2(site: Site, _: Code) -> None:
    site.sh("desk", "nodelink agent delete web-2 --force")
    site.wait_until("desk", "nodelink status | grep 'refused.*web-2'")
    site.write("web-2", "new.token", site.join_token(HOSTS["web-2"]))


RULES = [
    Rule(r"agent label web-1", before="nodelink agent label web-1 canary=yes"),
    Rule(r"-- \./deploy$", before=steps.program("/root/deploy", "echo deployed")),
    Rule(r"--retry-failed RUN", fill={r"\bRUN\b": steps.printed_id()}),
    Rule(r"old\.token", alone=True, on="web-1", before=give_expired_token,
         after=steps.join_web_1_again),
    Rule(r"^nodelink status$", before=delete_web_2),
    Rule(r"new\.token", alone=True, on="web-2"),
]
