"""A TLS cluster behind the proxies of docs/guides/proxies.md."""

import ssl
import types

from harness import wait_for
from http_client import Api
from openssl_certs import make_cert
from ports import free_port
from proxy_guide import proxy_command
from tls_cluster import NODES, TlsCluster

PROXY_OF = {"a1": "nginx", "a2": "haproxy"}


class Proxied(TlsCluster):
    """Each agent connects through its own proxy, and each test request through the named proxy."""

    def __init__(self):
        super().__init__()
        self.https = {n: free_port() for n in NODES}
        self.proxies = {p: free_port() for p in PROXY_OF.values()}
        for n in NODES:
            make_cert(self.dir, n, names="IP:127.0.0.1,DNS:nodelink")
            self.settings[n] = {
                "http-listen": f"127.0.0.1:{self.https[n]}",
                "tls-client-auth": "false",
                "drain-notice": "60s",
            }
        make_cert(self.dir, "proxy")
        with open(self.dir / "proxy.pem", "a") as f:
            f.write((self.dir / "proxy.key").read_text())

    def start_proxy(self, proxy):
        nodes = [(self.addr(n), f"127.0.0.1:{self.https[n]}") for n in NODES]
        self.spawn(proxy, *proxy_command(proxy, self.dir, nodes, self.proxies[proxy], strict=True))
        api = self.api(proxy)

        def answers():
            try:
                return api.get("/readyz").status == 200
            except OSError:
                return False

        wait_for(f"{proxy} answers", answers)

    def servers(self, agent):
        return f"127.0.0.1:{self.proxies[PROXY_OF[agent]]}"

    def start_agent(self, agent):
        self.start_proxy(PROXY_OF[agent])
        super().start_agent(agent)

    def api(self, proxy):
        where = {"http": f"127.0.0.1:{self.proxies[proxy]}"}
        context = ssl.create_default_context(cafile=self.dir / "ca.pem")
        behind = types.SimpleNamespace(node=lambda _: where, env=self.env, tls=context)
        return Api(behind, proxy)
