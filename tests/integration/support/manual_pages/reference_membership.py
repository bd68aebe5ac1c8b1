"""For docs/reference/membership.md. See manual_numbers.py."""

NUMBERS = {
    "The wait is at most": ("standbys.c:WITHIN_MS", "100 * WITHIN_MS_PER_AGENT"),
    "In a cluster with": "SLOW_AGENTS_MIN",
    "Without a standby connection, the agent needs": None,  # calculated in internals/streams.md
    "An idle agent then needs up to": "rpc/args.c:KEEPALIVE_MS + rpc/args.c:KEEPALIVE_TIMEOUT_MS",
    "is broken, or up to": None,  # calculated in internals/streams.md
    "gRPC 1.83 needs up to": (None, "rpc/args.c:KEEPALIVE_MS + rpc/args.c:KEEPALIVE_TIMEOUT_MS"),
}
