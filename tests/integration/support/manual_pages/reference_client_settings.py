"""For docs/reference/client-settings.md. See manual_numbers.py."""

TICK = "client/monitor.c:TICK_MS"

NUMBERS = {
    "accept the connection within": f"(NL_CLIENT_RACE_MS / {TICK} + 1) * {TICK}",
    "It switches after": ("client/monitor.c:TIMEOUT_MS / 1000", None,
                          "client/monitor.c:TIMEOUT_MS_MAX"),
    "For the next": "last_node.c:KEEP_S * 1000",
}
