"""For docs/guides/client.md."""

from manual_rules import Rule
from manual_steps import send

RUNNER = "db-1"  # plays the script's machine, which has no login

RULES = [
    Rule(r"^export NODELINK_|-- hostname$|can run", on=RUNNER),
    Rule(r"^export NODELINK_CACERT", alone=True, on=RUNNER,
         before=send("ca.pem", RUNNER, "/root/ca.pem")),
    Rule(r"-- hostname$", after="unset NODELINK_CACERT"),
    Rule(r"can run", repeat=True),  # the diagnosis of a TLS error has a time limit
]
