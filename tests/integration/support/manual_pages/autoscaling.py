"""For docs/guides/autoscaling.md."""

import manual_steps as steps
from manual import Code
from manual_rules import Rule
from manual_site import Site

SETUP = "/usr/local/bin/setup"
SETUP_RUN = "nodelink run list --schedule setup -o json | jq -r '.[0].id'"


def fail_on_a_new_host(site: Site, code: Code) -> None:
    steps.program(SETUP, "echo 'package mirror is unreachable' >&2; exit 1")(site, code)
    site.add_guests(["web-3"], "role=web")
    site.wait_until("desk", "nodelink schedule list | grep failing")


RULES = [
    Rule(r"schedule show setup", before=fail_on_a_new_host),
    Rule(r"--retry-failed RUN", fill={r"\bRUN\b": SETUP_RUN},
         before=steps.program(SETUP, "echo ready")),
]
