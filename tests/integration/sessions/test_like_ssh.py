"""Differential test: everyday commands through OpenSSH and through `nodelink run`.

Each case is a line that a user types into bash, where `remote` stands for `ssh HOST` or for
`nodelink run HOST --`. A case expects either the same effect without a warning, or that a named
rule of the mistake check warns or refuses first. The effect is the standard output, the exit code
and the files in a scratch folder.

sshd and the agents run in private mount namespaces. There, the account's shell is bash and its home
is in the scratch folder. nodelink gets `--cwd HOME`, because only ssh starts there by default.
"""

import dataclasses
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator

import pytest
from harness import BIN, ROOT, SLOW, wait_for
from private_users import PrivateCluster, wrapper

sys.path.insert(0, str(ROOT / "tests/bench"))

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

SAME = "same"
FILES = {
    "home/app.conf": "port=80\nname=web\n",
    "home/keep/data": "precious\n",
    "home/cache/entry": "old\n",
    "home/logs/a.gz": "a\n",
    "home/logs/b.gz": "b\n",
    "home/logs/app.log": "INFO up\nERROR disk\nERROR net\n",
    "home/two words": "spaces\n",
    "home/vars.sh": "COLOR=blue\n",
    "local/new.conf": "port=8080\n",
    "local/names": "one\ntwo\nthree\n",
    "local/setup.sh": 'echo "setup ${1:-default}" >>ran\necho done\n',
    "local/start.sh": "if pgrep -g 0 -f absent.jar; then echo running; else echo starting; fi\n",
}
PAM = """auth required pam_rootok.so
account required pam_permit.so
session required pam_env.so
session required pam_limits.so
session required pam_umask.so umask=027
"""
ETC = {
    "environment": "SITE=berlin\n",
    "security/limits.d/zz-test.conf": "root - nofile 777\n",
    "pam.d/sshd": PAM,
    "pam.d/su-l": PAM,
}


@dataclasses.dataclass(frozen=True)
class Case:
    expect: str  # SAME, or the name of a rule
    line: str
    flags: str = ""  # for nodelink
    code: int = 0  # the exit code with ssh
    ssh: str = ""  # the line for ssh, if it needs another spelling
    hosts: tuple[str, ...] = ("a1",)  # ssh runs the line once for each
    selector: str = ""  # instead of `hosts`, for nodelink


BOTH = ("a1", "a2")
OWN_FILE = '"$NODELINK_AGENT_ID.conf"'
CASES = [
    # One argument: quoting, variables, patterns and operators.
    Case(SAME, "remote 'cat app.conf'"),
    Case(SAME, "remote 'exit 3'", code=3),
    Case(SAME, "remote no-such-program", code=127),
    Case(SAME, "remote ./app.conf", code=126),
    Case(SAME, """remote 'cat "two words"'"""),
    Case(SAME, '''remote "echo 'single \\$quotes' \\"and double\\""'''),
    Case(SAME, "version=1.2; remote \"echo $version >version\""),
    Case(SAME, "remote 'n=2; echo $((n * 21)) ${missing:-default} $(wc -l <app.conf)'"),
    Case(SAME, "remote 'echo ~ $HOME; cat ~/app.conf'"),
    Case(SAME, "remote 'rm -f logs/*.gz'"),
    Case(SAME, "remote 'for f in logs/*.gz; do mv \"$f\" \"${f%.gz}.old\"; done'"),
    Case(SAME, "remote 'grep ERROR logs/app.log | sort -r | head -1'"),
    Case(SAME, "remote 'rm -rf cache && ls keep'"),
    Case(SAME, "remote 'test -e missing >/dev/null 2>&1 || echo absent'"),
    Case(SAME, "remote 'set -e; false; touch reached'", code=1),
    Case(SAME, "remote '. ./vars.sh; echo $COLOR'"),
    Case(SAME, "remote \"sed -i 's/^port=.*/port=443/' app.conf\""),
    Case(SAME, "remote \"awk -F= '{print \\$2}' app.conf\""),
    Case(SAME, "remote \"grep -E '^[[:alpha:]]{4}=' app.conf\""),
    Case(SAME, "remote \"echo '[[ a &> b ]] {1,2}' >quoted\""),
    Case(SAME, "remote 'umask 077; echo key >secret; ln -s secret link'"),
    Case(SAME, "remote 'date -u -d @0 +%Y-%m-%d'"),
    Case(SAME, "remote 'cat >motd <<EOF\nhome is $HOME\nEOF'"),
    Case(SAME, "remote 'bash -c \"[[ -d logs ]] && echo {1..3}\"'"),
    Case(SAME, "remote 'printf \"no newline\\0\\377\"' >binary"),
    Case(SAME, "remote 'tar cf - logs' | tar xf -"),
    # Several arguments.
    Case(SAME, "remote ls -1 logs"),
    Case(SAME, "remote mkdir -p srv/app/releases"),
    Case(SAME, "remote chmod 600 app.conf"),
    Case(SAME, "remote grep -q absent app.conf", code=1),
    Case(SAME, "remote env LEVEL=debug printenv LEVEL"),
    Case(SAME, "remote cat logs/app.log | grep -c ERROR"),
    Case(SAME, "remote cat app.conf >backup.conf"),
    # These need a second layer of quotes for ssh.
    Case(SAME, "remote cat 'two words'", ssh="remote cat \"'two words'\""),
    Case(SAME, "remote find . -name '*.gz' -exec rm '{}' ';'",
         ssh="remote find . -name \"'*.gz'\" -exec rm '{}' \"';'\""),
    Case(SAME, "remote grep -E 'disk|net' logs/app.log",
         ssh="remote grep -E \"'disk|net'\" logs/app.log"),
    Case(SAME, "remote sh -c 'rm logs/*.gz && echo $0' removed",
         ssh="remote sh -c \"'rm logs/*.gz && echo \\$0'\" removed"),
    # ssh passes several arguments to a shell, and nodelink does not.
    Case("no-shell", "remote rm -rf cache '&&' ls keep"),
    Case("no-shell", "remote rm -f 'logs/*.gz'"),
    Case("no-shell", "remote cat logs/app.log '|' wc -l"),
    Case("no-shell", "remote echo port=1 '>' app.conf"),
    Case("no-shell", "remote touch first ';' touch second"),
    Case("no-shell", "remote cat '~/app.conf'"),
    Case("no-shell", "remote ls '$HOME'"),
    Case("empty-value", 'remote ls "$UNSET"'),
    # The account's shell is bash, which is also nodelink's default.
    Case(SAME, "remote 'false &>/dev/null'", code=1),
    Case(SAME, "remote 'source vars.sh; echo $COLOR'"),
    Case(SAME, "remote '[[ -d logs ]] && echo yes'"),
    Case(SAME, "remote 'mkdir -p srv/{bin,etc}'"),
    Case(SAME, "remote 'cp app.conf{,.bak}'"),
    Case(SAME, "remote 'grep -c a <<<abc'"),
    Case(SAME, "remote 'diff <(echo a) <(echo a) && echo equal'"),
    Case(SAME, "remote 'SHELL=/bin/bash; for i in {1..3}; do echo $i; done'"),
    Case("cron-escape", "remote 'date -u -d @0 \"+\\%u\"'"),
    Case("bash-syntax", "remote 'false &>/dev/null'", "--shell sh", code=1),
    Case(SAME, r"""remote "echo 'a\\nb'" """),
    Case(SAME, "remote 'false &>/dev/null'", "--shell bash", code=1),
    Case(SAME, "remote 'source vars.sh; [[ $COLOR == b* ]] && mkdir {a,b}'", "--shell bash"),
    Case(SAME, "remote 'set -o pipefail; false | cat'", "--shell bash", code=1),
    # The login environment.
    Case(SAME, "remote 'echo $SITE $HOME $USER $SHELL'", "--login"),
    Case(SAME, "remote 'ulimit -Sn | grep 777'", "--login"),
    Case(SAME, "remote 'touch created; umask | grep 027'", "--login"),
    Case(SAME, "remote '[[ -d logs ]] && echo {1..3}; exit 4'", "--login", code=4),
    Case(SAME, "remote printenv SITE", "--login"),
    # Input.
    Case("ignored-input", "remote 'cat >app.conf' <new.conf"),
    Case("ignored-input", "remote bash -s <setup.sh"),
    Case("ignored-input", "remote tee app.conf <new.conf"),
    Case("ignored-input", "echo row | remote 'cat >>rows'"),
    Case("ignored-input", "(sleep 0.3; echo late) | remote 'cat >rows'"),
    Case("ignored-input", "remote sh <<'EOF'\ntouch made\nEOF"),
    Case("ignored-input", "remote wc -l <names"),
    Case(SAME, "remote 'cat >app.conf' <new.conf", "-i"),
    Case(SAME, "remote bash -s first <setup.sh", "-i"),
    Case(SAME, "tar cf - names new.conf | remote tar xf - -C cache", "-i"),
    Case(SAME, "remote sh <<'EOF'\ncd logs\nls\nexit 5\nEOF", "-i", code=5),
    Case(SAME, "remote 'cat >app.conf' </dev/null"),
    Case(SAME, "remote 'cat app.conf' <names"),
    Case(SAME, "remote - first <setup.sh", ssh="remote sh -s first <setup.sh"),
    Case(SAME, "while read n; do remote touch $n; done <names",
         ssh="while read n; do remote touch $n </dev/null; done <names"),
    # Processes and signals. `-g 0` hides the clients, which run on the same machine.
    Case(SAME, "remote 'pgrep -g 0 -f absent.jar'", code=1),
    Case(SAME, "remote pgrep -g 0 -f absent.jar", code=1),
    Case(SAME, "remote - <start.sh", ssh="remote sh -s <start.sh"),
    Case(SAME, "remote 'echo a >a & echo b >b & wait; cat a b'"),
    Case(SAME, "remote 'mkfifo p; nohup timeout 60 cp app.conf p >/dev/null 2>&1 &'; "
               "remote 'timeout 20 cat p; rm p'"),
    Case(SAME, "remote 'sleep 60 & kill $!; wait $!; echo $?'"),
    Case(SAME, "remote 'trap \"echo cleanup; exit 7\" TERM; kill $$; echo missed'", code=7),
    Case(SAME, "remote 'kill -KILL $$' || echo failed"),
    Case(SAME, "remote 'yes | head -2'"),
    Case(SAME, "remote timeout 0.1 sleep 60", code=124),
    # Several hosts.
    Case(SAME, "remote 'grep -c ERROR logs/app.log'", hosts=BOTH),
    Case(SAME, "remote cat app.conf", hosts=BOTH),
    Case(SAME, f"remote 'cp app.conf {OWN_FILE}'", hosts=BOTH),
    Case(SAME, "remote 'test $NODELINK_AGENT_ID = a1'", hosts=BOTH, code=1),
    Case(SAME, f"remote 'echo {{1..3}} &>{OWN_FILE}'", "--shell bash", hosts=BOTH),
    Case(SAME, "remote 'echo $SITE'", "--login", hosts=BOTH),
    Case(SAME, "remote 'test -e healthy &>/dev/null'", hosts=BOTH, code=1),
    Case("no-shell", "remote rm -f 'logs/*.gz'", hosts=BOTH),
    Case("ignored-input", f"remote 'cat >{OWN_FILE}' <new.conf", hosts=BOTH),
    Case("ignored-input", "remote bash -s <setup.sh", hosts=BOTH),
    Case(SAME, f"remote 'cat >{OWN_FILE}' <new.conf", "-i", hosts=BOTH),
    Case(SAME, "seq 50000 | remote sha256sum", "-i", hosts=BOTH),
    Case(SAME, "remote bash -s <setup.sh", "-i --batch 1", hosts=BOTH),
    # Only a1 is a production web server.
    Case("wide-selector", f"remote 'touch {OWN_FILE}'", selector="@web,env=prod"),
    Case(SAME, f"remote 'touch {OWN_FILE}'", selector="@web,&env=prod"),
    Case(SAME, f"remote 'touch {OWN_FILE}'", selector="role=web,env=prod"),
]


@dataclasses.dataclass
class Effect:
    code: int
    stdout: list[bytes]
    files: dict[str, tuple[int, bytes]]
    stderr: str = dataclasses.field(default="", compare=False)


class Machines:
    """Runs a case through either program, each time on fresh files at the same path."""

    def __init__(self, scratch: pathlib.Path, ssh: list[str], env: dict[str, str]) -> None:
        self.scratch, self.ssh, self.env = scratch, ssh, env

    def files(self) -> dict[str, tuple[int, bytes]]:
        """Ignores the bits of PAM's umask, which nodelink applies only with --login."""
        return {str(path.relative_to(self.scratch)):
                (path.lstat().st_mode & ~0o027, path.read_bytes() if path.is_file() else b"")
                for path in self.scratch.rglob("*")}

    def reset(self) -> None:
        for folder in self.scratch.iterdir():
            shutil.rmtree(folder)
        for name, text in FILES.items():
            (self.scratch / name).parent.mkdir(parents=True, exist_ok=True)
            (self.scratch / name).write_text(text)

    def type(self, case: Case, line: str, programs: list[list[str]]) -> Effect:
        """Runs the line once for each meaning of `remote`."""
        self.reset()
        runs = [subprocess.run(
            ["bash", "-c", f'remote() {{ {shlex.join(program)} -- "$@"; }}\n{line}'],
            cwd=self.scratch / "local", env=self.env, stdin=subprocess.DEVNULL,
            capture_output=True, timeout=60 * SLOW) for program in programs]
        code = runs[0].returncode
        lines = [text for run in runs for text in run.stdout.splitlines(keepends=True)]
        if len(case.hosts) > 1:
            code, lines = max(run.returncode for run in runs), sorted(lines)
        stderr = b"".join(run.stderr for run in runs).decode(errors="replace")
        return Effect(code, lines, self.files(), stderr)

    def through_ssh(self, case: Case) -> Effect:
        return self.type(case, case.ssh or case.line, [
            ["env", f"NODELINK_AGENT_ID={host}", *self.ssh] for host in case.hosts])

    def through_nodelink(self, case: Case) -> Effect:
        return self.type(case, case.line, [[
            str(BIN / "nodelink"), "run", case.selector or ",".join(case.hosts), "--no-prefix",
            "--cwd", str(self.scratch / "home"), *case.flags.split()]])


def private_account(directory: pathlib.Path, home: pathlib.Path) -> pathlib.Path:
    """Returns a launcher under which root has this home, bash as its shell, and the files ETC."""
    passwd = re.sub(r"(?m)^root:.*", f"root:x:0:0::{home}:/bin/bash",
                    pathlib.Path("/etc/passwd").read_text())
    launcher: pathlib.Path = wrapper(directory, passwd, home=home)
    for name, text in ETC.items():
        (directory / "etc" / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / "etc" / name).write_text(text)
    return launcher


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    from benchmark import Sshd

    assert pathlib.Path("/bin/sh").resolve().name == "dash", "the cases expect Debian's /bin/sh"
    base, scratch = tmp_path_factory.mktemp("ssh"), tmp_path_factory.mktemp("scratch")
    home = scratch / "home"
    home.mkdir()
    launcher = private_account(base, home)
    settings = f"UsePAM yes\nAcceptEnv NODELINK_AGENT_ID\nSetEnv HOME={home}\n"
    with Sshd(base / "keys", settings, [launcher]) as sshd, PrivateCluster(launcher, 2) as cluster:
        for command in ("agent label a1 role=web env=prod", "agent label a2 role=db env=prod",
                        "group set web role=web"):
            assert cluster.nl(*command.split()).returncode == 0
        ssh = [str(word) for word in sshd.command(
            "-S", base / "master", "-oSendEnv=NODELINK_AGENT_ID")]
        with subprocess.Popen([*ssh, "-MN", "-oKexAlgorithms=curve25519-sha256"],
                              stdin=subprocess.DEVNULL) as master:
            try:
                wait_for("the shared ssh connection", (base / "master").exists)
                yield Machines(scratch, ssh, cluster.env)
            finally:
                master.terminate()


def name_of(case: Case) -> str:
    words = f"{case.expect} {case.selector or ' '.join(case.hosts)} {case.flags} {case.line}"
    return re.sub(r"\W+", "-", words.replace("remote ", "")).strip("-")[:70]


@pytest.mark.parametrize("case", CASES, ids=name_of)
def test_same_effect_or_a_warning_first(machines: Machines, case: Case) -> None:
    machines.reset()
    untouched = machines.files()
    theirs = machines.through_ssh(case)
    assert theirs.code == case.code, f"ssh: {theirs.stderr}"
    assert theirs != Effect(0, [], untouched), "ssh: the case has no effect to compare"

    ours = machines.through_nodelink(case)
    if case.expect == SAME:
        assert "nodelink: warning: " not in ours.stderr
        assert ours == theirs, ours.stderr
        return
    assert ours != theirs, ours.stderr
    first = ours.stderr.partition("\n")[0]
    warned = first.startswith("nodelink: warning: ") and f"[{case.expect}]" in first
    refused = ours == Effect(2, [], untouched) and f"[{case.expect}]" in ours.stderr
    assert warned or refused, f"no [{case.expect}]: {ours.stderr}"
