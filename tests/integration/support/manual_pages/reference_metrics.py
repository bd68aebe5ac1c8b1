"""For docs/reference/metrics.md. See manual_numbers.py."""

NUMBERS = {
    "failing schedule, for at most": "NL_CENSUS_NAMED_MAX",
    "| `nodelink_schedule_skipped_hosts{schedule}` |": "NL_CENSUS_NAMED_MAX",
    "and time out after": "readiness.c:ANSWER_MS",
    "iteration in the last": (r"cluster/loop_lag.c: length_us = (\d+) \* SECOND_US", None),
}
