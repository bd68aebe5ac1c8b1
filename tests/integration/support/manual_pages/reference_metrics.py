"""For docs/reference/metrics.md. See manual_numbers.py."""

NUMBERS = {
    "failing schedule, for at most": "http/metrics.c:FAILING_MAX",
    "| `nodelink_schedule_skipped_hosts{schedule}` |": "http/metrics.c:SKIPPING_MAX",
    "and time out after": "readiness.c:ANSWER_MS",
    "The resolution is": None,
    "iteration in the last": (r"cluster/loop_lag.c: length_us = (\d+) \* SECOND_US", None),
}
