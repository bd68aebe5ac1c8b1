"""Takes backups, and brings a cluster back by a restore or a recovery."""

import shutil
import subprocess

from harness import BIN, wait_for
from node_control import config_of, data_dir


def try_restore(cluster, name, backup, *flags):
    return subprocess.run([BIN / "nodelinkd", "restore", backup, "--config",
                           config_of(cluster, name), *flags],
                          env=cluster.env, capture_output=True, text=True, check=False)


def restore(cluster, name, backup, *flags, code=0):
    r = try_restore(cluster, name, backup, *flags)
    assert r.returncode == code, r.stdout + r.stderr
    return r.stdout + r.stderr


def backup(cluster, path, node=None):
    r = cluster.nl("backup", path, *(["--addr", cluster.addr(node)] if node else []))
    assert r.returncode == 0, r.stderr
    assert path.stat().st_mode & 0o777 == 0o600
    return path


def set_aside(cluster, *names):
    for name in names:
        shutil.move(data_dir(cluster, name), data_dir(cluster, name).with_suffix(".old"))


def by_restore(cluster, saved):
    shutil.rmtree(data_dir(cluster, "n1"))
    return restore(cluster, "n1", saved / "backup")


def by_recovery(cluster, saved):
    shutil.rmtree(data_dir(cluster, "n1"))
    shutil.copytree(saved / "data", data_dir(cluster, "n1"))
    done = subprocess.run([BIN / "nodelinkd", "recover", "--yes", "--config",
                           config_of(cluster, "n1")],
                          env=cluster.env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def saved_before_its_time(cluster, evidence, save):
    """Adds a one-time schedule, calls `save` before it is due, and returns its name. If the machine
    was too slow for that, it tries again with a later time."""
    for seconds in (3, 12, 48, 192):
        name = f"once-{seconds}"
        r = cluster.nl("schedule", "set", name, "a1", "--at", f"{seconds}s", "--",
                       evidence.command(name))
        if r.returncode != 0 and "in the past" in r.stderr:
            continue
        assert r.returncode == 0, r.stderr
        save()
        if cluster.json("schedule", "show", name)["next_ms"] != 0:
            wait_for("it fires", lambda: name in evidence.starts(), 30 + seconds)
            return name
        wait_for("the discarded run ends", lambda: not cluster.open_work())
        assert cluster.nl("schedule", "remove", name).returncode == 0
        evidence.path.write_text("")
    raise AssertionError(f"saving the node's data took more than {seconds} s")
