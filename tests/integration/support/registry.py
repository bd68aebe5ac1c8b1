"""An image registry on loopback, as small as an engine can pull from it (Registry HTTP API V2)."""

import base64
import gzip
import hashlib
import http.server
import json
import socket
import subprocess
import threading

from harness import wait_for
from ports import free_port

MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"


def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


class Registry:
    """Serves one image, whose only layer is a tar archive, under any name and the tag `t1`.
    With a login ("user:password") only to who has it."""

    def __init__(self, layer, login=None):
        self.wanted = login and "Basic " + base64.b64encode(login.encode()).decode()
        packed = gzip.compress(layer, compresslevel=1, mtime=0)
        config = json.dumps(
            {
                "architecture": "amd64",
                "os": "linux",
                "config": {"Cmd": ["sh"]},
                "rootfs": {"type": "layers", "diff_ids": [digest(layer)]},
                "history": [{"created": "2020-01-01T00:00:00Z"}],
            }
        ).encode()
        part = lambda kind, data: {
            "mediaType": f"application/vnd.docker.{kind}",
            "size": len(data),
            "digest": digest(data),
        }
        self.manifest = json.dumps(
            {
                "schemaVersion": 2,
                "mediaType": MANIFEST,
                "config": part("container.image.v1+json", config),
                "layers": [part("image.rootfs.diff.tar.gzip", packed)],
            }
        ).encode()
        self.blobs = {digest(b): b for b in (config, packed, self.manifest)}

    def answer(self, path):
        """(status, type, body)"""
        what, _, which = path.rpartition("/")
        if path == "/v2/":
            return 200, "application/json", b"{}"
        if what.endswith("/manifests") and which in ("t1", digest(self.manifest)):
            return 200, MANIFEST, self.manifest
        if what.endswith("/blobs") and which in self.blobs:
            return 200, "application/octet-stream", self.blobs[which]
        error = {"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}
        return 404, "application/json", json.dumps(error).encode()

    def __enter__(self):
        registry = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self):
                status, kind, body = registry.answer(self.path)
                known = registry.wanted in (None, self.headers["Authorization"])
                if not known:
                    status, kind, body = 401, "application/json", b"{}"
                self.send_response(status)
                if not known:
                    self.send_header("WWW-Authenticate", 'Basic realm="nl"')
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(body)))
                if kind == MANIFEST:
                    self.send_header("Docker-Content-Digest", digest(body))
                self.end_headers()
                if self.command == "GET":
                    self.wfile.write(body)

            do_HEAD = do_GET

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()


class RealRegistry:
    """Debian's docker-registry on loopback, for `me` with the password `s3cret`."""

    # htpasswd -nbB -C 5 me s3cret
    LOGIN = "me:$2b$05$FaFOSXuMgAQ5JLan9waEVu5f1MQGn2CNOCylMoJr.eEJV2SPFmp0G"

    def __init__(self, directory):
        self.dir = directory
        self.dir.mkdir()
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        (self.dir / "htpasswd").write_text(self.LOGIN + "\n")
        config = {
            "version": 0.1,
            "storage": {"filesystem": {"rootdirectory": str(self.dir / "data")}},
            "http": {"addr": self.address},
            "auth": {"htpasswd": {"realm": "nl", "path": str(self.dir / "htpasswd")}},
        }
        (self.dir / "config.yml").write_text(json.dumps(config))

    def answers(self):
        assert self.process.poll() is None, (self.dir / "log").read_text()[-3000:]
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", self.port)) == 0

    def __enter__(self):
        with open(self.dir / "log", "wb") as log:
            self.process = subprocess.Popen(
                ["docker-registry", "serve", str(self.dir / "config.yml")], stdout=log, stderr=log
            )
        wait_for("the registry", self.answers, 20)
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()
