"""For docs/guides/audit-log.md."""

import manual_steps as steps
from manual_rules import Rule

ANNS_DAY = """(
nodelink user add ann --role operator
export NODELINK_TOKEN=$(nodelink token create --user ann)
nodelink run web-1 -- systemctl reload nginx
cp app.conf deploy.conf; nodelink cp deploy.conf web-1:/etc/app/
! nodelink user add bob --role admin)"""

RULES = [
    Rule(r"audit --user ann$", before=ANNS_DAY),
    Rule(r"\| grep", alone=True, repeat=True),
    Rule(r"--agent web-1$", before=steps.at("n3", "systemctl stop nodelinkd"), repeat=True),
    Rule(r"--addr 10", repeat=True),
]
NUMBERS = {
    "`audit` shows the last": ("DEFAULT_PERIOD_MS", "access/audit.c:WHAT_COLUMNS"),
}
