"""For docs/reference/audit.md. See manual_numbers.py."""

NUMBERS = {
    "the copied files, up to": ("NL_TREE_NAMES_MAX", "NL_TREE_NAMES_BYTES"),
    "a script that is larger than": "SHORT_SCRIPT_MAX",
    "If the script": "NL_SCRIPT_ARGUMENT_MAX",
}
