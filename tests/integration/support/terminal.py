"""A user at a terminal: runs a command in a pseudo-terminal, types, and reads what it shows."""

import fcntl
import os
import pty
import signal
import struct
import subprocess
import termios
import threading

from harness import BIN, DEFAULT_SIGNALS, SLOW, alive, wait_for


class Terminal:
    """Runs `nodelink ARGS`, or another program, in a new pseudo-terminal. `text` holds its output
    so far."""

    def __init__(self, cluster, *args, rows=40, columns=100, env=None,
                 program=BIN / "nodelink"):
        self.master, self.slave = pty.openpty()
        self.resize(rows, columns)
        self.before = termios.tcgetattr(self.slave)
        self.text = b""
        self.process = subprocess.Popen(
            ["/usr/bin/setsid", "--ctty", *DEFAULT_SIGNALS, program, *map(str, args)],
            stdin=self.slave,
            stdout=self.slave,
            stderr=self.slave,
            env=dict(cluster.env, TERM="xterm-256color", **(env or {})),
        )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()
        wait_for("the terminal's session", every=0.002,
                 condition=lambda: os.tcgetpgrp(self.master) or not alive(self.process.pid))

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
        """Waits until `text` appears in the output after offset `start`. Returns the offset after
        the match."""
        want = text if isinstance(text, bytes) else text.encode()

        def shown():
            at = self.text.find(want, start)
            return at + len(want) if at >= 0 else None

        try:
            return wait_for(f"{want!r} on the terminal", shown, seconds)
        except AssertionError as e:
            raise AssertionError(f"{e}; it shows {self.text[-2000:]!r}") from None

    def ask(self, command, seconds=30):
        """Runs a command in the shell and returns its output."""
        start = len(self.text)
        # Write < and > as octal escapes, so that the echoed command does not contain these markers.
        self.type(f"printf '\\074%s\\076\\n' \"$({command})\"\r")
        begin = self.wait(b"<", seconds, start)
        end = self.wait(b">", seconds, begin)
        return self.text[begin:end - 1].decode().replace("\r\n", "\n")

    def wait_raw(self):
        """Waits until the session has put the terminal into raw mode. Until then, the local
        terminal echoes what is typed."""
        wait_for("a raw terminal", lambda: not termios.tcgetattr(self.slave)[3] & termios.ECHO)

    def is_restored(self):
        return termios.tcgetattr(self.slave) == self.before

    def end(self, seconds=30):
        """Waits for the program to end, and returns its exit code as a shell would report it."""
        code = self.process.wait(seconds * SLOW)
        # The program's last output may not have been read yet, so write a marker after it and wait
        # for the marker.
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
