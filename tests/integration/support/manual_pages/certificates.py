"""For docs/guides/certificates.md. See manual_numbers.py."""

NUMBERS = {
    "If the current CA is less than":
        r"tools/cert/rotate.c: now_s < from_s \+ (.*) && !j->options->again [s]",
}
