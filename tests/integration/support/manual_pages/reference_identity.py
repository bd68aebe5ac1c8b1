"""For docs/reference/identity.md. See manual_numbers.py."""

NUMBERS = {
    "`disconnect-grace`, or for": "NL_MACHINES_WAIT_MS",
    "for each agent. It remembers":
        ("NL_MACHINES_EARLIER_MAX", "NL_MACHINES_OTHERS_MAX", "NL_MACHINES_HOST_KEYS_MAX"),
    "they ran together, up to": "NL_MACHINES_WAIT_MS",
    "has tried to connect for": "NL_MACHINES_WAIT_MS",
    "earlier host names and": "NL_BOOTS_MAX",
}
