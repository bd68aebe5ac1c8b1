"""For docs/reference/compatibility.md. See manual_numbers.py."""

NUMBERS = {
    "jobs larger than": "NL_STATE_NAMED_BYTES_MAX",
}
