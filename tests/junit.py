"""Reads the JUnit reports of pytest and ctest."""

import pathlib
import re
from xml.etree import ElementTree


def cases_in(report: pathlib.Path) -> list[ElementTree.Element]:
    """pytest copies control characters into its report, although XML forbids them."""
    if not report.exists():
        return []
    text = re.sub(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]", b"", report.read_bytes())
    return list(ElementTree.fromstring(text).iter("testcase"))
