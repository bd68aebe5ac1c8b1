"""A page in headless Chromium that follows a task; served, and listened to, by the test itself."""

import http.server
import json
import pathlib
import shutil
import subprocess
import tempfile
import threading

from http_client import url_token

HTML = pathlib.Path(__file__).with_name("event_page.html")


class Page:
    def __init__(self, cluster, task, alone=False, submit=None, token=None):
        self.names = cluster.names()
        self.config = {
            "nodes": [cluster.node(n)["url"] for n in self.names],
            "path": f"/v1/tasks/{task}/events",
            "token": token or url_token(cluster),
            "alone": alone,
            "submit": submit,
        }
        self.events, self.connects = [], 0
        self.errors = []  # readyState after each: 0 it tries again, 2 it never will
        self.node = self.names[0]
        self.done = threading.Event()
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), self.handler())
        self.profile = tempfile.mkdtemp(prefix="nl-chromium-")

    def handler(page):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                html = self.path == "/"
                body = HTML.read_bytes() if html else json.dumps(page.config).encode()
                self.answer(body, "text/html" if html else "application/json")

            def do_POST(self):
                page.take(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.answer(b"{}", "application/json")

            def answer(self, body, kind):
                self.send_response(200)
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        return Handler

    def take(self, batch):
        for event, cursor, data, node in batch:
            self.node = self.names[node]
            if event == "open":
                self.connects += 1
                continue
            if event == "error":
                self.errors.append(data)
                continue
            self.events.append((event, cursor, data))
            if event == "end":
                self.done.set()

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        port = self.server.server_address[1]
        self.browser = subprocess.Popen(
            [
                "chromium",
                "--headless=new",
                "--no-sandbox",
                "--ignore-certificate-errors",
                "--disable-gpu",
                "--disable-dev-shm-usage",
                # The browser's own services cost processor time, and would use the network.
                "--no-first-run",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-component-extensions-with-background-pages",
                "--disable-default-apps",
                "--disable-extensions",
                "--disable-sync",
                "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                f"--user-data-dir={self.profile}",
                f"http://127.0.0.1:{port}/",
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        return self

    def __exit__(self, *_):
        self.browser.terminate()
        try:
            self.browser.wait(20)
        except subprocess.TimeoutExpired:
            self.browser.kill()
            self.browser.wait()
        self.server.shutdown()
        self.server.server_close()
        shutil.rmtree(self.profile, ignore_errors=True)

    def output(self):
        out = ""
        for event, _, data in self.events:
            if event == "output" and data["stream"] == "stdout":
                assert data["offset"] == len(out), (len(out), data)
                out += data["data"]
        return out.encode()

    def check(self):
        assert not [e for e in self.events if e[0] == "gap"], "a gap"
        ids = [c for _, c, _ in self.events]
        assert len(ids) == len(set(ids)), "an id twice"
        return self
