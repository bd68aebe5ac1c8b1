"""Notifications for failing backups and for certificates near their expiry."""

import pathlib
import shutil

from harness import Cluster, wait_for
from test_notify import add_webhook, do
from webhooks import Receiver


def test_failing_backups_are_reported_once(tmp_path: pathlib.Path) -> None:
    store = tmp_path / "store"
    sets = [f"backup-dir={store}", "backup-every=1s"]
    store.mkdir()
    with Cluster(nodes=1, agents=0, sets=sets) as c, Receiver() as receiver:
        wait_for("a backup", lambda: list(store.iterdir()))
        store.rename(tmp_path / "gone")
        wait_for("the failure", lambda: "backups of n1 are failing" in c.nl("status").stdout)
        target = add_webhook(c, receiver, tmp_path, "--watch-nodes")  # after the first failure
        data = receiver.wait(1)[0]["data"]
        assert data["node"] == "n1"
        assert data["text"].startswith("Node n1: automatic backups are failing (No such file")
        c.kill("n1")
        c.start("n1")
        c.wait_healthy()
        do(c, "notify", "test", target)
        store.mkdir()
        assert receiver.types(3) == ["backup.failed", "test", "backup.recovered"]


def test_a_certificate_near_its_expiry_is_reported(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=0) as c, Receiver() as receiver:
        add_webhook(c, receiver, tmp_path, "--watch-nodes")
        for count, days in enumerate([20, 5, 365], 1):
            do(c, "cert", "issue", "n1", "127.0.0.1", "--ca", c.dir / "ca.pem", "--ca-key",
               c.dir / "ca.key", "--dir", tmp_path, "--days", days, "--replace")
            c.kill("n1")
            for suffix in ("pem", "key"):
                shutil.copy(tmp_path / f"n1.{suffix}", c.dir / f"n1/node.{suffix}")
            c.start("n1")
            receiver.wait(count)
        assert receiver.types(3) == ["certificate.expiring"] * 2 + ["certificate.renewed"]
        text = receiver.events()[0]["data"]["text"]
        assert text.startswith("Node n1: its node certificate expires at 2")
        assert "cert renew" in text
