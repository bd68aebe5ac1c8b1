"""For docs/reference/diagnostics.md."""

NUMBERS = {
    "An ID can have up to": "control.c:REQUEST_ID_MAX",
    "is shortened to": "NL_TRACESTATE_SIZE - 1",
    "waits that long, but at most": "reply.c:DELAY_S_MAX * 1000",
    "has been broken for": "NL_LINK_BROKEN_MS",
    "`status` tries up to": "BALANCED_TRIES",
    "nodelink tries again, up to": "NL_OTLP_TRIES_MAX",
}
