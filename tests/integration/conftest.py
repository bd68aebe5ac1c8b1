import os
import pathlib
import sys

import pytest

HERE = pathlib.Path(__file__).parent
sys.path.insert(0, str(HERE / "support"))
os.environ.setdefault("NL_SLOW", "3")  # harness.SLOW, also in the programs that tests start

import assertions  # noqa: E402

assertions.show_values()

from harness import SLOW, Cluster, Evidence  # noqa: E402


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
