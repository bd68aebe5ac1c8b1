"""What the manual's examples need in order to run, or why they cannot. These rules apply to all
pages, and manual_pages holds those of single pages. See tests/README.md."""

import dataclasses
import re

import manual
import manual_steps as steps
from manual_steps import at, guests, send

LISTS = ("before", "after", "shows", "varies")


@dataclasses.dataclass
class Rule:
    """Applies to each command, or configuration block, in which `pattern` is found.

    A step is a shell script for the command's machine, or a function of the Site and the Code."""

    pattern: str
    language: str = "sh"
    on: str = ""  # the machine; the default is the administrator's, "desk"
    before: list = dataclasses.field(default_factory=list)  # a step, or a list of steps
    after: list = dataclasses.field(default_factory=list)
    # {regular expression of a placeholder: a script for the desk that prints its value}
    fill: dict = dataclasses.field(default_factory=dict)
    keys: list | None = None  # gives the command a terminal: [(text to wait for, text to type)]
    codes: tuple = ()  # the exit codes to accept instead of 0
    shows: list = dataclasses.field(default_factory=list)  # texts that the output must contain
    repeat: bool = False  # repeats a harmless command until it succeeds
    # Regular expressions for text in the output that differs between runs, beyond the usual
    varies: list = dataclasses.field(default_factory=list)
    alone: bool = False  # earlier rules do not apply to the command
    check: str = ""  # the script that checks a configuration block, which is in /run/block
    reason: str = ""  # why the whole block does not run

    def __post_init__(self):
        for name in LISTS:
            if not isinstance(getattr(self, name), list):
                setattr(self, name, [getattr(self, name)])

    def matches(self, code):
        text = manual.one_line(code.text) if code.language == "sh" else code.text
        return code.language == self.language and re.search(self.pattern, text) is not None

    def merged(self, later):
        if later.alone:
            return later
        given = {name: value for name, value in vars(later).items() if value}
        given |= {name: getattr(self, name) + getattr(later, name) for name in LISTS}
        return dataclasses.replace(self, **given | {"fill": self.fill | later.fill})


CTRL_C, INTERRUPTED = "\x03", (0, 130)
SHELL = [("# ", "echo $((6 * 7))\n"), ("42", "exit\n")]
DETACH = [("# ", "\r~d")]
TASK = "id=$(nodelink run web-1 --detach -- echo hello); nodelink logs -f $id >&2; echo $id"
RUN = ("id=$(nodelink run role=web --detach --batch 1 --verify true -- echo hello);"
       "nodelink run follow $id >&2; echo $id")
FAILED_RUN = ("id=$(nodelink run role=web --detach --batch 2 -- \"! mkdir /tmp/once-$$\");"
              "! nodelink run follow $id >&2; echo $id")
BUILDS = "builds the project; CI itself and test_build.py do that"
PACKAGES = "needs the packages; test_package.py, test_static.py and test_fleet.py install them"

RULES = [
    # ---- blocks that do not run

    Rule(r"^scripts/|^cmake ", reason=BUILDS),
    Rule(r"(apt-get|dnf) install|^tar .* nodelink\S*\.tar\.gz", reason=PACKAGES),
    Rule(r"agent upgrade", reason="needs a package; test_agent_upgrade.py installs each format"),
    Rule(r"agent accept", reason="needs a cloned host; test_cloned_hosts.py runs it"),
    Rule(r"--reboot", reason="a test machine has the boot ID of its host, and cannot reboot"),
    Rule(r"--cpus ", reason="a test machine has no cgroup controllers; see scripts/test-bounds"),
    Rule(r"^docker login", reason="only configures Docker; test_docker.py uses such a login"),
    Rule(r"^nodelink drill", reason="takes minutes; test_drill.py runs the drills"),
    Rule(r"login .*--ca-sha256", reason="needs a browser; test_single_sign_on.py plays one"),
    Rule(r"^#cloud-config", language="yaml", reason="needs cloud-init"),
    Rule(r"GitHub Actions|GitLab CI", language="yaml", reason="only the CI service reads it"),

    # ---- machines and host names

    Rule(r"^(sudo )?(nodelink-agent|systemctl|journalctl|kill)\b|/etc/nodelink/agent|"
         r"/var/lib/nodelink-agent", on="web-1"),
    Rule(r"^(sudo )?nodelinkd (setup|rejoin|recover|validate)|^(systemctl|journalctl) .*nodelinkd|"
         r"/var/lib/nodelinkd|/etc/nodelink/(nodelinkd|n1|trace)", on="n1"),
    Rule(r"\ba1\b", before=guests("a1")),
    Rule(r"web-\[01-20\]", before=guests(*(f"web-{i:02}" for i in range(1, 21)))),
    Rule(r"web-07|hosts\.yml", before=guests("web-07", labels="role=web")),
    Rule(r"web-3|web-\[1-3\]", before=guests("web-3", labels="role=web")),
    Rule(r"laptop-3", before=guests("laptop-3")),
    Rule(r"role=app", before=guests("app-1", labels="role=app")),

    # ---- placeholders

    Rule("", fill={
        r"\b(ID|TASK)\b": TASK, r"\bRUN\b": RUN, r"\bSESSION\b": steps.open_session,
        r"nlj_\.\.\.": "nodelink agent join-token --uses 100 --label role=web",
        r"nli_\.\.\.": "nodelink user invite ann --role viewer | grep -o 'nli_[^ ]*'",
        r"nlu_\.\.\.": "cat prod/admin.token",
        r"(?<=--pause )\d+m": "echo 10ms",  # the test does not wait for minutes
        r"(?<=\.uptime>)\d+d": "echo 1s",
        r"(?<=--duration )\d+": "echo 1",
        r"(?<=--finish-by )20\d\d": "date -d '2 years' +%Y"}),
    Rule(r"--retry-failed RUN", fill={r"\bRUN\b": FAILED_RUN}),
    Rule(r"run (pause|resume|cancel) RUN",
         fill={r"\bRUN\b": "nodelink run role=web --detach --batch 1 -- sleep 1000"}),
    Rule(r"token revoke ID", fill={r"\bID\b": "nodelink user set eve --role viewer >&2;"
         "nodelink token create --user eve -o json | jq -r .id"}),

    # ---- commands that wait for a person

    Rule(r"^nodelink shell ", keys=SHELL, shows="42"),
    Rule(r"^nodelink attach ", keys=DETACH),
    Rule(r"-it \S+ -- h?top", keys=[("load average", "q")]),
    Rule(r"^nodelink forward ", keys=[("5432", CTRL_C)], codes=INTERRUPTED),
    Rule(r"^nodelink status --watch", keys=[("quorum", CTRL_C)], codes=INTERRUPTED),
    Rule(r'logs "\$id" -f', keys=[("started", CTRL_C)], codes=INTERRUPTED),
    Rule(r"^nodelink (cert (renew|rotate-ca)|node move)|^nodelinkd (rejoin|recover --others)",
         keys=[("[y/N]", "y\n")]),

    # ---- commands that report a passing state, such as an election

    Rule(r"^nodelink (--cluster \w+ )?status( --wait .*)?$|/readyz|/v1/health", repeat=True),
    Rule(r"^nodelink (node upgrade-check|local status|bench|debug|notify test)", repeat=True),

    # ---- configuration blocks

    Rule("", language="ini", before=steps.add_named_files, check=steps.VALIDATE, on="n1"),
    Rule(r"(?m)^(docker-socket|forward-targets|task-group) ", language="ini", on="web-1"),
    Rule(r"(?m)^(record-sessions|jwt-other-issuers) |id\.example\.org", language="ini",
         after=steps.configure_nodes),
    Rule(r"(?m)^addresses ", language="ini", on="desk", check=steps.USE_AS_CONTEXT),
    Rule(r"\[Service\]", language="ini", check=steps.INSTALL_UNIT, on="web-1"),
    Rule(r"systemctl edit nodelinkd", language="ini", on="n1", after=steps.wait_healthy),
    Rule("", language="nginx", on="lb-1", before=steps.start_proxy, check="nginx -t"),
    Rule("", language="haproxy", on="lb-1", before=steps.start_proxy,
         check="haproxy -c -f /run/block"),
    Rule("", language="caddy", on="lb-1", before=steps.start_proxy,
         check="caddy validate --adapter caddyfile --config /run/block"),
    Rule("", language="json", check="jq . /run/block"),
    Rule("", language="python", check="/usr/bin/python3 -m py_compile /run/block"),
    Rule("", language="yaml", check="nodelink apply -f - --dry-run </run/block"),
    Rule(r"url_env", language="yaml", before=[
        "export PAGER_URL=$(cat hook.url)",
        "install -Dm 600 <(echo whsec_$(openssl rand -base64 32)) /run/secrets/pager-key"]),
    Rule(r"scrape_configs", language="yaml", check="promtool check config /run/block",
         before="install -D ca.pem /etc/prometheus/nodelink-ca.pem"),
    Rule(r"ansible_ssh_executable", language="yaml", shows="db-1",
         check="ansible all -i db-1, -e @/run/block -m raw -a hostname"),

    # ---- the local cluster

    Rule(r"build/release/bin", before="mkdir -p build/release; ln -sfn /usr/bin build/release/bin"),
    Rule(r"echo still working", shows="still working"),
    Rule(r"^nodelink local down", after="unset ${!NODELINK_*}"),
    Rule(r"^nodelink local (add|remove)-node", before=steps.wait_healthy),
    Rule(r"/tmp/a4", on="desk"),
    Rule(r"^nodelink-agent --config /tmp/a4", keys=[("connected", CTRL_C)], codes=INTERRUPTED),
    Rule(r"a1:/tmp/try/", before=at("web-1", "mkdir -p /tmp/try")),
    Rule(r"\$NODELINK_HTTP|^alias api", before="export NODELINK_HTTP=https://10.0.0.1:7002 "
         "CURL_CA_BUNDLE=$PWD/ca.pem NODELINK_TOKEN=$(cat prod/admin.token)"),

    # ---- people, jobs and schedules

    Rule(r"token create --user ann|--by ann", before="nodelink user set ann --role viewer"),
    Rule(r"invite ann --role deployer", before="nodelink role add deployer --verb run"),
    Rule(r"^nodelink audit .*ChangeAccess", before="nodelink role add reader --verb view"),
    Rule(r"^nodelink audit .*deploy\.conf", before="nodelink cp app.conf web-1:/tmp/deploy.conf"),
    Rule(r"^nodelink audit .*\| grep", repeat=True),
    Rule(r"^nodelink session recording", repeat=True,
         fill={r"\bSESSION\b": steps.ended_session}),
    Rule(r"^nodelink schedule logs backup", before=steps.ensure_schedule),
    Rule(r"apply -f config/", before="mkdir -p config; nodelink export >config/cluster.yaml"),
    Rule(r"\.os=ubuntu", before=steps.make_web_2_ubuntu, repeat=True, shows="web-2"),
    Rule(r"\.offline>\d+d", codes=(1,), shows="no agent matches"),
    Rule(r"eyJ\.\.\.", fill={r"eyJ\.\.\.": steps.sso_token}, before=steps.accept_jwts,
         repeat=True, shows="ann@example.org"),
    Rule(r"\$ID_TOKEN", before=steps.export_ci_token),
    Rule(r"^nodelink login .*--invite", before="rm -r ~/.config/nodelink"),
    Rule(r"\$HOME/ca\.pem", before="cp ca.pem ~"),
    Rule(r"^nodelink cluster list", before="unset ${!NODELINK_*}"),
    Rule(r"\nansible-playbook", shows="ok=1"),

    # ---- Docker

    Rule(r"nodelink docker", before=steps.start_docker),
    Rule(r"docker \w+ (-it )?web-1 web\b", before=steps.container("web-1", "web")),
    Rule(r"docker exec -i db-1 db", before=steps.container("db-1", "db")),
    Rule(r"docker exec -it", keys=SHELL, shows="42"),
    Rule(r"docker logs .* -f", keys=[("ready", CTRL_C)], codes=INTERRUPTED),

    # ---- hosts

    Rule(r"^nodelink-agent join ", before=steps.prepare_join, after=steps.wait_for_web_1),
    Rule(r"^exec nodelink-agent", on="web-1", keys=[("connected", CTRL_C)], codes=INTERRUPTED),
    Rule(r"agent token create web-1", after=steps.join_web_1_again),
    Rule(r"^nodelink-agent leave", after=steps.join_web_1_again),
    Rule(r"--signal=QUIT|supervisor\.pid", after=steps.restart_agent),
    Rule(r"nodelink\.example\.org:443", before=steps.start_proxy),
    Rule(r"--proxy-password-file", before=[
        "install -m 600 <(echo password) /etc/nodelink/proxy.password",
        steps.start_outbound_proxy]),

    # ---- certificates and nodes

    Rule(r"^nodelinkd init", before=steps.remove_cluster),
    Rule(r"rotate-ca", fill={r"#.*an hour later.*": "echo --overlap 0s"}),
    Rule(r"^nodelink cert issue lb", before="cd prod"),
    Rule(r"^cat lb\.pem", after="cd .."),
    Rule(r"^nodelink cert init|^openssl .*>cluster\.secret", before="cd $(mktemp -d)"),
    Rule(r"^nodelink cert issue n1-issuer", before="cd ~/work/prod", after="cd .."),
    Rule(r"^chown nodelink /etc/nodelink/n1-issuer", before=[
        send("prod/n1-issuer.pem", "n1", "/etc/nodelink/n1-issuer.pem"),
        send("prod/n1-issuer.key", "n1", "/etc/nodelink/n1-issuer.key"),
        "sed -i /^tls-issuer/d /etc/nodelink/nodelinkd.conf"]),  # as in a manually created cluster
    Rule(r"^nodelinkd setup n1\.node", before=send("prod/n1.node", "n1"),
         after=steps.set_up_others),
    Rule(r"node move n1=10\.1\.0\.1", after=at("n1", "ip address replace 10.1.0.1/8 dev eth0")),
    Rule(r"^nodelinkd rejoin", before="systemctl stop nodelinkd; rm -r /var/lib/nodelinkd/*",
         after=steps.wait_healthy),

    # ---- backups

    Rule(r"^nodelinkd restore .*--dir", after=steps.remove_nodes),
    Rule(r"^nodelinkd restore .*--config", before=steps.stop_and_send_backup,
         after=steps.restore_others),
    Rule(r"^nodelinkd recover --dry-run", before=steps.lose_quorum),
    Rule(r"^nodelinkd recover --others", fill={r"(?<=--others )\S+": steps.position_of_n2}),
    Rule(r"^systemctl disable --now nodelinkd", on="n3"),
    Rule(r"^rm .*/incarnation", before=steps.wait_for_incarnation),
]
