"""For docs/guides/security.md."""

import manual_steps as steps
from manual_rules import Rule

# The only join token with this label is the one that web-9 used.
LEAKED = "nodelink agent join-token list | awk '/role=cache/ {print $1}'"

RULES = [
    Rule(r"join-token list", before=[
        "for id in $(nodelink agent join-token list -o json | jq -r '.[].id'); do"
        " nodelink agent join-token revoke $id; done",
        steps.guests("web-9", labels="role=cache"),
        f"{LEAKED} >leaked.id"]),
    Rule(r"join-token revoke ID|agent_join", alone=True, fill={r"\bID\b": "cat leaked.id"}),
    Rule(r"^nodelink audit", repeat=True, shows="web-9"),
    Rule(r"nodelink token revoke ID", fill={
        r"\bID\b": "old=$(nodelink token create --user ann -o json);"
                   "install -m 600 <(jq -r .token <<<$old) ann-old.token; jq -r .id <<<$old"}),
    # A follower may apply the revocation a moment after the leader.
    Rule(r"ann-old\.token", repeat=True),
    Rule(r"ann-new\.token",
         before="install -m 600 <(nodelink token create --user ann) ann-new.token"),
]
