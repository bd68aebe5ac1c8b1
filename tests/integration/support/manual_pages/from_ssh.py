"""For docs/guides/from-ssh.md."""

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import Site

REPORT = """[ -n "$APP_ENV" ] || { echo "report: APP_ENV is not set" >&2; exit 1; }
echo "wrote the report for $APP_ENV"
"""


def set_variable(site: Site, _: Code) -> None:
    site.write("web-1", "/etc/environment", "APP_ENV=production\n")


RULES = [
    Rule(r"web-1 -- \./report",
         before=[set_variable, steps.program("/root/report", REPORT, "web-1")]),
]
