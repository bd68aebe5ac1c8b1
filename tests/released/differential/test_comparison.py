"""The comparison reports each kind of difference, and nothing that the policy allows."""

import pathlib
from typing import Any

import pytest

import command_cases
from allowed import DEFAULT, Allowed
from cases import Case, Outcomes
from observations import Difference, Observation, compare, parse_json
from release import Release
from report import Report


def printing(document: Any) -> Observation:
    return Observation("exit code", 0, {} if document is None else {"stdout": document})


def storing(**stored: Any) -> Observation:
    return Observation("exit code", 0, stored=stored)


def differences(old: Observation, new: Observation) -> list[str]:
    return [str(difference) for difference in compare(old, new)]


@pytest.mark.parametrize("measure, old, new", [("exit code", 2, 1), ("status", 200, 201)])
def test_a_changed_code_is_the_only_difference(measure: str, old: int, new: int) -> None:
    found = differences(Observation(measure, old, {"body": {"a": 1}}), Observation(measure, new))
    assert found == [f"{measure}: {old} -> {new}"]


@pytest.mark.parametrize("old, new, expected", [
    ({"a": {"b": 1}}, {}, "lost field stdout.a: object -> absent"),
    ([{"a": 1}], [], "lost field stdout[]: object -> absent"),
    ({"a": 1}, None, "lost field stdout: object -> absent"),
    ({"a": 1}, {"a": "1"}, "type of stdout.a: number -> string"),
    ({"a": 1}, {"a": True}, "type of stdout.a: number -> boolean"),
    ({"a": {"b": 1}}, {"a": [1]}, "type of stdout.a: object -> array"),
    ({"a": 1}, {"a": None}, "new null stdout.a: number -> null"),
    ({}, {"a": None}, "new null stdout.a: absent -> null"),
    ([{"a": 1}] * 2, [{"a": 1}, {"a": None}], "new null stdout[].a: number -> null or number"),
])
def test_changed_json(old: Any, new: Any, expected: str) -> None:
    assert differences(printing(old), printing(new)) == [expected]


@pytest.mark.parametrize("old, new", [
    ({"a": None}, {"a": None, "b": 1, "c": {"d": None}}),
    ({"error": "words", "n": 1}, {"error": "other words", "n": 2.5}),
    ([{"a": 1}, {"b": 1}], [{"b": 1}, {"a": 1}, {"a": 2}]),
    (None, {"a": 1}),
    ({"pid": 1, "code": "an invitation"}, {"pid": None, "code": "another"}),
])
def test_compatible_json(old: Any, new: Any) -> None:
    assert not differences(printing(old), printing(new))


def test_a_changed_error_code() -> None:
    old, new = (Observation("status", 409, {"body": {"code": code}}) for code in "AB")
    assert differences(old, new) == ['value of body.code: "A" -> "B"']


def test_json_lines_are_compared_as_an_array() -> None:
    assert parse_json('{"a": 1}\n{"b": 2}\n') == [{"a": 1}, {"b": 2}]
    assert parse_json("a table\n") is None


@pytest.mark.parametrize("new, expected", [
    (storing(job={"spec": {"ms": 600}, "env": ["A"]}), ["stored job.spec.ms: 1 -> 600"]),
    (storing(job={"spec": {}, "env": ["A"]}), ["stored job.spec.ms: 1 -> absent"]),
    (storing(job={"spec": {"ms": 1}, "env": []}), ['stored job.env: ["A"] -> []']),
    (storing(other={}), ["stored job: present -> absent", "stored other: absent -> present"]),
    (storing(job={"spec": {"ms": 1, "added": 2}, "env": ["A"]}), []),
])
def test_stored_definitions(new: Observation, expected: list[str]) -> None:
    assert differences(storing(job={"spec": {"ms": 1}, "env": ["A"]}), new) == expected


def test_an_allowed_difference_must_match_command_and_difference(tmp_path: pathlib.Path) -> None:
    path = tmp_path / "allowed"
    path.write_text("nodelink job set * => exit code: 0 -> 2 # a\nnodelink run: no --old # b\n"
                    "GET * # ending: retry => status: * # c\n")
    allowed = Allowed(path)
    assert not allowed.allows("nodelink job set j", Difference("exit code", "0", "1"))
    assert not allowed.allows("nodelink job edit j", Difference("exit code", "0", "2"))
    assert len(allowed.unused()) == 2
    assert allowed.allows("nodelink job set j", Difference("exit code", "0", "2"))
    assert [f"{path}:3:" in error for error in allowed.unused()] == [True]


@pytest.mark.parametrize("kind, old, new, expected", [
    ("base", 0, 0, 0), ("invalid", 2, 2, 0), ("invalid", 2, 1, 1), ("base", 2, 2, 1),
    ("valid", "timed out", "timed out", 1), ("", 0, 0, 1)])
def test_the_verdict(kind: str, old: int | str, new: int | str, expected: int) -> None:
    def outcomes(code: int | str) -> Outcomes:
        return {"c": code if isinstance(code, str) else {"c": Observation("exit code", code)}}

    report = Report(Allowed(DEFAULT), verbose=False)
    cases = [Case("c", "command", kind, "c", dict)] if kind else []
    report.add(cases, outcomes(old), outcomes(new))
    assert report.print("") == expected


def test_a_subcommand_without_cases_is_an_error(tmp_path: pathlib.Path) -> None:
    for program in ("nodelink", "nodelinkd", "nodelink-agent"):
        (tmp_path / program).write_text("#!/bin/sh\necho '### nodelink novel'\n")
        (tmp_path / program).chmod(0o755)
    with pytest.raises(ValueError, match="nodelink novel has no cases"):
        list(command_cases.generate(Release(tmp_path)))
