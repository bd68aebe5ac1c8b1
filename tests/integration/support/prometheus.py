"""A Prometheus on loopback, with the shipped rules at a pace for tests."""

import json
import pathlib
import re
import shutil
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request

from harness import ROOT, wait_for
from ports import free_port

RULES = ROOT / "deploy/prometheus/nodelink.rules.yml"
ANY_CERTIFICATE = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
ANY_CERTIFICATE.check_hostname, ANY_CERTIFICATE.verify_mode = False, ssl.CERT_NONE


def fetch(address, path):
    """(status, text) of one GET. address is a node's URL, or HOST:PORT of a plaintext server."""
    url = address if "://" in address else f"http://{address}"
    try:
        with urllib.request.urlopen(url + path, timeout=10, context=ANY_CERTIFICATE) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()


def samples(page):
    """{"name{labels}": value} of a page in the text format."""
    lines = (l for l in page.splitlines() if l and not l.startswith("#"))
    return {name: float(value) for name, value in (l.rsplit(" ", 1) for l in lines)}


def figures(node):
    """samples() of a page that was made after this call: a node may answer with that of a moment
    ago, which is a long one while the machine is busy."""

    def now():
        status, text = fetch(node["url"], "/metrics")
        assert status == 200, text
        return samples(text)

    made = "nodelink_uptime_seconds"
    old = now()[made]
    return wait_for("a new page", lambda: (new := now())[made] != old and new, every=0.005)


def check_page(page):
    """Prometheus' own linter finds nothing to say."""
    r = subprocess.run(
        ["promtool", "check", "metrics"], input=page, capture_output=True, text=True, timeout=30
    )
    assert r.returncode == 0 and not r.stdout + r.stderr, r.stdout + r.stderr


def quick(rules):
    """The same conditions, judged over seconds: only `for` and the ranges are shorter."""
    rules = re.sub(r"\bfor: \w+", "for: 1s", rules)
    return re.sub(r"\[(5|10)m\]", "[8s]", rules)


class Prometheus:
    """jobs: {name: ([host:port], scheme)}"""

    def __init__(self, jobs):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="nl-prometheus-"))
        self.address = f"127.0.0.1:{free_port()}"
        scrapes = [
            {
                "job_name": name,
                "scheme": scheme,
                "tls_config": {"insecure_skip_verify": True},
                "static_configs": [{"targets": list(targets)}],
            }
            for name, (targets, scheme) in jobs.items()
        ]
        config = {
            "global": {
                "scrape_interval": "500ms",
                "scrape_timeout": "500ms",
                "evaluation_interval": "500ms",
            },
            "rule_files": ["rules.yml"],
            "scrape_configs": scrapes,
        }
        # JSON is YAML.
        (self.dir / "prometheus.yml").write_text(json.dumps(config))
        (self.dir / "rules.yml").write_text(quick(RULES.read_text()))

    def __enter__(self):
        self.log = open(self.dir / "log", "w")
        self.process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={self.dir}/prometheus.yml",
                f"--storage.tsdb.path={self.dir}/data",
                f"--web.listen-address={self.address}",
            ],
            stdout=self.log,
            stderr=self.log,
            cwd=self.dir,
        )
        wait_for("Prometheus is ready", self._ready, seconds=60)
        return self

    def __exit__(self, kind, value, trace):
        self.process.terminate()
        self.process.wait(30)
        self.log.close()
        shutil.rmtree(self.dir, ignore_errors=True)

    def _ready(self):
        try:
            return fetch(self.address, "/-/ready")[0] == 200
        except OSError:
            assert self.process.poll() is None, (self.dir / "log").read_text()
            return False

    def _get(self, path):
        status, text = fetch(self.address, path)
        reply = json.loads(text)
        assert status == 200 and reply["status"] == "success", text
        return reply["data"]

    def query(self, expression):
        """[({label: value}, value)]"""
        found = self._get("/api/v1/query?" + urllib.parse.urlencode({"query": expression}))
        return [(r["metric"], float(r["value"][1])) for r in found["result"]]

    def evaluated(self):
        """When the rules were last judged."""
        (group,) = self._get("/api/v1/rules")["groups"]
        return group["lastEvaluation"]

    def firing(self):
        """{(alert, what it is about)}"""
        about = ("instance", "queue", "certificate")
        return {
            (a["labels"]["alertname"], *(a["labels"][k] for k in about if k in a["labels"]))
            for a in self._get("/api/v1/alerts")["alerts"]
            if a["state"] == "firing"
        }
