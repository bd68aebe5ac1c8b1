"""For docs/reference/jobs.md. See manual_numbers.py."""

NUMBERS = {
    "The search for these objects stops after": "remove.c:PROBLEMS_TIMEOUT_MS",
    "a script of more than": "NL_SCRIPT_ARGUMENT_MAX",
}
