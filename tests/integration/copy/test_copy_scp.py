"""Differential test: `nodelink cp` and OpenSSH's scp get the same operands and the same files.

scp talks directly to sftp-server (`scp -D`), so no sshd runs. The agent and sftp-server run in
private mount namespaces whose /etc/passwd puts every home directory into a temporary folder.
Each deliberate difference is applied by name, and that name must appear in the guide.

NL_SEED=N runs the case with this seed alone; NL_SEED=N-M runs a range.
"""

import dataclasses
import errno
import glob
import os
import pathlib
import random
import shutil
import stat
import struct
import subprocess
import tempfile

import pytest

from harness import ROOT, SLOW
from private_users import PrivateCluster, wrapper

SFTP_SERVER = pathlib.Path("/usr/lib/openssh/sftp-server")
pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or shutil.which("scp") is None or not SFTP_SERVER.exists(),
    reason="needs root, scp and sftp-server",
)

ALICE = 54321
OLD_TIME = 1_500_000_000
FILE_SYSTEMS = ("disk", "tmpfs", "ramfs")  # ramfs has neither ACLs nor extended attributes
DIFFERENCES = (
    "Target ends with `/`",
    "Several sources, missing target",
    "Source ends in `..`",
    "Remote file with a final `/`",
    "Path below `~user`",
    "Directory onto a file",
    "Mode of directories",
    "Owner with `-p`",
    "Download onto a link",
    "File named like a pattern",
    "Repeated copy of a directory",
    "Directory into one with its name",
    "Directory named like a pattern",
)

FILES = ["f", "link-to-file", "site/a.log", "link-to-dir/b.log", "site/sub/../a.log", "a b"]
FILES += ["sub/~", "site/.hidden", "ünï", "site//a.log", "missing", "dangling", "f/"]
DIRECTORIES = ["site", "site/", "site/.", "site/./", "site/sub", "site/sub/..", "empty", "empty/."]
DIRECTORIES += ["link-to-dir", "link-to-dir/", "link-to-dir/.", "link-to-dir/sub/"]
PATTERNS = ["site/*.log", "site/*", "site/.h*", "si*/a.log", "s?te", "si*/.", "site/[!a].log"]
PATTERNS += ["x[1]", "y[1]", r"x\[1\]", r"star\*", r"a\ b", "link-*", "site/*/", "none*", "dang*"]
PATTERNS += ["site/[[:alpha:]].log", "site/[a-b].*", "*/sub/c"]
TARGETS = ["www", "www/", "www/.", "www/site", "link-to-www", "link-to-www/", "acl", "sgid", "."]
TARGETS += ["new", "new/", "www/new", "none/new", "w*", "old", "old/", "link-to-old", "dangling"]
TARGETS += ["old", "link-to-old", "link-to-link", "www/f"]


class World:
    """The files and programs for one comparison. `local` and `home` are symbolic links to the file
    systems that the current case uses."""

    def __init__(self, base):
        self.base, self.local, self.home = base, base / "local", base / "home"
        self.wrapper = wrapper(
            base,
            f"root:x:0:0::{self.home}:/bin/sh\n"
            f"alice:x:{ALICE}:{ALICE}::{self.home}/alice:/bin/sh\n",
            home=self.home,
        )
        self.server = self.script("server", f"cd {self.home} && exec {self.wrapper} {SFTP_SERVER}")
        self.cluster = PrivateCluster(self.wrapper)

    def script(self, name, text):
        (self.base / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.base / name).chmod(0o755)
        return self.base / name

    def reset(self, case):
        for link, kind in ((self.local, case.local_fs), (self.home, case.remote_fs)):
            shutil.rmtree(self.base / kind / link.name, ignore_errors=True)
            (self.base / kind / link.name).mkdir()
            link.unlink(missing_ok=True)
            link.symlink_to(f"{kind}/{link.name}")
        remote = self.home / "alice" if case.anchor == "~alice/" else self.home
        remote.mkdir(exist_ok=True)
        source, target = (self.local, remote) if case.upload else (remote, self.local)
        rng = random.Random(case.seed)
        make_sources(rng, source)
        make_targets(rng, target)
        return source, target

    def run(self, *command):
        return subprocess.run(
            command,
            cwd=self.local,
            env=self.cluster.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60 * SLOW,
        )


@pytest.fixture(scope="module")
def world():
    base = pathlib.Path(tempfile.mkdtemp(prefix="nl-scp-"))
    mask, mounted = os.umask(0o022), []
    try:
        for kind in FILE_SYSTEMS:
            (base / kind).mkdir()
            if kind != "disk":
                subprocess.run(["mount", "-t", kind, kind, base / kind], check=True)
                mounted.append(base / kind)
        w = World(base)
        with w.cluster:
            yield w
    finally:
        os.umask(mask)
        for path in mounted:
            subprocess.run(["umount", "-l", path], check=True)
        shutil.rmtree(base)


# ---- files


def acl(user_permissions):
    """Encodes the ACL user::rw-, user:alice:PERMISSIONS, group::---, mask::rw-, other::---."""
    entries = [(1, 6, -1), (2, user_permissions, ALICE), (4, 0, -1), (0x10, 6, -1), (0x20, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def set_attribute(path, name, value):
    try:
        os.setxattr(path, name, value)
    except OSError as e:
        if e.errno != errno.EOPNOTSUPP:
            raise


def make_sources(rng, root):
    for name in ("site", "site/sub", "empty", "sub"):
        (root / name).mkdir(rng.choice([0o755, 0o750, 0o700]))
    names = ["f", "a b", "ünï", "x1", "x[1]", "y[1]", "star*", "stars", "sub/~", "site/.hidden"]
    for i, name in enumerate(names + ["site/a.log", "site/b.log", "site/sub/c"]):
        (root / name).write_bytes(rng.randbytes(rng.choice([0, 9, 5000])))
        (root / name).chmod(rng.choice([0o644, 0o600, 0o640, 0o755, 0o666]))
        os.utime(root / name, (OLD_TIME, OLD_TIME + i))
    for name, target in (("link-to-file", "f"), ("link-to-dir", "site"), ("dangling", "nowhere")):
        (root / name).symlink_to(target)


def make_targets(rng, root):
    for name in ("www", "www/site", "acl", "sgid", "private"):
        (root / name).mkdir()
    for name in ("old", "www/f", "www/a.log", "www/site/a.log", "private/real", "acl/f"):
        path = root / name
        path.write_text("old")
        os.chown(path, rng.choice([0, ALICE]), rng.choice([0, ALICE]))
        path.chmod(rng.choice([0o644, 0o600, 0o660, 0o755]))
        if rng.random() < 0.5:
            set_attribute(path, "system.posix_acl_access", acl(6))
        if rng.random() < 0.5:
            set_attribute(path, "user.note", b"kept")
        os.utime(path, (OLD_TIME, OLD_TIME - 1))
    set_attribute(root / "acl", "system.posix_acl_default", acl(4))
    os.chown(root / "sgid", 0, ALICE)
    (root / "sgid").chmod(0o2775)
    for name, target in (
        ("link-to-www", "www"),
        ("link-to-old", "private/real"),
        ("link-to-link", root / "link-to-old"),
        ("dangling", "private/created"),
        ("www/a b", "../private/real"),
    ):
        (root / name).symlink_to(target)


def describe(path):
    st = path.lstat()
    if stat.S_ISLNK(st.st_mode):
        return {"link": os.readlink(path)}
    try:
        attributes = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    except OSError:
        attributes = {}
    differs("Repeated copy of a directory", attributes.pop("user.nodelink.copy", None))
    found = {"mode": stat.filemode(st.st_mode), "owner": (st.st_uid, st.st_gid), **attributes}
    if stat.S_ISREG(st.st_mode):
        found["content"] = path.read_bytes()
        found["time"] = int(st.st_mtime) if st.st_mtime < OLD_TIME + 1000 else "now"
    return found


def snapshot(world):
    """Describes the local and remote files, so that a change outside the target is found too."""
    found = {}
    for side in (world.local, world.home):
        for folder, directories, files in os.walk(side):
            for path in (pathlib.Path(folder, name) for name in directories + files):
                found[str(path.relative_to(world.base))] = describe(path)
    return found


# ---- cases


@dataclasses.dataclass
class Case:
    seed: int
    upload: bool
    preserve: bool
    anchor: str  # how the remote path starts
    sources: list
    target: str
    local_fs: str
    remote_fs: str

    def operands(self, world, sources, target):
        anchor = f"{world.home}/" if self.anchor == "/" else self.anchor
        if self.upload:
            return [*sources, f"a1:{anchor}{'' if target == '.' and anchor else target}"]
        return [*(f"a1:{anchor}{source}" for source in sources), target]


def generate(seed):
    rng = random.Random(f"case {seed}")
    upload = rng.random() < 0.45
    kinds = [FILES, DIRECTORIES] + ([] if upload else [PATTERNS])
    sources = [rng.choice(rng.choice(kinds))]
    if rng.random() < 0.2 and sources[0] not in ("missing", "dangling", "f/"):
        sources.append(rng.choice(["x1", "sub", "stars"]))
    return Case(
        seed=seed,
        upload=upload,
        preserve=rng.random() < 0.25,
        anchor=rng.choice(["", "./", "/", "~/", "~//", "~root/", "~alice/"]),
        sources=sources,
        target=rng.choice(TARGETS),
        local_fs=rng.choice(FILE_SYSTEMS),
        remote_fs=rng.choice(FILE_SYSTEMS),
    )


def differs(name, condition):
    assert name in DIFFERENCES
    return condition


def first_matches(case, root):
    """Expands the first source. Python's glob suffices, because callers only need to tell files
    from directories and one match from several."""
    first = case.sources[0].replace("[[:alpha:]]", "[a-z]")
    return [root / name for name in glob.glob(first, root_dir=root) or [first]]


def loses_meaning_when_resolved(case, source):
    if case.upload:
        return case.target == "old/"
    return "link" in source or source.rstrip("/").endswith("/.")


def run_scp(world, case):
    """Runs scp to produce the expected files. Returns whether nodelink must succeed."""
    source_root, target_root = world.reset(case)
    sources, target, path = list(case.sources), case.target, target_root / case.target
    first, *others = first_matches(case, source_root)
    if differs("Source ends in `..`", sources[0] == "site/sub/.."):
        sources[0] = "site/."
    if differs("Remote file with a final `/`", sources[0] == "f/" and not case.upload):
        sources[0] = "f"
    if differs("File named like a pattern", not case.upload):
        sources = [r"x\[1\]" if source == "x[1]" else source for source in sources]
    if differs("Target ends with `/`", target.endswith("/") and not os.path.lexists(path)):
        contents = sources[0].rstrip("/").endswith("/.")
        path.mkdir(first.stat().st_mode if contents else 0o777)
    if differs("Several sources, missing target", (others or sources[1:]) and not path.is_dir()):
        return False
    if differs("Directory onto a file", first.is_dir() and os.path.lexists(path)):
        if not path.is_dir():
            return False
    if differs("Path below `~user`", case.anchor in ("~root/", "~alice/")):
        if loses_meaning_when_resolved(case, sources[0]):
            remote = target_root if case.upload else source_root
            case = dataclasses.replace(case, anchor=f"{remote}/")
    skipped = not case.upload and "a b" == sources[0].replace("\\", "")
    skipped = differs("Download onto a link", skipped and (path / "a b").is_symlink())
    sources = sources[1:] if skipped else sources
    flags = ["-r", "-p"] if case.preserve else ["-r"]
    command = ["scp", "-D", world.server, *flags, *case.operands(world, sources, target)]
    return bool(sources) and world.run(*command).returncode == 0 and not skipped


def is_directory(file):
    return file.get("mode", "").startswith("d")


def adjust_directory_modes(case, expected, actual, before):
    """Adjusts `expected` where nodelink deliberately differs from scp. scp sets the mode of every
    directory in an upload, and of no directory in a download."""
    for name, file in sorted(expected.items()):
        if not is_directory(file) or not is_directory(actual.get(name, {})):
            continue
        parent = expected.get(os.path.dirname(name), {})
        if not case.upload:
            if name in before or "/sgid/" in name or "/acl/" in name:
                expected[name] = actual[name]
        elif name in before:
            expected[name] = before[name]
        elif "system.posix_acl_default" in parent:
            assert actual[name]["mode"].endswith("---"), "the default ACL excludes others"
            expected[name] = actual[name]
        elif parent.get("mode", "-" * 10)[6] in "sS":
            mode = file["mode"]
            file["mode"] = mode[:6] + ("S" if mode[6] in "-S" else "s") + mode[7:]


def comparable(case, files, before):
    for name, file in files.items():
        old = before.get(name, {})
        if differs("Owner with `-p`", case.preserve):
            file.pop("owner", None)
        if not case.preserve and file.get("content") is not None:
            file["time"] = "any" if file["content"] != old.get("content") else file["time"]
    return files


def check(world, case):
    world.reset(case)
    before = snapshot(world)
    flags = ["-r", "-p"] if case.preserve else ["-r"]
    operands = case.operands(world, case.sources, case.target)
    ours = world.run(world.cluster.bin / "nodelink", "cp", *flags, *operands)
    nests = case.sources in (["site"], ["site/"]) and case.target == "www/site"
    is_literal = case.target == "w*" and "[literal-target]" in ours.stderr
    if (differs("Directory into one with its name", nests)
            or differs("Directory named like a pattern", is_literal)):
        assert ours.returncode == 2 and snapshot(world) == before, ours.stderr
        flags += ["--no-warn", "nested-copy" if nests else "literal-target"]
        ours = world.run(world.cluster.bin / "nodelink", "cp", *flags, *operands)
    actual = snapshot(world)
    must_succeed = run_scp(world, case)
    expected = snapshot(world)
    if differs("Mode of directories", case.upload != case.preserve):
        adjust_directory_modes(case, expected, actual, before)
    actual, expected = comparable(case, actual, before), comparable(case, expected, before)
    problems = []
    if ours.returncode != (0 if must_succeed else 1):
        problems.append(f"exit code {ours.returncode}")
    for name in sorted(actual.keys() | expected.keys()):
        a, e = actual.get(name, {}), expected.get(name, {})
        for key in sorted(k for k in a.keys() | e.keys() if a.get(k) != e.get(k)):
            problems.append(f"{name}: {key} is {a.get(key)!r:.40}, not {e.get(key)!r:.40}")
    return problems and f"{case}\n  {ours.stderr.strip()}\n  " + "\n  ".join(problems[:6])


def check_seeds(world, seeds):
    if "NL_SEED" in os.environ:
        ends = os.environ["NL_SEED"].split("-")
        seeds = range(int(ends[0]), int(ends[-1]) + 1)
    failures = [text for seed in seeds if (text := check(world, generate(seed)))]
    assert not failures, f"{len(failures)} cases differ:\n" + "\n".join(failures)


def test_same_result_as_scp(world):
    check_seeds(world, range(30))


def test_same_result_as_scp_in_more_cases(world):
    check_seeds(world, range(30, 200))


def test_the_guide_lists_the_differences():
    guide = (ROOT / "docs/reference/copy.md").read_text()
    assert [name for name in DIFFERENCES if f"| {name} |" not in guide] == []
