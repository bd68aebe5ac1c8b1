"""Simulates the shutdown and the boot of an agent's host."""

import uuid
from typing import Any

from harness import Cluster, preload, wait_for

OTHER_BOOT = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int open(const char *path, int flags, ...) {
    va_list args;
    va_start(args, flags);
    int mode = va_arg(args, int);
    va_end(args);
    path = strcmp(path, "/proc/sys/kernel/random/boot_id") == 0 ? getenv("BOOT_ID_FILE") : path;
    return (int)syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

// Clang's fortified programs call this if they pass no mode.
int __open_2(const char *path, int flags) {
    return open(path, flags, 0);
}
"""


def power_off(cluster, agent):
    cluster.local("kill", agent)  # first, because it would start a new supervisor
    cluster.kill(agent, "--supervisor")


def boot(cluster, agent):
    file = cluster.dir / f"{agent}.boot_id"
    file.write_text(f"{uuid.uuid4()}\n")
    env = preload(cluster.dir, OTHER_BOOT) | {"BOOT_ID_FILE": str(file)}
    done = cluster.nl("local", "start", agent, "--dir", cluster.dir, env=env)
    assert done.returncode == 0, done.stderr


def reboot(c: Cluster, agent: str) -> None:
    epoch = c.json("agent", "show", agent)["epoch"]
    power_off(c, agent)
    boot(c, agent)
    wait_for(f"{agent} is back", lambda: c.json("agent", "show", agent)["epoch"] > epoch)


def wait_hosts(c: Cluster, name: str, health: str, **counts: int) -> dict[str, Any]:
    """Waits for this health and these numbers of hosts, and returns the schedule."""
    wanted = {"done": 0, "failed": 0, "due": 0, "running": 0} | counts

    def reached() -> dict[str, Any]:
        shown = c.json("schedule", "show", name)
        same = wanted.items() <= shown["host_states"].items()
        return shown if same and shown["health"]["state"] == health else {}

    return dict(wait_for(f"{name} is {health} with {wanted}", reached, every=0.2))
