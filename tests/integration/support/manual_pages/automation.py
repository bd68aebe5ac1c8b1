"""For docs/guides/automation.md."""

import manual_steps as steps
from manual_rules import Rule

RULES = [
    Rule(r"deploy-42", before=steps.program("/root/deploy.sh", "echo 'deployed release 42'")),
]
