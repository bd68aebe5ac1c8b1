"""For docs/reference/membership.md. See manual_numbers.py."""

NUMBERS = {
    "In a cluster with": "SLOW_AGENTS_MIN",
}
