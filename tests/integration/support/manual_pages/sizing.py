"""For docs/guides/sizing.md. See manual_numbers.py."""

NUMBERS = {
    "of task output, from at most": "SUP_FORGOTTEN_MAX",
}
