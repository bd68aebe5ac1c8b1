"""A change in the output of `nodelinkd init` must not silently leave the tests without settings."""

import pathlib
import sys

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "tests/integration/support")]

import new_cluster  # noqa: E402


def test_the_settings_of_init_are_found():
    assert "leave-orphans=true" in new_cluster.settings()
