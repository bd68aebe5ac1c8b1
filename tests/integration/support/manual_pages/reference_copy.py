"""For docs/reference/copy.md. See manual_numbers.py."""

NUMBERS = {
    "waits for the client for up to": "copy/many.c:UNATTENDED_MS",
    "| To one host |": "NL_COPY_KEEP_MS",
    "| From a host |": "tree/part.c:LEFT_OVER_S * 1000",
    "A pattern can match up to": "NL_TREE_REQUEST_NAMES_MAX",
}
