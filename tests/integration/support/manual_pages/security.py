"""For docs/guides/security.md."""

from manual_rules import Rule

RULES = [
    Rule(r"token revoke ID", fill={
        r"\bID\b": "old=$(nodelink token create --user ann -o json);"
                   "install -m 600 <(jq -r .token <<<$old) ann-old.token; jq -r .id <<<$old"}),
    # A follower may apply the revocation a moment after the leader.
    Rule(r"ann-old\.token", repeat=True),
    Rule(r"ann-new\.token",
         before="install -m 600 <(nodelink token create --user ann) ann-new.token"),
]
