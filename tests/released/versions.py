"""The last release. It is the only one whose programs must work with this build."""

LAST = "0.5.0"
LAST_COMMIT = "80b870f"
