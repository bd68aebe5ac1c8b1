"""Lets pytest show the values of a failed assertion in this folder, as it does in test files."""

import pathlib

import pytest


def show_values() -> None:
    """Call it before importing the helpers. The manual's helpers format their own messages."""
    names = [path.stem for path in pathlib.Path(__file__).parent.glob("*.py")]
    pytest.register_assert_rewrite(
        *(name for name in names if name != __name__ and not name.startswith("manual")))
