"""Runs the proxy configurations of docs/guides/proxies.md."""

import os
import pathlib
import re
import shutil

from harness import ROOT, SLOW

PAGE = ROOT / "docs/guides/proxies.md"
HEADINGS = {"nginx": "nginx", "haproxy": "HAProxy", "caddy": "Caddy",
            "tcp": "TCP load balancer"}
NAME = "localhost"  # replaces the guide's host name, because it resolves everywhere
# The base configuration that a Debian package would provide around the guide's snippet.
NGINX = """daemon off;
master_process off;
pid {dir}/nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log {dir}/access.log;
    client_body_temp_path {dir}/tmp1;
    proxy_temp_path {dir}/tmp2;
    fastcgi_temp_path {dir}/tmp3;
    uwsgi_temp_path {dir}/tmp4;
    scgi_temp_path {dir}/tmp5;
    {text}
}}
"""
CADDY = "{\n    admin off\n    auto_https off\n    ocsp_stapling off\n"  # joins the global options
OTHER_NAMES = "server {{ listen 127.0.0.1:{port} ssl default_server; ssl_reject_handshake on; }}"


def program(name: str) -> str:
    path = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    assert path, f"no {name} here: scripts/bootstrap installs it"
    return path


def configuration(kind: str) -> str:
    section = PAGE.read_text().partition(f"\n### {HEADINGS[kind]}\n")[2]
    return re.search(r"```\w+\n(.*?)```", section, re.S)[1]


def proxy_command(kind: str, directory: pathlib.Path, nodes: list[tuple[str, str]], port: int,
                  needs_sni: bool = False, strict: bool = False) -> list[str]:
    """Writes the configuration, and returns the command that runs the proxy on loopback.

    `directory` contains ca.pem and proxy.pem. `nodes` has three pairs of a gRPC and an HTTP
    address. `port` replaces 443. With `needs_sni`, nginx refuses names other than NAME. With
    `strict`, HAProxy rejects underscores in header names. Caddy checks all nodes on port 7002."""
    text = configuration(kind)
    timeouts = re.findall(r"(?:_connect_timeout|timeout connect|dial_timeout) 2s", text)
    assert len(timeouts) == 1 + (kind == "nginx"), "a node without power would stall requests"
    places = {
        "/etc/nodelink/": f"{directory}/",
        "nodelink.example.org {": f"{NAME}:{port} {{\n    bind 127.0.0.1",
        "nodelink.example.org": NAME,
        "listen 443": f"listen 127.0.0.1:{port}",
        "bind :443": f"bind 127.0.0.1:{port}",
        "bind :7000": "bind 127.0.0.1:7000",
        "inter 1s": f"inter {SLOW}s",  # also the timeout of a health check
        "health_timeout 1s": f"health_timeout {SLOW}s",
    }
    if strict:
        places["mode http"] = "mode http\n    option http-restrict-req-hdr-names reject"
    places |= {timeout: timeout.replace("2s", f"{2 * SLOW}s") for timeout in timeouts}
    for i, (grpc, http) in enumerate(nodes, 1):
        places |= {f"10.0.0.{i}:7000": grpc, f"10.0.0.{i}:7002": http}
    for theirs, ours in places.items():
        text = text.replace(theirs, ours)
    assert not re.search(r"10\.0\.0\.|/etc/|bind :", text), text
    path = directory / f"{kind}.conf"
    if kind == "caddy":
        path.write_text(CADDY + text.removeprefix("{\n"))
        return [program("caddy"), "run", "--adapter", "caddyfile", "--config", str(path)]
    if kind != "nginx":
        path.write_text("global\n    maxconn 400\n" + text)
        return [program("haproxy"), "-db", "-f", str(path)]
    text += OTHER_NAMES.format(port=port) if needs_sni else ""
    path.write_text(NGINX.format(dir=directory, text=text))
    return [program("nginx"), "-p", str(directory), "-c", str(path), "-e", "stderr"]
