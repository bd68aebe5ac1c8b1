"""For docs/reference/recovery.md."""

NUMBERS = {
    "Each host remembers its last": ("SUP_SPENT_MAX", "supervisor.c:SPENT_MS"),
}
