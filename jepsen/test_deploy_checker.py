"""The checker of deployments accepts a good history and rejects each planted defect."""

import pathlib
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))

from deploy_checker import EVENTS, Observed, check_deployments  # noqa: E402


def drain(*hosts, already_out=()):
    changes = [f"[WARNING]  (7) : Server web/{host} enters drain state. 1 active"
               for host in hosts if host not in already_out]
    return [f"drain {' '.join(hosts)}", *changes]


def ready(*hosts):
    changes = [f"[WARNING]  (7) : Server web/{host} is UP (leaving forced drain)."
               for host in hosts]
    return [f"ready {' '.join(hosts)}", *changes, f"readied {' '.join(hosts)}"]


def deploy(host, version):
    return [f"deploy {host} {version}", f"deployed {host} {version}", f"verified {host}"]


def batch(version, *hosts, already_out=()):
    commands = [line for host in hosts for line in deploy(host, version)]
    return [*drain(*hosts, already_out=already_out), *commands, *ready(*hosts)]


def begin(action, version, *hosts):
    return [" ".join(["begin", action, version, *hosts]),
            f"migrate a1 {version}", f"migrated a1 {version}"]


def restart(host):
    return [*drain(host), f"restart {host}", *ready(host)]


def break_host(host, version):
    return [*drain(host), f"deploy {host} {version}", f"failed deploy {host}"]


def failed_check():
    return [
        *begin("release", "c1", "a1"), *drain("a1"), *deploy("a1", "c1")[:2], "failed verify a1",
        "exit 1 c1 a1",
        "pause a1", "begin restart - a1 a2 a3", *restart("a2"), *restart("a3"), "exit 0 c2 a1",
        "resume a1",
        "begin configure - a1 a2", "drain a1", "configure a1", "probed a1", "failed verify a1",
        *drain("a2"), "configure a2", "probed a2", *ready("a2"), "unfinished a1", "exit 1 c3 a1",
        "begin restart - a1", "drain a1", "restart a1", "verified a1", *ready("a1"), "unfinished",
        "exit 0 c4",
    ]


def failed_commands():
    return [
        *begin("release", "f1", "a1"), *break_host("a1", "f1"), "exit 1 f1 a1",
        "begin restart - a1 a2", "drain a1", "restart a1", *restart("a2"), "exit 1 f2 a1",
        "begin configure - a2", *drain("a2"), "configure a2", "failed configure a2",
        "exit 1 f3 a1 a2",
        *begin("release", "f4", "a3"), *drain("a3"), "cancel", "exit 1 f4 a1 a2 a3",
        "begin risky f5 a4", "refused last-host 125",
        "begin restart - a3", "drain a3", "restart a3", *ready("a3"), "exit 0 f6 a1 a2",
        *begin("release", "f7", "a1", "a2"), *batch("f7", "a1", "a2", already_out=["a1", "a2"]),
        "exit 0 f7",
    ]


def old_retry():
    return [
        *begin("release", "o1", "a1"), *break_host("a1", "o1"), "exit 1 o1 a1",
        *begin("release", "o2", "a2"), *batch("o2", "a2"), "exit 0 o2 a1",
        "begin retry o1", "drain a1", "deploy a1 o1", "failed deploy a1", "mixed a2",
        "exit 1 o3 a1",
        *begin("release", "o4", "a1"), *batch("o4", "a1", already_out=["a1"]), "exit 0 o4",
        "begin retry o1", "refused overwrite-newer 125",
        "begin overwrite o1", *batch("o1", "a1"), "exit 0 o5",
    ]


def waiters():
    return [
        "queued w1", "killed w1", "queued w2", "frozen w2", "queued w3", "queued w4", "failover",
        "rival refused", "delay 5.2",
        *begin("release", "w3", "a1"), *batch("w3", "a1"), "exit 0 w3",
        *begin("release", "w4", "a1"), *batch("w4", "a1"), "exit 0 w4", "dismissed w2 125",
    ]


def good():
    journal = [
        *begin("release", "v1"), *batch("v1", "a1", "a2"), *batch("v1", "a3", "a4"), "exit 0 r1",
        "begin release v2", "migrate a2 v2", "failed migrate a2", "exit 1 r2",
        *begin("retry", "v2"), *batch("v2", "a1", "a2"), *drain("a3", "a4"), *deploy("a3", "v2"),
        "deploy a4 v2", "failed deploy a4", *ready("a3"), "exit 1 r3 a4",
        *begin("rollback", "v0"), *batch("v0", "a4", already_out=["a4"]),
        *batch("v0", "a1", "a2"), *batch("v0", "a3"), "exit 0 r4",
        *failed_check(), *failed_commands(), *old_retry(), *waiters(),
        # The hook is cancelled between its two hosts, so the retry may drain the second.
        *begin("release", "v5"), *drain("a1", "a2")[:2], "rival refused", "cancel", "exit 1 r5 a1",
        "calm",
        "begin retry v5", *batch("v5", "a1", "a2", already_out=["a1"]), *drain("a3", "a4"),
        *deploy("a3", "v5"), "deploy a4 v5", "deployed a4 v5", "failed verify a4", "verified a4",
        *ready("a3", "a4"), "exit 0 r6",
    ]
    return Observed([["a1", "a2"], ["a3", "a4"]], journal, {"200": 9}, {"kill": 1}, [])


def problems(seen):
    result = check_deployments(seen)
    assert result["valid"] is False
    return "\n".join(result["problems"])


def test_a_good_history_is_valid():
    result = check_deployments(good())
    assert result["valid"] is True, result


def test_a_recheck_suffices_once_the_failed_command_has_succeeded():
    seen = good()
    seen.journal[:0] = [
        "begin configure - a1", *drain("a1"), "configure a1", "failed configure a1", "exit 1 x1 a1",
        "begin configure - a1", "drain a1", "configure a1", "failed probe a1", "exit 1 x2 a1",
        "begin restart - a1", "drain a1", "restart a1", "probed a1", *ready("a1"), "exit 0 x3",
    ]
    result = check_deployments(seen)
    assert result["valid"] is True, result


# After the line `anchor`, the first line that equals `old` is replaced with the lines `new`.
@pytest.mark.parametrize("anchor, old, new, expected", [
    ("exit 1 r3 a4", "drain a4", drain("a1", "a2"), "healthy a1 was drained while a4 stayed out"),
    ("exit 1 r3 a4", "drain a4", drain("a4", "a3", already_out=["a4"]), "healthy a3 was drained"),
    ("failed verify a4", "verified a4", [], "a4 returned to service unverified"),
    ("exit 1 r2", "failed deploy a4", ["failed deploy a4", "verified a4", *ready("a4")],
     "a4 returned to service unverified"),
    ("exit 1 r2", "exit 1 r3 a4", ["exit 0 r3 a4"], "r3 exited with 0 while a4 stayed out"),
    ("exit 0 r1", "exit 1 r2", ["exit 0 r2"], "r2 exited with 0 without v2 on a1, a2, a3, a4"),
    ("exit 1 r2", "migrated a1 v2", [], "v2 was deployed on a1 without its migration"),
    ("calm", "deploy a3 v5", ["deploy a3 v1"], "v1 was deployed on a3 without its migration"),
    ("calm", "begin retry v5", begin("retry", "v5"), "migration to v5 after it had succeeded"),
    ("exit 0 r1", "migrate a2 v2", ["migrate a2 v2", "migrate a3 v2"], "migrate ran twice"),
    ("calm", "deploy a3 v5", ["deploy a3 v5"] * 2, "deploy ran twice for a3"),
    ("calm", "drain a3 a4", ["drain a3 a4"] * 2, "drain ran twice for a3"),
    ("calm", "ready a3 a4", ["ready a3 a4"] * 2, "ready ran twice for a3"),
    ("calm", "drain a3 a4", ["deploy a3 v5", "drain a3 a4"], "a3 was changed while in service"),
    ("cancel", "calm", ["deploy a1 v5", "calm"], "deploy started outside a run"),
    ("begin release v5", "rival refused", ["rival accepted"], "accepted while the lock was held"),
    ("cancel", "exit 1 r5 a1", ["exit 1 r5 a1 a2"], "as out, but logged ['a1']"),
    ("calm", "exit 0 r6", ["exit 1 r6"], "retries did not finish"),
    ("cancel", "calm", [], "retries did not finish"),
    # Hosts that are out of service count against the batch.
    ("pause a1", "drain a2", drain("a2", "a3"), "one batch drained a2, a3 with a1 out"),
    ("exit 1 o1 a1", "drain a2", drain("a2", "a3"), "one batch drained a2, a3 with a1 out"),
    ("pause a1", "drain a2", ["exit 1 c2 a1"], "c2 stopped before a2, a3 without a failure"),
    ("pause a1", "drain a2", ["drain a1", "restart a1"], "a1 was changed while paused"),
    ("begin risky f5 a4", "refused last-host 125", drain("a4"), "the last host in service"),
    ("exit 1 f3 a1 a2", "begin release f4 a3", ["begin risky f4 a3", "refused last-host 125"],
     "the risky was refused without cause"),
    # Only hosts that are known to be good return.
    ("exit 1 c3 a1", "verified a1", [], "a1 returned to service without a recheck of verify"),
    ("resume a1", "failed verify a1", ready("a1"), "without a recheck of verify"),
    ("resume a1", "drain a2", ["exit 1 c3 a1"], "c3 stopped before a2 without a failure"),
    ("resume a1", "exit 1 c3 a1", ["exit 0 c3 a1"], "c3 exited with 0 while a1 stayed out"),
    ("resume a1", "probed a1", ["failed probe a1"], "healthy a2 was drained while a1 stayed out"),
    ("resume a1", "probed a2", [], "a2 returned to service unverified"),
    ("exit 1 c3 a1", "unfinished", ["unfinished a1"], "a1 returned to service but remained"),
    ("exit 1 f1 a1", "restart a1", ["restart a1", *ready("a1")], "a1 returned to service unverif"),
    ("exit 1 f1 a1", "restart a1", ["restart a1", "verified a1", *ready("a1")],
     "a1 returned after a failed command"),
    ("exit 1 f1 a1", "drain a2", ["exit 1 f2 a1"], "f2 stopped before a2 without a failure"),
    ("begin restart - a3", "ready a3", ["exit 1 f6 a1 a2 a3"], "f6 left a3 out of service"),
    # An older version never silently replaces a newer one.
    ("exit 0 o4", "refused overwrite-newer 125", [*batch("o1", "a1"), "exit 0 o9"],
     "o9 was accepted despite a newer version on a1"),
    ("exit 0 o4", "refused overwrite-newer 125", ["refused overwrite-newer 1"], "exited with 1"),
    ("exit 0 o4", "refused overwrite-newer 125", ["refused other 125"], "without cause (other)"),
    ("exit 0 o2 a1", "drain a1", ["refused overwrite-newer 125"], "retry was refused without"),
    ("begin overwrite o1", "drain a1", ["refused overwrite-newer 125"], "overwrite was refused"),
    ("exit 0 o2 a1", "mixed a2", [], "o3 did not warn about the newer version on a2"),
    ("exit 0 o2 a1", "mixed a2", ["mixed a3"], "o3 did not warn about the newer version on a2"),
    ("failover", "begin release w3 a1", ["begin release w4 a1"], "w4 started before w3"),
    ("failover", "begin release w3 a1", ["begin release w1 a1"], "its waiter was killed"),
    ("failover", "rival refused", ["rival accepted"], "accepted while others waited"),
    ("failover", "delay 5.2", ["delay 31.0"], "the lock was free for 31.0 s"),
    ("failover", "delay 5.2", ["dismissed w3 125"], "w3 exited with 125 while it was waiting"),
    ("exit 0 w4", "dismissed w2 125", ["begin release w2 a1"], "its waiter was overtaken"),
    ("exit 0 w4", "dismissed w2 125", ["dismissed w2 0"], "w2 exited with 0"),
])
def test_a_defect_in_the_journal(anchor, old, new, expected):
    seen = good()
    at = seen.journal.index(old, seen.journal.index(anchor))
    seen.journal[at:at + 1] = new
    assert expected in problems(seen)


@pytest.mark.parametrize("field, value, expected", [
    ("requests", {"200": 9, "503": 1}, "1 of 10 requests failed with 503"),
    ("requests", {}, "no request was sent"),
    ("faults", {"kill": 1, "kill-leader": 0}, "no kill-leader took effect"),
    ("faults", {}, "no fault took effect"),
    ("errors", ["the retry was refused"], "the retry was refused"),
])
def test_a_defect_outside_the_journal(field, value, expected):
    seen = good()
    setattr(seen, field, value)
    assert expected in problems(seen)


@pytest.mark.parametrize("event", EVENTS)
def test_every_kind_of_event_must_occur(event):
    seen = good()
    seen.journal = []
    assert f"no {event} occurred" in problems(seen)
