"""A network that connects test machines."""

import subprocess


class Switch:
    """A network of its own, with a bridge that machines are plugged into."""

    def __enter__(self):
        self.process = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo up; exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self.process.stdout.readline() == b"up\n"
        self.ip("link", "add", "bridge", "type", "bridge")
        self.ip("address", "add", "10.66.0.100/24", "dev", "bridge")
        for name in ("lo", "bridge"):
            self.ip("link", "set", name, "up")
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def command(self, *argv):
        return ["nsenter", "--target", str(self.process.pid), "--net", *map(str, argv)]

    def ip(self, *args):
        subprocess.run(self.command("ip", *args), check=True)

    def plug(self, name, machine, address):
        pids = {"netns": machine.first, "peer": str(self.process.pid)}
        cable = ["ip", "link", "add", "eth0", "netns", pids["netns"], "type", "veth"]
        subprocess.run([*cable, "peer", "name", name, "netns", pids["peer"]], check=True)
        self.ip("link", "set", name, "master", "bridge", "up")
        machine.run("ip", "address", "add", f"{address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            machine.run("ip", "link", "set", link, "up")
