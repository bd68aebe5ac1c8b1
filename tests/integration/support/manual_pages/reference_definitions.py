"""For docs/reference/definitions.md. See manual_numbers.py."""

NUMBERS = {
    "collected into one message. The default is": "NL_NOTIFY_GROUP_WAIT_MS",
    "| Size |":
        ("config/files.c:FILE_BYTES_MAX", "yaml_read.c:NODES_MAX",
         "apply.c:REQUEST_BYTES_MAX + 1024"),
}
