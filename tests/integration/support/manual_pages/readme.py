"""For README.md."""

from manual_rules import Rule

RULES = [
    Rule(r"^nodelink job set deploy",
         before="nodelink local down --dir /tmp/try; unset ${!NODELINK_*}"),
]
NUMBERS = {
    "full output is kept for":
        ("nodelink-agent --spool-keep",
         "nodelinkd --retention-time",
         "nodelinkd --retention-failed-time"),
}
