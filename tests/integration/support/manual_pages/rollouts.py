"""For docs/guides/rollouts.md."""

import manual_steps as steps
from manual_rules import Rule

# The agent web-3 runs on the machine web-1, so each agent has a file of its own.
VERSION = "/srv/app/$NODELINK_AGENT_ID.version"
DEPLOY = steps.program("/srv/app/deploy", f'echo $1 >{VERSION}; echo "installed $1"')
HEALTHY = steps.program("/srv/app/healthy", f'[ "$(cat {VERSION})" != 1.4.2 ]')
DISK_FULL = steps.program("/srv/app/deploy", "echo 'No space left on device' >&2; exit 1", "web-2")
FAILED_RUN = {r"\bRUN\b": steps.printed_id()}
HOLD_LOCK = "holder=$(nodelink run role=web --lock web --batch 1 --detach -- sleep 1000)"
RELEASE_LOCK = "nodelink run cancel $holder"

RULES = [
    Rule(r"healthy -- /srv/app/deploy 1\.4\.0$", after=DISK_FULL,
         before=[steps.guests("web-3", labels="role=web"), DEPLOY, HEALTHY]),
    Rule(r"^nodelink (run show|logs) RUN$", fill=FAILED_RUN),
    Rule(r"--retry-failed RUN", fill=FAILED_RUN, before=DEPLOY),
    Rule(r"deploy 1\.4\.3$", before=HOLD_LOCK, after=RELEASE_LOCK),
]
