#!/usr/bin/python3
"""Measures each idle agent's packets and bytes per minute, including IP and TCP headers.

    tests/scale/idle_traffic.py build/release/bin [--agent-bin DIR] [--agents 5] [--seconds 60]

One node and its agents run on loopback, in private network and process namespaces. Needs root, nft
and iproute2.
"""

import argparse
import pathlib
import re
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "bench"))
from benchmark import Cluster

RULES = """table inet traffic {
    chain out {
        type filter hook output priority 0;
        tcp dport PORT counter
        tcp sport PORT counter
    }
}
"""


def sh(*argv, **options):
    words = [str(a) for a in argv]
    return subprocess.run(words, check=True, capture_output=True, text=True, **options).stdout


def start_agent(args, cluster, name):
    root = cluster.dir
    token = root / f"{name}.token"
    cluster.run("agent", "token", "create", name, "--out", token)
    argv = [args.agent_bin / "nodelink-agent", "--agent-id", name, "--token-file", token,
            "--insecure", "--servers", cluster.addr("n1"), "--state-dir", root / name]
    with open(root / f"{name}.log", "w") as log:
        subprocess.Popen(argv, stderr=log)


def counters():
    """Returns [(packets, bytes) sent to the node, (packets, bytes) sent by the node]."""
    text = sh("nft", "list", "table", "inet", "traffic")
    return [tuple(map(int, c)) for c in re.findall(r"packets (\d+) bytes (\d+)", text)]


def measure(args, cluster):
    sh("nft", "-f", "-", input=RULES.replace("PORT", cluster.addr("n1").split(":")[1]))
    for i in range(args.agents):
        start_agent(args, cluster, f"a{i}")
    time.sleep(15)  # let the connections reach their steady state
    before, begin = counters(), time.monotonic()
    time.sleep(args.seconds)
    after, minutes = counters(), (time.monotonic() - begin) / 60
    total = [0.0, 0.0]
    for way, a, b in zip(("to the node", "from it"), before, after):
        rates = [(y - x) / minutes / args.agents for x, y in zip(a, b)]
        total = [t + r for t, r in zip(total, rates)]
        print(f"{way}: {rates[0]:.1f} packets, {rates[1]:.0f} bytes")
    print(f"together: {total[0]:.1f} packets, {total[1]:.0f} bytes a minute for each agent")


def main():
    p = argparse.ArgumentParser(description=__doc__,
                                formatter_class=argparse.RawDescriptionHelpFormatter)
    p.add_argument("bin", type=pathlib.Path, help="folder of nodelink, nodelinkd, nodelink-agent")
    p.add_argument("--agent-bin", type=pathlib.Path, help="of another nodelink-agent")
    p.add_argument("--agents", type=int, default=5)
    p.add_argument("--seconds", type=float, default=60)
    p.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    args = p.parse_args()
    args.agent_bin = args.agent_bin or args.bin
    # Run again in new namespaces, where all processes end together with the first one.
    if not args.inside:
        spaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        again = [*spaces, sys.executable, *sys.argv, "--inside"]
        return subprocess.run(again, check=False).returncode
    sh("ip", "link", "set", "lo", "up")
    with Cluster(args.bin, nodes=1) as cluster:
        measure(args, cluster)
    return 0


if __name__ == "__main__":
    sys.exit(main())
