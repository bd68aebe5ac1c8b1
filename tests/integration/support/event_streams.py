"""Follows a task's server-sent events while nodes are killed."""

from harness import wait_for
from http_client import Api

# Perl, because a shell would start a process for each pause.
LINES = "perl -le '$| = 1; for (0 .. %d - 1) { print qq(line $_); select undef, undef, undef, %s }'"


def submit(api, cmd="true", agent="a1", **spec):
    reply = api.ask("POST", "/v1/tasks", dict({"agent": agent, "cmd": cmd}, **spec))
    assert reply.status == 201, reply.body
    return reply.json()["id"]


def kills(cluster, follower, n, task_done):
    """Kills the node that serves the follower, n times, and waits for it to be served elsewhere."""
    for _ in range(n):
        # Not for output: an agent that lost its node several times takes its time to come back.
        before, node = follower.connects, follower.node
        if task_done():
            return False
        cluster.kill(node)
        wait_for(
            "another node serves the follower",
            lambda: follower.done.is_set() or follower.connects > before,
            60,
        )
        cluster.start(node)
        wait_for("three nodes", lambda: cluster.nl("status").returncode == 0, 60, every=0.2)
    return True


def follow_up(cluster, everything, task):
    """What the follower of everything saw is what every node still knows."""
    def terminal(events):
        return [d for _, _, d in events
                if d["id"] == task and d["state"] in ("cancelled", "completed")]

    wait_for("the end is told", lambda: terminal(list(everything.events)))
    everything.stopped = True
    everything.check()
    seen = [(c, d) for e, c, d in list(everything.events)]
    places = [tuple(map(int, c.split("-"))) for c, _ in seen]
    assert places == sorted(set(places)), "out of order or twice"
    known = []
    with Api(cluster, cluster.names()[1]).events("/v1/events?cursor=0-0") as stream:
        for _, cursor, data in stream:
            known.append((cursor, data))
            if cursor == seen[-1][0]:
                break
    after = [k for k in known if tuple(map(int, k[0].split("-"))) >= places[0]]
    assert after == seen
