"""For docs/guides/jobs.md."""

import manual_steps as steps
from manual_rules import Rule

BACKUP = steps.program("/usr/local/bin/backup", 'echo "$1 backup of $2 is complete"')
MIGRATE = steps.program("/srv/app/migrate", 'echo "migrated the database to $1"')
DEPLOY = steps.program("/srv/app/deploy", 'echo "installed $1"')
DISK_FULL = steps.program("/srv/app/deploy", "echo 'No space left on device' >&2; exit 1", "web-2")
AS_ADMIN = "unset NODELINK_TOKEN"


def as_user(name: str) -> str:
    return f"export NODELINK_TOKEN=$(nodelink token create --user {name})"


RULES = [
    Rule(r"job set backup", before=BACKUP),
    Rule(r"db-1 -- uptime", before=as_user("bob"), after=AS_ADMIN),
    Rule(r"run release version=1\.4\.2", before=[
        steps.guests("web-3", labels="role=web"), MIGRATE, DEPLOY, as_user("dana")]),
    Rule(r"run release version=1\.4\.3", before=DISK_FULL),
    Rule(r"--retry-failed RUN", fill={r"\bRUN\b": steps.printed_id()}, before=DEPLOY,
         after=AS_ADMIN),
]
