"""Applies definitions through the client and over HTTP, and reads the results."""

import concurrent.futures
import json
import threading
from typing import Any

import grpc
from harness import SLOW, Cluster, stubs, wait_for

KINDS = ["groups", "jobs", "targets", "roles", "users", "mappings", "schedules"]
EMPTY = {kind: [] for kind in KINDS}
HOURLY = {"name": "s", "every_ms": 3600000, "selection": "*", "spec": {"cmd": "true"}}
KEY = "whsec_" + "A" * 32


def do(c, *args, **options):
    done = c.nl(*args, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def send(c, config, *flags, **options):
    text = config if isinstance(config, str) else json.dumps(config, indent=1)
    return c.nl("apply", "-f", "-", *flags, input=text, **options)


def apply(c, config, *flags, **options):
    """Applies the configuration and returns the changes as strings such as "create role r"."""
    done = send(c, config, "-o", "json", *flags, **options)
    assert done.returncode == 0, done.stderr
    return [f"{x['action']} {x['kind']} {x['name']}" for x in json.loads(done.stdout)["changes"]]


def refused(c, config, *flags, code=2, **options):
    """Asserts that the configuration is refused and changes nothing. Returns the error output."""
    before = do(c, "export")
    done = send(c, config, *flags, **options)
    assert (done.returncode, done.stdout) == (code, ""), done
    assert do(c, "export") == before
    return done.stderr


def login(c, user):
    return {"env": {"NODELINK_TOKEN": do(c, "token", "create", "--user", user).strip()}}


def record(c, name):
    """Returns the schedule's full stored record, including a counter of its changes."""
    request = stubs()["control"].ListSchedulesRequest(name=name)
    return c.control("n1").ListSchedules(request).schedules[0]


def run_now(c, name, agent=1):
    """Runs the schedule now, and returns its output on one of its agents."""
    run = do(c, "schedule", "run-now", name).strip()
    wait_for("its end", lambda: c.json("run", "show", run)["finished_ms"])
    return do(c, "logs", f"{run}-{agent}")


class Relay(grpc.GenericRpcHandler):
    """Passes calls on to a node. `fault(method, request)` may return an error to give instead.
    It runs for one call at a time, and has finished when the `with` block ends."""

    def __init__(self, cluster, fault):
        self.channel, self.fault = cluster.channel("n1"), fault
        self.threads, self.lock = concurrent.futures.ThreadPoolExecutor(2), threading.Lock()
        self.server = grpc.server(self.threads, handlers=[self])
        self.address = cluster.listen(self.server)

    def service(self, details):
        def call(request, context):
            with self.lock:
                error = self.fault(details.method.rsplit("/", 1)[1], request)
            if error:
                context.abort(*error)
            token = [x for x in details.invocation_metadata if x.key == "authorization"]
            return self.channel.unary_unary(details.method)(request, metadata=token)

        return grpc.unary_unary_rpc_method_handler(call)

    def __enter__(self):
        # After a restart of the node, gRPC may still be waiting to connect again.
        grpc.channel_ready_future(self.channel).result(60)
        self.server.start()
        return ["--addr", self.address, "--timeout", f"{3 * SLOW}s"]

    def __exit__(self, *_):
        self.server.stop(None).wait()
        self.channel.close()
        self.threads.shutdown()  # the server does not wait for a call that the client gave up


def told(c: Cluster, *args: Any, code: int = 0, **options: Any) -> str:
    done = c.nl(*args, **options)
    assert done.returncode == code, done
    return done.stderr
