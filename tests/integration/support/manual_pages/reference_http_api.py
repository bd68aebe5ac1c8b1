"""For docs/reference/http-api.md. See manual_numbers.py."""

NUMBERS = {
    "| Tasks, runs,": "control/task.c:LIST_DEFAULT",
    "Tasks, runs, failures,": "runs/list.c:LIST_DEFAULT",
    "failures, notifications": "control/failures.c:LIST_DEFAULT",
    "notifications and audit": "messages.c:LIST_DEFAULT",
    "and audit entries |": "gather/audit.c:LINES_DEFAULT",
    "| Agents | The first": "control/agent.c:LIST_DEFAULT",
    "Files of up to": "http/fetch.c:HELD_MAX",
    "original node has failed. After": "sse.c:KEEPALIVE_MS",
    "the node waits up to": "sse.c:WAIT_MS",
    "| `hosts` | Up to": "HOSTS_PER_EVENT",
    "keystrokes with a delay of": "SUP_KEYS_TOLD_MS",
    "complete and smaller than": "NL_OUTPUT_ACK_BYTES",
}
