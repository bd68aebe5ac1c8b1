#!/usr/bin/python3
"""Turns each planted defect on and asks that the test of the promise it breaks fails.

    planted.py [DEFECT...]        NL_BIN: the programs of a build with fail points

A defect counts as caught only if that test fails, at the very statement named here, and if it
passes with the defect off: a harness that breaks down catches nothing. (The tests of whole clusters
are not run without the defect here: each has its own ctest entry, which does that.)
"""

import os
import pathlib
import re
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
TOP = HERE.parent.parent
BUILD = pathlib.Path(os.environ.get("NL_BIN", TOP / "build/asan/bin")).parent
SKIPPED = 77


class Unit:
    """One test of a cmocka program. `says`: what the statement that failed, or what it printed,
    has to hold."""

    alone = True  # is run without the defect, too

    def __init__(self, program, test, says):
        self.program, self.test, self.says = program, test, says

    def __str__(self):
        return f"{self.program}: {self.test}"

    def run(self, env):
        """(passed, what failed or "", all of the output)"""
        p = subprocess.run(
            [BUILD / "tests" / self.program],
            # A test that fails leaves memory behind; LeakSanitizer ends the program before its
            # output is written.
            env=env
            | {"CMOCKA_MESSAGE_OUTPUT": "xml"}
            | {"ASAN_OPTIONS": f"{env.get('ASAN_OPTIONS', '')}:detect_leaks=0".lstrip(":")},
            capture_output=True,
            text=True,
            timeout=300,
        )
        out = p.stdout + p.stderr
        case = re.search(rf'<testcase name="{self.test}".*?>(.*?)</testcase>', out, re.DOTALL)
        if case is None:
            return False, "", out  # it did not come that far
        place = re.search(r"([^\s\[]+\.c):(\d+): error: Failure!", case[1])
        said = f"{statement(place[1], int(place[2]))}\n{p.stderr}" if place else ""
        return "<failure>" not in case[1] and p.returncode >= 0, said, out


def statement(path, number):
    """What stands there, also when it goes on for some lines."""
    lines = (BUILD / path).read_text().splitlines()[number - 1 : number + 4]
    return " ".join(line.strip() for line in lines).split(";")[0]


class Cluster:
    """One test of tests/integration. `says`: what pytest says of the assertion that failed."""

    alone = False

    def __init__(self, file, test, says):
        self.file, self.test, self.says = file, test, says

    def __str__(self):
        return f"{self.file}: {self.test}"

    def run(self, env):
        [path] = TOP.glob(f"tests/integration/*/{self.file}")
        p = subprocess.run(
            [sys.executable, "-m", "pytest", "-q", "-x", "-p", "no:cacheprovider"]
            + [f"{path}::{self.test}"],
            env=env, capture_output=True, text=True, timeout=600,
        )  # fmt: skip
        said = re.findall(r"^E  .*", p.stdout, re.MULTILINE) if p.returncode == 1 else []
        return p.returncode == 0, "\n".join(said), p.stdout + p.stderr


# Defect -> how it is turned on, and the tests that catch it.
STATE, POINT = "NL_PLANTED", "NODELINK_FAILPOINTS"
DEFECTS = {
    "early-ack": (
        (POINT, "planted.early_ack=error"),
        [
            Unit(
                "test_session_core",
                "a_task_from_submit_to_acknowledgement",
                'rig_expect(&rig, "finish t1")',
            ),
            Cluster(
                "test_crash_matrix.py",
                "test_killed[after-send-owner]",
                "assert ('failed', True) == ('completed', True)",
            ),
        ],
    ),
    "result-overwritten": (
        (STATE, "result-overwritten"),
        [
            Unit(
                "planted_state_promises",
                "test_p3_a_late_result_changes_nothing",
                "assert_memory_equal(&before, &after, sizeof before)",
            ),
        ],
    ),
    "no-epoch-check": (
        (STATE, "no-epoch-check"),
        [
            Unit(
                "planted_state_promises",
                "test_p7_an_older_epoch_is_refused",
                "nl_state_check: task t: not so: !sent || (t->epoch == a->epoch",
            ),
        ],
    ),
    "time-fires-again": (
        (STATE, "time-fires-again"),
        [
            Unit(
                "planted_state_schedules",
                "test_a_time_fires_once",
                "fx_expect(fire(&fx, first), NL_OUTCOME_NOTHING)",
            ),
        ],
    ),
    "hello-is-verdict": (
        (STATE, "hello-is-verdict"),
        [
            Unit(
                "planted_state_promises",
                "test_p1_a_registration_ends_no_task",
                "assert_int_equal(task->state, expected)",
            ),
        ],
    ),
    "dispatch-repeated": (
        (STATE, "dispatch-repeated"),
        [
            Unit(
                "planted_state_promises",
                "test_p2_started_task_is_never_sent_again",
                "nl_state_check: task t: not so: t->started_ms == 0 ||",
            ),
            Unit(
                "planted_state_promises",
                "test_p2_stock_agent_is_never_sent_a_task_twice",
                'assert_int_equal(task_of(&fx, "t")->state, NL_TASK_UNKNOWN)',
            ),
        ],
    ),
    "chunk-dropped": (
        (POINT, "planted.chunk_dropped=error"),
        [
            Unit(
                "test_watch_core",
                "what_follows_a_broken_source_is_delivered",
                "assert_int_equal(verdict, NL_WATCH_NEW)",
            ),
        ],
    ),
    "gap-is-success": (
        (POINT, "planted.gap_is_success=error"),
        [Cluster("test_output_whole.py", "test_expired_output", "run was not told")],
    ),
    "sent-is-received": (
        (POINT, "planted.sent_is_received=error"),
        [Cluster("test_output_whole.py", "test_killed_node[True]", "lost output")],
    ),
    "input-repeated": (
        (POINT, "planted.input_repeated=error"),
        [
            Unit(
                "test_supervisor_input",
                "each_byte_is_taken_once",
                "assert_int_equal(say(&in, w, 40, 100, false), 40)",
            ),
        ],
    ),
    "digest-ignored": (
        (POINT, "planted.digest_ignored=error"),
        [
            Unit(
                "test_tree",
                "what_is_damaged_or_cut_off_is_not_made",
                'strstr(notes, "a: the received data does not match the source',
            ),
        ],
    ),
    "no-dedup-in-snapshot": (
        (STATE, "no-dedup-in-snapshot"),
        [
            Unit(
                "planted_state_dedup",
                "test_survives_snapshot_and_restore",
                "assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK)",
            ),
        ],
    ),
}

# Each breaks one rule of rollouts and schedules, which the model test names when it fails.
for name, rule in {
    "skipped-fills-batch": "a batch opened",
    "failure-widens-batch": "a batch opened without a success",
    "batch-spans-groups": "a batch opened in two groups",
    "cancel-frees-lock": "two runs used one lock at once",
    "retries-overlap": "two retries were active at once",
    "retry-repeats-success": "a retry repeated a host that was fixed",
    "pruning-breaks-chain": "two retries were active at once",
    "cancel-is-no-failure": "although the stop rule was reached",
    "starts-after-cancel": "a task started after the cancel",
    "skipped-time-is-ok": "ok although its last due time did not succeed",
    "fires-again-after-rewind": "a due time fired twice",
}.items():
    model = Unit("planted_state_run_model", "test_runs_and_schedules_keep_their_rules", rule)
    DEFECTS[name] = ((STATE, name), [model])

# The same for the rules about hosts and failures.
for name, rule in {
    "name-is-identity": "started on a host that took the name",
    "job-scope-unchecked": "started on a host outside its scope",
    "run-scope-unchecked": "started on a host outside its scope",
    "waiting-task-unchecked": "started on a host outside its scope",
    "secret-trusts-own-label": "started on a host outside its scope",
    "retry-forgets-scope": "started on a host",
    "busy-canary-is-skipped": "a rollout passed a busy canary",
    "pause-hides-reboot": "a reboot was not noticed",
    "unreached-is-unrecorded": "a failure has no record",
    "gap-is-silent": "a period with missing records counts as complete",
    "dropped-host-is-ok": "the first failure was not reported in time",
    "health-waits-for-end": "the health hides a failure",
    "failure-waits-for-end": "the first failure was not reported in time",
    "stuck-is-silent": "a stuck run was not reported",
}.items():
    model = Unit("planted_state_host_model", "test_work_stays_in_scope_and_failures_are_reported",
                 rule)
    DEFECTS[name] = ((STATE, name), [model])

# The same for pick, steps and the commands around a batch.
for name, rule in {
    "step-follows-failure": "a step started although the one before did not succeed",
    "pick-repeats-failure": "more hosts started than were picked",
    "failed-host-returns": "after names a failed host",
    "unfinished-host-returns": "a host returned to service unverified",
    "drained-host-is-forgotten": "was drained while one that the run could repair was out",
    "condition-skips-unfinished": "reboot_if may skip a host that an earlier run left half done",
    "drained-host-is-not-counted": "in the place of those that were out of service",
    "other-job-is-not-counted": "in the place of those that were out of service",
    "other-job-returns-broken-host": "a host returned to service that is not known to be good",
    "retry-replaces-newer": "a retry replaced the release of a later run",
    "waiter-overtakes": "a run took the lock before one that had waited longer",
    "overtaken-waiter-starts": "a waiter kept its place after a later run had started",
    "schedule-ignores-unfinished": "a schedule is ok while one of its hosts is out of service",
    "retry-forgets-first-run": "a version was deployed without its earlier steps",
    "step-skips-check": "a step started without the check of the one before",
    "departed-host-blocks-retry": "retries do not finish the job",
    "run-expires-before-failure": "a run expired before its failure",
    "retry-skips-approval": "a retry skipped the approval of a step",
    "retry-skips-check": "a host was changed before the failed check had passed",
}.items():
    model = Unit("planted_state_rollout_model", "test_rollouts_keep_their_guarantees", rule)
    DEFECTS[name] = ((STATE, name), [model])

# The model's default histories may not reach these.
for name, test in {
    "late-success-skips-verify": Unit("planted_state_rollout_model", "test_rare_histories",
                                      "a retry passed a step that has an unfinished host"),
    "returning-host-skips-step": Unit("planted_state_run_recovery",
                                      "test_a_host_that_has_missed_a_step_skips_the_next_one",
                                      "r-3"),
}.items():
    DEFECTS[name] = ((STATE, name), [test])


def environment(**more):
    """Ours, but for what would turn another defect on."""
    env = {k: v for k, v in os.environ.items() if k not in (STATE, POINT)}
    return env | more


# The results without a defect, by test. Many defects share one model test.
SOUND = {}


def problem(test, switch):
    """Why this test does not catch the defect, or None."""
    if test.alone:
        if str(test) not in SOUND:
            SOUND[str(test)] = test.run(environment())
        passed, _, out = SOUND[str(test)]
        if not passed:
            return f"fails without the defect, too:\n{out}"
    passed, said, out = test.run(environment(**dict([switch])))
    if passed:
        return "passes with the defect: it catches nothing"
    if not said:
        return f"did not come to its end:\n{out}"
    if test.says not in said:
        return f"fails at something else: {said}"
    return None


def main():
    if os.environ.get("NL_FAILPOINTS", "ON") != "ON":
        print("no fail points in this build")
        return SKIPPED
    missed = 0
    for defect in sys.argv[1:] or DEFECTS:
        switch, tests = DEFECTS[defect]
        for test in tests:
            why = problem(test, switch)
            print(f"{defect}: {'MISSED by' if why else 'caught by'} {test}", flush=True)
            if why:
                print(f"    {why}")
                missed += 1
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
