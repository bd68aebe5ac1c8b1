"""For docs/reference/hosts.md."""

NUMBERS = {
    "has refused the agent for": "agent/join/service.c: REFUSED_PAUSES = (\\d+) /",
    "stays connected for up to": "link/core/core.c:DELIVER_MS",
    "only after the cluster has refused it for": "NL_REFUSED_PERSISTENT_MS",
    "which can be at most": "NL_STATE_EPHEMERAL_MAX_MS",
    "If it connects within": ("NL_EXPIRED_KEEP_MS", "NL_EXPIRED_AGENTS_MAX"),
    "has not connected within": "CONNECT_PAUSES * service.c:CONNECT_PAUSE_MS",
    "gives commands a value that is": "oom.c:TASK_MARGIN",
}
