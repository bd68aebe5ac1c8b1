"""For docs/guides/running-commands.md."""

import manual_steps as steps
from manual_rules import Rule

FAILED_TASK = "nodelink task list --command update-cache --state failed -o json | jq -r '.[0].id'"
UPDATE_CACHE = steps.program("/root/update-cache", "echo 'cache updated'")
DOWNLOAD = """printf 'attempt %s: ' $NODELINK_ATTEMPT
[ $NODELINK_ATTEMPT -gt 1 ] || { echo 'connection reset'; exit 1; }
echo downloaded"""

RULES = [
    Rule(r"--all -b ", before=steps.at("web-2", "echo MODE=test >/etc/app.env")),
    Rule(r"-- \./update-cache$", before=[UPDATE_CACHE, steps.program(
        "/root/update-cache", "echo 'No space left on device' >&2; exit 1", "web-2")]),
    Rule(r"--retry-failed RUN", fill={r"\bRUN\b": steps.printed_id()}, before=UPDATE_CACHE),
    Rule(r"^nodelink task \w+ ID", fill={r"\bID\b": FAILED_TASK}),
    Rule(r"flaky-download", before=steps.program("/root/flaky-download.sh", DOWNLOAD)),
]

NUMBERS = {"a unique prefix of at least": "NL_PREFIX_MIN"}
