"""For docs/reference/ssh.md. See manual_numbers.py."""

NUMBERS = {
    "The agent hangs up after": "ssh/stream.c:KEEP_MS",
    "Continues if resumed within": "ssh/stream.c:KEEP_MS",
    "reach any node gives up after": "ssh/stream.c:PATIENCE_MS",
    "resets the forwarded connections after": "TUNNEL_KEEP_MS",
    "command takes up to": ("NL_LISTENERS_MAX", "NL_MUX_CONNECTIONS_MAX"),
    "local port for up to": "ssh/listeners.c:REST_MS_MAX",
    "can open connections to it for up to": "forward/connect.c:ADMIT_MS / 60000",
    "`nodelink forward` waits up to": r'tools/ssh/stream.c: wait_for_agent = "(\d+)s" [s]',
    "`nodelink ssh` can be up to": "NL_SSH_LINE_MAX",
}
