"""Notifications for failing backups and for certificates near their expiry."""

import os
import pathlib
import shutil
import signal
import subprocess

import pytest
from harness import Cluster, wait_for
from http_client import Api
from notifications import add_webhook, do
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


def test_an_overdue_backup_is_no_recovery_after_a_restart(tmp_path: pathlib.Path) -> None:
    store = tmp_path / "store"
    store.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "store", store]).returncode != 0:
        pytest.skip("needs permission to mount a file system")
    sets = [f"backup-dir={store}", "backup-every=1s"]
    try:
        with Cluster(nodes=1, agents=0, sets=sets) as c, Receiver() as receiver:
            target = add_webhook(c, receiver, tmp_path, "--watch-nodes")
            wait_for("a backup", lambda: list(store.glob("*.backup")))
            read_only = ["mount", "-o", "remount,ro", store]
            wait_for("a read-only store", lambda: subprocess.run(read_only).returncode == 0)
            receiver.wait(1)
            for _ in range(3):
                c.kill("n1")
                c.start("n1")
                wait_for("the failure", lambda: "n1 are failing" in c.nl("status").stdout)
            do(c, "notify", "test", target)
            subprocess.run(["mount", "-o", "remount,rw", store], check=True)
            assert receiver.types(3) == ["backup.failed", "test", "backup.recovered"]
    finally:
        subprocess.run(["umount", "--lazy", store], check=True)


def test_a_certificate_without_its_key_is_no_renewal(tmp_path: pathlib.Path) -> None:
    with Cluster(nodes=1, agents=0) as c:
        def install(days: int, *suffixes: str) -> None:
            do(c, "cert", "issue", "n1", "127.0.0.1", "--ca", c.dir / "ca.pem", "--ca-key",
               c.dir / "ca.key", "--dir", tmp_path, "--days", days, "--replace")
            for suffix in suffixes:
                shutil.copy(tmp_path / f"n1.{suffix}", c.dir / f"n1/node.{suffix}")
            os.kill(c.node("n1")["pid"], signal.SIGHUP)

        def warns() -> bool:
            return "its node certificate expires" in c.nl("status").stdout

        install(5, "pem", "key")
        wait_for("the warning", warns)
        install(365, "pem")
        wait_for("the reload", lambda: "TLS files not reloaded" in c.logs())
        assert warns()
        unusable = b'nodelink_certificate_expiry_timestamp_seconds{certificate="node"} 0\n'
        assert unusable in Api(c, "n1").get("/metrics").body
        install(365, "pem", "key")
        wait_for("the renewal", lambda: not warns())
