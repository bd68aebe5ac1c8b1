"""The hand-written pages in docs/reference cover the routes, metrics and fields in the source."""

import json
import re

import pytest

from harness import ROOT

SOURCES = ("agent", "cluster", "common", "server")
METRIC_CALL = re.compile(
    r'nl_metrics_(?:(gauge|counter)\(\s*&?m,|family\(\s*&?m,\s*NL_METRICS_(\w+),)\s*"(\w+)"'
)


def page(name):
    return (ROOT / "docs/reference" / name).read_text()


def section(name, heading):
    return page(name).split(f"\n## {heading}\n")[1].split("\n## ")[0]


def code_words(text):
    return set(re.findall(r"`([\w-]+)`", text))


def openapi():
    return json.loads((ROOT / "server/http/openapi.json").read_text())


def test_routes():
    source = (ROOT / "server/http/api.c").read_text()
    served = set(re.findall(r'\{"([A-Z]+)", "(/[^"]*)"', source))
    listed = set(re.findall(r"^\| `([A-Z]+) (/\S*)` \|", page("http-api.md"), re.MULTILINE))
    assert served and listed == served


def test_metrics():
    exported = {
        (name, (kind or family).lower())
        for directory in SOURCES
        for path in (ROOT / directory).rglob("*.c")
        for kind, family, name in METRIC_CALL.findall(path.read_text())
    }
    row = r"^\| `(\w+)(?:\{.*\})?` \| (gauge|counter|histogram) \|"
    assert exported and set(re.findall(row, page("metrics.md"), re.MULTILINE)) == exported


def test_rejection_reasons():
    source = (ROOT / "server/base/refusals.h").read_text()
    reasons = set(re.findall(r'(?:PLAIN|OUTCOME)\(\w+, "(\w+)"', source))
    assert reasons and not reasons - code_words(page("metrics.md"))


@pytest.mark.parametrize("record, heading", [("task", "Tasks"), ("agent", "Agents")])
def test_fields_of_field_tables(record, heading):
    table = (ROOT / f"common/json/{record}.c").read_text().split(f"nl_{record}_fields[] =")[1]
    fields = set(re.findall(r'^    \{"(\w+)"', table, re.MULTILINE))
    assert fields and not fields - code_words(section("json-output.md", heading))


@pytest.mark.parametrize(
    "schema, name, heading",
    [
        ("Run", "json-output.md", "Runs"),
        ("Schedule", "json-output.md", "Schedules"),
        ("RunRequest", "http-api.md", "Start a run"),
    ],
)
def test_fields_of_schemas(schema, name, heading):
    fields = set(openapi()["components"]["schemas"][schema]["properties"])
    text = section(name, heading)
    if "(definitions.md#rollout-fields)" in text:
        text += section("definitions.md", "Rollout fields")
    assert fields and not fields - code_words(text)
