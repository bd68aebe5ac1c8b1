"""For docs/guides/ansible.md."""

from manual_rules import Rule

REVOKED_TOKEN = """
nodelink user add eve --role operator
token=$(nodelink token create --user eve)
nodelink user remove eve
export NODELINK_TOKEN=$token"""

RULES = [
    Rule(r"^nodelink-inventory$", before=REVOKED_TOKEN, repeat=True),
]
