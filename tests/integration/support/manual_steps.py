"""What the manual's prose tells the reader to do between two examples. Used by the rules.

Each step takes the Site and the Code that it prepares or follows."""

import datetime
import re
import time
import zoneinfo

import manual
from docker_engine import busybox
from harness import DISTANT_CRON, ROOT
from manual_files import ADDRESSES
from manual_site import HOSTS, NODES, PATIENCE, Site
from proxy_guide import configuration

CONF = "/etc/nodelink/nodelinkd.conf"
LOSE_NODE = "systemctl kill --signal=KILL nodelinkd || true; systemctl stop nodelinkd"
# Prints the machine's configuration file with the settings of the block.
MERGED = """awk 'NR == FNR { if ($2 == "=") own[$1]; print; next } !($1 in own)' /run/block $conf"""
VALIDATE = f"""
if [ -e {CONF} ]; then program=nodelinkd conf={CONF}
else program=nodelink-agent conf=/etc/nodelink/agent.conf; fi
{MERGED} >$conf.new
$program validate $conf.new"""
USE_AS_CONTEXT = """(
unset ${!NODELINK_*}
cd prod; nodelink cert issue me
dir=~/.config/nodelink/clusters/example
mkdir $dir; cp ca.pem me.* $dir; cp admin.token $dir/token; cp /run/block $dir/cluster.conf
nodelink --cluster example whoami)"""
# The block's first line names the file, or the unit that it extends.
INSTALL_UNIT = """
read -r _ file _ unit </run/block
[ -z "$unit" ] || file=/etc/systemd/system/$unit.service.d/override.conf
install -D -m 644 /run/block $file
problems=$(SYSTEMD_UNIT_PATH=/units:/etc/systemd/system systemd-analyze verify --man=no \\
    ${unit:-$file} 2>&1 | grep -F $file || true)
echo "$problems"; [ -z "$problems" ]
systemctl daemon-reload
[ "$unit" != nodelinkd ] || systemctl restart nodelinkd
[ "$unit" != nodelink-agent ] || { rm $file; systemctl daemon-reload; }"""
IMAGES = """
systemctl start docker
mkdir -p /run/image/bin; cd /run/image; tar -xf /run/busybox.tar
for name in nginx psql; do printf '#!/bin/sh\\ncat\\n' >bin/$name; done
printf '#!/bin/sh\\nexec sh\\n' >bin/bash
printf '#!/bin/sh\\ntrap exit TERM; echo ready; sleep 1000 & wait\\n' >bin/serve
chmod +x bin/*
for image in busybox:latest nginx:1.25 redis:7; do
    tar -c . | curl -fsS --unix-socket /run/docker.sock --data-binary @- \\
        -H 'Content-Type: application/x-tar' \\
        "http://localhost/images/create?fromSrc=-&repo=$image&changes=CMD%20%5B%22/bin/serve%22%5D"
done
cd -"""


def at(machine, script):
    return lambda site, _: site.sh(machine, script)


def send(file, machine, target=None):
    return lambda site, _: site.send(file, machine, target)


def program(path, script, *hosts):
    """Replaces one of the operator's programs, for example to make it print or fail. By default,
    on all hosts. An agent finds ./deploy in /root."""
    def step(site, _):
        for name in hosts or HOSTS:
            site.write(name, path, f"#!/bin/sh\n{script}\n")
            site.path(name, path).chmod(0o755)

    return step


def printed_id():
    """For `fill`: the first run or task ID in the latest output of the page that has one. All
    commands that match the rule get the same ID."""
    def value(site, _):
        found = re.findall(r"\b[a-z2-7]{26}\b", "".join(reversed(site.outputs)))
        assert found, "no earlier command of the page has printed an ID"
        return found[0]

    return value


def guests(*names, labels=""):
    """Adds hosts with these names. A local cluster has its own a1."""
    def step(site, _):
        if not site.path("desk", "/tmp/try/env").exists() or names != ("a1",):
            site.add_guests(names, labels)

    return step


def wait_healthy(site, _):
    site.wait_healthy()


# ---- settings


def add_named_files(site, code):
    """Creates the certificates and secrets that the settings refer to."""
    for file in re.findall(r"(?m)^[\w-]+-file = (/\S+)", code.text):
        source = {"pem": "/etc/outside/outside.pem", "key": "/etc/outside/outside.key"}
        site.sh("n1", f"[ -e {file} ] || install -m 600 -o nodelink "
                      f"{source.get(file[-3:], '<(echo secret)')} {file}")
    for folder in re.findall(r"(?m)^[\w-]+-dir = (/\S+)", code.text):
        site.sh("n1", f"install -d -o nodelink {folder}")


def configure_nodes(site, code, settings=None):
    for name in NODES:
        site.write(name, "/run/block", settings or code.text)
    site.each(NODES, f"conf={CONF}; {MERGED} >/run/new; cat /run/new >$conf;"
                     "systemctl restart nodelinkd")
    site.wait_healthy()
    site.wait_for_hosts()


# ---- sessions, schedules and tokens


def open_session(site, _):
    site.run("desk", "nodelink shell web-1", [("# ", "\r~d")])
    return site.value("nodelink session list -o json | jq -r '.[0].id'")


def ended_session(site, _):
    session = open_session(site, None)
    site.sh("desk", f"nodelink session kill {session}")
    return session


def ensure_schedule(site, _):
    site.sh("desk", f"nodelink schedule set backup role=db --cron '{DISTANT_CRON}' "
                    "-- /usr/local/bin/backup;"
                    "nodelink run follow $(nodelink schedule run-now backup)")


def let_due_time_pass(_: Site, code: manual.Code) -> None:
    """Waits if the command's daily schedule would start a run within a minute. That run would
    replace the latest run in the output of the next commands."""
    minute, hour = map(int, re.findall(r"--cron '(\d+) (\d+) ", code.text)[0])
    zone = re.search(r"--timezone (\S+)", code.text)
    now = datetime.datetime.now(zoneinfo.ZoneInfo(zone[1] if zone else "UTC"))
    seconds_left = (now.replace(hour=hour, minute=minute, second=1) - now).seconds
    if seconds_left <= 60:
        time.sleep(seconds_left)


def sso_token(site, _):
    return site.provider.token("ann@example.org", lives=3000, iss="https://id.example.org")


def accept_jwts(site, code):
    configure_nodes(site, code, "jwt-audience = nodelink\n")


def export_ci_token(site, _):
    token = site.provider.token(..., iss="https://gitlab.com", aud="nodelink-prod", sub="job")
    site.sh("desk", "nodelink user add 'https://gitlab.com#job' --role viewer;"
                    f"rm -r ~/.config; export ID_TOKEN={token}")


def start_docker(site, code):
    name = "db-1" if "db-1" in code.text else "web-1"
    if site.machines[name].unit("docker")["ActiveState"] != "active":
        site.write(name, "/run/busybox.tar", busybox())
        site.sh(name, IMAGES)


def container(host, name):
    def step(site, _):
        if site.run("desk", f"nodelink docker inspect {host} {name}").code != 0:
            site.sh("desk", f"nodelink docker run {host} nginx:1.25 --name {name} -d")
            site.wait_until("desk", f"nodelink docker logs {host} {name} | grep ready")

    return step


# ---- hosts


def forget_web_1(site):
    site.wipe(["web-1"])
    site.sh("desk", "! nodelink agent show web-1 || nodelink agent delete web-1 --force")


def prepare_join(site, code):
    """Turns web-1 into a new host that has a join token."""
    if "/tmp/a4" in code.text:
        return
    forget_web_1(site)
    token = site.join_token(HOSTS["web-1"])
    for file in ("join.token", "/run/secrets/join"):
        site.write("web-1", file, token)


def wait_for_web_1(site, code):
    if "--no-start" not in code.text:  # otherwise, the example starts the agent later
        site.wait_for_hosts("web-1")


def join_web_1_again(site, _):
    forget_web_1(site)
    site.join(["web-1"])


def make_web_2_ubuntu(site, _):
    site.sh("web-2", "printf 'ID=ubuntu\\nVERSION_ID=20.04\\n' >/etc/os-release;"
                     "systemctl restart nodelink-agent")
    site.wait_for_hosts("web-2")


def restart_agent(site, _):
    site.sh("web-1", "systemctl restart nodelink-agent")
    site.wait_until("desk", f"nodelink run web-1 --wait-for-agent {PATIENCE}s -- true")


def start_proxy(site, _):
    if site.path("lb-1", "/run/nginx-nodelink.conf").exists():
        return
    issue = manual.read("proxies", "^nodelink cert issue"), manual.read("proxies", ">proxy.pem")
    site.sh("desk", f"(cd prod; {'; '.join(issue)})")
    for file in ("ca.pem", "proxy.pem"):
        site.send(f"prod/{file}", "lb-1", f"/etc/nodelink/{file}")
    site.write("lb-1", "/run/nginx-nodelink.conf", configuration("nginx"))
    site.sh("lb-1", "systemctl restart nginx")


def start_outbound_proxy(site, _):
    site.sh("lb-1", "systemctl start tinyproxy")
    site.wait_until("lb-1", "ss -ltn | grep :3128")


# ---- nodes


def remove_cluster(site, _):
    if site.path("n1", CONF).exists():
        site.wipe()
    site.sh("desk", "rm -rf prod ~/.config")


def remove_nodes(site, _):
    site.wipe(NODES)


def set_up_others(site, _):
    if others := [name for name in NODES if not site.path(name, CONF).exists()]:
        site.set_up_nodes(others)
        site.wait_healthy()


def create_cluster_manually(site, _):
    """Uses the files of the guide's openssl commands, and the example configuration."""
    site.wipe(NODES)
    for name in NODES[1:]:
        ours = {"n1": name, "10.0.0.1": ADDRESSES[name]}
        site.sh("desk", manual.read("nodes", r"^openssl req .*n1\.pem", ours))
    folder = site.value("pwd")
    digest = site.value("tr -d '\\n' <admin.token | sha256sum").split()[0]
    example = (ROOT / "deploy/nodelinkd.conf.example").read_text()
    for number, name in enumerate(NODES, 1):
        for file in ("cluster.secret", "ca.pem", f"{name}.pem", f"{name}.key"):
            site.send(f"{folder}/{file}", name, f"/etc/nodelink/{file}")
        site.write(name, CONF, example)
        site.write(name, "/run/block", f"node-id = {number}\nadmin-token-sha256 = {digest}\n"
                   f"tls-cert-file = /etc/nodelink/{name}.pem\n"
                   f"tls-key-file = /etc/nodelink/{name}.key\n")
    site.each(NODES, f"conf={CONF}; {MERGED} >/run/new; cat /run/new >$conf;"
                     "chown nodelink /etc/nodelink/*; systemctl start nodelinkd")


# ---- backups


def stop_and_send_backup(site, _):
    site.each(NODES[1:], LOSE_NODE)
    for name in NODES:
        site.send("nodelink.backup", name)


def restore_others(site, code):
    incarnation = re.search(r"--incarnation \w+", site.outputs[-1])[0]
    site.each(NODES[1:], f"rm -r /var/lib/nodelinkd/*; {manual.one_line(code.text)} {incarnation}")
    site.each(NODES, "systemctl start nodelinkd")
    site.wait_healthy()


def lose_quorum(site, _):
    """Of four nodes, n3 and n4 are lost, and n2 survives with older data than n1."""
    site.sh("n1", "systemctl start nodelinkd")
    site.wait_healthy()
    site.sh("desk", f"nodelink node add n4={ADDRESSES['db-1']}")
    site.send("prod/n4.node", "db-1")
    site.sh("db-1", "nodelinkd setup n4.node")
    site.wait_until("desk", "nodelink node list -o json | jq -e 'all(.role == \"voter\")'")
    site.sh("n2", "systemctl stop nodelinkd")
    site.wait_until("desk", "nodelink group set newer role=web")
    site.each(["n1", "n3", "db-1"], LOSE_NODE)


def position_of_n2(site, _):
    return re.search(r"--others (\S+)", site.sh("n2", "nodelinkd recover --dry-run"))[1]


def wait_for_incarnation(site, _):
    site.wait_until("desk", f"nodelink run web-1 --wait-for-agent {PATIENCE}s -- true")
