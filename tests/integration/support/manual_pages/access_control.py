"""For docs/guides/access-control.md."""

import re

from manual import Code
from manual_rules import Rule
from manual_site import Site

ANN = "db-1"  # plays Ann's machine
CI_TOKEN = "nodelink token list -o json | jq -r '.[] | select(.user == \"ci\") | .id'"


def printed_invitation(site: Site, _: Code) -> str:
    return re.findall(r"nli_\w+", site.outputs[-1])[0]


RULES = [
    Rule(r"^nodelink login", alone=True, on=ANN, fill={r"nli_\.\.\.": printed_invitation}),
    Rule(r"^nodelink (whoami|can |run web-1 -- hostname)", on=ANN),
    # A follower may apply Ann's new role a moment after the leader.
    Rule(r"^nodelink (whoami|can )", repeat=True),
    Rule(r"token revoke ID", alone=True, fill={r"\bID\b": CI_TOKEN}),
]
NUMBERS = {
    "An invitation works once, and expires after": "nodelink user invite --expires",
    "last used, accurate to": "auth.c:USED_MS",
}
