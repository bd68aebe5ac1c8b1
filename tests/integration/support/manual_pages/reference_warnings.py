"""For docs/reference/warnings.md. See manual_numbers.py."""

NUMBERS = {
    "`run -i` waits": "FIRST_INPUT_MS",
}
