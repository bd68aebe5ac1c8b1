"""For docs/reference/json-output.md. See manual_numbers.py."""

NUMBERS = {
    "of the last attempt, up to": "json_output.c:TEXT_BYTES_MAX",
    "the data exceeds": "json_output.c:RENDER_BYTES_MAX",
    "The list covers the first":
        ("copy/one.c:SUMS_MAX", r'tools/copy/distribute.c: "--sums", "(\d+)"'),
    "`listed` names up to": "NL_TURNS_LISTED",
    "| `recent_results` |": "NL_SCHEDULE_RESULTS_MAX",
    "In a list, only the first": "WITH_SKIPPED_MAX",
    "`departed` lists up to": "NL_ROLLOUT_DEPARTED_MAX",
    "| `held` | Up to": "runs/hold.c:LISTED_MAX",
    "`agents` names up to": "NL_UNFINISHED_NAMED",
}
