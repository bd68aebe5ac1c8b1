"""For docs/reference/rollouts.md. See manual_numbers.py."""

NUMBERS = {
    "at intervals that grow from": ("VERIFY_DELAY_MS", "VERIFY_DELAY_MAX_MS"),
    "A waiting client that is silent for": "SILENCE_MAX_MS",
    "The check has secrets or is larger than": "NL_KEPT_CHECK_MAX",
}
