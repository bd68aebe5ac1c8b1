"""How the nodes serve the web UI. tests/browser covers its behavior in a browser."""

import base64
import gzip
import hashlib
import re

from harness import Cluster, wait_for
from http_client import Api


def test_only_its_own_script_may_run(shared):
    reply = Api(shared, "n1", token="").ask("GET", "/")
    policy = reply.headers["Content-Security-Policy"]
    html = reply.body.decode()
    for tag, directive in (('script type="module"', "script-src"), ("style", "style-src")):
        (text,) = re.findall(f"<{tag}>(.*?)</{tag.split()[0]}>", html, re.DOTALL)
        digest = base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
        assert f"{directive} 'sha256-{digest}'" in policy
    assert "default-src 'none'" in policy and "unsafe" not in policy
    zipped = Api(shared, "n1", token="").ask("GET", "/", headers={"Accept-Encoding": "br, gzip"})
    assert zipped.headers["Content-Encoding"] == "gzip"
    assert gzip.decompress(zipped.body) == reply.body


def test_the_policy_allows_the_terminal_script_of_another_node(shared):
    policy = Api(shared, "n1", token="").get("/").headers["Content-Security-Policy"]
    script = Api(shared, "n2").get("/xterm.js").body
    digest = base64.b64encode(hashlib.sha256(script).digest()).decode()
    assert re.search(rf"script-src 'sha256-\S+' 'sha256-{re.escape(digest)}';", policy)
    assert b"The xterm.js authors" in script[:500]
    zipped = Api(shared, "n2").get("/xterm.js", headers={"Accept-Encoding": "gzip"})
    assert gzip.decompress(zipped.body) == script


def test_the_policy_allows_an_ipv6_node_by_its_port():
    """Browsers ignore a source with an IPv6 address, and would block the failover."""
    with Cluster(nodes=1, agents=0, sets=["http-advertise-host=[::1]"]) as cluster:
        api = Api(cluster, "n1")
        url = wait_for("its URL", lambda: api.get("/v1/cluster").json()["nodes"][0]["http_url"])
        assert url.startswith("https://[::1]:")
        sources = api.get("/").headers["Content-Security-Policy"].split(";")[0]
        assert sources == f"connect-src 'self' {url.replace('[::1]', '*')}"


def test_nodes_let_each_others_pages_read(shared):
    """CORS allows requests from the web UI of the other nodes, and from no other origin."""
    urls = {name: shared.node(name)["url"] for name in shared.names()}

    def known(api):
        return {n["name"]: n["http_url"] for n in api.get("/v1/cluster").json()["nodes"]}

    for name in urls:
        api = Api(shared, name)
        wait_for(f"{name} knows the others' addresses", lambda a=api: known(a) == urls)
        for origin in urls.values():
            reply = api.get("/v1/cluster", headers={"Origin": origin})
            assert reply.headers["Access-Control-Allow-Origin"] == origin
            assert reply.headers["Access-Control-Allow-Credentials"] is None
            assert origin in api.get("/").headers["Content-Security-Policy"]
        for origin in ("http://127.0.0.1:1", "null", "", urls[name] + "0"):
            reply = api.get("/v1/cluster", headers={"Origin": origin})
            assert reply.headers["Access-Control-Allow-Origin"] is None, origin
