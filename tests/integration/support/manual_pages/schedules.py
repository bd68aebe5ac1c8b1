"""For docs/guides/schedules.md."""

import manual_steps as steps
from manual_rules import Rule

PROGRAM = "/usr/local/bin/backup"
WORKS = steps.program(PROGRAM, "echo 'backup is complete'")
FAILS = steps.program(PROGRAM, "echo '/backup is not mounted' >&2; exit 1")
FAILED_NIGHT = "if nodelink run follow $(nodelink schedule run-now backup); then false; fi"

RULES = [
    Rule(r"schedule add backup", before=steps.let_due_time_pass),
    Rule(r"schedule run-now backup", before=WORKS),
    Rule(r"^nodelink schedule show backup", before=[FAILS, FAILED_NIGHT]),
    Rule(r"^nodelink schedule logs backup", alone=True),
]

NUMBERS = {
    "if the cluster cannot start the run within": "NL_SCHEDULE_LATE_MS",
    "with the time of its first skip. After":
        r"deploy/prometheus/nodelink.rules.yml: skipping_seconds\) > (.*) [s]",
    "the full output of a failed command for":
        ("nodelinkd --retention-failed-time", "nodelink-agent --spool-keep"),
}
