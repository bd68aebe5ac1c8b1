import os
import pathlib
import sys

import pytest

HERE = pathlib.Path(__file__).parent
sys.path.insert(0, str(HERE))
os.environ.setdefault("NL_SLOW", "3")  # harness.SLOW, also in the programs that tests start

from harness import SLOW, Cluster, Evidence  # noqa: E402


def pytest_configure(config):
    config.addinivalue_line("markers", "slow: runs only in scripts/test --full")


def slow_tests():
    lines = (HERE / "slow-tests.txt").read_text().splitlines()
    return {line for line in lines if line and not line.startswith("#")}


def pytest_collection_modifyitems(config, items):
    """Marks the tests of slow-tests.txt. The default tier leaves out all that are marked."""
    listed = slow_tests()
    for item in items:
        file = item.path.name
        if listed & {file, f"{file}::{item.originalname}", f"{file}::{item.name}"}:
            item.add_marker(pytest.mark.slow)
    if os.environ.get("NL_TIER") == "default":
        slow = [item for item in items if item.get_closest_marker("slow")]
        items[:] = [item for item in items if item not in slow]
        config.hook.pytest_deselected(items=slow)
        config.has_slow_tests = bool(slow)


def pytest_sessionfinish(session, exitstatus):
    all_slow = getattr(session.config, "has_slow_tests", False)
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and all_slow:
        session.exitstatus = pytest.ExitCode.OK


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    """Shows the logs of the clusters that fixtures hold, because those never see the exception."""
    report = (yield).get_result()
    if report.when == "call" and report.failed:
        for c in list(Cluster.started):
            report.sections.append((f"logs of {c.dir}", c.logs(30)))


@pytest.fixture(autouse=True)
def shared_clusters_are_left_idle():
    """Torn down after the test's own fixtures, so the clusters that are still up are shared."""
    yield
    for c in list(Cluster.started):
        c.assert_idle()


@pytest.fixture
def cluster():
    """Three nodes, three agents, fresh for one test."""
    with Cluster() as c:
        yield c


@pytest.fixture(scope="module")
def shared():
    """Three nodes, three agents for the tests of one file; they must leave it healthy and idle."""
    # Timers must not move an agent to another node in the middle of whichever test runs then.
    with Cluster(sets=["rebalance-after=0", f"leaderless-grace={3 * SLOW}s"]) as c:
        yield c


@pytest.fixture
def evidence(tmp_path):
    return Evidence(tmp_path)
