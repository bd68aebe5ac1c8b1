"""Tests `nodelink schedule import`, mostly by giving the same crontabs to Debian's cron."""

import datetime
import json
import os
import pathlib
import pwd
import re
import shutil
import subprocess
import tempfile
import time
import types

import pytest

from harness import BIN, SLOW, preload
from private_users import PrivateCluster, wrapper

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

USER, ZONE, DAYS = "nlcron", "Asia/Kolkata", 32

# Cron's sleep advances its clock at once. Each job can read its start time from descriptor 9.
FAST_CLOCK = r"""
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
static time_t passed;
time_t time(time_t *out) {
    time_t now = atoll(getenv("CLOCK_START")) + passed;
    return out != NULL ? *out = now : now;
}
unsigned sleep(unsigned seconds) {
    while (wait(NULL) > 0 || errno == EINTR) {}
    passed += seconds;
    if (time(NULL) > atoll(getenv("CLOCK_END"))) _exit(0);
    return 0;
}
pid_t setsid(void) {
    dup2(memfd_create("time", 0), 9);
    dprintf(9, "%lld\n", (long long)time(NULL) / 60 * 60);
    lseek(9, 0, SEEK_SET);
    return syscall(SYS_setsid);
}
"""

ENVIRONMENT = """\
# Cron replaces PATH.
PATH="/usr/local/bin:/usr/bin:/bin"
http_proxy=http://proxy.example:3128
export QUOTED="a 'b' c"
CUT="before#after"
OVERRIDDEN=host
"""

# WHEN is a time that occurs once. Each job writes its own file OUT.
USER_CRONTAB = r"""
WHEN env -0 >OUT
WHEN pwd >OUT
WHEN id >OUT
WHEN echo ~ "$HOME" "$LOGNAME" >OUT
WHEN cat >OUT
WHEN cat >OUT%one line
WHEN cat >OUT%first%second%%fourth%
WHEN cat >OUT%100\% of $HOME `id` 'a' "b" \n \\ \\%
WHEN cat >OUT%EOF%EOF1%  indented%<TAB>tab
WHEN cat >OUT%
WHEN read a; read b; echo "$b $a" >OUT %one%two
WHEN date -d @0 -u +\%Y-\%m-\%d >OUT
WHEN [ "$(date +\%u)" -le 7 ] && echo due >OUT
WHEN printf '\%s\n' 'a\\b' 'c\d' 'e\\\%f' >OUT
WHEN echo a#b >OUT # a comment
WHEN   echo<TAB>'two  spaces' "ünï: çödé" >OUT
WHEN LOCAL=1 sh -c 'echo $LOCAL' >OUT
WHEN echo "${BASH_VERSION:+bash}" >OUT
WHEN (echo out; echo err >&2) >OUT 2>&1
WHEN echo "[$LATER]" >OUT
LATER=set
WHEN echo "[$LATER]" >OUT
  LATER = changed again
WHEN echo "[$LATER]" >OUT
DOUBLE="  blanks  "
SINGLE='a "b" c'
NESTED="'inner'"
LITERAL=$HOME/~/`id` # not a comment
PERCENT=50% \%
EMPTY=""
"NAME"=a=b
OVERRIDDEN=crontab
LOGNAME=other
MAILTO=""
WHEN env -0 >OUT
PATH=/bin:/opt/none
WHEN command -v ls >OUT
TZ=America/New_York
WHEN date -d @0 +\%H >OUT
HOME=/usr
WHEN echo ~ "$PWD" >OUT
@reboot echo "boot $LOGNAME" >OUT
SHELL=/bin/bash
WHEN [[ -n $BASH_VERSION ]] && echo {a,b} &>OUT
WHEN mapfile -t lines; echo "${lines[1]}" >OUT%one%two
WHEN env -0 >OUT
"""

SYSTEM_CRONTAB = r"""
WHEN root env -0 >OUT
WHEN root pwd >OUT
WHEN<TAB>root<TAB>id -un >OUT
WHEN root cat >OUT%as root
WHEN nlcron env -0 >OUT
WHEN nlcron  echo "$(id -un) $PWD" >OUT
@reboot nlcron id -un >OUT
HOME=/usr
WHEN root pwd >OUT
"""

TIMES = ["@weekly", "@monthly", "@midnight", "30 4 1,15 * 5", "0 6 */2 * 1", "0 6 1-31/2 * 1",
         "0 7 1-7 * */2", "15 3 * * 7", "5 1 * jan-DEC Sat", "0 2 * * 5-7", "*/25 9 13 * *",
         "07 08-18/4 2 * *", "0 */9 * * wed"]
NEVER = ["0 2 * * fri-sun", "0 22-2 * * *", "0 0 30 2 *"]


def run_import(*args, text=None):
    return subprocess.run([BIN / "nodelink", "schedule", "import", *map(str, args)], input=text,
                          capture_output=True, timeout=60 * SLOW, env={"PATH": os.defpath})


def fill(template, when, out):
    lines = template.replace("WHEN", when).replace("<TAB>", "\t").split("\n")
    return "\n".join(line.replace("OUT", f"{out}{i}") for i, line in enumerate(lines, 1))


def new_directory(path, mode=0o755):
    path.mkdir(parents=True)
    path.chmod(mode)
    return path


@pytest.fixture(scope="module")
def host():
    """The files of a host, and what its cron did in DAYS days."""
    top = pathlib.Path(tempfile.mkdtemp(prefix="nl-cron-"))
    try:
        top.chmod(0o755)
        yield run_cron(prepare_host(top))
    finally:
        shutil.rmtree(top)


def prepare_host(top):
    uid = max(p.pw_uid for p in pwd.getpwall() if p.pw_uid < 60000) + 1000
    passwd = f"root:*:0:0::/root:/bin/bash\n{USER}:*:{uid}:1::{top}/home:/bin/bash\n"
    h = types.SimpleNamespace(top=top, program=wrapper(top, passwd), start=int(time.time()))
    h.out, h.due = new_directory(top / "out", 0o777), new_directory(top / "due")
    new_directory(top / "home")
    (top / "etc/crontab").write_text("")
    (top / "etc/environment").write_text(ENVIRONMENT)
    (new_directory(top / "etc/default") / "locale").write_text('LANG="C.UTF-8"\n')
    h.cron_d = new_directory(top / "etc/cron.d")
    h.crontab = new_directory(top / "var/spool/cron/crontabs") / USER
    day = datetime.datetime.fromtimestamp(h.start + 10 * 86400)
    when = f"0 12 {day.day} {day.month} *"
    h.crontab.write_text(fill(USER_CRONTAB, when, h.out / "user"))
    h.crontab.chmod(0o600)
    os.chown(h.crontab, uid, -1)
    (h.cron_d / "jobs").write_text(fill(SYSTEM_CRONTAB, when, h.out / "system"))
    (h.cron_d / "times").write_text("".join(
        f"{t} root cat <&9 >>{h.due}/{i}\n" for i, t in enumerate(TIMES + NEVER)))
    for path in [top / "etc/crontab", *h.cron_d.iterdir()]:
        path.chmod(0o644)
    return h


def run_cron(h):
    script = f"""mount --bind {h.cron_d} /etc/cron.d
        mount --bind {h.top}/var/spool/cron /var/spool/cron
        mount -t tmpfs run /run
        LD_PRELOAD={preload(h.top, FAST_CLOCK)["LD_PRELOAD"]} exec /usr/sbin/cron -f -L 0"""
    h.end = h.start + DAYS * 86400
    env = {"PATH": os.defpath, "TZ": ZONE, "CLOCK_START": str(h.start), "CLOCK_END": str(h.end)}
    subprocess.run([h.program, "sh", "-ec", script], env=env, check=True, timeout=120 * SLOW)
    h.by_cron = h.out.rename(h.top / "by-cron")
    new_directory(h.out, 0o777)
    return h


@pytest.fixture(scope="module")
def c(host):
    with PrivateCluster(host.program) as cluster:
        yield cluster


def effect(path, expected=b""):
    """Returns the file, or for the output of `env -0` its variables without nodelink's own."""
    data = path.read_bytes()
    if b"\0" not in data:
        return data
    added = rb"NODELINK_\w+|USER|LC_ALL|TMPDIR|TZ"
    return {entry for entry in data.split(b"\0") if not entry.startswith(b"_=")
            and (entry in expected or not re.match(rb"(%s)=" % added, entry))}


@needs_root
def test_commands_have_the_same_effect_as_under_cron(host, c):
    for crontab in [host.crontab, host.cron_d / "jobs"]:
        r = c.nl("schedule", "import", crontab, "a1", "--timezone", ZONE,
                 "--environment", host.top / "etc/environment",
                 "--environment", host.top / "etc/default/locale")
        assert r.returncode == 0, r.stderr
        applied = c.nl("apply", "-f", "-", "--prune", input=r.stdout)
        assert applied.returncode == 0 and "warning" not in applied.stderr, applied.stderr
        names = re.findall(r"^  - name: (\S+)", r.stdout, re.MULTILINE)
        for run in [c.nl("schedule", "run-now", name).stdout.strip() for name in names]:
            followed = c.nl("run", "follow", run)
            assert followed.returncode == 0, followed.stdout + followed.stderr
    by_cron = {p.name: effect(p, p.read_bytes()) for p in host.by_cron.iterdir()}
    assert len(by_cron) == (USER_CRONTAB + SYSTEM_CRONTAB).count("OUT") >= 30
    assert {p.name: effect(p, by_cron[p.name]) for p in host.out.iterdir()} == by_cron


@needs_root
def test_schedules_are_due_when_cron_runs_the_line(host, c):
    path = host.cron_d / "times"
    r = run_import(path, "a1", "--timezone", ZONE, "--partial", "-o", "json")
    assert r.returncode == 1
    for i in range(len(TIMES), len(TIMES + NEVER)):
        assert f"{path}:{i + 1}: not converted" in r.stderr.decode()
        assert not (host.due / str(i)).exists()
    schedules = json.loads(r.stdout)["schedules"]
    assert len(schedules) == len(TIMES)
    for i, s in enumerate(schedules):
        reply = c.nl("schedule", "add", "s", "a1", "--dry-run", "--cron", s["cron"],
                     "--timezone", s["timezone"], "-o", "json", "--", "true")
        due = [ms // 1000 for ms in json.loads(reply.stdout)["next_ms"]]
        first, last = time.time(), min(due[-1], host.end - 60)
        by_cron = [int(t) for t in (host.due / str(i)).read_text().split()]
        assert [t for t in due if first < t <= last] == [t for t in by_cron if first < t <= last]


@needs_root
@pytest.mark.parametrize("crontab", ["", "# no jobs\n", "@yearly true\n@yearly date +%F\n"])
def test_failed_import_prunes_nothing(c, crontab):
    flags = ["-", "a1", "--as", USER, "--timezone", "UTC"]
    first = c.nl("schedule", "import", *flags, input="@yearly keep\n")
    assert c.nl("apply", "-f", "-", input=first.stdout).returncode == 0
    failed = c.nl("schedule", "import", *flags, input=crontab)
    assert (failed.returncode, failed.stdout) == (1, "")
    c.nl("apply", "-f", "-", "--prune", input=failed.stdout)
    assert "cron-keep-" in c.nl("schedule", "list").stdout


@pytest.mark.parametrize("flags, message", [
    (["a1", "--timezone", "UTC"], "add --as USER"),
    (["a1", "--as", "ann"], "--timezone is required"),
    (["a1", "--as", "ann", "--timezone", "Europe/Nowhere"], "unknown time zone"),
    (["a1", "--as", "ann", "--system", "--timezone", "UTC"], "cannot be combined"),
    (["a1", "--as", "a b", "--timezone", "UTC"], "not a valid user name"),
    (["a[1", "--as", "ann", "--timezone", "UTC"], "selector 'a[1'"),
    (["a1", "--as", "ann", "--timezone", "UTC", "--prefix", "a b"], "--prefix must"),
])
def test_nothing_is_guessed(flags, message):
    r = run_import("-", *flags, text=b"@daily true\n")
    assert (r.returncode, r.stdout) == (2, b"") and message in r.stderr.decode()


@pytest.mark.parametrize("encoding, newline", [("utf-8-sig", "\r\n"), ("utf-8-sig", "\n")])
def test_windows_text_is_read_with_a_warning(encoding, newline):
    text, flags = "A=b\n# Täglich\n@daily true\n", ["-", "@web", "--as", "ann", "--timezone", "UTC"]
    plain = run_import(*flags, text=text.encode())
    r = run_import(*flags, text=text.replace("\n", newline).encode(encoding))
    assert r.returncode == 0 and r.stdout == plain.stdout and "# Täglich".encode() in r.stdout
    assert b"cron misreads" in r.stderr and b"cron misreads" not in plain.stderr


def test_mail_is_reported_or_replaced():
    text = b'MAILTO=ops@example.com\n@daily a\nMAILTO=""\n@daily b\n'
    flags = ["-", "a1", "--as", "ann", "--timezone", "UTC"]
    assert b"(MAILTO) is not converted" in run_import(*flags, text=text).stderr
    r = run_import(*flags, "--notify", "ops", "-o", "json", text=text)
    assert [s.get("notify") for s in json.loads(r.stdout)["schedules"]] == [
        {"targets": ["ops"], "output": True}, None]
    assert b"output of successful jobs" in r.stderr
    silent = run_import(*flags, "--notify", "ops", text=b'MAILTO=""\n@daily b\n')
    assert silent.returncode == 0 and b"successful" not in silent.stderr
