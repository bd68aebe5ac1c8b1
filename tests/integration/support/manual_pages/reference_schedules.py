"""For docs/reference/schedules.md. See manual_numbers.py."""

NUMBERS = {
    "and step values of": r"common/config/cron.c: step < (\d+)",
    "but names only the": "NL_SKIPPED_NAMED_MAX",
    "`UTC+2` means": None,  # an example
    "`Etc/GMT+2` means": None,  # an example
}
