"""The deployment of docs/guides/jobs.md: its HAProxy configuration and its application."""

import http.client
import http.server
from pathlib import Path

from harness import wait_for

PAGE = "docs/guides/jobs.md"
WEB = ["a1", "a2", "a3", "a4"]
# Without health checks and retries, HAProxy hides no request that reaches a stopped application.
HAPROXY = """
global
    nbthread 1
    maxconn 100
    stats socket {folder}/admin.sock level admin
listen web
    mode http
    bind 127.0.0.1:{port}
    retries 0
    timeout connect 5m
    timeout client 5m
    timeout server 5m
"""


class Application(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        folder, host = self.server.folder, self.server.host
        if self.path == "/slow":
            (folder / "slow").write_text(host)
            wait_for("the end of the slow request", (folder / "finish").exists, 120)
        if not (folder / f"{host}.down").exists():
            self.send_response(200)
            self.end_headers()
            self.wfile.write(f"{host} {(folder / f'{host}.version').read_text()}".encode())

    def log_message(self, *_: object) -> None:
        pass


def localize(text: str, folder: Path) -> str:
    for path in ("/srv/app", "/usr/local/bin", "/run/haproxy"):
        text = text.replace(path, str(folder))
    return text.replace("lb-1", "a5")
