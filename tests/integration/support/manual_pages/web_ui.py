"""For docs/guides/web-ui.md. See manual_numbers.py."""

NUMBERS = {"Open this link within": "browser_code.c:VALID_MS"}
