"""A user at a terminal: runs a command in a pseudo-terminal, types, and reads what it shows."""

import fcntl
import os
import pty
import signal
import struct
import subprocess
import termios
import threading

from harness import BIN, SLOW, wait_for


class Terminal:
    """`nodelink ARGS` (or another program) on a terminal of its own. `text`: what it has shown."""

    def __init__(self, cluster, *args, rows=40, columns=100, env=None,
                 program=BIN / "nodelink"):
        self.master, self.slave = pty.openpty()
        self.resize(rows, columns)
        self.before = termios.tcgetattr(self.slave)
        self.text = b""
        self.process = subprocess.Popen(
            [program, *map(str, args)],
            stdin=self.slave,
            stdout=self.slave,
            stderr=self.slave,
            env=dict(cluster.env, TERM="xterm-256color", **(env or {})),
            preexec_fn=self._session,
        )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    @staticmethod
    def _session():
        os.setsid()
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)

    def _read(self):
        while True:
            try:
                data = os.read(self.master, 65536)
            except OSError:
                return
            if not data:
                return
            self.text += data

    def resize(self, rows, columns):
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def type(self, text):
        data = text if isinstance(text, bytes) else text.encode()
        while data:
            data = data[os.write(self.master, data):]

    def wait(self, text, seconds=30, start=0):
        """Until it shows `text` behind `start`; returns the place behind it."""
        want = text if isinstance(text, bytes) else text.encode()

        def shown():
            at = self.text.find(want, start)
            return at + len(want) if at >= 0 else None

        try:
            return wait_for(f"{want!r} on the terminal", shown, seconds)
        except AssertionError as e:
            raise AssertionError(f"{e}; it shows {self.text[-2000:]!r}") from None

    def ask(self, command, seconds=30):
        """What a command in the shell prints, as one line."""
        start = len(self.text)
        self.type(f"printf '\\074%s\\076\\n' \"$({command})\"\r")  # so its echo has no < and >
        begin = self.wait(b"<", seconds, start)
        end = self.wait(b">", seconds, begin)
        return self.text[begin:end - 1].decode().replace("\r\n", "\n")

    def wait_raw(self):
        """Until the session is there. Before, this terminal itself echoes what is typed."""
        wait_for("a raw terminal", lambda: not termios.tcgetattr(self.slave)[3] & termios.ECHO)

    def is_restored(self):
        return termios.tcgetattr(self.slave) == self.before

    def end(self, seconds=30):
        """Its exit code (as a shell has it), when it ends by itself."""
        code = self.process.wait(seconds * SLOW)
        # The last it wrote may still be on its way to the reader; this comes behind it.
        last = b"\0last\0"
        os.write(self.slave, last)
        self.wait(last)
        self.text = self.text.replace(last, b"")
        return code if code >= 0 else 128 - code

    def close(self):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait()
        os.close(self.slave)
        self.reader.join(10)
        os.close(self.master)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
