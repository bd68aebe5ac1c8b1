"""For docs/reference/rollouts.md. See manual_numbers.py."""

NUMBERS = {"at intervals that grow from": ("VERIFY_DELAY_MS", "VERIFY_DELAY_MAX_MS")}
