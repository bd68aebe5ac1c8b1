"""A person whose machine has no nodelink configuration yet."""

import json
import os
import shlex
import subprocess

from harness import BIN, SLOW

HIDDEN = ("NODELINK", "XDG_", "BROWSER", "DISPLAY", "WAYLAND_", "SSL_CERT_")


def ok(done):
    """The output of a command that must have succeeded."""
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def fails(done, text, code=1):
    assert done.returncode == code and text in done.stderr, (done.returncode, done.stderr)


class Newcomer:
    def __init__(self, home, **variables):
        home.mkdir(parents=True)
        self.home, self.config = home, home / ".config/nodelink"
        kept = {k: v for k, v in os.environ.items()
                if not k.startswith(HIDDEN) and not k.lower().endswith("_proxy")}
        self.env = {**kept, "HOME": str(home), "NODELINKD_CONFIG": str(home / "none")}
        self.env.update({name: str(value) for name, value in variables.items()})

    def start(self, *args, **variables):
        return subprocess.Popen(
            [BIN / "nodelink", *map(str, args)], env={**self.env, **variables}, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def nl(self, *args, input="", **variables):
        return finish(self.start(*args, **variables), input)

    def json(self, *args):
        return json.loads(ok(self.nl(*args, "-o", "json")))

    def paste(self, line, *more, **variables):
        """Runs a command line that `nodelink user invite` has printed."""
        return self.nl(*words(line), *more, **variables)

    def token_file(self):
        (path,) = self.config.glob("clusters/*/login.token")
        return path

    def token(self):
        return self.token_file().read_text().strip()


def words(line):
    program, *args = shlex.split(line)
    assert program == "nodelink" and "\n" not in line
    return args


def finish(process, input=""):
    try:
        out, err = process.communicate(input, timeout=60 * SLOW)
    finally:
        process.kill()
    assert "Sanitizer" not in err and "runtime error:" not in err, err
    return subprocess.CompletedProcess(process.args, process.returncode, out, err)
