"""For docs/reference/commands.md."""

NUMBERS = {
    "A script of more than": "NL_SCRIPT_ARGUMENT_MAX",
    "a line is split after": "NL_RUN_LINE_BYTES_MAX",
    "`nodelink` waits only": "FIRST_INPUT_MS",
    "buffers at most": "terminal/typing.c:KEPT_MAX",
    "in the order of submission. Up to": "NL_ADMIN_SHELLS_MAX",
    "background output for another": "NL_SUP_DRAIN_MS",
    "The cluster keeps at most": "NL_FAILURES_MAX",
}
