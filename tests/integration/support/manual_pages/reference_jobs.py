"""For docs/reference/jobs.md. See manual_numbers.py."""

NUMBERS = {
    "a script of more than": "NL_SCRIPT_ARGUMENT_MAX",
}
