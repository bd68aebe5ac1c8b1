"""Adds notification targets, and waits for their deliveries."""

from harness import DISTANT_CRON, new_id, wait_for
from http_client import Api

YEARLY = ["--cron", DISTANT_CRON]


def do(cluster, *args, code=0, **options):
    done = cluster.nl(*args, **options)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def add_webhook(cluster, receiver, directory, *flags, name=None):
    name, key = name or new_id("hook"), directory / "key"
    key.write_text(receiver.key + "\n")
    do(cluster, "notify", "add", name, "--kind", "webhook", "--url-file", "-", "--key-file", key,
       *flags, input=receiver.url + "\n")
    return name


def status(cluster, target):
    return cluster.json("notify", "show", target)["status"]


def wait_status(cluster, target, **wanted):
    def reached():
        now = status(cluster, target)
        return now if wanted.items() <= now.items() else None

    return wait_for(f"{target} has {wanted}", reached, every=0.1)


def run_schedule(cluster, name):
    run = new_id("r")
    assert Api(cluster, "n1").ask("POST", f"/v1/schedules/{name}/run-now?id={run}").status == 201
    wait_for("the run ends", lambda: cluster.json("run", "show", run)["finished_ms"])
    return run


def wait_event(receiver, kind, words=""):
    def arrived():
        return [e for e in receiver.events() if e["type"] == kind and words in e["data"]["text"]]

    return wait_for(f"{kind} with '{words}'", arrived)


def drain(cluster, receiver, target):
    """Returns the types of all events, once the target's queue is empty."""
    wait_for("no message waits",
             lambda: cluster.json("notify", "show", target)["status"]["pending"] == 0)
    return [event["type"] for event in receiver.events()]
