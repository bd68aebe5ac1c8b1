"""For docs/reference/inventories.md. See manual_numbers.py."""

NUMBERS = {
    "An inventory can have at most":
        ("inventory_load.c:BYTES_MAX", "NL_SELECTOR_NAMES_MAX", "inventory.c:MEMBERS_MAX"),
    "A directory can have at most": ("inventory_load.c:ENTRIES_MAX", "inventory_load.c:DEPTH_MAX"),
    "can be nested up to": "inventory_yaml.c:DEPTH_MAX",
}
