"""Starts a cluster, runs a command with the cluster's addresses in NL_PAGE, and exits with the
command's exit code. Usage: with_cluster.py COMMAND...

With NL_PROXY=nginx, haproxy or tcp, the command can reach the nodes only through that proxy."""

import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile

sys.path.append(str(pathlib.Path(__file__).resolve().parent.parent / "integration/support"))
os.environ.setdefault("NL_SLOW", "3")  # as in tests/integration/conftest.py

from behind_proxy import BehindProxy, impossible  # noqa: E402
from harness import BIN, Cluster  # noqa: E402
from oidc_provider import Provider  # noqa: E402

# Turn SIGTERM into a normal exit, so that the cluster is shut down.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
proxy = os.environ.get("NL_PROXY")
if proxy and impossible():
    print(f"skipped: {impossible()}")
    sys.exit(77)
folder = tempfile.TemporaryDirectory()
provider = Provider(pathlib.Path(folder.name))
provider.claims = {"user": "sam@example.org", "groups": ["release"]}
sets = [*provider.settings(), f"jwt-keys-ca-file={provider.ca}"]
with folder, BehindProxy(proxy) if proxy else Cluster(nodes=3, agents=4, sets=sets) as cluster:
    cluster.wait_healthy()
    about = {
        "nodes": {n: cluster.url if proxy else cluster.node(n)["url"] for n in cluster.names()},
        "proxy": proxy and cluster.url,
        "namespaces": proxy and cluster.net.spaces,
        "token": cluster.token if proxy else cluster.env["NODELINK_TOKEN"],
        "dir": str(cluster.dir),
        "nodelink": str(BIN / "nodelink"),
    }
    env = dict(cluster.env, NL_PAGE=json.dumps(about))
    env["NODE_EXTRA_CA_CERTS"] = str(cluster.ca)
    code = subprocess.run(sys.argv[1:], env=env, check=False).returncode
    if code != 0:
        sys.stderr.write(cluster.logs())
sys.exit(code)
