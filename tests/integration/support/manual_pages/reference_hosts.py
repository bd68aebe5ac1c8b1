"""For docs/reference/hosts.md."""

NUMBERS = {
    "which can be at most": "NL_STATE_EPHEMERAL_MAX_MS",
    "If it connects within": ("NL_EXPIRED_KEEP_MS", "NL_EXPIRED_AGENTS_MAX"),
    "has not connected within": "CONNECT_PAUSES * service.c:CONNECT_PAUSE_MS",
}
