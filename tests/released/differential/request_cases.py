"""Generates HTTP requests from the OpenAPI description of a release."""

import json
import re
import urllib.parse
from collections.abc import Iterator
from typing import Any

import request_forms as forms
from api_description import ApiDescription, Schema
from cases import Case, Results
from flag_values import INVALID, MISSING, NUMBERS
from request_forms import Form
from scene import Scene

ABSENT = object()
EMPTY = {"string": "", "array": [], "object": {}}
MILLISECONDS = (-1, 0, 25 * forms.HOUR_MS, 2**53, 2**64)  # none can expire during a case


def type_of(schema: Schema) -> str:
    kind = schema.get("type") or schema.get("anyOf", [{}])[-1].get("type", "string")
    return kind if isinstance(kind, str) else kind[0]


def with_field(body: dict[str, Any], path: tuple[str, ...], value: Any) -> dict[str, Any]:
    name = path[0]
    if path[1:]:
        value = with_field(body.get(name, forms.OBJECTS.get(name, {})), path[1:], value)
    replaced = (name, None if value is ABSENT else forms.REPLACES.get(name))
    others = {key: item for key, item in body.items() if key not in replaced}
    return others if value is ABSENT else others | {name: value}


def query_texts(value: Any) -> list[str]:
    """The text of each occurrence of a parameter."""
    if isinstance(value, list):
        return [text for item in value for text in query_texts(item)] or [""]
    return [] if value is ABSENT else [value if isinstance(value, str) else json.dumps(value)]


def make_case(route: str, kind: str, part: str, form: Form, header: str = "") -> Case:
    """A JSON body that is not a dictionary is sent as it is."""
    method, path = route.split()
    if "{" in path:
        subject = form.subject or forms.SUBJECTS.get(path.split("/")[2])
        if not subject:
            raise ValueError(f"{route} has no object to work on; add one to request_forms.py")
        path = re.sub(r"\{\w+\}", subject, path)
    if form.query:
        path += "?" + urllib.parse.urlencode(form.query, doseq=True, safe="$/")
    body = json.dumps(form.body) if isinstance(form.body, dict) else form.body
    headers = {"Authorization": f"Bearer {form.token}"}
    if header:
        key, _, value = header.partition(": ")
        headers[key] = value
    notes = [header, form.token != "$TOKEN" and f"token '{form.token}'"]
    name = " ".join([method, path, *([] if body is None else [f"'{body}'"]),
                     *(f"# {note}".strip() for note in notes if note)])
    reads = method == "GET" and route not in forms.NOT_READING

    def run(scene: Scene) -> Results:
        seen = scene.request(method, path, body, headers, route in forms.ENDLESS)
        return {name: seen if reads else scene.add_stored(seen)}

    return Case(name, "request", kind, f"{route} {part}".strip(), run, reads)


class Generator:
    def __init__(self, description: ApiDescription) -> None:
        self.description = description
        self.expanded: set[str] = set()

    def valid(self, name: str, schema: Schema) -> Any:
        kind = type_of(schema)
        known = (forms.OBJECTS if kind == "object" else forms.VALUES).get(name)
        if known is not None and isinstance(known, type(EMPTY.get(kind, 0))):
            return known
        if "enum" in schema:
            return schema["enum"][0]
        if kind == "array":
            return [self.valid(name, self.description.resolve(schema["items"]))]
        if kind == "object":
            fields = {key: self.valid(key, self.description.resolve(schema["properties"][key]))
                      for key in schema.get("required", ())}
            return fields if "properties" in schema else {"role": "web"}
        return {"boolean": True, "integer": forms.HOUR_MS if name.endswith("_ms") else 2}.get(
            kind, "text")

    def values(self, name: str, schema: Schema, valid: Any) -> Iterator[tuple[str, Any]]:
        """Yields each kind of case, with the value."""
        kind = type_of(schema)
        yield from (("absent", ABSENT), ("valid", valid), ("empty", EMPTY.get(kind, "")))
        invalid = MISSING if name in ("path", "working_dir") else INVALID
        yield "invalid", [invalid] if kind == "array" else invalid
        yield from (("valid", choice) for choice in schema.get("enum", ()))
        if kind == "boolean":
            yield "valid", False
        if kind == "integer" and name not in forms.WITHOUT_LADDER:
            limits = [schema[key] + step for key, beyond in (("minimum", -1), ("maximum", 1))
                      if key in schema for step in (0, beyond)]
            ladder = MILLISECONDS if name.endswith("_ms") else NUMBERS
            yield from (("boundary", number) for number in (*limits, *ladder))

    def parameter_cases(self, route: str, form: Form, parameter: Schema) -> Iterator[Case]:
        name, schema = parameter["name"], self.description.resolve(parameter["schema"])
        valid = form.query.get(name) or self.valid(name, schema)
        if name == "if-revision":
            form = form._replace(subject="")
        for kind, value in (*self.values(name, schema, valid), ("repeated", [valid, valid])):
            texts = query_texts(value)
            if parameter["in"] == "header":
                header = f"{name}: {','.join(texts)}" if texts else ""
                yield make_case(route, kind, name, form, header)
            else:
                query = {key: text for key, text in (form.query | {name: texts}).items() if text}
                yield make_case(route, kind, name, form._replace(query=query))

    def field_cases(self, route: str, form: Form, schema: Schema,
                    parent: tuple[str, ...] = ()) -> Iterator[Case]:
        for name, part in self.description.writable(schema).items():
            path = (*parent, name)
            given = form.body
            for key in path:
                given = given.get(key, {})
            valid = given or self.valid(name, part)
            wrong_type = 1 if type_of(part) == "string" else "text"
            for kind, value in (*self.values(name, part, valid), ("empty", None),
                                ("invalid", wrong_type)):
                body = with_field(form.body, path, value)
                yield make_case(route, kind, ".".join(path), form._replace(body=body))
            if not parent:
                once = json.dumps(with_field(form.body, path, valid))
                twice = f"{once[:-1]}, {json.dumps({name: valid})[1:]}"
                yield make_case(route, "repeated", name, form._replace(body=twice))
            if "properties" in part and (given or self.is_new(part)):
                yield from self.field_cases(route, form, part, path)

    def is_new(self, schema: Schema) -> bool:
        """Many objects have the fields of a task, which one parser reads. An optional object is
        therefore varied only if it has a field that no such object had before."""
        fields = set(schema["properties"]) - self.expanded
        self.expanded |= fields
        return bool(fields)

    def route_cases(self, route: str) -> Iterator[Case]:
        form = forms.FORMS.get(route, Form())
        yield make_case(route, "base", "", form)
        yield make_case(route, "empty", "token", form._replace(token=""))
        yield make_case(route, "invalid", "query", form._replace(query=form.query | {"x": "1"}))
        if "{" in route:
            yield make_case(route, "valid", "path", form._replace(subject=""))
            for subject in ("unknown", "not%20valid"):
                yield make_case(route, "invalid", "path", form._replace(subject=subject))
        for parameter in self.description.parameters(route):
            yield from self.parameter_cases(route, form, parameter)
        if schema := self.description.body(route):
            if form.body is None:
                raise ValueError(f"{route} has no body; add one to request_forms.py")
            for kind, body in (("empty", ""), ("invalid", "["), ("invalid", form.body | {"x": 1})):
                yield make_case(route, kind, "body", form._replace(body=body))
            yield from self.field_cases(route, form, schema)


def generate(description: ApiDescription) -> Iterator[Case]:
    generator = Generator(description)
    for route in description.routes():
        if route not in forms.EXCLUDED:
            yield from generator.route_cases(route)
