"""For docs/reference/tls.md."""

DAY_MS = "86400000"

NUMBERS = {
    "| CA |": f"NL_NODE_CA_DAYS * {DAY_MS}",
    "| Node |": f"NL_NODE_DAYS * {DAY_MS}",
    "clients are valid from": "NL_TLS_CLOCKS_DIFFER_S * 1000",
    "ahead of the cluster's time by more than": "NL_TLS_CLOCKS_DIFFER_S * 1000",
    "for a new CA every": ("link/renewal.c:LOOK_MS / 60000", "2 * link/renewal.c:LOOK_MS"),
    "at most once every": "member_cache.c:KEEP_S * 1000",
}
