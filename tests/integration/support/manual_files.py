"""The files of the manual's machines: the installed programs, and what the operator provides."""

import datetime
import json
import os
import re
import shutil
import subprocess

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import manual
from debian_packages import opaque
from harness import BIN, RAFT_TIMING, ROOT
from jwt_provider import Provider
from systemd_units import write

ADDRESSES = {"desk": "10.0.0.100", "n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3",
             "web-1": "10.0.0.11", "web-2": "10.0.0.12", "db-1": "10.0.0.21", "lb-1": "10.0.0.31"}
# lb-1 also plays the services outside the cluster. The network has no route to anywhere else.
OUTSIDE = ("lb store nodelink.example.org proxy.example.org hooks.example.org id.example.org "
           "gitlab.com token.actions.githubusercontent.com").split()
HIDDEN = ("root home srv opt usr/local etc/nodelink etc/ssh etc/nginx etc/ansible etc/docker "
          "etc/systemd/system etc/profile.d var").split()
WORK = "/root/work"  # the current directory of the commands

# The operator's programs succeed and do nothing, unless they are listed in PROGRAMS.
SCRIPT = re.compile(r"(?<![\w/.])(?:\./|/usr/local/bin/|/srv/app/|/opt/)"
                    r"(?!nodelink)[\w.-]+(?![\w.-]*/)")
PROGRAMS = {
    "lb": "", "migrate": "", "mail": "cat >/dev/null", "psql": "cat >/dev/null",
    "pg_dump": "echo 'SELECT 1;'", "pass": "echo password", "sudo": 'exec "$@"',
    "sudoedit": "echo 'Authorization: Bearer TOKEN' >\"$1\"", "htop": "exec top",
    "dmesg": "echo booted",  # the machines may not read the kernel's log
}
DESK_FILES = {
    "README.md": "Hello\n", "site/index.html": "Hello\n", "app.tar": "tar\n", "app.conf": "a\n",
    "site.conf": "a\n", "app.env": "MODE=full\n", "redis.env": "MODE=full\n", "db.pw": "secret\n",
    "new-password": "secret2\n", "hosts.txt": "web-1\nweb-2\n",
    "hosts.yml": "web:\n  hosts:\n    web-1:\n    web-07:\n",
    "slack.url": "https://hooks.example.org/slack\n", "hook.url": "https://hooks.example.org/a\n",
    "site.yml": "- hosts: web-1\n  gather_facts: false\n  tasks: [{raw: hostname}]\n",
}
FILES = {
    "etc/resolv.conf": "nameserver 127.0.0.1\n",
    "etc/app.env": "MODE=full\n",
    "etc/app/site.conf": "",
    "etc/fstab": "",
    "var/log/app.log": "started\n",
    "var/www/index.html": "",
    "backup/app.sql": "",
    "var/spool/cron/crontabs/deploy": "0 2 * * * /usr/local/bin/backup\n",
    "etc/gitconfig": "[safe]\ndirectory = *\n",
    # Without this, Ansible succeeds although it cannot read the inventory.
    "etc/ansible/ansible.cfg": "[inventory]\nunparsed_is_failed = true\n"
                               "host_pattern_mismatch = error\n",
    "etc/ssh/sshd_config": "HostKey /etc/ssh/key\nAuthorizedKeysFile /etc/ssh/key.pub\n"
                           "Subsystem sftp internal-sftp\nStrictModes no\n",
    "etc/ssh/ssh_config": "IdentityFile /etc/ssh/key\nStrictHostKeyChecking no\nLogLevel error\n"
                          "UserKnownHostsFile /dev/null\nKexAlgorithms curve25519-sha256\n",
    "etc/tinyproxy.conf": "Port 3128\nBasicAuth alice password\nConnectPort 443\n",
    "etc/nginx/nginx.conf": """pid /run/nginx.pid;
        error_log /var/log/nginx.log;
        events {}
        http {
            access_log off;
            server { listen 80; return 200; }
            server {
                listen 443 ssl;
                ssl_certificate /etc/outside/outside.pem;
                ssl_certificate_key /etc/outside/outside.key;
                root /etc/outside/www/$host;
                if ($request_method = POST) { return 200; }
            }
            include /run/nginx-*.conf;
        }\n""",
}
SERVICES = {
    "sshd": "RuntimeDirectory=sshd\nType=notify\nExecStart=/usr/sbin/sshd -D",
    "nginx": "Type=forking\nExecStart=/usr/sbin/nginx\nExecReload=/usr/sbin/nginx -s reload",
    "tinyproxy": "ExecStart=/usr/bin/tinyproxy -d -c /etc/tinyproxy.conf",
    "docker": "Type=notify\nDelegate=yes\nExecStart=/usr/sbin/dockerd --data-root /run/docker-data "
              "--storage-driver vfs --bridge none --iptables=false --ip6tables=false "
              "--ip-forward=false --ip-masq=false --exec-opt native.cgroupdriver=cgroupfs",
}
LOG = "StandardOutput=append:/var/log/services.txt\n"  # there is no journal


def run(*argv, **options):
    done = subprocess.run(argv, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{argv}: {done.stdout}{done.stderr}"


def install_programs(tree):
    run("cmake", "--install", BIN.parent, "--prefix", "/usr", "--strip",
        env={**os.environ, "DESTDIR": str(tree)})
    shutil.move(tree / "usr/lib/systemd/system", tree / "units")
    timing = " ".join(f"NODELINKD_{key.upper().replace('-', '_')}={value}"
                      for key, value in RAFT_TIMING.items())
    write(tree, "units/nodelinkd.service.d/test.conf", f"[Service]\n{LOG}Environment={timing}\n")
    write(tree, "units/nodelink-agent.service.d/test.conf",
          f"[Service]\n{LOG}Environment=NODELINK_AGENT_BACKOFF_CAP=1s\n")
    for name, text in SERVICES.items():
        write(tree, f"units/{name}.service",
              f"[Unit]\nStartLimitIntervalSec=0\n[Service]\n{LOG}{text}\n")


def add_scripts(tree):
    """Creates every script that a command of the manual names, such as ./deploy."""
    text = "".join(block.text for page in manual.runnable_pages()
                   for block in manual.code_blocks(page))
    for name in set(SCRIPT.findall(text)):
        for folder in ("root", "home/deploy", "srv") if name.startswith("./") else ("",):
            write(tree / folder, name.lstrip("./"), "#!/bin/sh\n", 0o755)
    write(tree, "root/long-job.sh", "#!/bin/sh\necho started; exec sleep 1000\n", 0o755)
    for name, script in PROGRAMS.items():
        write(tree, f"usr/local/bin/{name}", f"#!/bin/sh\n{script}\n", 0o755)


def add_outside_services(tree):
    """A CA that the machines trust, and the keys of an identity provider, which is returned."""
    folder = tree / "etc/outside"
    folder.mkdir()
    run(BIN / "nodelink", "cert", "init", cwd=folder)
    run(BIN / "nodelink", "cert", "issue", "outside", *OUTSIDE, cwd=folder)
    write(tree, "etc/ssl/certs/ca-certificates.crt", (folder / "ca.pem").read_text())
    provider = Provider(folder)
    for name in OUTSIDE:
        found = {"issuer": f"https://{name}", "jwks_uri": f"https://{name}/jwks"}
        write(folder, f"www/{name}/.well-known/openid-configuration", json.dumps(found))
        write(folder, f"www/{name}/jwks", provider.file.read_text())
    return provider


def add_old_ca(tree):
    """The CA of a cluster that is a year old. A new CA could not be rotated yet."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "prod CA")])
    now, year = datetime.datetime.now(), datetime.timedelta(365)
    usage = x509.KeyUsage(*[False] * 5, key_cert_sign=True, crl_sign=True, encipher_only=False,
                          decipher_only=False)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, now - year, now + 9 * year)
        .add_extension(x509.BasicConstraints(True, None), True).add_extension(usage, True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
        .sign(key, hashes.SHA256()))
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    write(tree, "etc/ca.pem", certificate.public_bytes(Encoding.PEM).decode())
    write(tree, "etc/ca.key", private.decode(), 0o600)


def fill(tree):
    """Fills the overlay that all machines start from. Returns the identity provider."""
    tree.chmod(0o755)
    for name in HIDDEN:
        opaque(tree, name)
    for name in ("var/lib/nginx", "var/tmp"):
        (tree / name).mkdir(parents=True)
    (tree / "var/run").symlink_to("../run")
    install_programs(tree)
    add_scripts(tree)
    add_old_ca(tree)
    for name, text in FILES.items():
        write(tree, name, text)
    for name, text in DESK_FILES.items():
        write(tree, f"etc/work/{name}", text, 0o600)
    shutil.copytree(ROOT / "deploy/prometheus", tree / "etc/work/deploy/prometheus")
    names = "".join(f"{address} {name} {name}.example.org\n" for name, address in ADDRESSES.items())
    names += f"{ADDRESSES['lb-1']} {' '.join(OUTSIDE)}\n"
    write(tree, "etc/hosts", f"127.0.0.1 localhost\n{names}")
    users = {"root": (0, "/root"), "nodelink": (901, "/nonexistent"), "sshd": (903, "/run/sshd"),
             "deploy": (902, "/home/deploy"), "www-data": (33, "/var/www"), "nobody": (65534, "/")}
    write(tree, "etc/passwd", "".join(f"{name}:x:{uid}:{uid}::{home}:/bin/sh\n"
                                      for name, (uid, home) in users.items()))
    write(tree, "etc/shadow", "".join(f"{name}:*:20000::::::\n" for name in users), 0o600)
    groups = {name: uid for name, (uid, _) in users.items()} | {"nogroup": 65534, "docker": 904}
    write(tree, "etc/group", "".join(f"{name}:x:{gid}:\n" for name, gid in groups.items()))
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tree / "etc/ssh/key")
    run("git", "init", "-q", "--bare", tree / "srv/app.git")
    run("chown", "-R", "902", tree / "var/www", tree / "home/deploy")
    return add_outside_services(tree)
