"""For docs/reference/web-ui-details.md. See manual_numbers.py."""

PAGE = "server/http/page"

NUMBERS = {
    "The scrollback holds": rf"{PAGE}/emulator.js: const SCROLLBACK = (.*?);",
    "pauses the output when": rf"{PAGE}/typing.js: const OUTPUT_WINDOW = (.*?);",
    "A task's page displays the last": (rf"{PAGE}/output.js: const TAIL = (.*?);",
                                        rf"{PAGE}/log.js: const LINES_MAX = (.*?);",
                                        rf"{PAGE}/log.js: const COLUMNS_MAX = (.*?);"),
    "shortens long outputs to the last": (rf"{PAGE}/results.js: const TAIL = (.*?);",
                                          rf"{PAGE}/run_model.js: const GROUPS_MAX = (.*?);",
                                          rf"{PAGE}/run_model.js: const HOSTS_MAX = (.*?);"),
    "and shows the first": rf"{PAGE}/grep.js: const LINES_KEPT = (.*?);",
    "The warnings start": "control/status.c:SOON_S * 1000",
}
