"""For docs/guides/certificates.md. See manual_numbers.py."""

STRICT = False  # the page shows the warning early-rotation

NUMBERS = {
    "If the current CA is less than":
        r"tools/cert/rotate.c: now_s < from_s \+ (.*) && !j->options->again [s]",
}
